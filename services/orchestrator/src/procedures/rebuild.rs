//! Replaces the boot disk of a stopped system with a new one from an image.
//!
//! **Invariant**: the old boot disk is kept as an unused volume.

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::Connection;
use acp_wire_api::{
    cluster::{Update, UpdateRequest},
    orchestrator::RebuildSystemRequest,
    remedy::stop_system,
    storage::{DeleteVolume, DeleteVolumeRequest},
};
use acp_wire_model::{Kind, image::ImageSpec, system::SystemState};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Procedure;
use crate::{
    calls::{STORAGE, StepCalls, System, to_name},
    steps::Step,
};

/// Maximum number of rebuilds of a system whose old volumes are all kept.
const VOLUMES_MAX: u32 = 100;

pub(crate) async fn prepare(
    acp: Connection,
    RebuildSystemRequest { name, image }: RebuildSystemRequest,
) -> Result<Procedure, Failure> {
    let system = System::read(&acp, &name).await?;
    let (acp, spec, before) = (&system.home, &system.spec, &system.object.spec);
    if spec.is_container() {
        let text = format!("{name} is a container; to use a newer image: acpctl system update {name} --image IMAGE");
        return Err(Failure::precondition(text));
    }
    if system.status.as_ref().is_none_or(|status| status.state != SystemState::Stopped) {
        return Err(Failure::precondition(format!("system {name} has to be stopped first: acpctl system stop {name}"))
            .with_remedies([stop_system(&name)]));
    }
    let first = spec.first_disk().and_then(|(part, disk)| Some((part, disk, disk.place()?)));
    let (part, disk, (pool, volume)) =
        first.ok_or_else(|| Failure::precondition(format!("system {name} has no disk to rebuild")))?;
    let image = image.or_else(|| disk.image.clone());
    let image = image.ok_or_else(|| {
        Failure::precondition(format!(
            "system {name} was not created from an image; to name one: acpctl system rebuild {name} --image IMAGE"
        ))
    })?;
    let object = acp.objects().get(Kind::Image, image.as_str()).await?;
    let found: ImageSpec =
        object.spec_as().map_err(|error| Failure::internal(format!("the spec of image {image}: {error}")))?;
    // Keep the size of a disk that was enlarged.
    let size = disk.size_bytes.filter(|size| *size > found.virtual_size_bytes);
    let new = json!({
        "pool": found.pool, "volume": free_volume(acp, &found.pool, &format!("{name}-{part}")).await?, "image": image,
        "snapshot": null, "size_bytes": size,
    });

    let fields = new.as_object().into_iter().flat_map(|new| new.keys());
    let old: Value = fields.map(|field| (field.as_str(), before["disks"][part.as_str()][field].clone())).collect();
    let rebuild = Rebuild {
        system: system.object.uid,
        image: object.uid,
        version: system.object.version,
        stopped_ms: system.status.as_ref().map(|status| status.since_ms),
        disk: part.to_string(),
        // The new image determines the firmware again.
        patch: json!({ "disks": { part.as_str(): new }, "vm": { "firmware": null } }),
        undo: json!({ "disks": { part.as_str(): old }, "vm": { "firmware": before["vm"]["firmware"] } }),
        before: format!("{pool}/{volume}"),
    };
    let mut plan = acp.service("cluster")?.of_controller().plan::<Update>(rebuild.request()).await?;
    plan.unchecked.push("whether its node can create the disk".to_owned());
    let (object, objects) = ((Kind::System, name.to_string()), vec![rebuild.system]);
    Ok(Procedure {
        verb: "system-rebuild",
        object,
        objects,
        steps: vec![Step::ReplaceDisk(rebuild)],
        undone: None,
        plan,
    })
}

/// Finds a volume name with this prefix that is free in the pool.
async fn free_volume(acp: &Connection, pool: &Name, stem: &str) -> Result<Name, Failure> {
    for number in 2..=VOLUMES_MAX {
        let name = format!("{stem}-{number}");
        match acp.objects().get(Kind::Volume, &format!("{pool}/{name}")).await {
            Ok(_taken) => {}
            Err(failure) if failure.code == Code::NotFound => {
                return name.parse().map_err(|error| {
                    Failure::invalid(format!("{name:?} is not a valid name for the new volume: {error}"))
                });
            }
            Err(failure) => return Err(failure),
        }
    }
    let text =
        format!("pool {pool} already has {VOLUMES_MAX} volumes named {stem}-NUMBER: delete those that are not needed");
    Err(Failure::new(Code::ResourceExhausted, text))
}

/// The change of the boot disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Rebuild {
    system: Uid,
    image: Uid,
    /// Version of the spec that was checked.
    version: u64,
    /// Time since which the system is stopped.
    stopped_ms: Option<u64>,
    disk: String,
    patch: Value,
    undo: Value,
    /// The old volume, as `POOL/VOLUME`.
    before: String,
}

impl Rebuild {
    fn request(&self) -> UpdateRequest {
        UpdateRequest {
            kind: Kind::System,
            uid: self.system,
            patch: self.patch.clone(),
            runtime: None,
            if_version: Some(self.version),
        }
    }

    fn new_disk(&self) -> &Value {
        &self.patch["disks"][&self.disk]
    }

    fn has_new_disk(&self, system: &System) -> bool {
        ["pool", "volume"].iter().all(|field| system.object.spec["disks"][&self.disk][field] == self.new_disk()[field])
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let system = System::find(&calls.acp, &self.system)
            .await?
            .ok_or_else(|| Failure::not_found("the system was deleted"))?;
        let mut version = system.object.version;
        if !self.has_new_disk(&system) {
            let written = calls.acp.service("cluster")?.of_controller().call::<Update>(self.request()).await;
            let changed = |failure: Failure| {
                if failure.code == Code::Conflict { Failure { retry: Retry::Never, ..failure } } else { failure }
            };
            version = written.map_err(changed)?.index;
        }
        calls.applied(self.system, version).await?;
        let (name, image, before) = (&system.name, self.new_disk()["image"].as_str().unwrap_or_default(), &self.before);
        calls.run.set_output("image", image);
        calls.run.set_output("before", before);
        calls.summarize(format!(
            "system {name} starts from {image} next time; its old disk is kept as volume {before}; to delete it: acpctl \
             volume delete {before}"
        ));
        Ok(())
    }

    /// Puts the old disk back. The new one is kept if the system may have written to it.
    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(system) = System::find(&calls.acp, &self.system).await? else { return Ok(()) };
        let mut version = system.object.version;
        if version == self.version {
            return Ok(());
        }
        if self.has_new_disk(&system) {
            version =
                calls.acp.objects().change(Kind::System, self.system, self.undo.clone(), Some(version)).await?.index;
        }
        calls.applied(self.system, version).await?;
        if system.status.as_ref().map(|status| status.since_ms) == self.stopped_ms {
            let [pool, volume] =
                ["pool", "volume"].map(|field| to_name(self.new_disk()[field].as_str().unwrap_or_default()));
            let request = DeleteVolumeRequest {
                purge: true,
                pool: pool?,
                volume: volume?,
                if_exists: true,
                only_check: false,
                if_uploaded_for: Some(self.system),
                from_image: Some(to_name(&self.image.to_string())?),
            };
            system.home.call::<DeleteVolume>(STORAGE, request).await?;
        }
        Ok(())
    }
}
