//! Reports the state of the daemon to the supervisor (`sd_notify(3)`).

use std::time::Duration;

use sd_notify::NotifyState;
use tokio_util::sync::CancellationToken;

use crate::Health;

/// Sends READY=1. It is not an error if there is no supervisor.
pub(crate) fn ready() {
    send(&[NotifyState::Ready]);
}

/// Sends STOPPING=1.
pub(crate) fn stopping() {
    send(&[NotifyState::Stopping]);
}

/// Tells the supervisor that this daemon needs this much more time to stop, at most an hour.
pub fn extend_stop_timeout(time: Duration) {
    send(&[NotifyState::ExtendTimeoutUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX))]);
}

/// Maximum length of a reason, in bytes. The supervisor ignores messages larger than 4 KiB.
const REASON_BYTES_MAX: usize = 2_048;

/// Sends the reason for which the daemon stops as STATUS=, so that the state of the unit shows the reason and not only
/// the exit code.
pub(crate) fn giving_up(reason: &str) {
    send(&[NotifyState::Status(&in_one_line(reason))]);
}

fn in_one_line(reason: &str) -> String {
    let mut line = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    line.truncate(line.floor_char_boundary(REASON_BYTES_MAX));
    line
}

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        // If the supervisor is restarting, the next ping repeats the state.
        tracing::debug!(%error, "cannot send the state to the supervisor");
    }
}

/// Pings the watchdog three times per period until `ended` is cancelled. Until the shutdown begins, each ping repeats
/// READY=1 for a supervisor that has restarted, and contains the reason for degraded health as STATUS=.
pub(crate) async fn feed_watchdog(health: Health, drain: CancellationToken, ended: CancellationToken) {
    let Some(period) = sd_notify::watchdog_enabled() else { return };
    let mut pings = tokio::time::interval((period / 3).max(MIN_PING));
    loop {
        tokio::select! {
            () = ended.cancelled() => return,
            _instant = pings.tick() => {
                if health.is_announced() && !drain.is_cancelled() {
                    send(&[NotifyState::Ready, NotifyState::Watchdog, NotifyState::Status(&in_one_line(&health.reason()))]);
                } else {
                    send(&[NotifyState::Watchdog]);
                }
            }
        }
    }
}

/// Minimum interval between two pings. It protects the daemon from a watchdog period of zero.
const MIN_PING: Duration = Duration::from_millis(50);
