//! Time before a shutdown in which owners can stop their units in their own way. For example, guests can power off when
//! the host is shut down.
//!
//! **Invariant**: an owner that does not run, or is silent for too long, does not prevent the shutdown.

use std::time::Duration;

use acp_wire_model::unit::UnitState;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{catalog::UnitName, service::Handle};

/// Time that the guard and systemd must wait after a delay: two minutes for the owner, and the stages of the shutdown.
const STOP_EXTENSION: Duration = Duration::from_secs(260);

/// Lets the time of the owners begin again, because their units are still shutting down in good order.
pub(crate) fn delay(handle: &Handle) {
    if handle.ending.is_cancelled() {
        handle.delayed.send_replace(Some(Instant::now()));
        acp_io_daemon::extend_stop_timeout(STOP_EXTENSION);
    }
}

/// Waits until the framework receives the request to end, informs everyone who watches units, and starts the shutdown
/// as soon as no unit is left that its owner stops.
pub(crate) async fn take(told: CancellationToken, handle: Handle, stop: CancellationToken) {
    let take = async {
        told.cancelled().await;
        handle.ending.cancel();
        let since = Instant::now();
        let mut units = handle.snapshot.clone();
        while let Some(limit) = patience(&handle) {
            let until = handle.delayed.borrow().unwrap_or(since) + limit;
            if Instant::now() >= until {
                tracing::warn!(?limit, "the owners of some units have not stopped them in time");
                break;
            }
            tokio::select! {
                changed = units.changed() => if changed.is_err() { break },
                () = sleep_until(until) => {}
            }
        }
        stop.cancel();
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = take => {}
    }
}

/// Returns the total time to wait for the running units, or `None` if no owner stops any of them.
fn patience(handle: &Handle) -> Option<Duration> {
    let units = handle.snapshot.borrow().clone();
    let runs = |noun: &String| {
        let owner = units.iter().find(|unit| unit.name == *noun);
        owner.is_some_and(|owner| {
            !matches!(owner.status.state, UnitState::Stopping | UnitState::Stopped | UnitState::Failed)
        })
    };
    let limit = |name: &str| {
        let template = handle.site.catalog.get(&name.parse::<UnitName>().ok()?.template)?;
        template.farewell_s.filter(|_seconds| template.owners.iter().any(runs)).map(Duration::from_secs)
    };
    let living = units.iter().filter(|unit| !matches!(unit.status.state, UnitState::Stopped | UnitState::Failed));
    living.filter_map(|unit| limit(&unit.name)).max()
}
