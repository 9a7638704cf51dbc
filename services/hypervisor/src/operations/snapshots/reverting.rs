//! Reverting a system's disks and memory to a snapshot.
//!
//! **Invariant**: before the disks change, a snapshot of the current state is taken. If a revert of several disks is
//! interrupted, the system's record says so, and it does not start with disks of two moments.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Change, Code, Failure, Name};
use acp_core_system::revert::kept_state_names;
use acp_io_failpoint::point;
use acp_io_rpc::{Backoff, Client};
use acp_wire_api::{
    cluster::{Get, GetRequest},
    hypervisor::{BEFORE_REVERT, REVERTS_MAX},
};
use acp_wire_model::{Kind, snapshot::SnapshotStatus, system::DiskSpec};
use tokio::time::Instant;

use super::{Disk, DiskChains, LayerOutcome};
use crate::{
    guest::memory::{self, Memory},
    names::name_of,
    port::Change as RecordChange,
};

const BEFORE_REVERT_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Result of the checks before a revert.
#[derive(Debug)]
pub(crate) struct RevertPlan {
    /// Volumes to revert.
    back: BTreeSet<String>,
    /// Name for the snapshot of the current state.
    pub(crate) before: Name,
    memory: Option<Memory>,
    /// Differences between the reverted system and the snapshot, as sentences.
    pub(crate) notes: Vec<String>,
}

impl RevertPlan {
    /// Returns whether the guest continues from the memory of the snapshot.
    pub(crate) const fn has_memory(&self) -> bool {
        self.memory.is_some()
    }
}

impl DiskChains {
    /// Checks a revert of all disks or only this one, and of the memory unless `no_memory` is set. Changes nothing.
    pub(crate) async fn plan_revert(
        &self,
        snapshot: &Name,
        disk: Option<&Name>,
        no_memory: bool,
    ) -> Result<RevertPlan, Failure> {
        let no_memory = no_memory || self.system.spec.is_container();
        let volumes = find_whole(&self.client, &self.name, snapshot).await?;
        let (mut back, mut notes) = self.compare(snapshot, volumes).await?;
        if let Some(disk) = disk {
            let its = self.system.spec.disks.0.get(disk).and_then(DiskSpec::place);
            let its = its.map(|(pool, volume)| format!("{pool}/{volume}")).filter(|place| back.contains(place));
            let missing = || Failure::precondition(format!("snapshot {}/{snapshot} has no disk {disk}", self.name));
            (back, notes) = (BTreeSet::from([its.ok_or_else(missing)?]), Vec::new());
        }
        self.check_other_users().await?;
        let before = self.free_name().await?;
        let memory = if no_memory || disk.is_some() { None } else { self.memory(snapshot).await? };
        // The saved machine only has the names of the volumes, and another pool can have a volume of the same name.
        if memory.is_some() && back.len() < self.disks.len() {
            return Err(Failure::precondition(format!(
                "the memory in {name}/{snapshot} does not match the current disks; to revert only the disks: acpctl snapshot \
                 restore {name} {snapshot} --no-memory",
                name = self.name
            )));
        }
        Ok(RevertPlan { back, before, memory, notes })
    }

    pub(super) async fn revert(
        &self,
        snapshot: &Name,
        plan: RevertPlan,
        changes_image: bool,
    ) -> Result<LayerOutcome, Failure> {
        let RevertPlan { back, before, memory, notes } = plan;
        // A memory snapshot that was to be loaded at the next start does not match the reverted disks.
        memory::forget(&self.system.memory)?;
        crate::guest::identity::renew(&self.client, &self.system).await?;
        // With a single disk and no other state, the revert is atomic and needs no note in the record.
        let (is_several, was_noted) = (
            self.disks.len() > 1 || self.system.spec.has_firmware_state() || changes_image,
            self.system.reverts.is_some(),
        );
        if is_several {
            self.note_revert(Some(snapshot)).await?;
        }
        let back = self.freeze(&self.label(Some(before), Some(BEFORE_REVERT_KEPT)), Some((snapshot, &back))).await;
        let is_over =
            back.as_ref().map_or_else(|failure| !was_noted && failure.changed == Change::None, |()| !changes_image);
        if is_over && (is_several || was_noted) {
            self.note_revert(None).await?;
        }
        back?;
        point("hypervisor.revert.disks-back")?;
        memory.as_ref().map_or(Ok(()), |memory| memory.note(&self.system.memory))?;
        Ok(LayerOutcome { system: None, has_memory: memory.is_some(), unchanged: None, notes })
    }

    /// Notes in the record that the disks are being reverted to this snapshot, or that all disks are consistent again.
    async fn note_revert(&self, snapshot: Option<&Name>) -> Result<(), Failure> {
        self.owner.persist(self.uid, RecordChange::Reverts(snapshot.cloned())).await
    }

    /// Compares the system's disks with the volumes of a snapshot (`None`: all disks). Returns the volumes to revert,
    /// and the differences as sentences.
    async fn compare(
        &self,
        snapshot: &Name,
        volumes: Option<Vec<SnapshotVolume>>,
    ) -> Result<(BTreeSet<String>, Vec<String>), Failure> {
        let own: BTreeSet<String> = self.disks.iter().map(place).collect();
        let Some(then) = volumes else { return Ok((own, Vec::new())) };
        let is_own = |volume: &&SnapshotVolume| own.contains(&volume.place);
        let back: BTreeSet<String> = then.iter().filter(is_own).map(|volume| volume.place.clone()).collect();
        let gone = then.iter().filter(|volume| !is_own(volume)).map(|volume| volume.name.as_str());
        let gone = gone.collect::<Vec<_>>().join(", ");
        if back.is_empty() {
            return Err(Failure::precondition(format!(
                "snapshot {}/{snapshot} contains none of the system's current disks, only {gone}: attach one of these first",
                self.name
            )));
        }
        let (mut new, mut notes) = (Vec::new(), Vec::new());
        for (_slot, pool, volume) in self.disks.iter().filter(|disk| !back.contains(&place(disk))) {
            new.push(format!("{}/{volume}", name_of(&self.client, Kind::Pool, pool).await));
        }
        if !new.is_empty() {
            notes.push(format!("{} is not part of snapshot {snapshot} and was not changed", new.join(", ")));
        }
        if !gone.is_empty() {
            notes.push(format!(
                "{gone} is part of snapshot {snapshot}, but is no longer attached to the system, and was not reverted"
            ));
        }
        Ok((back, notes))
    }

    /// Returns the saved memory of a snapshot, if there is any. It is stored next to one of the disks.
    async fn memory(&self, snapshot: &Name) -> Result<Option<Memory>, Failure> {
        let now = self.machine().await?;
        for (_, pool, volume) in &self.disks {
            let memory = Memory { snapshot: snapshot.clone(), pool: pool.clone(), volume: volume.clone() };
            if memory.open(&self.client, (self.uid, &self.name), &now).await?.is_some() {
                return Ok(Some(memory));
            }
        }
        Ok(None)
    }

    /// Returns a free name for the snapshot before a revert: `before-revert`, or the same with a number.
    async fn free_name(&self) -> Result<Name, Failure> {
        for name in kept_state_names() {
            if !self.has(&name).await? {
                return Ok(name);
            }
        }
        let text =
            format!("system {} has {REVERTS_MAX} snapshots called {BEFORE_REVERT}: delete some of them", self.name);
        Err(Failure::new(Code::ResourceExhausted, text))
    }
}

/// Time limit for the status of a snapshot that was just completed, and the pause between two checks. The storage service
/// reports it after it has answered its caller.
const REPORT_LIMIT: Duration = Duration::from_secs(2);
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// Volume of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotVolume {
    /// `POOL/VOLUME` with the pool's ID.
    place: String,
    /// `POOL/VOLUME` with the pool's name.
    name: String,
}

/// Returns the `POOL/VOLUME` of a disk, with the pool's ID.
fn place((_slot, pool, volume): &Disk) -> String {
    format!("{pool}/{volume}")
}

/// Returns the volumes of a snapshot, or `None` if its status does not list them. Refuses incomplete snapshots.
async fn find_whole(client: &Client, system: &Name, snapshot: &Name) -> Result<Option<Vec<SnapshotVolume>>, Failure> {
    let (deadline, mut pause) = (Instant::now() + REPORT_LIMIT, Backoff::new(REPORT_PAUSE, REPORT_PAUSE));
    loop {
        match reported_volumes(client, system, snapshot).await {
            Err(failure) if failure.code == Code::FailedPrecondition && pause.until(deadline).await => {}
            found => return found,
        }
    }
}

async fn reported_volumes(
    client: &Client,
    system: &Name,
    snapshot: &Name,
) -> Result<Option<Vec<SnapshotVolume>>, Failure> {
    let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::Snapshot, format!("{system}/{snapshot}")) };
    let found = client.service("cluster").call::<Get>(request).await.map_err(|failure| match failure.code {
        Code::NotFound => Failure::precondition(format!(
            "there is no snapshot {system}/{snapshot}; to list all: acpctl snapshot list"
        )),
        _ => failure,
    })?;
    let Some(status) = found.object.status_as::<SnapshotStatus>() else { return Ok(None) };
    if status.reason.is_empty() {
        let volumes = status.volume_ids.into_iter().zip(status.volumes);
        return Ok(Some(volumes.map(|(place, name)| SnapshotVolume { place, name }).collect()));
    }
    Err(Failure::precondition(format!("snapshot {system}/{snapshot} cannot be used: {}", status.reason)))
}
