//! Freezes the disks of a system for a backup or a replica.

use std::time::Duration;

use acp_base::{Failure, Uid};
use acp_core_system::work::Work;
use acp_io_rpc::{Backoff, Replies};
use acp_wire_api::hypervisor::{TakeRestorePoint, TakeRestorePointRequest};
use tokio::time::Instant;

use crate::api::Api;

/// Maximum time to wait while layers are merged, and the pause between two attempts. Each transfer to a replica causes a merge.
const MERGE_LIMIT: Duration = Duration::from_secs(600);
const MERGE_PAUSE: Duration = Duration::from_millis(500);

/// Time limit for freezing. The volumes of a container are copied.
const FREEZE_LIMIT: Duration = acp_wire_api::storage::PACK_MAX;

/// While this call is open, nothing changes the frozen layers.
pub(crate) type Hold = Replies<TakeRestorePoint>;

/// Takes a restore point. Returns its id, which is that of an earlier one if a paused guest has not changed since.
pub(crate) async fn freeze(api: &Api, request: TakeRestorePointRequest) -> Result<(Hold, Uid), Failure> {
    let until = Instant::now() + MERGE_LIMIT;
    loop {
        let mut hold =
            api.service("hypervisor").deadline(FREEZE_LIMIT).stream::<TakeRestorePoint>(request.clone()).await?;
        match hold.next().await.unwrap_or_else(|| Err(lost())) {
            Ok(taken) => return Ok((hold, taken.unchanged.unwrap_or(request.restore_point))),
            Err(failure) if failure.busy_with.as_deref() == Some(Work::Merge.name()) && Instant::now() < until => {
                Backoff::new(MERGE_PAUSE, MERGE_PAUSE).wait().await;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// Waits until the hypervisor ends the call, because something else needs the system. Returns the reason.
pub(crate) async fn ended(hold: &mut Hold) -> Failure {
    hold.next().await.and_then(Result::err).unwrap_or_else(lost)
}

fn lost() -> Failure {
    Failure::unavailable("the hypervisor has ended the call")
}
