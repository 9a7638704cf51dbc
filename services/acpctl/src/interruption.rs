//! Ctrl-C during a command that has to clean up.

use acp_base::Failure;
use acp_io_platform::Signals;

/// Word in the message of an interrupted command.
pub(crate) const INTERRUPTED: &str = "interrupted";

/// Returns when the program is asked to end.
pub(crate) async fn interruption() -> Failure {
    let Ok(mut signals) = Signals::interrupt_or_terminate() else {
        return Failure::internal("cannot install the signal handlers");
    };
    signals.next().await;
    Failure::unavailable(format!("the command was {INTERRUPTED}"))
}
