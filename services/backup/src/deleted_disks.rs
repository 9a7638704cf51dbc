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
    new_system::{DISKS_LIMIT, backed_up, place},
    parents::Disk,
    repository::Repository,
};

/// The deleted disks of a system.
#[derive(Debug, Default)]
pub(crate) struct DeletedDisks {
    /// Disks that can be created again.
    pub(crate) disks: Vec<(Disk, DiskSpec)>,
    /// The others, with the reason.
    pub(crate) impossible: Vec<(Name, String)>,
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
            match place(api, system, &name, &mut disk).await {
                Ok(placed) => found.disks.push((placed, disk)),
                Err(failure) if matches!(failure.code, Code::AlreadyExists | Code::FailedPrecondition) => {
                    found.impossible.push((name.clone(), explain(system, &name, &disk, failure)));
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(found)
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

/// Returns why a disk is not created, and how to get it back if its volume was only detached.
fn explain(system: &Name, name: &Name, disk: &DiskSpec, failure: Failure) -> String {
    match (failure.code, disk.place()) {
        (Code::AlreadyExists, Some((pool, volume))) => format!(
            "the system no longer has it, but its volume still exists; to attach it: acpctl system set {system} --disk {name},pool={pool},volume={volume}"
        ),
        _ => failure.message,
    }
}
