//! Identifies the guard of this process.

use rustix::process::{Pid, getppid};

/// Environment variable with the process ID of the guard.
pub const VARIABLE: &str = "ACP_GUARD_PID";

/// Returns the process ID of the guard; `None` if there is no guard, or if it has ended.
pub fn of_this_process() -> Option<Pid> {
    let told: i32 = std::env::var(VARIABLE).ok()?.parse().ok()?;
    getppid().filter(|parent| parent.as_raw_nonzero().get() == told)
}
