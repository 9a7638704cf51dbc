//! Disks that a backup contains, but its system no longer has. A restore in place creates them again.

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_wire_api::{
    backup::worker::StoredBackup,
    cluster::{Update, UpdateRequest},
};
use acp_wire_model::{Kind, snapshot::FrozenVolume, system::DiskSpec};
use serde_json::{Map, json};

use crate::{
    api::Api,
    new_system::{DISKS_LIMIT, backed_up},
    parents::Disk,
    repository::Repository,
    restore::volumes::place,
};

/// The deleted disks of a system.
#[derive(Debug, Default)]
pub(crate) struct DeletedDisks {
    /// Disks that can be created again.
    pub(crate) disks: Vec<(Disk, DiskSpec)>,
    /// The others, with the reason.
    pub(crate) skipped: Vec<(Name, String)>,
}

impl DeletedDisks {
    /// Finds the deleted disks of a system. `present` contains the others.
    pub(crate) async fn find(
        api: &Api,
        repository: &Repository,
        backup: &StoredBackup,
        system: &Name,
        present: &[Disk],
    ) -> Result<Self, Failure> {
        let mut found = Self::default();
        let is_deleted = |name: &Name| !present.iter().any(|disk| disk.name == *name);
        if !backup.disks.0.keys().any(is_deleted) {
            return Ok(found);
        }
        let (_object, spec) = backed_up(repository, backup).await?;
        let disks = spec.disks.0.into_iter();
        for (name, mut disk) in disks.filter(|(name, _disk)| backup.disks.0.contains_key(name) && is_deleted(name)) {
            // Another disk may have its position now.
            disk.slot = None;
            if let Some(image) = &disk.image
                && api.find(Kind::Image, image.as_str()).await?.is_none()
            {
                disk.image = None;
            }
            let chosen: Vec<Disk> = found.disks.iter().map(|(disk, _spec)| disk).chain(present).cloned().collect();
            match place(api, system, &name, &mut disk, &chosen).await {
                Ok((placed, None)) => found.disks.push((placed, disk)),
                Ok((_placed, Some(volume))) => {
                    found.skipped.push((name.clone(), explain(system, &name, &disk, &volume)))
                }
                Err(failure) if failure.code == Code::FailedPrecondition => found.skipped.push((name, failure.message)),
                Err(failure) => return Err(failure),
            }
        }
        Ok(found)
    }

    /// Skips the disks that are not selected.
    pub(crate) fn select(&mut self, is_selected: impl Fn(&Name) -> bool) {
        let others = self.disks.extract_if(.., |(disk, _spec)| !is_selected(&disk.name));
        self.skipped.extend(others.map(|(disk, _spec)| (disk.name, "another disk was selected".to_owned())));
    }

    /// Adds the disks to the system. Their content is this snapshot.
    pub(crate) async fn create(self, api: &Api, system: Uid, snapshot: &Name, by: &str) -> Result<(), Failure> {
        let mut disks = Map::new();
        for (placed, mut disk) in self.disks {
            disk.snapshot = Some(FrozenVolume { volume: placed.volume, snapshot: snapshot.clone() });
            let disk = serde_json::to_value(disk).map_err(|error| Failure::internal(error.to_string()))?;
            disks.insert(placed.name.to_string(), disk);
        }
        if disks.is_empty() {
            return Ok(());
        }
        let request = UpdateRequest {
            kind: Kind::System,
            uid: system,
            patch: json!({ "disks": disks }),
            runtime: None,
            if_version: None,
        };
        let version = api.service("cluster").by(by).call::<Update>(request).await?.index;
        let connection = Connection::over(api.client().clone(), api.context.node(), DISKS_LIMIT);
        connection.objects().settled(Kind::System, system, version, DISKS_LIMIT).await.map(drop)
    }
}

/// Explains how to get back a disk whose volume was only detached.
fn explain(system: &Name, name: &Name, disk: &DiskSpec, volume: &Name) -> String {
    let pool = disk.pool.as_ref().map(Name::as_str).unwrap_or_default();
    format!(
        "the system no longer has it, but its volume still exists; to attach it: acpctl system set {system} --disk {name},pool={pool},volume={volume}"
    )
}
