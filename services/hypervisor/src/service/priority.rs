//! Applies the limits, reservations and priorities of systems: sets their processor limits, and preempts systems of low
//! priority.
//!
//! **Invariants**: only an automatic start preempts, and only if it lacks nothing else and gets enough memory that
//! way. The freed memory is reserved for it.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{ByteSize, Code, Failure, Uid};
use acp_core_system::{
    Input, Step,
    command_line::Accelerator,
    priority::{cpu_weights, may_preempt, reservable_cpu, to_preempt},
    work::{Admission, Work},
};
use acp_io_rpc::{Client, persistently};
use acp_wire_api::framework::{CpuLimits, SetCpuLimits, SetCpuLimitsRequest};
use tokio::sync::watch;

use super::Owner;
use crate::{
    guest::{container, effects::Outcome},
    service::entry::Entry,
};

/// Pause before processor limits are set again after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Processor limits of the running guests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WantedLimits {
    /// Number of connections to the framework so far. A framework that restarts resets all limits.
    connections: u64,
    /// The limits by the process ID of each guest.
    guests: BTreeMap<u32, CpuLimits>,
}

/// Sends the limits that have changed to the framework.
pub(super) async fn apply_limits(client: Client, mut wanted: watch::Receiver<WantedLimits>) {
    let mut applied = WantedLimits::default();
    while wanted.changed().await.is_ok() {
        let apply = async || {
            let now = wanted.borrow().clone();
            let is_applied =
                |pid, limits| applied.connections == now.connections && applied.guests.get(pid) == Some(limits);
            let changed = now.guests.iter().filter(|(pid, limits)| !is_applied(*pid, *limits));
            let units: Vec<CpuLimits> = changed.map(|(_pid, limits)| limits.clone()).collect();
            if !units.is_empty() {
                client.service("framework").call::<SetCpuLimits>(SetCpuLimitsRequest { units }).await?;
            }
            Ok::<_, Failure>(now)
        };
        applied = persistently(RETRY_PAUSE, "the processor limits of guests", apply).await;
    }
}

impl Owner {
    /// Notes that the framework may have restarted.
    pub(super) fn forget_cpu_limits(&self) {
        self.cpu_limits.send_modify(|wanted| wanted.connections += 1);
    }

    /// Computes the processor limits of all running guests from their current specs.
    pub(super) fn update_cpu_limits(&self) {
        let running = self.entries.values().filter(|entry| entry.system.has_guest());
        let running: Vec<(&Entry, u32)> =
            running.filter_map(|entry| Some((entry, self.qemu_pid(entry.uid)?))).collect();
        let specs: Vec<_> = running.iter().map(|(entry, _pid)| &entry.spec).collect();
        let limits = running.iter().zip(cpu_weights(self.node_status.cpus, &specs)).map(|((entry, pid), weight)| {
            let most = entry.spec.cpu_max_percent.map(|most| most.get());
            let percent = if entry.spec.is_container() { container::cpu_limit(entry.run(), most) } else { most };
            (
                *pid,
                CpuLimits { unit: self.machine_unit(entry.uid), percent, weight, cpu_set: entry.spec.cpu_set.clone() },
            )
        });
        let guests: BTreeMap<u32, CpuLimits> = limits.collect();
        self.cpu_limits.send_if_modified(|wanted| std::mem::replace(&mut wanted.guests, guests) != wanted.guests);
    }

    /// Checks that the other systems leave this much processor time to reserve, in percent of one processor.
    pub(super) fn can_reserve_cpu(&self, uid: Uid, wants: u32) -> Result<(), Failure> {
        if wants == 0 {
            return Ok(());
        }
        let others = self.entries.values().filter(|entry| entry.uid != uid && entry.limit.is_some());
        let free = reservable_cpu(self.node_status.cpus, others.map(|entry| u64::from(entry.spec.cpu_reserve())).sum());
        if u64::from(wants) <= free {
            return Ok(());
        }
        let text = format!(
            "it reserves {wants}% of processor time, but the host has only {free}% left to reserve; stop another \
             system or lower --cpu-reserve"
        );
        Err(Failure::new(Code::ResourceExhausted, text))
    }

    /// Shuts down systems of low priority if an automatic start needs their memory. Returns whether the start waits for
    /// that.
    pub(super) fn preempts_for(&mut self, uid: Uid, attempt: u32, accelerator: Accelerator) -> bool {
        let is_allowed = |entry: &&Entry| entry.system.task().is_none() && may_preempt(&entry.spec);
        let Some(entry) = self.entries.get(&uid).filter(is_allowed) else { return false };
        let Ok(Err(shortage)) = self.check_memory(entry, accelerator) else { return false };
        if self.can_reserve_cpu(uid, entry.spec.cpu_reserve()).is_err() {
            return false;
        }
        let leaving = self.entries.values().filter(|other| other.system.is_being_preempted());
        let freed: u64 = leaving.filter_map(|other| Some(other.limit?.0)).sum();
        let can_stop = |other: &&Entry| {
            other.system.is_preemptible() && matches!(other.admit_work(Work::Stop, true), Ok(Admission::Begin))
        };
        let running = self.entries.values().filter(can_stop);
        let running = running.filter_map(|other| Some((other.uid, &other.spec, other.limit?)));
        let Some(victims) = to_preempt(ByteSize(shortage.missing().0.saturating_sub(freed)), running) else {
            return false;
        };
        let note = format!("shut down to make room for {}, because its priority is low", entry.name);
        let Some(entry) = self.entries.get_mut(&uid) else { return false };
        entry.gathered.awaits_memory = Some((attempt, accelerator));
        if !entry.gathered.has_devices() {
            // The start may still fail for another reason.
            return true;
        }
        (entry.limit, entry.guest.used) = (Some(shortage.needed), ByteSize(0));
        for victim in victims {
            self.notes.tell(victim, "", &note);
            let can_resume = self.can_resume_for_shutdown(victim);
            self.drive(victim, Input::Preempt { can_resume });
        }
        true
    }

    /// Continues the starts that wait for memory, as soon as their devices are open and all preempted guests have ended.
    pub(super) fn continue_after_preemption(&mut self) {
        let waiting = self
            .entries
            .values()
            .filter(|entry| entry.gathered.awaits_memory.is_some() && entry.gathered.has_devices());
        for uid in waiting.map(|entry| entry.uid).collect::<Vec<_>>() {
            if self.entries.values().any(|entry| entry.system.is_being_preempted()) {
                return;
            }
            let awaited = self.entries.get_mut(&uid).and_then(|entry| entry.gathered.awaits_memory.take());
            if let Some((attempt, accelerator)) = awaited {
                self.done(uid, Step::CheckLimits, attempt, Ok(Outcome::Accelerator(accelerator)));
            }
        }
    }
}
