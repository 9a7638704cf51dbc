//! Waiting in code that blocks, where `acp_io_rpc::until` cannot be used.

use std::time::{Duration, Instant};

/// Repeats an attempt until it has a result, with this pause in between. Returns `None` if there is none within the limit.
///
/// # Errors
/// The first error of an attempt.
pub fn poll<T, E>(
    limit: Duration,
    pause: Duration,
    mut attempt: impl FnMut() -> Result<Option<T>, E>,
) -> Result<Option<T>, E> {
    let end = Instant::now() + limit;
    loop {
        match attempt()? {
            None if Instant::now() < end => std::thread::sleep(pause),
            result => return Ok(result),
        }
    }
}
