//! Execution of one command for several objects.

use std::fmt::Display;

use acp_base::Failure;

use crate::{error, output::Writer, session::Session};

/// Runs a command for each object, always starting on the session's original node. If one fails, the others are still
/// processed, and the exit status is that of the first failure. The JSON and YAML output is a list of all results.
pub(super) async fn in_turn<T: Display>(
    session: &mut Session,
    kind: impl Display,
    all: &[T],
    run: impl AsyncFn(&mut Session, &T) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    if let [only] = all {
        return run(session, only).await;
    }
    let (mut status, place) = (crate::DONE, session.place());
    session.out.gather();
    for one in all {
        let result = run(session, one).await;
        let ended = match crate::plan::show_if_made(session, result) {
            Err(failure) if Writer::is_closed_early(&failure) || super::procedure::is_interrupted(&failure) => {
                return Err(failure);
            }
            Err(failure) => {
                let code = failure.code.exit_status();
                error::say(&format!("error: {}", failure.about(&format!("{kind} {one}"))));
                code
            }
            Ok(ended) => ended,
        };
        if status == crate::DONE {
            status = ended;
        }
        session.return_to(&place);
    }
    session.out.release()?;
    Ok(status)
}
