//! Passes the state of units from the framework to the state machines.
//!
//! **Invariants**: an expected unit is considered gone only after a second query to the framework. Events of an earlier
//! unit of the same name are ignored.

use std::collections::BTreeMap;

use acp_base::{Uid, WallTime};
use acp_core_system::{Input, UnitObservation, command_line::Accelerator, exit::describe, limits};
use acp_io_rpc::persistently;
use acp_wire_api::framework::Unit;
use acp_wire_model::system::Kill;
use tokio_util::sync::CancellationToken;

use super::Owner;
use crate::{
    guest::{
        effects::disk_server,
        observe::{self, RETRY_PAUSE, sight},
    },
    names::{CONTAINER, QEMU, TPM, VMM, machine_template, unit_name},
};

/// All unit templates of a system.
const TEMPLATES: [&str; 4] = [QEMU, CONTAINER, VMM, TPM];

impl Owner {
    /// Processes the complete list of units, which the framework sends at the beginning of each watch.
    pub(super) fn all_units(&mut self, units: Vec<Unit>) {
        units.iter().for_each(|unit| self.check_disk_server(unit));
        self.units = Some(units.into_iter().map(|unit| (unit.name.clone(), unit)).collect());
        self.forget_cpu_limits();
        self.report_health();
        let uids: Vec<Uid> = self.entries.keys().copied().collect();
        for uid in uids {
            self.learn_identities(uid);
            self.feed_or_verify(uid);
        }
    }

    pub(super) fn some_units(&mut self, units: Vec<Unit>, gone: Vec<String>) {
        for unit in units {
            self.check_disk_server(&unit);
            if let Some(uid) = self.accepts(&unit) {
                self.known().insert(unit.name.clone(), unit);
                self.feed_units(uid);
            }
        }
        for name in gone {
            if disk_server::system_of(&name).is_some() {
                self.known().remove(&name);
            }
            if let Some((_template, uid)) = split(&name) {
                self.known().remove(&name);
                self.feed_or_verify(uid);
            }
        }
    }

    /// Processes the state of one unit that was requested from the framework. It is reliable.
    pub(super) fn one_unit(&mut self, name: String, unit: Option<Unit>) {
        let Some((_template, uid)) = split(&name) else { return };
        match unit {
            Some(unit) => drop(self.known().insert(name, unit)),
            None => drop(self.known().remove(&name)),
        }
        self.learn_identities(uid);
        self.feed_units(uid);
    }

    pub(super) fn unit_spawned(&mut self, uid: Uid, unit: Unit) {
        let Some((template, _uid)) = split(&unit.name) else { return };
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.spawned.insert(template, unit.uid);
        }
        // If the watch has already reported this unit, its state is newer than the reply to the spawn request.
        if self.known().get(&unit.name).is_none_or(|known| known.uid != unit.uid) {
            self.known().insert(unit.name.clone(), unit);
        }
    }

    pub(super) fn units_removed(&mut self, uid: Uid) {
        for template in TEMPLATES {
            self.known().remove(&unit_name(template, uid));
        }
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.spawned.clear();
        }
    }

    /// Ends a container if this unit is the server of its disks, and has ended.
    fn check_disk_server(&self, unit: &Unit) {
        let (Some(uid), UnitObservation::Ended(exit)) = (disk_server::system_of(&unit.name), sight(Some(unit))) else {
            return;
        };
        let (client, notes) = (self.client.clone(), self.notes.clone());
        self.context.spawn("container without disks", async move {
            let end = async || disk_server::end_container(&client, uid).await;
            if persistently(RETRY_PAUSE, "the end of a container without disks", end).await {
                notes.tell(
                    uid,
                    "",
                    &format!("killed, because the server of its disks has failed: {}", describe(&exit)),
                );
            }
        });
    }

    /// Passes the state of its units to a system's state machine.
    pub(super) fn feed_units(&mut self, uid: Uid) {
        self.handle_due();
        if self.qemu_pid(uid).is_none()
            && let Some(entry) = self.entries.get(&uid)
        {
            entry.guest_end.cancel();
        }
        let Some(units) = &self.units else { return };
        let qemu = sight(units.get(&self.machine_unit(uid)));
        let mut vmm = units.get(&unit_name(VMM, uid));
        // A start that was interrupted can leave only the server of the disks, or the TPM. It is removed like a monitor without a guest.
        if qemu == UnitObservation::Absent && self.entries.get(&uid).is_some_and(|entry| entry.system.is_settling()) {
            vmm = vmm.or_else(|| units.get(&format!("{QEMU}@{}", disk_server::instance(uid))));
            vmm = vmm.or_else(|| units.get(&unit_name(TPM, uid)));
        }
        let vmm = sight(vmm);
        self.remember_limit(uid, &qemu);
        if matches!(&qemu, UnitObservation::Ended(exit) if exit.out_of_memory) {
            let at = self.runs_since(uid).unwrap_or_else(acp_io_daemon::wall_now);
            self.note_kill(uid, at, "the kernel has killed it for lack of memory".to_owned());
        }
        self.drive(uid, Input::Units { qemu, vmm });
        self.publish_system(uid);
    }

    /// The same, but first asks the framework again if the unit of QEMU is missing unexpectedly.
    fn feed_or_verify(&mut self, uid: Uid) {
        let name = self.machine_unit(uid);
        let is_missing = !self.known().contains_key(&name);
        let is_expected = self.entries.get(&uid).is_some_and(|entry| entry.system.expects_units());
        if is_missing && is_expected {
            self.context.spawn("unit check", observe::unit(self.client.clone(), self.port.clone(), name));
        } else {
            self.feed_units(uid);
        }
    }

    /// Returns whether the process of a unit has ended, while the unit still exists.
    pub(super) fn has_ended(&self, name: &str) -> bool {
        let unit = self.units.as_ref().and_then(|units| units.get(name));
        matches!(sight(unit), UnitObservation::Ended(_))
    }

    /// Returns whether the TPM of a system has ended while its QEMU runs.
    pub(super) fn has_lost_tpm(&self, uid: Uid) -> bool {
        self.qemu_pid(uid).is_some() && self.has_ended(&unit_name(TPM, uid))
    }

    /// Returns the process ID of a system's QEMU, or of the process that runs its container.
    pub(super) fn qemu_pid(&self, uid: Uid) -> Option<u32> {
        self.units.as_ref()?.get(&self.machine_unit(uid))?.status.pid
    }

    /// Returns a token that is cancelled when the current guest ends or loses its lease. Calls to a machine monitor
    /// wait if the monitor is not running, so callers have to watch this token.
    pub(super) fn guest_end(&mut self, uid: Uid) -> CancellationToken {
        let is_running = self.qemu_pid(uid).is_some();
        let Some(entry) = self.entries.get_mut(&uid) else { return CancellationToken::new() };
        if is_running && entry.guest_end.is_cancelled() {
            entry.guest_end = CancellationToken::new();
        }
        entry.guest_end.clone()
    }

    /// Returns the time since when the unit of a system has been in its state.
    pub(super) fn runs_since(&self, uid: Uid) -> Option<WallTime> {
        Some(WallTime(self.units.as_ref()?.get(&self.machine_unit(uid))?.status.since_ms))
    }

    /// Returns the name of the unit that runs a system.
    pub(super) fn machine_unit(&self, uid: Uid) -> String {
        unit_name(self.entries.get(&uid).map_or(QEMU, |entry| machine_template(&entry.spec)), uid)
    }

    /// Stores that the guest was killed at this time, so that the health of the cluster shows it after the next start.
    pub(super) fn note_kill(&mut self, uid: Uid, at: WallTime, reason: String) {
        let kill = Some(Kill { at_ms: at.0, reason });
        if let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.killed != kill) {
            entry.killed = kill;
            self.save_now(uid);
        }
    }

    /// Reserves the memory of a system that was already running when this service started.
    fn remember_limit(&mut self, uid: Uid, qemu: &UnitObservation) {
        let decided = self.verdict.borrow().as_ref().map_or(Accelerator::Tcg, |verdict| verdict.accelerator);
        let decided = self.accelerator_of(uid, decided);
        if let Some(entry) = self.entries.get_mut(&uid)
            && *qemu == UnitObservation::Alive
            && entry.limit.is_none()
        {
            entry.limit = Some(limits::reservation(entry.run(), decided));
            entry.accelerator = Some(decided);
        }
    }

    /// Replaces the emulation that was assumed for running guests until the accelerator was known, and reports it.
    pub(super) fn apply_accelerator(&mut self) {
        let Some(decided) = self.verdict.borrow().as_ref().map(|verdict| verdict.accelerator) else { return };
        for entry in self.entries.values_mut().filter(|entry| entry.accelerator == Some(Accelerator::Tcg)) {
            entry.accelerator = Some(decided);
            // Another reservation belongs to memory that is being added.
            if entry.limit == Some(limits::reservation(entry.run(), Accelerator::Tcg)) {
                entry.limit = Some(limits::reservation(entry.run(), decided));
            }
        }
        let running = self.entries.iter().filter(|(_, entry)| entry.accelerator.is_some());
        for uid in running.map(|(uid, _)| *uid).collect::<Vec<_>>() {
            self.publish_system(uid);
        }
    }

    /// Returns the system of a unit, unless the event concerns an earlier unit of the same name.
    fn accepts(&self, unit: &Unit) -> Option<Uid> {
        let (template, uid) = split(&unit.name)?;
        let spawned = self.entries.get(&uid).and_then(|entry| entry.spawned.get(template));
        (spawned.is_none_or(|spawned| *spawned == unit.uid)).then_some(uid)
    }

    fn learn_identities(&mut self, uid: Uid) {
        let found: Vec<(&'static str, Uid)> = TEMPLATES
            .into_iter()
            .filter_map(|template| Some((template, self.units.as_ref()?.get(&unit_name(template, uid))?.uid)))
            .collect();
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.spawned = found.into_iter().collect();
        }
    }

    fn known(&mut self) -> &mut BTreeMap<String, Unit> {
        self.units.get_or_insert_default()
    }
}

/// Returns the template and the system of a unit.
fn split(name: &str) -> Option<(&'static str, Uid)> {
    let (template, instance) = name.split_once('@')?;
    let template = TEMPLATES.into_iter().find(|known| *known == template)?;
    Some((template, instance.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_names_identify_their_system() {
        let uid = Uid::from_u128(0x0192_f0c0);
        assert_eq!(split(&unit_name(QEMU, uid)), Some((QEMU, uid)));
        assert_eq!(split("dnsmasq@00000000000000000000000000000001"), None);
        assert_eq!(split("qemu@default"), None);
        assert_eq!(split("cluster"), None);
    }
}
