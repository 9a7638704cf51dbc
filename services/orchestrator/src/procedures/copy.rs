//! Creates a system or an image from the disks of a system. After a failure, nothing new remains.
//!
//! **Invariant**: a clone does not share anything that must be unique. It gets its own volumes, MAC addresses, IP
//! addresses and ports, and writes to no share of the original.

use acp_base::{Failure, Name, Uid};
use acp_client::{Connection, without_identity};
use acp_core_system::coverage::include_container_disks;
use acp_io_daemon::new_uid;
use acp_wire_api::{
    hypervisor::{TakeSnapshot, TakeSnapshotRequest},
    orchestrator::{CloneSystemRequest, PublishSystemRequest},
    plan::Plan,
    storage::{DeleteImage, ImageRequest, ImportImage, ImportImageRequest},
};
use acp_wire_model::{
    Kind, Object,
    job::JobState,
    notes::NOTES,
    replica::ReplicaStatus,
    resource::Named,
    share::leave_shares,
    snapshot::{FrozenVolume, SnapshotStatus},
    stack::notes_of_copy,
    system::{DiskSpec, SystemSpec},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    Procedure,
    launch::{NewSystem, check_free},
};
use crate::{
    calls::{HYPERVISOR, STORAGE, StepCalls, System, optional, result_of, spec_of, to_name},
    steps::Step,
};

/// Lifetime of a snapshot that is taken only for a copy, in case its job cannot delete it: as long as the job may last.
const KEEP_MS: u64 = acp_wire_api::delegation::LIFETIME_MS;

/// State of a system's disks at one point in time.
struct DiskSnapshot {
    snapshot: Name,
    /// Volumes in the snapshot, as `POOL/VOLUME`. `None` means the volumes of all disks.
    volumes: Option<Vec<String>>,
}

impl DiskSnapshot {
    fn has(&self, disk: &DiskSpec) -> bool {
        let Some((pool, volume)) = disk.place() else { return false };
        self.volumes.as_ref().is_none_or(|volumes| volumes.contains(&format!("{pool}/{volume}")))
    }

    /// Returns the frozen volume of a disk.
    fn of(&self, disk: &DiskSpec) -> Option<FrozenVolume> {
        let (_pool, volume) = disk.place().filter(|_place| self.has(disk))?;
        Some(FrozenVolume { volume: volume.clone(), snapshot: self.snapshot.clone() })
    }
}

pub(crate) async fn prepare_clone(acp: Connection, request: CloneSystemRequest) -> Result<Procedure, Failure> {
    let CloneSystemRequest { name, to, snapshot, from_replica } = request;
    let origin = acp.systems().get(&name).await?;
    check_free(&acp, Kind::System, &to).await?;
    let mut left_out = Vec::new();
    let (spec, taken, summary) = match from_replica {
        Some(_node) if snapshot.is_some() => {
            return Err(Failure::invalid("snapshot: a replica has only one state; leave this out"));
        }
        Some(node) => {
            let summary =
                format!("system {to} is created on {node} from the replica of {name}, without networks and shares");
            (json!(copy_of_replica(&acp, &origin, node).await?), None, summary)
        }
        None => {
            let mut system = System::read(&acp, &origin.uid).await?;
            if let Some(snapshot) = &snapshot {
                system.use_image_of(snapshot).await?;
            }
            let (frozen, taken) = find_disks(&system, snapshot).await?;
            left_out = leave_shares(&mut system.spec, &acp.objects().list(Kind::Share, Vec::new()).await?);
            let mut spec = json!(copy_of(&system.spec, &frozen));
            spec[NOTES] = notes_of_copy(&origin);
            (spec, taken, format!("system {to} is created with the disks of {name}"))
        }
    };
    let new = NewSystem { is_kept: false, summary, ..NewSystem::new(new_uid(), to.clone(), spec) };
    let mut plan = new.plan(&acp).await?.without_checking("whether its node can create the disks");
    plan.warnings.extend(left_out.iter().map(ToString::to_string));
    // Several clones of one snapshot can be made at the same time.
    let objects = taken.iter().map(|taken| taken.system).chain([new.uid]).collect();
    let steps = around(taken, Step::CreateSystem(new));
    Ok(Procedure { verb: "system-clone", object: (Kind::System, to.to_string()), objects, steps, undone: None, plan })
}

pub(crate) async fn prepare_publish(acp: Connection, request: PublishSystemRequest) -> Result<Procedure, Failure> {
    let PublishSystemRequest { name, image, snapshot } = request;
    let system = System::read(&acp, &name).await?;
    if system.spec.is_container() {
        return Err(Failure::precondition(format!(
            "system {name} is a container; only a virtual machine can be published as an image"
        )));
    }
    let (part, disk) =
        system.spec.first_disk().ok_or_else(|| Failure::precondition(format!("system {name} has no disks")))?;
    check_free(&acp, Kind::Image, &image).await?;
    let source =
        snapshot.as_ref().map_or_else(|| format!("system {name}"), |snapshot| format!("system {name} at {snapshot}"));
    let (frozen, taken) = find_disks(&system, snapshot).await?;
    let missing = || Failure::precondition(format!("snapshot {name}/{} has no disk {part}", frozen.snapshot));
    let volume = frozen.of(disk).ok_or_else(missing)?;
    let plan =
        Plan::effect(format!("image {image} is made of {source}")).without_checking("the free space of the pool");
    let object = (Kind::Image, image.to_string());
    let new = NewImage { node: system.spec.node.clone(), name: image, pool: disk.pool.clone(), volume, source };
    let steps = around(taken, Step::CreateImage(new));
    Ok(Procedure { verb: "system-publish", object, objects: vec![system.object.uid], steps, undone: None, plan })
}

/// Puts a step between those that take and delete its snapshot.
fn around(snapshot: Option<TemporarySnapshot>, step: Step) -> Vec<Step> {
    match snapshot {
        Some(snapshot) => vec![Step::TakeSnapshot(snapshot.clone()), step, Step::DeleteSnapshot(snapshot)],
        None => vec![step],
    }
}

/// Returns the disks of an existing snapshot, or those of a new one that the job has to take.
async fn find_disks(
    system: &System,
    snapshot: Option<Name>,
) -> Result<(DiskSnapshot, Option<TemporarySnapshot>), Failure> {
    let Some(snapshot) = snapshot else {
        let snapshot = to_name(&format!("copy-{}", new_uid().tail(12)))?;
        let taken = TemporarySnapshot { system: system.object.uid, snapshot: snapshot.clone() };
        system.home.service(HYPERVISOR)?.plan::<TakeSnapshot>(taken.request(system)).await?;
        return Ok((DiskSnapshot { snapshot, volumes: None }, Some(taken)));
    };
    let name = format!("{}/{snapshot}", system.name);
    let status = system.home.objects().get(Kind::Snapshot, &name).await?.status_as::<SnapshotStatus>();
    if let Some(status) = status.as_ref().filter(|status| !status.reason.is_empty()) {
        return Err(Failure::precondition(format!("snapshot {name} cannot be used: {}", status.reason)));
    }
    Ok((DiskSnapshot { snapshot, volumes: Some(status.map(|status| status.volumes).unwrap_or_default()) }, None))
}

/// Builds the spec of a clone on the node of a replica. It has no network interfaces and no shares, so it cannot disturb
/// the original.
async fn copy_of_replica(acp: &Connection, origin: &Object, node: Name) -> Result<SystemSpec, Failure> {
    let (name, spec) = (to_name(&origin.name)?, spec_of(origin)?);
    let replica = acp.objects().get(Kind::Replica, &format!("{node}/{name}")).await?;
    let status = replica.status_as::<ReplicaStatus>().filter(|status| status.system_uid == origin.uid);
    let state = status.and_then(|status| Some((status.restore_point?, status.volume_ids)));
    let (restore_point, volume_ids) =
        state.ok_or_else(|| Failure::precondition(format!("{node} has no complete replica of {name}")))?;
    let snapshot = FrozenVolume::of_replica(name, restore_point).snapshot;
    // The replica names its pools by their ids.
    let has = |volume| volume_ids.iter().any(|id| id.ends_with(&format!("/{volume}")));
    let own = spec.disks.0.values().filter_map(DiskSpec::place).filter(|(_pool, volume)| has(*volume));
    let volumes = Some(own.map(|(pool, volume)| format!("{pool}/{volume}")).collect());
    let copy = copy_of(&spec, &DiskSnapshot { snapshot, volumes });
    let mut copy = SystemSpec { node, nics: Named::default(), shares: Named::default(), autostart: false, ..copy };
    copy.forget_missing_boot_devices();
    Ok(copy)
}

/// Builds the spec of the copy. Disks that are not part of the snapshot are left out.
fn copy_of(spec: &SystemSpec, frozen: &DiskSnapshot) -> SystemSpec {
    let disk = |(name, disk): (&Name, &DiskSpec)| {
        // The image of a container is a disk without a volume.
        let snapshot = if disk.volume.is_some() { Some(frozen.of(disk)?) } else { None };
        Some((name.clone(), DiskSpec { volume: None, snapshot, ..disk.clone() }))
    };
    let mut copy = SystemSpec { disks: spec.disks.0.iter().filter_map(disk).collect(), ..without_identity(spec) };
    include_container_disks(&mut copy);
    copy
}

/// A snapshot that only this job uses. The disks of a clone keep the data that they need.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TemporarySnapshot {
    system: Uid,
    snapshot: Name,
}

impl TemporarySnapshot {
    fn request(&self, system: &System) -> TakeSnapshotRequest {
        TakeSnapshotRequest {
            name: system.name.clone(),
            snapshot: self.snapshot.clone(),
            keep_ms: Some(KEEP_MS),
            memory: false,
        }
    }

    pub(crate) async fn take(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let system = calls.system(self.system).await?;
        // An earlier attempt may have left an incomplete one.
        calls.delete_snapshot(&system, &self.snapshot).await?;
        system.home.call::<TakeSnapshot>(HYPERVISOR, self.request(&system)).await.map(drop)
    }

    pub(crate) async fn delete(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(system) = optional(calls.system(self.system).await)? else { return Ok(()) };
        calls.delete_snapshot(&system, &self.snapshot).await
    }
}

/// An image of a disk in a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NewImage {
    node: Name,
    name: Name,
    pool: Option<Name>,
    volume: FrozenVolume,
    source: String,
}

impl NewImage {
    pub(crate) async fn create(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Self { node, name, pool, volume, source } = self.clone();
        let summary = format!("image {name} is made of {source}");
        let (acp, volume, source) = (calls.acp.on(Some(&node)), Some(volume), Some(source));
        let request = ImportImageRequest { name, pool, url: None, volume, source, checksum: None, allow_local: false };
        let id = calls.start_child::<ImportImage>(&acp, STORAGE, request).await?;
        result_of(&calls.follow(&acp, STORAGE, id).await?).map(|()| calls.summarize(summary))
    }

    /// Deletes the image if this job has made it.
    pub(crate) async fn delete(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let acp = calls.acp.on(Some(&self.node));
        let Some(child) = calls.child(&acp, STORAGE).await? else { return Ok(()) };
        calls.cancel(&acp, &child).await?;
        let is_made = calls.follow(&acp, STORAGE, child.id).await?.state == JobState::Succeeded;
        let image = optional(acp.objects().get_consistent(Kind::Image, self.name.as_str()).await)?;
        if is_made && image.is_some_and(|image| image.spec["source"] == self.source.as_str()) {
            acp.call::<DeleteImage>(STORAGE, ImageRequest { name: self.name.clone() }).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::resource::{Claim, Resource as _};

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    #[test]
    fn a_copy_uses_the_snapshot_disks_and_drops_addresses_and_forwards() {
        let spec = json!({
            "node": "n1", "cpus": 2, "memory_bytes": 1 << 30, "autostart": true,
            "disks": {
                "root": { "slot": 1, "pool": "default", "volume": "web-root", "size_bytes": 4096, "image": "debian" },
                "new": { "slot": 2, "pool": "default", "volume": "web-new", "size_bytes": 512 },
            },
            "nics": { "lan": {
                "slot": 1, "network": "lan", "mac": "52:54:00:00:00:01", "address": "10.0.0.9", "firewall": "web",
                "forwards": { "ssh": "2222:22" },
            } },
        });
        let spec: SystemSpec = serde_json::from_value(spec).expect("a spec");
        let then = DiskSnapshot { snapshot: name("s"), volumes: Some(vec!["default/web-root".into()]) };
        let copy = copy_of(&spec, &then);
        let wanted = json!({
            "node": "n1", "cpus": 2, "memory_bytes": 1 << 30, "autostart": true,
            "disks": { "root": { "slot": 1, "pool": "default", "size_bytes": 4096, "image": "debian", "snapshot": "web-root@s" } },
            "nics": { "lan": { "slot": 1, "network": "lan", "firewall": "web" } },
        });
        assert_eq!(serde_json::to_value(&copy).expect("JSON"), wanted);
        assert_eq!(copy.claims(&name("w2")), [Claim::HostName(name("w2").host_name())]);
        let now = DiskSnapshot { snapshot: name("s"), volumes: None };
        assert_eq!(copy_of(&spec, &now).disks.0.len(), 2);
    }
}
