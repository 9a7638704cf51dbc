//! Reports the results of failure detection to the hub, which bases its verdicts on them.

use std::{sync::Arc, time::Duration};

use acp_wire_api::hub::{ReportRing, ReportRingRequest};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;

use crate::proposer::Hubs;

/// Interval at which the report is repeated, because a new leader does not know earlier reports.
const AGAIN_EVERY: Duration = Duration::from_secs(2);

/// Time limit for one report. After that, there is a newer one.
const REPORT_MAX: Duration = Duration::from_secs(2);

/// Reports this node's view of the other members to the hub whenever it changes.
pub(super) async fn run(
    hubs: Hubs,
    mut held: watch::Receiver<Option<Arc<ReportRingRequest>>>,
    drain: CancellationToken,
) {
    loop {
        let report = held.borrow_and_update().clone();
        if let Some(report) = report.filter(|report| !report.states.is_empty()) {
            let telling = timeout(REPORT_MAX, hubs.ask::<ReportRing>((*report).clone()));
            let Some(told) = drain.run_until_cancelled(telling).await else { return };
            if let Ok(Err(failure)) = told {
                tracing::debug!(reason = %failure, "cannot send the failure detection report to the hub");
            }
        }
        tokio::select! {
            () = drain.cancelled() => return,
            changed = timeout(AGAIN_EVERY, held.changed()) => if matches!(changed, Ok(Err(_))) { return },
        }
    }
}
