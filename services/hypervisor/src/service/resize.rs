//! Changes the memory and processor limits of a running container.

use acp_base::{Failure, Uid};
use acp_core_system::{command_line::Accelerator, limits, work::Work};
use acp_wire_api::framework::{SetMemoryLimit, SetMemoryLimitRequest};
use acp_wire_model::system::{SystemSpec, SystemState};

use super::{Message, Owner, work::Cancel};
use crate::guest::container::memory_limit;

/// Result of a change of the limits.
#[derive(Debug)]
pub(crate) struct NewLimits {
    /// Version of the spec, and the process of the container.
    version: u64,
    process: Option<u32>,
    /// Spec of the run with the new limits.
    result: Result<Box<SystemSpec>, Failure>,
}

impl Owner {
    /// Applies new limits. Returns whether this is in progress, or will begin after other operations.
    pub(super) fn resize(&mut self, uid: Uid, is_wanted: bool) -> bool {
        let Some(entry) = self.entries.get_mut(&uid) else { return false };
        let runs = entry
            .report
            .as_ref()
            .is_some_and(|report| matches!(report.state, SystemState::Running | SystemState::Paused));
        let run = SystemSpec { cpus: entry.spec.cpus, ..entry.grown_run() };
        if entry.is_active(Work::Plug) {
            return true;
        } else if !runs || run == *entry.run() {
            entry.plugging.forget_problem();
            return false;
        }
        let may_begin = matches!(self.may_begin(uid, Work::Plug, is_wanted), Ok(true));
        let grows = |entry: &&super::Entry| may_begin && run.memory_bytes > entry.run().memory_bytes;
        let room = self
            .entries
            .get(&uid)
            .filter(grows)
            .map_or(Ok(()), |entry| self.has_room_to_grow(entry, Accelerator::Native));
        let (process, name) = (self.qemu_pid(uid), self.machine_unit(uid));
        let Some(entry) = self.entries.get_mut(&uid) else { return false };
        if !may_begin {
            *entry.work.due.entry(Work::Plug).or_default() |= is_wanted;
            return true;
        }
        entry.begin_work(Work::Plug, is_wanted, Cancel::Never);
        entry.limit = entry.limit.max(room.is_ok().then(|| limits::reservation(&run, Accelerator::Native)));
        let (version, framework, inbox) = (entry.version, self.client.service("framework"), self.inbox.clone());
        let request = SetMemoryLimitRequest { name, memory_bytes: memory_limit(&run), is_minimum: false };
        self.context.spawn("limits of a container", async move {
            let result = async {
                room?;
                framework.call::<SetMemoryLimit>(request).await
            }
            .await;
            let resized = NewLimits { version, process, result: result.map(|_empty| Box::new(run)) };
            // The owner task may have ended.
            drop(inbox.send(Message::Resized { uid, resized }).await);
        });
        true
    }

    pub(super) fn resized(&mut self, uid: Uid, NewLimits { version, process, result }: NewLimits) {
        let is_same_run = process.is_some() && self.qemu_pid(uid) == process;
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.end_work(Work::Plug);
        entry.plugging.forget_problem();
        match result {
            Ok(run) if is_same_run => entry.started = Some(*run),
            Err(failure) if is_same_run => {
                entry.plugging.fail(format!("its memory limit is unchanged: {}", failure.message))
            }
            Ok(_) | Err(_) => {}
        }
        entry.limit = entry.limit.map(|_reserved| limits::reservation(entry.run(), Accelerator::Native));
        let is_current = entry.version == version;
        entry.observed = if is_current { version } else { entry.observed };
        self.save_now(uid);
        self.update_cpu_limits();
        if is_current {
            self.publish_system(uid)
        } else {
            self.make_disks(uid)
        }
        self.begin_waiting(uid);
    }
}
