//! Snapshots of a system's disks and memory, and reverting to them. The owner task decides when these operations are
//! allowed, and the storage service manages the files.
//!
//! **Invariant**: a layer gets its label only after nobody writes to it any more. If an operation fails earlier, it
//! leaves layers without a label, which storage removes.

mod files;
mod incoming;
pub(crate) mod merging;
mod reverting;

use std::{collections::BTreeSet, os::fd::OwnedFd, time::Duration};

use acp_base::{BootInstant, Change, Code, Failure, Name, Uid, WallTime};
use acp_core_lease::Timing;
use acp_core_system::{freeze, migrate, schedule};
use acp_io_daemon::{boot_now, new_uid, wall_now};
use acp_io_failpoint::point;
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest},
    hypervisor::MachineHost,
    storage::{
        FreezeVolume, FreezeVolumeRequest, KeepLayer, KeepLayerRequest, ListLayers, ListLayersRequest, PACK_MAX,
    },
    vmm::{Inspect, SwitchDisks, SwitchDisksRequest},
};
use acp_wire_model::{
    Kind,
    snapshot::{Consistency, Label},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{
    guest::{disks, effects::disk_server, lease::not_granted, memory::SavedMachine, subject::Subject},
    host::accelerator,
    names::VMM,
    port::{LeaseState, OwnerHandle},
};

/// Time limit for freezing one disk: creating a file, and writing the page cache of the host to disk.
const FREEZE_DEADLINE: Duration = Duration::from_secs(120);

/// Maximum number of attempts to freeze a disk if the storage takes longer than the system's lease lasts.
const LATE_TRIES: u32 = 4;

/// Time limit for writing a guest's memory. The machine monitor gives up earlier.
const MEMORY_DEADLINE: Duration = Duration::from_secs(2_000);

/// Operation on the layers of a system's disks.
#[derive(Clone, Debug)]
pub(crate) enum LayerOperation {
    /// Takes a snapshot, with the guest's memory if `memory` is set. The snapshot is deleted after `keep`. `schedule`
    /// is set if a schedule has requested it.
    Take { snapshot: Name, keep: Option<Duration>, memory: bool, schedule: Option<Uid> },
    /// Takes a snapshot as the base of a backup or a replica. Its layers are read until `reading` is cancelled.
    TakeBase { restore_point: Uid, base_for: Uid, reading: CancellationToken },
    /// Reverts all disks or one of them to a snapshot, including the memory unless `no_memory` is set. Before that,
    /// takes a snapshot of the current state, which is kept for a while.
    /// With `changes_image`, the revert counts as interrupted until the caller has changed the image.
    Revert { snapshot: Name, disk: Option<Name>, no_memory: bool, changes_image: bool },
    /// Merges unused layers.
    Merge,
}

/// Result of an operation.
#[derive(Clone, Debug, Default)]
pub(crate) struct LayerOutcome {
    /// The system. The owner task fills it in.
    pub(crate) system: Option<Uid>,
    /// Whether the guest can continue from the memory of the snapshot.
    pub(crate) has_memory: bool,
    /// Differences between the reverted system and the snapshot, as sentences.
    pub(crate) notes: Vec<String>,
    /// Earlier restore point that serves as the base, because the disks of the paused guest have not changed since.
    pub(crate) unchanged: Option<Uid>,
}

/// Slot, ID of the pool, and volume of a disk.
pub(crate) type Disk = (u32, Name, Name);

/// Disks of a system that no other operation changes at the same time.
#[derive(Debug)]
pub(crate) struct DiskChains {
    pub(crate) client: Client,
    pub(crate) owner: OwnerHandle,
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    /// System with the spec of its current run, or of the next one.
    pub(crate) system: Subject,
    pub(crate) disks: Vec<Disk>,
    pub(crate) is_running: bool,
    /// Time since which the guest is paused, if it is.
    pub(crate) paused_at: Option<WallTime>,
    /// Cancelled when the guest ends or loses its lease.
    pub(crate) guest_end: CancellationToken,
    /// Cancelled when a merge has to stop for another operation, or the copy of a container for an urgent stop.
    pub(crate) cancelled: CancellationToken,
    /// Lease of a running floating system.
    pub(crate) lease: Option<watch::Receiver<LeaseState>>,
}

impl DiskChains {
    pub(crate) async fn perform(&self, deed: LayerOperation) -> Result<LayerOutcome, Failure> {
        if self.disks.is_empty() && matches!(deed, LayerOperation::Merge) {
            return Ok(LayerOutcome::default());
        }
        self.check_disks()?;
        match deed {
            LayerOperation::Take { snapshot, keep, memory, schedule } => {
                self.check_take(&snapshot, memory).await?;
                let label = Label { schedule, ..self.label(Some(snapshot), keep) };
                if self.system.spec.copies_disks() {
                    return self.freeze_files(label).await.map(|()| LayerOutcome::default());
                }
                if !self.is_running {
                    return self.freeze(&label, None).await.map(|()| LayerOutcome::default());
                }
                let machine = if memory { Some(self.running_machine().await?) } else { None };
                self.freeze_or_merge(&label, machine.as_ref()).await.map(|()| LayerOutcome::default())
            }
            LayerOperation::TakeBase { restore_point, base_for, .. } => {
                if let Some(point) = self.unchanged_point().await? {
                    return Ok(LayerOutcome { unchanged: Some(point), ..LayerOutcome::default() });
                }
                let label = Label { restore_point, base_for: [base_for].into(), ..self.label(None, None) };
                let taken = match self.is_running {
                    _ if self.system.spec.copies_disks() => self.freeze_files(label).await,
                    true => self.freeze_or_merge(&label, None).await,
                    false => self.freeze(&label, None).await,
                };
                taken.map(|()| LayerOutcome::default())
            }
            LayerOperation::Merge => self.merge().await.1.map(|()| LayerOutcome::default()),
            LayerOperation::Revert { snapshot, disk, no_memory, changes_image } => {
                self.revert(&snapshot, self.plan_revert(&snapshot, disk.as_ref(), no_memory).await?, changes_image)
                    .await
            }
        }
    }

    pub(crate) fn check_disks(&self) -> Result<(), Failure> {
        if self.disks.is_empty() {
            Err(Failure::precondition(format!("system {} has no disks", self.name)))
        } else {
            Ok(())
        }
    }

    /// Checks that a snapshot with this name can be taken. Changes nothing.
    pub(crate) async fn check_take(&self, snapshot: &Name, memory: bool) -> Result<(), Failure> {
        if self.has(snapshot).await? {
            let text = format!("snapshot {}/{snapshot} already exists: choose another name", self.name);
            return Err(Failure::new(Code::AlreadyExists, text));
        }
        if memory && !self.system.spec.shares.is_empty() {
            return Err(Failure::precondition(format!(
                "system {} has shares, and its open files there cannot be saved with its memory: leave out \
                         --memory",
                self.name
            )));
        }
        if memory && !self.system.spec.devices.is_empty() {
            return Err(Failure::precondition(format!(
                "system {} has PCI or USB devices, whose state cannot be saved: leave out --memory",
                self.name
            )));
        }
        Ok(())
    }

    /// Creates the label for a new restore point.
    fn label(&self, snapshot: Option<Name>, keep: Option<Duration>) -> Label {
        let now_ms = wall_now().0;
        Label {
            restore_point: new_uid(),
            snapshot,
            base_for: BTreeSet::new(),
            system: self.uid,
            system_name: self.name.clone(),
            taken_ms: now_ms,
            consistency: Consistency::Off,
            until_ms: keep.map(|keep| now_ms.saturating_add(u64::try_from(keep.as_millis()).unwrap_or(u64::MAX))),
            schedule: None,
            started_ms: None,
            replica: None,
            image: self.system.spec.container_image(),
        }
    }

    /// Freezes the disks of a running guest. If they have the maximum number of layers, merges unused ones first.
    async fn freeze_or_merge(&self, label: &Label, machine: Option<&SavedMachine>) -> Result<(), Failure> {
        let taken = self.freeze_running(label, machine).await;
        let is_full = taken.as_ref().is_err_and(|failure| failure.code == Code::ResourceExhausted);
        if is_full && self.merge().await.0 > 0 {
            return self.freeze_running(label, machine).await;
        }
        if is_full { self.explain_pause(taken).await } else { taken }
    }

    /// Describes the machine of the current guest, or of the next one.
    async fn machine(&self) -> Result<SavedMachine, Failure> {
        Ok(SavedMachine::new(
            &self.system.spec,
            accelerator::machine_host(&self.system.verdict, &self.system.spec).await?,
        ))
    }

    /// Describes the machine of the running guest, with the processors and memory that were added to it.
    async fn running_machine(&self) -> Result<SavedMachine, Failure> {
        let (mut machine, vmm) = (
            SavedMachine::new(&self.system.spec, crate::guest::identity::of_guest(&self.system).await?),
            self.monitor().await?,
        );
        let hardware = self.while_guest_runs(vmm.call::<Inspect>(Empty {})).await?;
        machine.additions = crate::guest::identity::addition_ids(&self.system, &hardware)?;
        Ok(machine)
    }

    /// Returns whether a snapshot of this name exists.
    async fn has(&self, snapshot: &Name) -> Result<bool, Failure> {
        // Another node may have taken it since this node last scanned the shared pool.
        if self.system.spec.floating {
            let layers = self.storage().call::<ListLayers>(ListLayersRequest { system: self.uid }).await?.layers;
            return Ok(layers.iter().any(|layer| layer.label.snapshot.as_ref() == Some(snapshot)));
        }
        let request =
            GetRequest { local: Some(true), ..GetRequest::named(Kind::Snapshot, format!("{}/{snapshot}", self.name)) };
        match self.client.service("cluster").call::<Get>(request).await {
            Ok(_found) => Ok(true),
            Err(failure) if failure.code == Code::NotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Freezes the disks of a system that is off, and reverts these volumes to a snapshot. If one disk fails, the
    /// others are restored, and the new layers are discarded.
    async fn freeze(&self, label: &Label, revert_to: Option<(&Name, &BTreeSet<String>)>) -> Result<(), Failure> {
        let layer = new_layer();
        let begun = self.begun(label);
        let mut done: Vec<&Disk> = Vec::new();
        for (at, disk) in self.disks.iter().enumerate() {
            let onto = revert_to.filter(|(_snapshot, volumes)| volumes.contains(&format!("{}/{}", disk.1, disk.2)));
            // The previous contents of a reverted disk are kept even if another disk fails.
            let is_last = at + 1 == self.disks.len() || revert_to.is_some();
            let its = if is_last { label } else { &begun };
            if let Err(failure) =
                self.freeze_one(disk, layer, onto.map(|(snapshot, _volumes)| snapshot), Some(its)).await
            {
                if revert_to.is_some() {
                    for disk in &done {
                        let undone = self.freeze_one(disk, new_layer(), label.snapshot.as_ref(), None).await;
                        undone.map_err(|failure| failure.changed(Change::Partial))?;
                    }
                }
                for disk in done {
                    self.keep(disk, layer, None).await?;
                }
                return Err(failure);
            }
            point("hypervisor.snapshot.frozen")?;
            done.push(disk);
        }
        if revert_to.is_none() {
            self.finish(self.disks.iter().rev().skip(1), layer, label).await?;
        }
        Ok(())
    }

    /// Returns the label for a disk while other disks of the same snapshot may not have theirs yet.
    fn begun(&self, label: &Label) -> Label {
        Label { started_ms: (self.disks.len() > 1).then(|| wall_now().0), ..label.clone() }
    }

    /// Writes the final labels, after all disks have a label. If this process crashes after the first, storage writes the others.
    async fn finish(&self, disks: impl Iterator<Item = &Disk>, layer: u32, label: &Label) -> Result<(), Failure> {
        for disk in disks {
            point("hypervisor.snapshot.labelled")?;
            self.keep(disk, layer, Some(label.clone())).await?;
        }
        Ok(())
    }

    /// Returns the time until which this node may change the layers of a floating system; `None` for a pinned system,
    /// which no other node can change. A system that is off has no lease. If the log says that it is on this node, no
    /// other node gets it for as long as a lease lasts.
    async fn until(&self) -> Result<Option<BootInstant>, Failure> {
        if let Some(lease) = &self.lease {
            let LeaseState { deadlines, reason } = lease.borrow().clone();
            return deadlines.map(|deadlines| Some(deadlines.pause_at)).ok_or_else(|| not_granted(&reason));
        }
        if !self.system.spec.floating || self.is_running {
            return Ok(None);
        }
        let asked = boot_now();
        match disks::are_others(&self.client, self.uid).await? {
            true => Err(Failure::precondition(format!("system {} is on another node by now", self.name))),
            false => Ok(Some(asked + Timing::default().pause())),
        }
    }

    /// Returns the same time in milliseconds.
    pub(crate) async fn until_ms(&self) -> Result<Option<u64>, Failure> {
        Ok(self.until().await?.map(|until| until.as_nanos() / 1_000_000))
    }

    async fn freeze_volume(&self, request: FreezeVolumeRequest) -> Result<Vec<OwnedFd>, Failure> {
        let storage = if request.has_files { self.storage().deadline(PACK_MAX) } else { self.storage() };
        let freeze = |until_ms| {
            storage.call_fds::<FreezeVolume>(FreezeVolumeRequest { until_ms, ..request.clone() }, Vec::new())
        };
        self.within_lease(freeze).await.map(|(_reply, fds)| fds)
    }

    /// Changes a volume before the lease expires. If the storage is too slow for that, tries again.
    pub(crate) async fn within_lease<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        change: impl Fn(Option<u64>) -> F,
    ) -> Result<T, Failure> {
        let mut tries = 1;
        loop {
            let until_ms = self.until_ms().await?;
            match change(until_ms).await {
                Err(failure)
                    if until_ms.is_some()
                        && failure.code == Code::DeadlineExceeded
                        && failure.changed == Change::None
                        && tries < LATE_TRIES =>
                {
                    tries += 1;
                }
                changed => return changed,
            }
        }
    }

    async fn freeze_one(
        &self,
        disk @ (_, pool, volume): &Disk,
        layer: u32,
        revert_to: Option<&Name>,
        label: Option<&Label>,
    ) -> Result<(), Failure> {
        self.check_files(disk).await?;
        let request = FreezeVolumeRequest {
            pool: pool.clone(),
            volume: volume.clone(),
            layer,
            revert_to: revert_to.cloned(),
            label: label.cloned(),
            layers_free: label.map(layers_free).unwrap_or_default(),
            is_running: false,
            has_files: self.system.spec.copies_disks(),
            memory_bytes: None,
            until_ms: None,
        };
        self.freeze_volume(request).await.map(drop)
    }

    /// Freezes the disks of a running guest. With `machine`, also saves the guest's memory.
    async fn freeze_running(&self, label: &Label, machine: Option<&SavedMachine>) -> Result<(), Failure> {
        let (layer, mut fds, mut memory) = (new_layer(), Vec::new(), Vec::new());
        for (at, (_, pool, volume)) in self.disks.iter().enumerate() {
            // The memory is stored next to the first disk.
            let machine = machine.filter(|_| at == 0);
            let request = FreezeVolumeRequest {
                pool: pool.clone(),
                volume: volume.clone(),
                layer,
                revert_to: None,
                label: None,
                layers_free: layers_free(label),
                is_running: true,
                has_files: false,
                memory_bytes: machine.map(|machine| machine.memory_bytes),
                until_ms: None,
            };
            fds.extend(self.freeze_volume(request).await?);
            if let Some(machine) = machine {
                memory.extend(fds.pop());
                memory.iter().try_for_each(|file| machine.write_to(file))?;
            }
        }
        point("hypervisor.snapshot.frozen")?;
        let consistency = match self.while_guest_runs(self.switch(memory, fds)).await {
            Ok(consistency) => consistency,
            Err(failure) => {
                if machine.is_some() {
                    // The incomplete memory takes up space.
                    self.keep(&self.disks[0], layer, None).await?;
                }
                return Err(failure);
            }
        };
        point("hypervisor.snapshot.switched")?;
        // The label that mentions the memory is written last. Until then, the snapshot is incomplete.
        let Some((first, others)) = self.disks.split_first() else { return Ok(()) };
        let beside = if consistency == Consistency::Memory { Consistency::Crash } else { consistency };
        let (last, beside) = (Label { consistency, ..label.clone() }, Label { consistency: beside, ..label.clone() });
        let labelled = async {
            for disk in others.iter().rev() {
                self.keep(disk, layer, Some(self.begun(&beside))).await?;
                point("hypervisor.snapshot.labelled")?;
            }
            self.keep(first, layer, Some(last)).await
        };
        if let Err(failure) = labelled.await {
            for disk in others {
                // If this fails, storage removes the layer within minutes.
                drop(self.keep(disk, layer, None).await);
            }
            return Err(failure);
        }
        self.finish(others.iter(), layer, &beside).await
    }

    /// Cancels work with the machine monitor when the guest ends or loses its lease. The monitor does not return then,
    /// and the open descriptors would prevent other processes from opening the disks.
    pub(crate) async fn while_guest_runs<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.guest_end.cancelled() => {
                Err(Failure::unavailable(format!("the guest of system {} ended meanwhile: try again", self.name)))
            }
            result = work => result,
        }
    }

    /// Writes the guest's memory if there is a file for it, then switches the guest to new layers above the frozen ones.
    async fn switch(&self, memory: Vec<OwnedFd>, fds: Vec<OwnedFd>) -> Result<Consistency, Failure> {
        let vmm = self.monitor().await?;
        let has = vmm.clone().deadline(FREEZE_DEADLINE).call::<Inspect>(Empty {}).await?;
        for ((slot, ..), files) in self.disks.iter().zip(fds.chunks(2)) {
            let disk = self.system.spec.disks.0.values().find(|disk| disk.slot.map(|own| own.get()) == Some(*slot));
            crate::guest::opening::apply_cache(disk.and_then(|disk| disk.cache), files)?;
        }
        let disks = self.disks.iter().zip(fds.iter().step_by(2).map(crate::guest::opening::layer_io));
        let disks: Vec<_> = disks.map(|((slot, pool, volume), io)| (*slot, format!("{pool}/{volume}"), io)).collect();
        let disks = freeze::steps(&disks, &has).ok_or_else(|| {
            let text = "does not have all disks of its spec yet: try again, or restart it";
            Failure::precondition(format!("system {} {text}", self.name))
        })?;
        let (steps, deadline) = match memory.is_empty() {
            true => (Vec::new(), FREEZE_DEADLINE),
            false => {
                let MachineHost { accelerator, .. } =
                    accelerator::machine_host(&self.system.verdict, &self.system.spec).await?;
                (migrate::save_memory(migrate::misses_writes(&accelerator, &has.qemu)), MEMORY_DEADLINE)
            }
        };
        let (request, fds) = (SwitchDisksRequest { memory: steps, disks }, memory.into_iter().chain(fds).collect());
        let vmm = vmm.deadline(deadline);
        let switch = vmm.call_fds::<SwitchDisks>(request, fds);
        if self.system.spec.is_container() {
            return self.while_paused(&[], switch).await.map(|_reply| Consistency::Files);
        }
        Ok(switch.await?.0.consistency)
    }

    /// Returns a client for the monitor of the QEMU that has the disks open.
    pub(crate) async fn monitor(&self) -> Result<ServiceClient, Failure> {
        match self.system.spec.is_container() {
            true => disk_server::monitor(&self.client, self.uid).await,
            false => Ok(self.client.instance(VMM, &self.uid.simple())),
        }
    }

    async fn keep(&self, (_, pool, volume): &Disk, layer: u32, label: Option<Label>) -> Result<(), Failure> {
        let request = KeepLayerRequest { pool: pool.clone(), volume: volume.clone(), layer, label };
        self.storage().call::<KeepLayer>(request).await.map(drop)
    }

    pub(crate) fn storage(&self) -> ServiceClient {
        self.client.service("storage").deadline(FREEZE_DEADLINE)
    }
}

/// Returns how many layers must stay free for manual snapshots.
const fn layers_free(label: &Label) -> u32 {
    if label.schedule.is_some() { schedule::LAYERS_FREE } else { 0 }
}

/// Returns a random number for the new layers, which have the same number in all volumes.
fn new_layer() -> u32 {
    u32::try_from(new_uid().as_u128() & u128::from(u32::MAX)).unwrap_or_default()
}
