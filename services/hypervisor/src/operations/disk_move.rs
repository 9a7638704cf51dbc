//! Moves a disk to another pool ([ADR 0030](../../../docs/adr/0030-disk-moves.md)).
//!
//! A move has two parts. The first one copies the disk and asks the log to change its pool; it can fail at any point. The
//! second one finds out which pool the log has, and lets the guest continue there. It also runs after a restart.
//!
//! **Invariant**: from the moment at which both volumes are equal, the guest stays paused until the log has chosen one.

pub(crate) mod leftover;
mod log;
mod machine;

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::disk_move::Side;
use acp_io_daemon::Context;
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::Backoff;
use acp_wire_api::storage::{CopyLayers, CopyLayersRequest, OpenVolume, OpenVolumeRequest};
use acp_wire_model::{
    Kind,
    system::{DiskSpec, SystemSpec},
};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use self::log::{DeclaredDisk, DiskLog};
use crate::{
    names::{incomplete, name_of},
    persist::DiskMoveRecord,
    port::{Change, OwnerHandle},
};

/// Shortest and longest pause between two attempts of a step that must succeed.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Maximum number of attempts to change the pool while other fields of the spec are being changed.
const COMMITS_MAX: u32 = 3;

/// Move in progress.
#[derive(Debug)]
pub(crate) struct DiskMove {
    pub(crate) context: Context,
    pub(crate) owner: OwnerHandle,
    pub(crate) system: Uid,
    /// Spec of the running guest; `None` if the system is off.
    pub(crate) run: Option<SystemSpec>,
    pub(crate) job: JobHandle,
    pub(crate) record: DiskMoveRecord,
}

impl DiskMove {
    /// Moves the disk. `disk` is its spec as this node knows it.
    pub(crate) async fn perform(mut self, disk: DiskSpec, guest_end: CancellationToken) -> Result<(), Failure> {
        let (job, is_running) = (self.job.clone(), self.run.is_some());
        let copied = tokio::select! {
            () = job.cancelled() => Err(Failure::new(Code::Cancelled, "cancelled")),
            () = guest_end.cancelled(), if is_running => Err(Failure::unavailable("its guest has ended: try again")),
            copied = self.copy(&disk) => copied,
        };
        job.set_cancellable(false);
        match async { self.commit(&copied?).await }.await {
            Ok(()) => self.finish(Side::Copy).await,
            Err(failure) => return self.recover(failure).await,
        }
        Ok(())
    }

    /// Ends a move that has failed or was interrupted. Succeeds if the log has changed the pool nevertheless.
    pub(crate) async fn recover(self, failure: Failure) -> Result<(), Failure> {
        self.job.set_cancellable(false);
        let log = self.log();
        let declared = match self.record.is_switching {
            true => self.retry("waiting for the control plane", || log.cancel()).await,
            false => None,
        };
        if declared.is_some_and(|declared| declared.disk.pool.as_ref() == Some(&self.record.to)) {
            self.finish(Side::Copy).await;
            return Ok(());
        }
        self.finish(Side::Original).await;
        let message = format!("{}; disk {} was not moved", failure.message, self.record.disk);
        Err(Failure { message, ..failure }.changed(acp_base::Change::None))
    }

    /// Reserves the target in the log, and copies the volume. Returns the declaration from before.
    async fn copy(&mut self, disk: &DiskSpec) -> Result<DeclaredDisk, Failure> {
        let (log, to) = (self.log(), self.record.to.clone());
        let before =
            log.read().await?.filter(|declared| declared.is_here && declared.disk == *disk).ok_or_else(changed)?;
        let (pool, volume) = disk.place().ok_or_else(|| incomplete(&self.record.disk))?;
        let target = name_of(&self.context.client, Kind::Pool, &to).await;
        let (storage, owner) = (self.context.client.service("storage"), disk.owner(self.system));
        let open = |pool: &Name, owner| {
            let request = OpenVolumeRequest {
                pool: pool.clone(),
                volume: volume.clone(),
                is_incoming: true,
                created_for: None,
                owner,
            };
            storage.call_fds::<OpenVolume>(request, Vec::new())
        };
        match open(&to, None).await.map(drop) {
            Err(failure) if failure.code == Code::NotFound => {}
            Err(failure) => return Err(failure),
            Ok(()) => {
                let text = format!(
                    "volume {target}/{volume} already exists; to rename it: acpctl volume move {target}/{volume} {target}/NAME"
                );
                return Err(Failure::new(Code::AlreadyExists, text));
            }
        }
        // Only a volume with this owner is deleted later. One that the system has never opened has no owner yet.
        open(pool, Some(owner.clone())).await?;
        log.update(&before, json!({ "moving_to": to })).await?;
        point("hypervisor.move-disk.declared")?;
        let is_running = self.run.is_some();
        let step = format!("copying {} to {target}", if is_running { "older layers" } else { "the disk" });
        self.job.step(&step, Some(0));
        let request = CopyLayersRequest { pool: pool.clone(), volume: volume.clone(), to, owner, is_running };
        let (mut replies, mut done) = (storage.stream::<CopyLayers>(request).await?, None);
        while done.is_none() {
            let reply = replies.next().await.ok_or_else(|| Failure::unavailable("the storage service has ended"))??;
            self.job.step(&step, Some(reply.percent));
            done = reply.done;
        }
        point("hypervisor.move-disk.copied")?;
        self.mirror(disk, &format!("copying the disk to {target}")).await?;
        // Check for a quorum before the guest is paused.
        let version = log.read().await?.ok_or_else(changed)?.version;
        self.retry("recording the move", || self.save(Some(self.record.clone()), version)).await;
        Ok(before)
    }

    /// Pauses the guest, completes the copy, and changes the pool in the log.
    async fn commit(&mut self, before: &DeclaredDisk) -> Result<(), Failure> {
        self.job.step("switching to the copy", None);
        self.record.is_switching = true;
        self.save(Some(self.record.clone()), 0).await?;
        self.pause_and_flush().await?;
        point("hypervisor.move-disk.flushed")?;
        let patch = json!({ "pool": self.record.to, "moving_to": null });
        for _attempt in 0..COMMITS_MAX {
            // A floating system may have written to the original on another node.
            let has_stayed = |now: &DeclaredDisk| now.is_here && now.moved_at_version == before.moved_at_version;
            let now = self.log().read().await?.filter(has_stayed).ok_or_else(changed)?;
            match self.log().update(&now, patch.clone()).await {
                Err(failure) if failure.code == Code::Conflict => {}
                committed => return committed.and_then(|()| Ok(point("hypervisor.move-disk.committed")?)),
            }
        }
        Err(changed())
    }

    /// Lets the guest continue on one volume, and removes the move from the record.
    async fn finish(&self, used: Side) {
        self.retry("resuming the guest", || self.continue_on(used)).await;
        let forget = || async {
            // The record must have the new pool, because a pinned system starts from it without the log.
            let declared = if used == Side::Copy { self.log().read().await? } else { None };
            self.save(None, declared.filter(|declared| declared.is_here).map_or(0, |declared| declared.version)).await
        };
        self.retry("recording the move", forget).await;
    }

    /// Repeats a step until it succeeds. There is no limit, because the system must not run with an unknown pool. The job
    /// shows the reason.
    async fn retry<T, F: Future<Output = Result<T, Failure>>>(&self, step: &str, attempt: impl Fn() -> F) -> T {
        let mut pause = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            match attempt().await {
                Ok(done) => return done,
                Err(failure) => self.job.step(&format!("{step}: {}", failure.message), None),
            }
            pause.wait().await;
        }
    }

    async fn save(&self, record: Option<DiskMoveRecord>, min_version: u64) -> Result<(), Failure> {
        self.owner.persist(self.system, Change::MovesDisk { record, min_version }).await
    }

    fn log(&self) -> DiskLog {
        DiskLog::new(&self.context, self.system, &self.record.disk).by(&self.record.by)
    }
}

fn changed() -> Failure {
    Failure::new(Code::Conflict, "the system was changed meanwhile: try again")
}
