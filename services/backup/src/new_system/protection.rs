//! Keeps the reservations and the second copy of a restored system. A tag records what it lacks, so that `health` reports it.

use acp_base::{ByteSize, Code, Failure, Name};
use acp_core_cdb::limits::{TAG_VALUE_BYTES_MAX, TAGS_MAX};
use acp_wire_api::{
    backup::worker::StoredBackup,
    cluster::{Update, UpdateRequest},
};
use acp_wire_model::{
    Kind,
    pool::{PoolDriver, PoolSpec},
    repository::{LOST_COPY, LOST_RESERVE, second_copy_patch},
    system::SystemSpec,
};
use serde_json::Value;

use crate::{
    api::{Api, has_tag},
    parents::Disk,
    restore::space::Demand,
    selection::NewSystem,
};

/// Removes the reservations that the pools cannot give. Returns the disks for which only the space is missing.
pub(super) async fn fit_reservations(
    api: &Api,
    spec: &mut SystemSpec,
    disks: &[Disk],
    backup: &StoredBackup,
) -> Result<Vec<Name>, Failure> {
    let mut needed = Vec::new();
    for disk in disks {
        let Some(own) = spec.disks.0.get_mut(&disk.name).filter(|own| own.reserve) else { continue };
        let pool = api.find(Kind::Pool, disk.pool.as_str()).await?.and_then(|pool| pool.spec_as::<PoolSpec>().ok());
        own.reserve = pool.is_some_and(|pool| match pool.driver {
            PoolDriver::Directory | PoolDriver::Btrfs => !pool.shared,
            driver => driver == PoolDriver::Lvm,
        });
        let size = backup.disks.0.get(&disk.name).copied().max(own.size_bytes).unwrap_or(ByteSize(0));
        // The fetched data is a layer below the reserved one.
        let bytes = ByteSize(size.0.saturating_add(size.min(backup.statistics.data_bytes).0));
        needed.extend(own.reserve.then(|| (disk.clone(), bytes)));
    }
    let names: Vec<Name> = needed.iter().map(|(disk, _bytes)| disk.name.clone()).collect();
    match Demand::of_volumes(needed).check(api).await {
        Err(failure) if failure.code == Code::ResourceExhausted => {
            spec.disks.0.values_mut().for_each(|disk| disk.reserve = false);
            Ok(names)
        }
        checked => checked.map(|()| Vec::new()),
    }
}

/// Records in the notes of a new system what it lacks. A copy is expected to have no mirror.
pub(super) fn tag_lacks(notes: &mut Value, new: &NewSystem, had_mirror: bool, unreserved: &[Name]) {
    let mut tags = notes["tags"].as_object().cloned().unwrap_or_default();
    tags.retain(|tag, _value| !new.is_copy || ![LOST_COPY, LOST_RESERVE].contains(&tag.as_str()));
    let mut disks = unreserved.iter().map(Name::as_str).collect::<Vec<_>>().join(",");
    disks.truncate(TAG_VALUE_BYTES_MAX);
    for (tag, value, is_lacking) in
        [(LOST_COPY, String::new(), had_mirror && !new.is_copy), (LOST_RESERVE, disks, !unreserved.is_empty())]
    {
        if is_lacking && tags.len() < TAGS_MAX {
            tags.insert(tag.to_owned(), value.into());
        }
    }
    if !tags.is_empty() || notes.get("tags").is_some() {
        notes["tags"] = tags.into();
    }
}

/// Gives a restored system its second copy, if it had one and a server can take it.
pub(crate) async fn add_second_copy(api: &Api, new: &NewSystem, by: &str) {
    let added = async {
        if !has_tag(&api.system(&new.uid.to_string()).await?, LOST_COPY) {
            return Ok(());
        }
        let request = UpdateRequest {
            kind: Kind::System,
            uid: new.uid,
            patch: second_copy_patch(),
            runtime: None,
            if_version: None,
        };
        api.service("cluster").by(by).call::<Update>(request).await.map(drop)
    };
    if let Err::<(), Failure>(failure) = added.await {
        tracing::warn!(system = %new.name, %failure, "a restored system has one copy instead of two");
    }
}
