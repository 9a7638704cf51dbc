//! Creates systems and images from the disks of a system.
//!
//! **Invariant**: a clone does not share anything that must be unique. It gets its own volumes, MAC addresses, IP
//! addresses and ports.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acp_base::{Code, Failure, Name};
use acp_wire_api::{
    cluster::WriteReply,
    hypervisor::{TakeSnapshot, TakeSnapshotRequest},
    jobs::StartedJob,
    storage::{ImportImage, ImportImageRequest},
};
use acp_wire_model::{
    Kind, Object,
    notes::NOTES,
    replica::ReplicaStatus,
    resource::{CONCEALED, Named},
    snapshot::{FrozenVolume, SnapshotStatus},
    system::{CloudSpec, DiskSpec, NicSpec, SystemSpec, VmSpec},
};

use crate::{Systems, systems::HYPERVISOR};

/// Name of the service that manages images.
const STORAGE: &str = "storage";

/// Lifetime of a snapshot that was taken only for a copy. By then, the disks of the copy use the snapshot's layers and
/// keep the data that they need.
const TAKEN_FOR: Duration = Duration::from_secs(3600);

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

impl Systems<'_> {
    /// Clones a system, from the current state of its disks or from a snapshot. No data is copied: both systems write
    /// to new layers on top of the shared data.
    ///
    /// # Errors
    /// `AlreadyExists` if a system with the new name exists, `NotFound` if the snapshot does not exist.
    pub async fn copy(self, name: &Name, to: Name, snapshot: Option<Name>) -> Result<WriteReply, Failure> {
        let origin = self.get(name).await?;
        let spec = read_spec(&origin)?;
        self.check_free(Kind::System, &to).await?;
        let spec = copy_of(&spec, &self.freeze(name, snapshot).await?);
        let mut spec =
            serde_json::to_value(spec).map_err(|error| Failure::internal(format!("the copy's spec: {error}")))?;
        spec[NOTES] = origin.spec[NOTES].clone();
        self.connection.objects().create(Kind::System, to, spec).await
    }

    /// Clones a system from its replica on a node, to test the replica or to read its data. The clone is on that node. It has no
    /// network interfaces and no shares, so it cannot disturb the original.
    ///
    /// # Errors
    /// `AlreadyExists` if a system with the new name exists, `NotFound` if the replica does not exist.
    pub async fn copy_replica(self, name: &Name, to: Name, node: Name) -> Result<WriteReply, Failure> {
        let origin = self.connection.objects().get(Kind::System, name.as_str()).await?;
        self.check_free(Kind::System, &to).await?;
        let replica = self.connection.objects().get(Kind::Replica, &format!("{node}/{name}")).await?;
        let status = replica.status_as::<ReplicaStatus>().filter(|status| status.system_uid == origin.uid);
        let state = status.and_then(|status| Some((status.restore_point?, status.volume_ids)));
        let incomplete = || Failure::precondition(format!("{node} has no complete replica of {name}"));
        let (restore_point, places) = state.ok_or_else(incomplete)?;
        let snapshot = FrozenVolume::of_replica(name.clone(), restore_point).snapshot;
        // The replica names its pools by their ids.
        let (spec, has) =
            (read_spec(&origin)?, |volume| places.iter().any(|place| place.ends_with(&format!("/{volume}"))));
        let own = spec.disks.0.values().filter_map(DiskSpec::place).filter(|(_pool, volume)| has(*volume));
        let volumes = Some(own.map(|(pool, volume)| format!("{pool}/{volume}")).collect());
        let copy = copy_of(&spec, &DiskSnapshot { snapshot, volumes });
        let copy = SystemSpec { node, nics: Named::default(), shares: Named::default(), autostart: false, ..copy };
        self.connection.objects().create(Kind::System, to, serde_json::json!(copy)).await
    }

    /// Starts a job of the service `storage` that creates an image from the boot disk of this system, from its current
    /// state or from a snapshot.
    ///
    /// # Errors
    /// `AlreadyExists` if an image with this name exists, `NotFound` if the snapshot does not exist.
    pub async fn publish(self, name: &Name, snapshot: Option<Name>, image: Name) -> Result<StartedJob, Failure> {
        let spec = read_spec(&self.get(name).await?)?;
        let no_disks = || Failure::precondition(format!("system {name} has no disks"));
        let (part, disk) = spec.first_disk().ok_or_else(no_disks)?;
        self.check_free(Kind::Image, &image).await?;
        let frozen = self.freeze(name, snapshot.clone()).await?;
        let missing = || Failure::precondition(format!("snapshot {name}/{} has no disk {part}", frozen.snapshot));
        let volume = Some(frozen.of(disk).ok_or_else(missing)?);
        let source =
            snapshot.map_or_else(|| format!("system {name}"), |snapshot| format!("system {name} at {snapshot}"));
        let (pool, source) = (disk.pool.clone(), Some(source));
        let request =
            ImportImageRequest { name: image, pool, url: None, volume, source, checksum: None, allow_local: false };
        self.connection.call::<ImportImage>(STORAGE, request).await
    }

    /// Fails early if the name is already used.
    async fn check_free(self, kind: Kind, name: &Name) -> Result<(), Failure> {
        match self.connection.objects().get(kind, name.as_str()).await {
            Ok(_found) => {
                let text = format!("there is already a {kind} {name}: choose another name");
                Err(Failure::new(Code::AlreadyExists, text))
            }
            Err(failure) if failure.code == Code::NotFound => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the disks of an existing snapshot, or takes a new snapshot.
    async fn freeze(self, name: &Name, snapshot: Option<Name>) -> Result<DiskSnapshot, Failure> {
        if let Some(snapshot) = snapshot {
            let found = self.connection.objects().get(Kind::Snapshot, &format!("{name}/{snapshot}")).await?;
            let status = found.status_as::<SnapshotStatus>();
            if let Some(status) = status.as_ref().filter(|status| !status.reason.is_empty()) {
                let text = format!("snapshot {name}/{snapshot} cannot be used: {}", status.reason);
                return Err(Failure::precondition(text));
            }
            return Ok(DiskSnapshot {
                snapshot,
                volumes: Some(status.map(|status| status.volumes).unwrap_or_default()),
            });
        }
        let snapshot = name_by_time();
        let keep_ms = u64::try_from(TAKEN_FOR.as_millis()).ok();
        let request = TakeSnapshotRequest { name: name.clone(), snapshot: snapshot.clone(), keep_ms, memory: false };
        self.connection.call::<TakeSnapshot>(HYPERVISOR, request).await?;
        Ok(DiskSnapshot { snapshot, volumes: None })
    }
}

fn read_spec(system: &Object) -> Result<SystemSpec, Failure> {
    let spec = system.spec_as();
    spec.map_err(|error| Failure::internal(format!("the spec of system {} cannot be read: {error}", system.name)))
}

/// Generates a unique snapshot name from the current time.
fn name_by_time() -> Name {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("copy-{:x}", now.as_micros()).parse().expect("letters and digits")
}

/// Builds the spec of the copy. Disks that are not part of the snapshot are left out.
fn copy_of(spec: &SystemSpec, frozen: &DiskSnapshot) -> SystemSpec {
    let disk = |(name, disk): (&Name, &DiskSpec)| {
        // The image of a container is a disk without a volume.
        let snapshot = if disk.volume.is_some() { Some(frozen.of(disk)?) } else { None };
        Some((name.clone(), DiskSpec { volume: None, snapshot, ..disk.clone() }))
    };
    SystemSpec { disks: spec.disks.0.iter().filter_map(disk).collect(), ..without_identity(spec) }
}

/// Returns a spec for another system. It lacks everything that must be unique, except the volumes of the disks, and
/// passwords that the caller could not read.
pub fn without_identity(spec: &SystemSpec) -> SystemSpec {
    let nic = |(name, nic): (&Name, &NicSpec)| {
        let forwards = Named::default();
        (
            name.clone(),
            NicSpec { mac: None, address: None, address6: None, forwards, aliases: Vec::new(), ..nic.clone() },
        )
    };
    // A caller who may not see the password cannot copy it to the new spec. The cloned disk already contains the
    // password.
    let cloud = spec
        .vm
        .cloud_init
        .clone()
        .map(|cloud| CloudSpec { password: cloud.password.filter(|shown| shown != CONCEALED), ..cloud });
    // The copy would take the devices of the original while that is off, including the data on passed-through disks.
    let devices = Named::default();
    SystemSpec {
        vm: VmSpec { cloud_init: cloud, ..spec.vm.clone() },
        devices,
        nics: spec.nics.0.iter().map(nic).collect(),
        ..spec.clone()
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::resource::{Claim, Resource as _};
    use serde_json::json;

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
