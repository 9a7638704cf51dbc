//! Volumes that are protected or in the recycle bin, and their purge. The log has the records.
//!
//! **Invariant**: a file is removed only right after a quorum has confirmed its purge, and no new volume gets its name while
//! the record exists.

use std::time::Duration;

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_io_daemon::Pace;
use acp_wire_api::{
    cluster::{ForgetVolume, ForgetVolumeRequest},
    worker::{FileRequest, Remove},
};
use acp_wire_model::{Kind, deletion::VolumeRecord};
use tokio::time::Instant;

use crate::{
    api::{Api, volume_file},
    view::{View, id},
};

/// Pause after a purge that has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Time for which the confirmation of a purge is valid. Another node of a shared pool may complete the purge meanwhile.
const CONFIRMED_FOR: Duration = Duration::from_secs(2);

/// Time for which a purge waits until this node has the end of it.
const VIEW_LIMIT: Duration = Duration::from_secs(5);

fn is_purging(record: &VolumeRecord) -> bool {
    record.deleted.as_ref().is_some_and(|deleted| deleted.is_purging)
}

fn pending(view: &View) -> Vec<(Uid, Name)> {
    let records = view.pools.values().flat_map(|pool| pool.records.iter().map(|record| (pool.uid, record)));
    records
        .filter(|(_pool, record)| is_purging(record))
        .map(|(pool, record)| (pool, record.volume.name.clone()))
        .collect()
}

/// Completes the purges in the log, until the daemon shuts down.
pub(crate) async fn run(api: Api) {
    let (mut rounds, mut view) = (api.context.reconciler("purged volumes", Pace::every(RETRY_PAUSE)), api.watch());
    while rounds.due_for(&mut view).await {
        let mut result = Ok(());
        for (pool, volume) in api.look(pending) {
            result = result
                .and(purge(&api, pool, &volume).await.map_err(|failure| failure.context(format!("volume {volume}"))));
        }
        rounds.done(result);
    }
}

/// Removes the file of a volume whose purge is in the log, and then its record.
pub(crate) async fn purge(api: &Api, pool: Uid, volume: &Name) -> Result<(), Failure> {
    let (_turn, name, here, asked) = (api.purging.lock().await, id(pool), api.own_uid().await?, Instant::now());
    let records = api.find_newest(Kind::Pool, pool).await?.map(|pool| pool.runtime.volumes).unwrap_or_default();
    let is_it =
        |record: &VolumeRecord| record.volume.name == *volume && record.volume.node.is_none_or(|node| node == here);
    if records.iter().any(|record| is_it(record) && is_purging(record)) {
        if asked.elapsed() > CONFIRMED_FOR {
            return Err(Failure::unavailable("the cluster log answers too slowly; the purge is repeated later"));
        }
        match api.await_reply(&name, api.worker(&name).call::<Remove>(FileRequest { file: volume_file(volume) })).await
        {
            Err(failure) if failure.code != Code::NotFound => return Err(failure),
            Ok(_) | Err(_) => api.changed(&name).await,
        }
        api.cluster().call::<ForgetVolume>(ForgetVolumeRequest { pool, volume: volume.clone() }).await?;
    }
    api.wait_for(VIEW_LIMIT, |view| !pending(view).contains(&(pool, volume.clone()))).await;
    Ok(())
}

/// Refuses a volume that is in the recycle bin, alone or with its system. Its name stays taken.
pub(crate) fn check_present(api: &Api, pool: &Name, volume: &Name) -> Result<(), Failure> {
    let is_deleted = |view: &View| view.pools.get(pool).is_some_and(|pool| pool.deleted.volumes.contains(volume));
    if api.look(is_deleted) {
        let text = format!("volume {}/{volume} is in the recycle bin; see: acpctl trash list", api.pool_name(pool));
        return Err(Failure::new(Code::AlreadyExists, text));
    }
    Ok(())
}

/// Refuses to remove a volume that is protected, or has a place of its own in the recycle bin.
pub(crate) fn check_unrecorded(api: &Api, pool: &Name, volume: &Name) -> Result<(), Failure> {
    let find = |view: &View| view.pools.get(pool)?.records.iter().find(|record| record.volume.name == *volume).cloned();
    let name = format!("{}/{volume}", api.pool_name(pool));
    match api.look(find).map(|record| record.deleted) {
        None => Ok(()),
        Some(Some(_deleted)) => {
            Err(Failure::precondition(format!("volume {name} is in the recycle bin; see: acpctl trash list")))
        }
        Some(None) => Err(Failure::precondition(format!(
            "cannot delete volume {name}: it is protected; to allow it: acpctl unprotect volume/{name}"
        ))),
    }
}

/// Refuses to erase the TPM of a volume that is protected or in the recycle bin, alone or with its system. The TPM may have the
/// only key of the disk.
pub(crate) async fn check_tpm_erasable(api: &Api, pool: &Name, volume: &Name) -> Result<(), Failure> {
    check_present(api, pool, volume)?;
    let object = match crate::volumes::user_of(api, pool, volume).await? {
        Some(system) if system.runtime.protected => system.name,
        _ if check_unrecorded(api, pool, volume).is_err() => format!("volume/{}/{volume}", api.pool_name(pool)),
        _ => return Ok(()),
    };
    Err(Failure::precondition(format!(
        "cannot reset the TPM: {object} is protected; to allow it: acpctl unprotect {object}"
    )))
}

/// Returns the end of a message about missing space; empty if the recycle bin has nothing in the pool.
pub(crate) fn space_hint(trash_bytes: u64) -> String {
    match trash_bytes {
        0 => String::new(),
        _ => format!(
            "; the recycle bin holds {} there (acpctl trash list); to free that: acpctl trash purge NAME",
            ByteSize(trash_bytes)
        ),
    }
}
