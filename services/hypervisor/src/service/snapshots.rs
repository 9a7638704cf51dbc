//! Begins changes of disk layers: taking snapshots, reverting to them, and merging layers.

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::work::Work;
use acp_wire_model::system::SystemState;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{HotplugState, Message, Owner, work::Cancel};
use crate::{
    guest::subject::Subject,
    operations::snapshots::{DiskChains, LayerOperation, LayerOutcome},
};

/// Channel for the reply.
pub(crate) type SnapshotReply = oneshot::Sender<Result<LayerOutcome, Failure>>;

impl LayerOperation {
    pub(crate) const fn work(&self) -> Work {
        match self {
            Self::Take { .. } | Self::TakeBase { .. } => Work::Snapshot,
            Self::Revert { .. } => Work::Revert,
            Self::Merge => Work::Merge,
        }
    }
}

impl Owner {
    /// Begins a change that was admitted.
    pub(super) fn begin_layers(&mut self, uid: Uid, deed: LayerOperation, is_wanted: bool, reply: SnapshotReply) {
        let cancel = CancellationToken::new();
        let saves_memory = matches!(deed, LayerOperation::Take { memory: true, .. });
        let stacks = match self.stacks(uid, saves_memory, cancel.clone()) {
            Ok(stacks) => stacks,
            // The caller may have ended the call.
            Err(failure) => return drop(reply.send(Err(failure))),
        };
        let (work, inbox) = (deed.work(), self.inbox.clone());
        if let Some(entry) = self.entries.get_mut(&uid) {
            let cancel = match work {
                Work::Merge => Cancel::Token(cancel),
                Work::Snapshot if stacks.system.spec.copies_disks() => Cancel::UrgentStop(cancel),
                _ => Cancel::Never,
            };
            entry.begin_work(work, is_wanted, cancel);
        }
        if let LayerOperation::TakeBase { reading, .. } = &deed {
            self.begin_reading(uid, is_wanted, reading.clone());
        }
        self.context.spawn("snapshot", async move {
            let result = stacks.perform(deed).await.map_err(missing_part);
            // The owner task may have ended.
            if work == Work::Revert
                && let Ok(outcome) = &result
            {
                drop(inbox.send(Message::Reverted { uid, outcome: outcome.clone() }).await);
            }
            if work == Work::Merge && !stacks.cancelled.is_cancelled() {
                drop(inbox.send(Message::Merged { uid, failure: result.as_ref().err().cloned() }).await);
            }
            drop(inbox.send(Message::Ended { uid, work }).await);
            drop(reply.send(result.map(|outcome| LayerOutcome { system: Some(uid), ..outcome })));
        });
    }

    /// Notes that the layers of a system are read until the token is cancelled, by the reader or for another operation.
    /// A snapshot that can begin never prevents that.
    fn begin_reading(&mut self, uid: Uid, is_wanted: bool, reading: CancellationToken) {
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.begin_work(Work::Read, is_wanted, Cancel::Token(reading.clone()));
        }
        let inbox = self.inbox.clone();
        self.context.spawn("reading", async move {
            reading.cancelled().await;
            // The owner task may have ended.
            drop(inbox.send(Message::Ended { uid, work: Work::Read }).await);
        });
    }

    /// Merges layers as soon as no other operation prevents it. The storage service merges the layers of systems that
    /// are off.
    pub(super) fn merge_layers(&mut self, uid: Uid) {
        match self.may_begin(uid, Work::Merge, false) {
            Ok(true) => self.begin_layers(uid, LayerOperation::Merge, false, oneshot::channel().0),
            Err(failure) if failure.code != Code::Conflict => {}
            Ok(false) | Err(_) => {
                if let Some(entry) = self.entries.get_mut(&uid) {
                    entry.work.due.insert(Work::Merge, false);
                }
            }
        }
    }

    /// Makes the checks with which a snapshot begins.
    pub(super) fn check_snapshot(&mut self, name: &Name, memory: bool) -> Result<DiskChains, Failure> {
        let entry = self.find(name).ok_or_else(|| self.unknown(name))?;
        entry.check_work(Work::Snapshot)?;
        self.stacks(entry.uid, memory, CancellationToken::new())
    }

    pub(super) fn disks_of_next_run(&mut self, name: &Name) -> Result<DiskChains, Failure> {
        let entry = self.find(name).ok_or_else(|| self.unknown(name))?;
        let (uid, spec) = (entry.uid, entry.next_run());
        let mut disks = self.stacks(uid, false, CancellationToken::new())?;
        disks.system.spec = spec;
        Ok(disks)
    }

    /// Collects the disks of a system, and the data that the change needs.
    fn stacks(&mut self, uid: Uid, saves_memory: bool, cancelled: CancellationToken) -> Result<DiskChains, Failure> {
        let (client, owner, is_running) = (self.client.clone(), self.port.clone(), self.qemu_pid(uid).is_some());
        let (memory, verdict) = (self.store.memory(uid), self.verdict.clone());
        let guest_end = self.guest_end(uid);
        let entry = self.entries.get(&uid).ok_or_else(|| Failure::internal("the system was deleted meanwhile"))?;
        let name = &entry.name;
        if entry.spec.is_container() {
            if saves_memory {
                return Err(Failure::precondition(format!("{name} is a container: leave out --memory")));
            }
            if !entry.spec.has_volumes() {
                return Err(Failure::precondition(format!(
                    "container {name} has no disk besides its image; to keep what it writes: acpctl system set {name} \
                     --disk own,size=5GiB,mount=/"
                )));
            }
        }
        if entry.spec.is_restoring() {
            return Err(Failure::precondition(format!(
                "system {name} is still being restored: wait until that is done"
            )));
        }
        let runs = entry.report.as_ref().is_some_and(|report| report.state == SystemState::Running);
        if !runs && saves_memory {
            let text = if is_running {
                format!(
                    "system {name} is not running at the moment, and its memory can only be saved while it runs: \
                     resume it first"
                )
            } else {
                format!("system {name} is off and has no memory to save: leave out --memory")
            };
            return Err(Failure::precondition(text));
        }
        let disks = entry.spec.disks.0.values().filter_map(|disk| {
            let (slot, (pool, volume)) = disk.slot.zip(disk.place())?;
            Some((slot.get(), pool.clone(), volume.clone()))
        });
        let disks = disks.collect();
        let spec = if is_running { entry.run().clone() } else { entry.next_run() };
        let (made, reverts, replicas) = (entry.made.clone(), entry.reverts.clone(), entry.replicas.clone());
        let system = Subject {
            is_held: entry.is_run_held,
            disk_generation: entry.runtime.disk_generation.unwrap_or_default(),
            uid,
            name: name.clone(),
            spec,
            made,
            memory,
            reverts,
            replicas,
            verdict,
        };
        let lease = (is_running && entry.leased).then(|| entry.lease.subscribe());
        Ok(DiskChains {
            client,
            owner,
            uid,
            name: name.clone(),
            system,
            disks,
            is_running,
            paused_at: entry.report.as_ref().filter(|report| report.state == SystemState::Paused).map(|_| entry.since),
            guest_end,
            cancelled,
            lease,
        })
    }

    /// Updates the state of a system after its disks were reverted.
    pub(super) fn reverted(&mut self, uid: Uid, outcome: &LayerOutcome) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        if outcome.has_memory {
            // The saved memory contains the former sizes of the disks. They are expanded when the guest runs.
            entry.plugging = HotplugState::unsure();
            return;
        }
        // The disks may be smaller than the spec requires, and are expanded.
        entry.made.values_mut().flatten().for_each(|size| *size = ByteSize(0));
        self.save_now(uid);
    }
}

/// Converts the error for a missing part of a system. Only the owner task may report that the system itself was not found.
pub(crate) fn missing_part(failure: Failure) -> Failure {
    if failure.code == Code::NotFound { Failure { code: Code::FailedPrecondition, ..failure } } else { failure }
}
