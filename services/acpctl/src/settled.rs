//! Polling for the effect of an operation whose response arrives before it has taken effect. Otherwise the next command
//! could see the old state.

use std::time::Duration;

use acp_io_rpc::until;
use tokio::time::Instant;

/// Timeout. An operation may include sending the log to another node and an election, or a restart of daemons.
const LIMIT: Duration = Duration::from_secs(20);

/// Polling interval.
const LOOK: Duration = Duration::from_millis(200);

/// Waits until the condition is met. Returns `false` after the timeout.
pub(crate) async fn wait_until(is_so: impl AsyncFn() -> bool) -> bool {
    let look = || async { if is_so().await { Ok(()) } else { Err("not yet") } };
    until(Instant::now() + LIMIT, LOOK, "the effect of a command", look).await.is_ok()
}
