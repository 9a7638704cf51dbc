//! Decides when changes of the spec are hot-plugged into a running guest.
//!
//! **Invariant**: changes are hot-plugged only after the disks were created.

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::{additions::Additions, change::Change, command_line::Accelerator, limits, work::Work};
use acp_wire_model::{
    device::DeviceClass,
    resource::{BoundedU32, Named},
    system::{NicSpec, SlotNumber, SystemSpec, SystemState},
};
use tokio::{
    sync::oneshot,
    time::{Duration, Instant},
};

use super::{Message, Owner, work::Cancel};
use crate::{
    names::QEMU,
    operations::hotplug::{Growth, HotplugResult, Plug},
    service::entry::Entry,
};

/// Pause before a change is repeated that the guest did not accept. It may have been booting.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// First pause of a guest with USB devices. It doubles. After a migration, the previous node soon releases the device.
const USB_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// State of hot-plugging for a running guest.
#[derive(Debug, Default)]
pub(crate) struct HotplugState {
    /// Whether the guest ends when it is reset, so that it restarts with the remaining changes.
    ends_at_reset: bool,
    /// Whether the guest may have devices that are not recorded.
    is_unsure: bool,
    /// Time at which the remaining changes are tried again.
    retry_at: Option<Instant>,
    /// Number of hot-plugs that have failed in a row.
    failures: u32,
    /// Reason why a change failed; empty if only the guest has to respond.
    problem: String,
    /// Whether that reason concerns something that the last change did not ask for, such as a missing USB device.
    is_unrelated: bool,
    /// The parts that the last attempt could not change.
    failed: Vec<Part>,
    /// The parts that had failed before the current version of the spec, which leaves them alone.
    inherited: Vec<Part>,
    /// Last version of the spec that changed the USB devices of the running guest.
    usb_version: u64,
    /// Receives the result of a test of the virtio driver, with which the next hot-plug begins.
    probe: Option<ProbeReply>,
}

/// A part of the spec whose change can fail on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Disks,
    Nics,
    Discs,
    /// Processors and memory.
    Limits,
}

impl Part {
    const fn of(change: &Change) -> Self {
        match change {
            Change::PlugDisk(_) | Change::GrowDisk(_) | Change::TakeDisk(_) => Self::Disks,
            Change::PlugNic(_) | Change::TakeNic(_) => Self::Nics,
            Change::ChangeDisc(_) => Self::Discs,
        }
    }

    fn is_same(self, old: &SystemSpec, new: &SystemSpec) -> bool {
        match self {
            Self::Disks => old.disks == new.disks,
            Self::Nics => old.nics == new.nics,
            Self::Discs => old.vm.cd == new.vm.cd,
            Self::Limits => old.cpus == new.cpus && old.memory_bytes == new.memory_bytes,
        }
    }
}

/// Receives whether a guest has a virtio driver.
pub(crate) type ProbeReply = oneshot::Sender<Result<(), Failure>>;

impl HotplugState {
    /// Creates the state for a guest that was already running when this process started. A change may have been
    /// interrupted.
    pub(crate) fn unsure() -> Self {
        Self { is_unsure: true, ..Self::default() }
    }

    /// Forgets a failed change. The next guest starts with all changes.
    pub(crate) fn forget_problem(&mut self) {
        (self.problem, self.retry_at) = (String::new(), None);
    }

    /// Records why a change of a container's limits has failed. It is repeated later.
    pub(super) fn fail(&mut self, problem: String) {
        (self.problem, self.retry_at) = (problem, Some(Instant::now() + RETRY_PAUSE));
        self.failed = vec![Part::Limits];
        self.is_unrelated = self.has_only_inherited_failures();
    }

    /// Notes which failures a new version of the spec only inherits.
    pub(super) fn inherit_problem(&mut self, old: &SystemSpec, new: &SystemSpec) {
        let has_problem = !self.problem.is_empty();
        self.inherited = self.failed.iter().copied().filter(|part| has_problem && part.is_same(old, new)).collect();
        self.is_unrelated |= has_problem && self.has_only_inherited_failures();
    }

    fn has_only_inherited_failures(&self) -> bool {
        self.failed.iter().all(|part| self.inherited.contains(part))
    }

    /// Explains why a change failed; empty if there is no problem.
    pub(crate) fn problem(&self) -> &str {
        if self.is_unrelated { "" } else { &self.problem }
    }

    /// Explains why the guest lacks a device, even if no change has failed; empty if there is no problem.
    pub(crate) fn reason(&self) -> &str {
        &self.problem
    }
}

impl Owner {
    /// Tests the virtio driver of a running guest.
    pub(super) fn probe_virtio(&mut self, name: &Name, reply: ProbeReply) {
        let Some(entry) = self.find(name).map(|entry| entry.uid).and_then(|uid| self.entries.get_mut(&uid)) else {
            return drop(reply.send(Err(Failure::not_found(format!("there is no system {name}")))));
        };
        if entry.report.as_ref().is_none_or(|report| report.state != SystemState::Running) {
            let text =
                format!("system {name} is not running, so its virtio driver cannot be tested: start or resume it");
            return drop(reply.send(Err(Failure::precondition(text))));
        }
        let uid = entry.uid;
        (entry.plugging.probe, entry.plugging.is_unsure) = (Some(reply), true);
        self.plug(uid, true);
        if let Some(reply) = self.entries.get_mut(&uid).and_then(|entry| entry.plugging.probe.take()) {
            drop(reply.send(Err(Failure::new(
                Code::Conflict,
                format!("system {name} is busy with another operation: try again"),
            ))));
        }
    }

    /// Hot-plugs the pending changes of a running guest. Returns whether this is in progress, or will begin after other
    /// operations. `is_wanted`: a user waits for it.
    pub(super) fn plug(&mut self, uid: Uid, is_wanted: bool) -> bool {
        let (client, inbox, guest_end) = (self.client.clone(), self.inbox.clone(), self.guest_end(uid));
        let Some(entry) = self.entries.get_mut(&uid) else { return false };
        if entry.spec.is_container() {
            return self.resize(uid, is_wanted);
        }
        if entry.is_active(Work::Plug) {
            return true;
        }
        let runs = entry.report.as_ref().is_some_and(|report| report.state == SystemState::Running);
        let is_otherwise = !entry.pending().is_empty()
            || entry.plugging.ends_at_reset
            || entry.plugging.is_unsure
            || entry.spec.has_device(DeviceClass::Usb);
        if !runs || !is_otherwise {
            return false;
        }
        let may_begin = matches!(self.may_begin(uid, Work::Plug, is_wanted), Ok(true));
        let growth = may_begin.then(|| self.reserve_growth(uid)).flatten();
        let Some(entry) = self.entries.get_mut(&uid) else { return false };
        if !may_begin {
            *entry.work.due.entry(Work::Plug).or_default() |= is_wanted;
            return true;
        }
        entry.begin_work(Work::Plug, is_wanted, Cancel::Never);
        // Shortly after the start of this service, the accelerator is not known yet.
        entry.plugging.retry_at = (entry.run().vm.hotplug && growth.is_none()).then(Instant::now);
        let (version, run) = (entry.version, entry.spawned.get(QEMU).copied());
        let (boot, has_to_start_anew) = (entry.run().boot_slots(), !entry.fixed().is_empty());
        let plug = Plug {
            client,
            usb: self.usb.clone(),
            node: self.context.node(),
            uid,
            spec: entry.spec.clone(),
            accelerator: entry.accelerator,
            nic_queues: entry.run().vm.nic_queues,
            boot,
            fixed_nics: entry.spec.changed_vhost_user_slots(entry.run()),
            has_to_start_anew,
            growth,
            memory_limit: entry.limit_with_new_disks(),
        };
        let probe = entry.plugging.probe.take();
        self.context.spawn("plug", async move {
            let bring = async {
                if let Some(reply) = probe {
                    drop(reply.send(plug.probe_virtio().await));
                }
                plug.bring().await
            };
            let result = tokio::select! {
                biased;
                () = guest_end.cancelled() => Err(Failure::unavailable("its guest has ended")),
                result = bring => result,
            };
            // The owner task may have ended.
            drop(inbox.send(Message::Plugged { uid, run, version, result }).await);
        });
        true
    }

    /// Reserves the memory that a guest with `hotplug` is about to get.
    fn reserve_growth(&mut self, uid: Uid) -> Option<Growth> {
        let entry = self.entries.get(&uid).filter(|entry| entry.run().vm.hotplug)?;
        let (run, wanted) = (entry.run().clone(), entry.spec.memory_bytes);
        let accelerator = self.verdict.borrow().as_ref()?.accelerator;
        let reserved = if wanted > run.memory_bytes { self.has_room_to_grow(entry, accelerator) } else { Ok(()) };
        if reserved.is_ok() && !run.vm.hugepages {
            let entry = self.entries.get_mut(&uid)?;
            entry.limit = entry.limit.max(Some(limits::reservation(&entry.grown_run(), accelerator)));
        }
        Some(Growth { run, accelerator, reserved })
    }

    pub(super) fn plugged(&mut self, uid: Uid, run: Option<Uid>, version: u64, result: Result<HotplugResult, Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.end_work(Work::Plug);
        (entry.plugging.problem, entry.plugging.is_unrelated) = (String::new(), false);
        entry.plugging.failed.clear();
        let is_current = entry.version == version;
        let failure = match result {
            // The result concerns an earlier QEMU.
            _ if entry.guest_end.is_cancelled() || entry.spawned.get(QEMU).copied() != run => None,
            Ok(plugged) => {
                entry.plugging.is_unsure = !is_current;
                if entry.run().devices_of(DeviceClass::Usb) != entry.spec.devices_of(DeviceClass::Usb) {
                    entry.plugging.usb_version = version;
                }
                entry.record_additions(&plugged.additions);
                entry.plugging.failed = entry.failed_parts(&plugged);
                let lacks_new_usb = plugged.missing_usb.is_some() && entry.plugging.usb_version == version;
                entry.plugging.is_unrelated = !lacks_new_usb && entry.plugging.has_only_inherited_failures();
                if is_current {
                    entry.record_changes(&plugged);
                    self.save_now(uid);
                }
                plugged.failure.or(plugged.missing_usb)
            }
            Err(failure) => Some(failure),
        };
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let failures = std::mem::take(&mut entry.plugging.failures);
        if let Some(failure) = failure {
            let first = if entry.spec.has_device(DeviceClass::Usb) { USB_RETRY_PAUSE } else { RETRY_PAUSE };
            let pause = RETRY_PAUSE.min(first.saturating_mul(2_u32.saturating_pow(failures)));
            entry.plugging.failures = failures.saturating_add(1);
            tracing::warn!(system = %entry.name, %failure, "cannot hot-plug all changes; trying again later");
            entry.plugging.retry_at.get_or_insert(Instant::now() + pause);
            if failure.code != Code::DeadlineExceeded {
                entry.plugging.problem = failure.message;
            }
        }
        if is_current {
            entry.observed = version;
            self.publish_system(uid);
        } else {
            self.make_disks(uid);
        }
        self.begin_waiting(uid);
    }

    /// Updates the USB devices of all guests. A hot-plug that is in progress is repeated.
    pub(super) fn usb_changed(&mut self) {
        for entry in self.entries.values_mut().filter(|entry| entry.spec.has_device(DeviceClass::Usb)) {
            entry.plugging.retry_at = Some(Instant::now());
        }
        self.plug_again();
    }

    /// Tries again to make changes that have failed.
    pub(super) fn plug_again(&mut self) {
        let is_due = |entry: &&Entry| entry.plugging.retry_at.is_some_and(|at| at <= Instant::now());
        let due: Vec<Uid> = self.entries.values().filter(is_due).map(|entry| entry.uid).collect();
        for uid in due {
            // No user waits for this. With `true`, it would cancel a merge each time, and the merge would never end.
            self.plug(uid, false);
        }
    }
}

impl Entry {
    /// Returns the spec of the running guest with the memory that it is about to get.
    pub(super) fn grown_run(&self) -> SystemSpec {
        SystemSpec { memory_bytes: self.spec.memory_bytes, ..self.run().clone() }
    }

    /// Lists the fields among `cpus` and `memory` whose increase can be hot-plugged, and that the guest lacks.
    fn pending_growth(&self) -> Vec<&'static str> {
        let (run, spec) = (self.run(), &self.spec);
        let fields = [("cpus", spec.cpus.get() > run.cpus.get()), ("memory", spec.memory_bytes > run.memory_bytes)];
        fields.into_iter().filter(|(_field, grows)| *grows && run.vm.hotplug).map(|(field, _grows)| field).collect()
    }

    /// Lists the changes that take effect with the next start. A paused virtual machine gets the others when it resumes.
    pub(super) fn pending_start(&self, state: SystemState) -> Vec<String> {
        match state {
            SystemState::Paused if !self.spec.is_container() => {
                let growth = self.pending_growth();
                self.fixed().into_iter().filter(|field| !growth.contains(&field.as_str())).collect()
            }
            SystemState::Running | SystemState::Paused => self.pending(),
            _ => Vec::new(),
        }
    }

    /// Lists the parts that a failed hot-plug has not changed. Its additions must have been recorded.
    fn failed_parts(&self, plugged: &HotplugResult) -> Vec<Part> {
        if plugged.failure.is_none() {
            return Vec::new();
        }
        // If no device is left, the guest has not enabled its new memory.
        let has_failed_growth = plugged.left.is_empty() || !self.pending_growth().is_empty();
        plugged.left.iter().map(Part::of).chain(has_failed_growth.then_some(Part::Limits)).collect()
    }

    /// Returns the memory limit that QEMU needs for its present and its new disks together.
    fn limit_with_new_disks(&self) -> ByteSize {
        let removed = self.run().disks.0.keys().filter(|name| !self.spec.disks.0.contains_key(*name));
        let (disks, accelerator) = (self.spec.disks.0.len() + removed.count(), self.accelerator);
        limits::qemu_limit(self.run(), &Additions::default(), accelerator.unwrap_or(Accelerator::Tcg), disks)
    }

    /// Records the processors and the memory that the guest has now, and releases the unused reservation.
    fn record_additions(&mut self, additions: &Additions) {
        let Some(run) = self.started.as_mut().filter(|run| run.vm.hotplug) else { return };
        run.cpus = additions.cpus().and_then(BoundedU32::new).unwrap_or(run.cpus);
        run.memory_bytes = additions.memory().unwrap_or(run.memory_bytes);
        self.limit = self.accelerator.map(|accelerator| limits::reservation(run, accelerator));
    }

    /// Records the changes that were made in the spec of the current run.
    fn record_changes(&mut self, plugged: &HotplugResult) {
        self.plugging.ends_at_reset = plugged.ends_at_reset;
        for (volume, size) in &plugged.grown {
            self.made.entry(volume.clone()).and_modify(|known| *known = Some(*size));
        }
        let Some(started) = &mut self.started else { return };
        if plugged.has_no_stale_usb {
            let fixed = [DeviceClass::Pci, DeviceClass::Path].map(|class| started.devices_of(class).0);
            started.devices =
                self.spec.devices_of(DeviceClass::Usb).0.into_iter().chain(fixed.into_iter().flatten()).collect();
        }
        let is_disk_there = |name: &Name| {
            let missing = [Change::PlugDisk(name.clone()), Change::GrowDisk(name.clone())];
            !missing.iter().any(|change| plugged.left.contains(change))
        };
        // The list also records the number of drives.
        if started.drives() == self.spec.drives()
            && !plugged.left.iter().any(|change| matches!(change, Change::ChangeDisc(_)))
        {
            started.vm.cd.clone_from(&self.spec.vm.cd);
        }
        let is_nic_there = |name: &Name| !plugged.left.contains(&Change::PlugNic(name.clone()));
        let is_gone = |slot: Option<SlotNumber>, change: fn(u32) -> Change| {
            slot.is_none_or(|slot| !plugged.left.contains(&change(slot.get())))
        };
        let before = started.disks.clone();
        take_parts(&self.spec.disks, &mut started.disks, is_disk_there, |disk| is_gone(disk.slot, Change::TakeDisk));
        // These two need a restart.
        for (name, disk) in &mut started.disks.0 {
            if let Some(old) = before.0.get(name).filter(|old| old.volume == disk.volume) {
                (disk.cache, disk.ssd) = (old.cache, old.ssd);
            }
        }
        // QEMU shows the same device with and without vhost-user, so `left` lacks such a change.
        let fixed = self.spec.changed_vhost_user_slots(started);
        let is_fixed = |nic: &NicSpec| nic.slot.is_some_and(|slot| fixed.contains(&slot));
        let kept: Vec<_> = started.nics.0.clone().into_iter().filter(|(_name, nic)| is_fixed(nic)).collect();
        take_parts(&self.spec.nics, &mut started.nics, is_nic_there, |nic| is_gone(nic.slot, Change::TakeNic));
        started.nics.0.retain(|_name, nic| !is_fixed(nic));
        started.nics.0.extend(kept);
        self.limit = self.accelerator.map(|accelerator| limits::reservation(started, accelerator)).max(self.limit);
    }
}

/// Updates the recorded parts: adds those that were plugged in, and keeps removed ones that the guest has not released
/// yet.
fn take_parts<V: Clone>(
    asked: &Named<V>,
    has: &mut Named<V>,
    is_there: impl Fn(&Name) -> bool,
    is_gone: impl Fn(&V) -> bool,
) {
    has.0.retain(|name, part| asked.0.contains_key(name) || !is_gone(part));
    for (name, part) in asked.0.iter().filter(|(name, _part)| is_there(name)) {
        has.0.insert(name.clone(), part.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_growth_fails_only_changes_of_the_limits() {
        let old = SystemSpec::on("n1".parse().expect("a name"));
        let larger = SystemSpec { memory_bytes: ByteSize(old.memory_bytes.0 + (1 << 30)), ..old.clone() };
        let mut state = HotplugState::default();
        for (new, expected) in [(&old, ""), (&larger, "no room")] {
            state.fail("no room".to_owned());
            state.inherit_problem(&old, new);
            state.fail("no room".to_owned());
            assert_eq!((state.problem(), state.reason()), (expected, "no room"));
        }
    }
}
