//! Deletes the unused volume after a move: the original if the move has succeeded, and the copy otherwise.
//!
//! This needs only the log, so the new node of a floating system can do it after a failover.

use acp_base::{Failure, Name, Uid};
use acp_io_daemon::Context;
use acp_io_failpoint::point;
use acp_wire_model::system::DiskSpec;

use super::log::DiskLog;
use crate::guest::disks;

/// Deletes the unused volume of a disk, and records that in the log. No move of the system may be in progress.
pub(crate) async fn clean_up(context: &Context, system: Uid, disk: &Name) -> Result<(), Failure> {
    let log = DiskLog::new(context, system, disk);
    let Some(read) = log.cancel().await?.filter(|read| read.is_here && read.stale_copy.is_some()) else {
        return Ok(());
    };
    disks::delete_copy(&context.client, system, &DiskSpec { moving_to: read.stale_copy.clone(), ..read.disk.clone() })
        .await?;
    point("hypervisor.move-disk.deleted")?;
    log.forget_stale_copy(&read).await
}
