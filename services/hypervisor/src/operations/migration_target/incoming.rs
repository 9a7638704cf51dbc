//! A system that is being migrated to this node: its record, and its state in memory.

use std::{os::fd::OwnedFd, sync::MutexGuard};

use acp_base::{ByteSize, Failure, Mutex, Name, Uid};
use acp_core_system::additions::Additions;
use acp_wire_api::hypervisor::ReceiveSystemRequest;
use acp_wire_model::{
    Object,
    resource::Named,
    snapshot::FrozenVolume,
    system::{DiskSpec, PowerIntent, SystemSpec},
};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::{
    guest::disks::{self, MissingDisk, Task},
    persist::{IncomingRecord, Progress, Record},
};

/// Builds the record of a system that is about to be received.
pub(super) fn expected(
    request: &ReceiveSystemRequest,
    object: &Object,
    spec: SystemSpec,
    disks: &Named<ByteSize>,
) -> Result<Record, Failure> {
    let name = object.name.parse().map_err(|error| Failure::internal(format!("{}: {error}", object.name)))?;
    let local = || spec.disks.0.iter().filter(|_disk| !spec.floating);
    if !disks.0.keys().eq(spec.disks.0.keys().filter(|_disk| !spec.floating || spec.wants_mirror())) {
        return Err(Failure::invalid("disks: they do not match the spec of the system"));
    }
    let made = local().filter_map(|(_name, disk)| disks::key(disk)).map(|key| (key, None)).collect();
    let power = if request.machine.is_some() { PowerIntent::On } else { PowerIntent::Off };
    let comes = Some(IncomingRecord { version: object.version, progress: Progress::Partial });
    Ok(Record {
        made,
        power,
        observed_generation: request.observed_generation,
        runtime: object.runtime.clone(),
        comes,
        replicas: request.replicas.clone(),
        ..Record::declared(object.uid, name, spec)
    })
}

/// Lists the slots of the disks to receive. A floating system has none, since its disks are in shared pools.
pub(super) fn slots(spec: &SystemSpec) -> Vec<u32> {
    let local = spec.disks.0.values().filter(|_disk| !spec.floating);
    local.filter_map(|disk| Some(disk.slot?.get())).collect()
}

/// Channel for the reply to a call of the source.
pub(super) type Reply = oneshot::Sender<Result<(), Failure>>;

/// Request of the source to store that everything was sent, for this version of the spec.
#[derive(Debug)]
pub(super) struct KeepCall {
    pub(super) version: u64,
    pub(super) reply: Reply,
}

/// Events from the source to which the driver of an arrival listens.
#[derive(Debug)]
pub(super) struct Calls {
    pub(super) keep: mpsc::Receiver<KeepCall>,
    /// Cancelled when the source ends the call under which it sends the system.
    pub(super) released: CancellationToken,
}

/// The disks that the source is going to send, and the hot-plugged processors and memory of its guest.
#[derive(Debug, Default)]
pub(super) struct ExpectedDisks {
    pub(super) sizes: Named<ByteSize>,
    /// Restore points of a replica on this node, on which the sent data is based.
    pub(super) bases: Named<Uid>,
    pub(super) has_snapshots: bool,
    pub(super) additions: Additions,
}

/// State of an incoming migration.
#[derive(Debug)]
pub(super) struct IncomingMigration {
    pub(super) uid: Uid,
    /// Source node.
    pub(super) from: Option<Uid>,
    /// Memory size of the guest, for a live migration.
    pub(super) memory: Option<ByteSize>,
    /// Its huge pages, which are not part of `memory`.
    pub(super) huge_memory: ByteSize,
    pub(super) disks: ExpectedDisks,
    /// Record of the system. It is written when the migration begins, when all data has arrived, and when the log has
    /// given the system to this node.
    record: Mutex<Record>,
    /// Declaration of the system, as soon as the log has given it to this node.
    declared: Mutex<Option<Object>>,
    pub(super) keep: mpsc::Sender<KeepCall>,
    /// Cancelled before any received data is deleted, so that no further data is accepted.
    pub(super) closing: CancellationToken,
    /// Cancelled at the end of the migration: the guest runs here, or all received data is deleted.
    pub(super) over: CancellationToken,
    /// Connections to QEMU for the channels that the source has not opened yet, the next one last.
    pub(super) channels: Mutex<Vec<OwnedFd>>,
    /// Notified when the log has news about the system.
    pub(super) told: Notify,
    /// Whether the current QEMU only receives the layers below the disks of a running guest. Another QEMU then receives
    /// the guest. The lock is held while one replaces the other.
    pub(super) takes_frozen: tokio::sync::Mutex<bool>,
}

impl IncomingMigration {
    /// Creates the state of an incoming migration. `released` is cancelled when the source ends its call.
    pub(super) fn new(
        record: Record,
        from: Option<Uid>,
        disks: ExpectedDisks,
        released: CancellationToken,
    ) -> (Self, Calls) {
        let (keep, calls) = mpsc::channel(1);
        let is_running = record.power == PowerIntent::On;
        let arrival = Self {
            uid: record.uid,
            from,
            memory: is_running.then(|| acp_core_system::limits::demand(&record.spec)),
            huge_memory: if is_running { record.spec.huge_memory() } else { ByteSize(0) },
            takes_frozen: tokio::sync::Mutex::new(disks.has_snapshots && is_running),
            disks,
            record: Mutex::new(record),
            declared: Mutex::default(),
            keep,
            closing: CancellationToken::new(),
            over: CancellationToken::new(),
            channels: Mutex::default(),
            told: Notify::new(),
        };
        (arrival, Calls { keep: calls, released })
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }

    pub(super) fn declared(&self) -> MutexGuard<'_, Option<Object>> {
        self.declared.lock()
    }

    /// Returns the record, unless the received data is being deleted.
    pub(super) fn known(&self) -> Result<Record, Failure> {
        if self.closing.is_cancelled() { Err(being_deleted()) } else { Ok(self.record().clone()) }
    }
}

pub(super) fn being_deleted() -> Failure {
    Failure::unavailable("the received data of the system is being deleted")
}

/// Lists the volumes to create for the disks: with the sizes on the source, and based on a replica or on nothing.
pub(super) fn missing(spec: &SystemSpec, expected: &ExpectedDisks) -> Vec<MissingDisk> {
    let disk = |(name, disk): (&Name, &DiskSpec)| {
        let size_bytes = expected.sizes.0.get(name).copied();
        let base = disk.volume.clone().zip(expected.bases.0.get(name));
        let snapshot = base.map(|(volume, restore_point)| FrozenVolume::of_replica(volume, *restore_point));
        let disk = DiskSpec { size_bytes, image: None, snapshot, ..disk.clone() };
        MissingDisk { name: name.clone(), disk, task: Task::Make }
    };
    spec.disks.0.iter().filter(|_disk| !spec.floating).map(disk).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_target_copies_the_generation_of_the_source() {
        let spec = json!({"node": "n1", "floating": true});
        let runtime = json!({"power": {"intent": "off", "generation": 5}});
        let uid = Uid::from_u128(1);
        let object = json!({"kind": "system", "name": "a", "uid": uid, "version": 1, "spec": spec, "runtime": runtime});
        let object: Object = serde_json::from_value(object).expect("an object");
        let request =
            serde_json::from_value(json!({"system": uid, "version": 1, "observed_generation": 4})).expect("a request");
        let record = expected(&request, &object, object.spec_as().expect("a spec"), &Named::default()).expect("valid");
        assert_eq!(record.observed_generation, Some(4), "the source has not followed the last request");
    }
}
