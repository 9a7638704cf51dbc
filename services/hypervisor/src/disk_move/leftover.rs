//! Deletes the unused volume after a move: the original if the move has succeeded, and the copy otherwise.
//!
//! This needs only the log, so the new node of a floating system can do it after a failover.

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::Context;
use acp_io_failpoint::point;
use acp_io_rpc::Client;
use acp_wire_api::storage::{OpenVolume, OpenVolumeRequest};
use acp_wire_model::system::DiskSpec;
use serde_json::json;

use super::log::DiskLog;
use crate::disks;

/// Deletes the unused volume of a disk, and records that in the log. No move of the system may be in progress.
pub(crate) async fn clean_up(context: &Context, system: Uid, disk: &Name) -> Result<(), Failure> {
    let log = DiskLog::new(context, system, disk);
    let Some(read) = log.cancel().await?.filter(|read| read.is_here && read.disk.leftover_in.is_some()) else {
        return Ok(());
    };
    delete(&context.client, system, &read.disk).await?;
    point("hypervisor.move-disk.deleted")?;
    log.update(&read, json!({ "leftover_in": null })).await
}

/// Deletes the second volume of a disk, if it exists and belongs to this disk.
pub(crate) async fn delete(client: &Client, system: Uid, disk: &DiskSpec) -> Result<(), Failure> {
    let Some((pool, volume)) = disk.second_place() else { return Ok(()) };
    let made_for = Some(disk.owner(system));
    let request =
        OpenVolumeRequest { pool: pool.clone(), volume: volume.clone(), is_coming: false, made_for, owner: None };
    match client.service("storage").call_fds::<OpenVolume>(request, Vec::new()).await {
        Ok(_own) => disks::delete_one(client, &format!("{pool}/{volume}"), false).await.map(drop),
        Err(failure) if matches!(failure.code, Code::NotFound | Code::AlreadyExists) => Ok(()),
        Err(failure) => Err(failure),
    }
}
