//! Transfer of disks and memory to the target, until the guest is paused.

use std::{collections::BTreeMap, os::fd::OwnedFd, pin::pin, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::{
    additions::Additions,
    convergence::{Convergence, STALL_MAX, flush_max},
    freeze, migrate,
    passthrough::take_all_usb,
};
use acp_io_failpoint::point;
use acp_io_rpc::{UpgradedStream, socket_pair, while_passing};
use acp_wire_api::{
    Empty, Method,
    hypervisor::{
        FreezePart, FreezePartRequest, Part, ReceiveSystemReply, TransferFirmware, TransferFirmwareRequest,
        TransferPart, TransferPartRequest,
    },
    storage::{
        CompleteReplica, CompleteReplicaRequest, FirmwareContent, ListLayers, ListLayersRequest, ReadFirmware,
        ReadFirmwareRequest,
    },
    vmm::{
        Apply, ApplyRequest, GetProgress, Hardware, Inspect, MachineState, Migrate, MigrateRequest, Pause, Progress,
        Step, Watch,
    },
};
use acp_wire_model::{
    resource::Named,
    snapshot::{Consistency, Label},
};
use futures_util::future::{pending, try_join3};
use tokio::time::{Instant, sleep, timeout};

use super::{DECIDE_PAUSE, OutgoingMigration, STEPS_DEADLINE};
use crate::{
    guest::{
        effects::{Purpose, StepContext},
        images, replicas,
    },
    operations::{
        migration_stream::{self, BUSY_RECEIVING, Traffic, percent},
        mirror,
    },
};

/// Interval between two progress checks while the guest is paused.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(1);

/// The same while disks are copied.
const LOOK_AT_DISKS: Duration = Duration::from_millis(100);

/// The same while the guest runs and its memory is copied. The pause of the guest is reported by an event.
const LOOK_AT_MEMORY: Duration = Duration::from_millis(250);

/// Time limit for sending the rest of a paused guest. Long before that, a lack of progress ends the call.
const SWITCH_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Time limit for an answer of the control plane before the handover: longer than the election of a leader takes.
const CONTROL_PLANE_MAX: Duration = Duration::from_secs(5);

/// Error of QEMU for a full disk: the text of `ENOSPC` in the C library.
const NO_ROOM: &str = "No space left on device";

/// Disks with snapshots: see [`OutgoingMigration::frozen`].
type FrozenLayers = BTreeMap<u32, (Name, Vec<Option<Label>>)>;

/// Firmware state by disk and restore point. The current state has no restore point.
type FirmwareStates = BTreeMap<(Name, Option<Uid>), Vec<FirmwareContent>>;

impl OutgoingMigration {
    /// Copies disks and memory until the guest is paused.
    pub(super) async fn transfer(&mut self) -> Result<(), Failure> {
        refuse(&self.journey.obstacles().await?)?;
        crate::guest::identity::publish(&self.journey.context.client, &self.journey.system).await?;
        let (to, storage) = (&self.journey.to, self.journey.at_target().service("storage"));
        let say = |step: &str, percent| self.job.step(&format!("{to}: {step}"), percent);
        images::fetch(&storage, images::disc(&self.journey.system.spec), say)
            .await
            .map_err(|failure| failure.context(to))?;
        if !self.journey.is_running {
            StepContext::spawn_for_migration(
                &self.journey.context,
                &self.journey.system,
                Purpose::Copy,
                Additions::default(),
                &Named::default(),
            )
            .await?;
        }
        let has = self.vmm().call::<Inspect>(Empty {}).await?;
        self.job.step(&format!("reserving space on {}", self.journey.to), None);
        let mut frozen = self.frozen(&has).await?;
        let firmware = self.read_firmware(&frozen).await?;
        let has_earlier_parts = !frozen.is_empty() || !firmware.is_empty();
        let bases = self.skip_replicated(&mut frozen).await;
        let sizes = self.sizes(&has)?;
        let additions = crate::guest::identity::addition_ids(&self.journey.system, &has)?;
        let (mut receiving, reply) = loop {
            match self.journey.ask(Some(sizes.clone()), has_earlier_parts, bases.clone(), additions.clone()).await {
                // Several nodes may be drained at the same time. The wait ends, because each of their migrations does.
                Err(failure) if failure.busy_with.as_deref() == Some(BUSY_RECEIVING) => {
                    self.job.step(&format!("reserving space on {} after other migrations", self.journey.to), None);
                    sleep(DECIDE_PAUSE).await;
                }
                asked => break asked?,
            }
        };
        refuse(&reply.obstacles)?;
        point("hypervisor.move.begun")?;
        let sent = tokio::select! {
            sent = self.send(&has, &frozen, &firmware) => sent,
            // The target deletes the received data when this call ends.
            ended = receiving.next() => Err(self.target_aborted(ended)),
        };
        self.receiving = Some(receiving);
        sent
    }

    /// Sends the rest of the data while the guest is paused. At the same time, checks the control plane and writes the
    /// record.
    pub(super) async fn offer(&mut self) -> Result<(), Failure> {
        let missing = || Failure::internal("unexpected descriptors for copying a disk");
        let mut receiving = self.receiving.take().ok_or_else(missing)?;
        let sent = tokio::select! {
            sent = try_join3(self.switch(), self.check_control_plane(), self.persist_change(Some(self.ends))) => sent.map(drop),
            ended = receiving.next() => Err(self.target_aborted(ended)),
        };
        self.receiving = Some(receiving);
        sent?;
        Ok(point("hypervisor.move.carried")?)
    }

    /// Failure for a target that has ended the call and deleted the received data.
    fn target_aborted(&self, ended: Option<Result<ReceiveSystemReply, Failure>>) -> Failure {
        let reason = ended.and_then(Result::err).unwrap_or_else(|| broken(""));
        reason.about(self.journey.to.as_str())
    }

    async fn send(&self, has: &Hardware, frozen: &FrozenLayers, firmware: &FirmwareStates) -> Result<(), Failure> {
        self.copy_frozen(has, frozen, firmware).await?;
        self.copy_branches().await?;
        // QEMU sends the later changes of a running guest with its memory.
        for (disk, _slot) in self.slots() {
            self.send_firmware(firmware, disk, None).await?;
        }
        self.copy_disks(has, frozen).await?;
        point("hypervisor.move.copied")?;
        if self.journey.is_running {
            let unplug = take_all_usb(has);
            if !unplug.is_empty() {
                self.apply(unplug).await?;
            }
            self.while_flushing(self.send_memory()).await?;
            point("hypervisor.move.standing")?;
        }
        Ok(())
    }

    /// Reads the firmware state of the disks and of their snapshots. Leaves out disks that have never had any.
    async fn read_firmware(&self, frozen: &FrozenLayers) -> Result<FirmwareStates, Failure> {
        let (storage, mut all) = (self.journey.context.client.service("storage"), FirmwareStates::new());
        for (name, slot) in self.slots() {
            let (pool, volume) = self.journey.system.spec.disks.0[&name].place().ok_or_else(|| lacks(&name))?;
            let labels = frozen.get(&slot).into_iter().flat_map(|(_name, labels)| labels.iter().flatten());
            let points: Vec<_> = labels.map(|label| Some(label.restore_point)).chain([None]).collect();
            let mut own = FirmwareStates::new();
            for restore_point in points {
                let request = ReadFirmwareRequest { pool: pool.clone(), volume: volume.clone(), restore_point };
                own.insert((name.clone(), restore_point), storage.call::<ReadFirmware>(request).await?.firmware);
            }
            if own.values().any(|state| !state.is_empty()) {
                all.extend(own);
            }
        }
        Ok(all)
    }

    async fn send_firmware(&self, all: &FirmwareStates, disk: Name, point: Option<Uid>) -> Result<(), Failure> {
        let Some(firmware) = all.get(&(disk.clone(), point)).cloned() else { return Ok(()) };
        let request = TransferFirmwareRequest { system: self.journey.system.uid, disk, firmware };
        self.journey.there().deadline(STEPS_DEADLINE).call::<TransferFirmware>(request).await.map(drop)
    }

    /// Sends the rest of disks and memory. QEMU performs the steps without further calls.
    async fn switch(&self) -> Result<(), Failure> {
        self.traffic.note();
        let steps = migrate::finish(&self.progress().await?.jobs, self.journey.is_running);
        let sent = self.while_data_flows::<Apply>(ApplyRequest { steps }).await.map(drop);
        sent.map_err(|failure| self.check(&failure.message).err().unwrap_or(failure))?;
        self.traffic.check_intact()
    }

    /// Refuses to continue without a quorum: the guest would be paused until there is one.
    pub(super) async fn check_control_plane(&self) -> Result<(), Failure> {
        let late = || Failure::unavailable(format!("the control plane did not answer within {CONTROL_PLANE_MAX:?}"));
        let deadline = Instant::now() + CONTROL_PLANE_MAX;
        let answer = while_passing(deadline, DECIDE_PAUSE, "the control plane", || self.declared());
        timeout(CONTROL_PLANE_MAX, answer).await.map_err(|_elapsed| late())?.map(drop)
    }

    /// Returns the current sizes of the system's disks, which can differ from the spec.
    fn sizes(&self, has: &Hardware) -> Result<Named<ByteSize>, Failure> {
        let mut sizes = Named::default();
        let spec = &self.journey.system.spec;
        for (name, disk) in spec.disks.0.iter().filter(|_disk| !spec.floating || spec.wants_mirror()) {
            let top = disk.slot.and_then(|slot| freeze::top(has, slot.get())).ok_or_else(|| lacks(name))?;
            sizes.0.insert(name.clone(), ByteSize(top.size_bytes));
        }
        Ok(sizes)
    }

    /// Lists the disks to copy. A floating system has none, since its disks are in shared pools.
    fn slots(&self) -> impl Iterator<Item = (Name, u32)> {
        let spec = &self.journey.system.spec;
        let disks = spec.disks.0.iter().filter(|_disk| !spec.floating);
        disks.filter_map(|(name, disk)| Some((name.clone(), disk.slot?.get())))
    }

    /// Returns the disks that have snapshots, by slot, with the snapshot label of each layer from the top down.
    async fn frozen(&self, has: &Hardware) -> Result<FrozenLayers, Failure> {
        let mut frozen = FrozenLayers::new();
        for (name, slot) in self.slots() {
            let labels = self.journey.frozen(&self.journey.system.spec.disks.0[&name]).await?;
            if labels.iter().all(Option::is_none) {
                continue;
            }
            if labels.len() != freeze::layers(has, slot).len() {
                let text = format!("disk {name} has different layers than in its QEMU: restart the system first");
                return Err(Failure::precondition(text));
            }
            frozen.insert(slot, (name, labels));
        }
        Ok(frozen)
    }

    /// Removes the layers that a replica on the target has from the list. Returns the restore points on which the rest is
    /// based. If anything fails here, all layers are copied.
    async fn skip_replicated(&self, frozen: &mut FrozenLayers) -> Option<Named<Uid>> {
        let (system, storage) = (self.journey.system.uid, self.journey.at_target().service("storage"));
        let mut labels = frozen.values().flat_map(|(_name, labels)| labels.iter().flatten());
        // A replica has no saved memory.
        if labels.clone().any(|label| label.consistency == Consistency::Memory) {
            return None;
        }
        labels.find(|label| label.base_for.contains(&self.ends.target))?;
        let there = storage.call::<ListLayers>(ListLayersRequest { system }).await.ok()?.layers;
        let base = |(slot, (name, labels)): (&u32, &(Name, Vec<Option<Label>>))| {
            let at = replicas::base(labels, self.journey.system.spec.disks.0[name].volume.as_ref()?, &there)?;
            Some((*slot, at, labels[at].as_ref()?.restore_point))
        };
        let mut bases: Vec<(u32, usize, Uid)> = frozen.iter().filter_map(base).collect();
        let restore_point = bases.first()?.2;
        bases.retain(|base| base.2 == restore_point);
        // Snapshots may have been deleted since the last transfer.
        let labels =
            bases.iter().flat_map(|(slot, at, _point)| frozen[slot].1[*at..].iter().flatten()).cloned().collect();
        storage.call::<CompleteReplica>(CompleteReplicaRequest { system, restore_point, labels }).await.ok()?;
        let skip = |(slot, at, point): (u32, usize, Uid)| {
            let (name, labels) = frozen.get_mut(&slot)?;
            labels.truncate(at);
            Some((name.clone(), point))
        };
        Some(bases.into_iter().filter_map(skip).collect())
    }

    /// Copies the layers below the disks, from the lowest to the highest. The target creates the same snapshots from
    /// them.
    async fn copy_frozen(
        &self,
        has: &Hardware,
        frozen: &FrozenLayers,
        firmware: &FirmwareStates,
    ) -> Result<(), Failure> {
        for (slot, (disk, labels)) in frozen {
            let all = freeze::layers(has, *slot);
            for (layer, label) in all.into_iter().zip(labels).skip(1).rev() {
                let steps = migrate::copy_layer(*slot, layer, has);
                self.apply_with(steps, self.open_stream(Part::Frozen).await?).await?;
                self.wait_for_copies("concluded", "snapshots").await?;
                self.forget_copies().await?;
                let Some(label) = label.clone() else { continue };
                self.send_firmware(firmware, disk.clone(), Some(label.restore_point)).await?;
                let request = FreezePartRequest { system: self.journey.system.uid, disk: disk.clone(), label };
                match request.label.consistency {
                    Consistency::Memory => self.freeze_with_memory(request).await?,
                    _ => drop(self.journey.there().deadline(STEPS_DEADLINE).call::<FreezePart>(request).await?),
                }
            }
        }
        Ok(())
    }

    /// Copies one disk after the other. Before QEMU starts a copy, it waits for the buffers of all others to be sent, and
    /// the guest waits too: for many seconds on a slow link.
    async fn copy_disks(&self, has: &Hardware, frozen: &FrozenLayers) -> Result<(), Failure> {
        for (name, slot) in self.slots() {
            let steps = migrate::copy_disk(slot, frozen.contains_key(&slot), has).ok_or_else(|| lacks(&name))?;
            mirror::start(&self.vmm(), has, steps, vec![self.open_stream(Part::Disk).await?]).await?;
            self.wait_for_copies("ready", "disks").await?;
        }
        Ok(())
    }

    async fn wait_for_copies(&self, wanted: &str, what: &str) -> Result<(), Failure> {
        let mut done_before = None;
        loop {
            let progress = self.progress().await?;
            let (mut done, mut total, mut is_done) = (0, 0, true);
            for job in migrate::copies(&progress.jobs) {
                self.check(&job.error)?;
                (done, total) = (done + job.done_bytes, total + job.total_bytes);
                is_done &= job.status == wanted;
            }
            let slowed =
                if wanted == "ready" && self.slow_fast_writer(&progress).await? { ", writes slowed" } else { "" };
            self.job.step(&format!("copying {what} to {}{slowed}", self.journey.to), percent(done, total));
            if is_done {
                return Ok(());
            }
            // Empty parts of a disk cause no traffic, and neither does the flush at the end.
            if done_before.replace(done) != Some(done) {
                self.traffic.note();
            }
            self.traffic.check(if done < total { STALL_MAX } else { flush_max(ByteSize(total)) })?;
            sleep(LOOK_AT_DISKS).await;
        }
    }

    /// Copies the memory until the rest is small enough to be sent during a short pause, and the guest is paused for
    /// that.
    async fn send_memory(&self) -> Result<(), Failure> {
        let mut states = self.vmm().stream::<Watch>(Empty {}).await?;
        let mut stands = pin!(async {
            while let Some(Ok(status)) = states.next().await {
                if status.state != MachineState::Running {
                    return;
                }
            }
            // If the machine monitor restarts, the progress checks continue.
            pending().await
        });
        let mut convergence = Convergence::new(self.journey.pause_max, self.journey.misses_writes().await?)?;
        let memory = self.begin_memory(convergence.allowed()).await?;
        let (begun, mut runs) = (Instant::now(), true);
        loop {
            let progress = self.while_data_flows::<GetProgress>(Empty {}).await?;
            self.traffic.check_intact()?;
            match progress.migration.as_str() {
                "pre-switchover" => break,
                "failed" | "cancelled" => return Err(broken(&progress.migration_error)),
                "active" if runs => self.steer(&mut convergence, begun.elapsed(), &progress).await?,
                _ => {}
            }
            migrate::copies(&progress.jobs).try_for_each(|job| self.check(&job.error))?;
            memory.check(STALL_MAX)?;
            tokio::select! {
                () = &mut stands, if runs => {
                    runs = false;
                    self.paused_at.get_or_init(Instant::now);
                }
                () = sleep(if runs { LOOK_AT_MEMORY } else { LOOK_EVERY }) => {}
            }
        }
        self.paused_at.get_or_init(Instant::now);
        Ok(())
    }

    /// Limits the writes of a guest that is faster than the copies of its disks. Returns whether they are limited.
    async fn slow_fast_writer(&self, progress: &Progress) -> Result<bool, Failure> {
        let limit = self.writes.lock().step(self.begun.elapsed(), migrate::copies(&progress.jobs));
        if limit.is_some() && self.journey.is_running {
            self.limit_writes(limit).await?;
        }
        Ok(self.writes.lock().is_limited())
    }

    /// Makes a call that QEMU may only answer after it has sent much data. Fails when it sends nothing any more.
    async fn while_data_flows<M: Method>(&self, request: M::Request) -> Result<M::Reply, Failure> {
        let vmm = self.vmm().deadline(SWITCH_MAX);
        tokio::select! {
            reply = vmm.call::<M>(request) => reply,
            failure = self.traffic.stalled() => Err(failure),
        }
    }

    /// Reports the progress of the memory, and adjusts the allowed pause.
    async fn steer(&self, convergence: &mut Convergence, gone: Duration, progress: &Progress) -> Result<(), Failure> {
        let before = convergence.allowed();
        convergence.step(gone, progress)?;
        self.slow_fast_writer(progress).await?;
        let done = percent(progress.memory_bytes.saturating_sub(progress.memory_left_bytes), progress.memory_bytes);
        self.job
            .step(&format!("copying memory to {}, {}", self.journey.to, convergence.describe(gone, progress)), done);
        if convergence.must_pause() {
            self.vmm().call::<Pause>(Empty {}).await?;
        } else if convergence.allowed() != before {
            tracing::info!(system = %self.journey.system.name, allowed_ms = convergence.allowed().as_millis(), "allowed a longer pause");
            self.apply(migrate::allow_pause(convergence.allowed())).await?;
        }
        Ok(())
    }

    /// Converts an error of a copy job to a failure.
    fn check(&self, error: &str) -> Result<(), Failure> {
        if error.contains(NO_ROOM) {
            let text = format!("{} has no space left for its disks", self.journey.to);
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        if error.is_empty() { Ok(()) } else { Err(broken(error)) }
    }

    /// Opens all connections for the memory. Only then does QEMU begin to send, so a missing one costs the guest nothing.
    async fn begin_memory(&self, pause: Duration) -> Result<Traffic, Failure> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let channels = migrate::channels(self.journey.system.spec.memory_bytes, processors);
        let mut streams = vec![self.connect(Part::Memory, channels).await?];
        point("hypervisor.move.channel")?;
        for _ in 0..channels {
            streams.push(self.connect(Part::MemoryChannel, 0).await?);
        }
        self.apply(migrate::prepare_sending(pause, channels)).await?;
        let request = MigrateRequest { is_incoming: false, channels };
        let (_empty, mut sockets) = self.vmm().call_fds::<Migrate>(request, Vec::new()).await?;
        let guard = sockets.pop().ok_or_else(|| Failure::internal("its QEMU has no connection"))?;
        let traffic = self.traffic.part();
        traffic.note();
        self.carry(migration_stream::send_memory(streams.into_iter().zip(sockets).collect(), guard, traffic.clone()));
        Ok(traffic)
    }

    /// Opens a connection to the QEMU on the target, as a descriptor for the local QEMU.
    async fn open_stream(&self, part: Part) -> Result<OwnedFd, Failure> {
        let (near, far) = socket_pair()?;
        let (stream, qemu) = (self.connect(part, 0).await?, migration_stream::descriptor(near)?);
        self.carry(migration_stream::join(stream, qemu, self.traffic.clone()));
        Ok(far)
    }

    async fn connect(&self, part: Part, channels: u8) -> Result<UpgradedStream, Failure> {
        let request = TransferPartRequest { system: self.journey.system.uid, part, channels };
        Ok(self.journey.there().bulk().upgrade::<TransferPart>(request).await?.1)
    }

    /// Forwards data in the background, until the migration is undone.
    fn carry(&self, joined: impl Future<Output = ()> + Send + 'static) {
        let end = self.ways.clone();
        self.journey.context.tasks.spawn("connection of a migration", async move {
            let _ended = end.run_until_cancelled(joined).await;
        });
    }

    async fn apply_with(&self, steps: Vec<Step>, fd: OwnedFd) -> Result<(), Failure> {
        self.vmm().call_fds::<Apply>(ApplyRequest { steps }, vec![fd]).await.map(drop)
    }
}

pub(super) fn refuse(obstacles: &[String]) -> Result<(), Failure> {
    if obstacles.is_empty() { Ok(()) } else { Err(Failure::precondition(obstacles.join("; "))) }
}

fn broken(error: &str) -> Failure {
    let reason = if error.is_empty() { "the connection to the other node was closed" } else { error };
    Failure::unavailable(format!("the copy failed: {reason}"))
}

fn lacks(disk: &Name) -> Failure {
    Failure::precondition(format!("its QEMU does not have disk {disk} yet: try again, or restart it"))
}
