//! The job `volume-copy`, which copies or moves a volume to another pool or node.
//!
//! **Invariant**: when a volume is moved, the original is deleted only after the receiver has confirmed that its copy is complete and this
//! has been stored.

use std::{io, time::Duration};

use acp_base::{Failure, Name};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_sparse_transfer::{deliver, pass};
use acp_wire_api::{
    jobs::StartedJob,
    storage::{PACK_MAX, ReadFirmwareRequest, WriteVolume, WriteVolumeEnd, WriteVolumeRequest},
    worker::{FileRequest, Read, ReadRequest, Remove},
};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};

use super::{COPY, cancelled, stored, wait_for_pool};
use crate::{
    api::{Api, volume_file},
    firmware, metrics, volumes,
};

/// Maximum time that the sender may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Time limit for the receiver to check the copy.
const CHECK_MAX: Duration = Duration::from_secs(900);

/// Stored detail of the job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CopyDetail {
    /// Uid of the pool.
    pub(crate) pool: Name,
    pub(crate) volume: Name,
    pub(crate) to: Name,
    /// Uid of the other pool, or its name if this node does not have it.
    pub(crate) target_pool: Name,
    pub(crate) target: Name,
    pub(crate) is_moved: bool,
    /// Whether the copy is complete.
    pub(crate) is_there: bool,
}

/// Starts a job that copies a volume.
pub(crate) fn start_copy(api: &Api, detail: CopyDetail) -> Result<StartedJob, Failure> {
    let name = format!("{}/{}", api.pool_name(&detail.pool), detail.volume);
    let job = api.jobs.begin(COPY, Kind::Volume, &name, stored(&detail)?, true)?;
    let id = job.id();
    let own = api.clone();
    api.context.tasks.spawn("copy", async move { run(own, job, detail).await });
    Ok(StartedJob::new(id))
}

/// Resumes the job. An incomplete copy is sent again from the beginning.
pub(super) async fn resume(api: Api, job: JobHandle, detail: CopyDetail) {
    let drain = api.context.drain.clone();
    let ready = tokio::select! {
        () = drain.cancelled() => return,
        ready = wait_for_pool(&api, &detail.pool) => ready,
    };
    match ready {
        Ok(()) => run(api, job, detail).await,
        Err(failure) => job.finish(Err(failure.context("the copy was interrupted and cannot be resumed"))),
    }
}

async fn run(api: Api, job: JobHandle, mut detail: CopyDetail) {
    let result = tokio::select! {
        () = api.context.drain.cancelled() => return,
        () = job.cancelled() => Err(cancelled()),
        result = perform(&api, &job, &mut detail) => result,
    };
    metrics::job_ended(COPY, result.is_ok());
    api.changed(&detail.pool).await;
    job.finish(result);
}

async fn perform(api: &Api, job: &JobHandle, detail: &mut CopyDetail) -> Result<(), Failure> {
    if !detail.is_there {
        carry(api, job, detail).await?;
        detail.is_there = true;
        job.detail(&stored(detail)?)?;
        point("storage.copy.there")?;
    }
    if !detail.is_moved {
        return Ok(());
    }
    job.step("deleting", None);
    let left = |failure: Failure| {
        let (pool, volume, to) = (api.pool_name(&detail.pool), &detail.volume, &detail.to);
        let text = format!("its copy is on {to}, but the volume {pool}/{volume} still exists here too");
        failure.context(text).changed(acp_base::Change::Partial)
    };
    volumes::check_unused(api, &detail.pool, &detail.volume).await.map_err(left)?;
    let worker = api.worker(&detail.pool);
    let removed = worker.call::<Remove>(FileRequest { file: volume_file(&detail.volume) });
    api.await_reply(&detail.pool, removed).await.map(drop).map_err(left)
}

async fn carry(api: &Api, job: &JobHandle, detail: &CopyDetail) -> Result<(), Failure> {
    job.step("reading", None);
    let request = ReadRequest { file: volume_file(&detail.volume), offset: 0 };
    let worker = api.worker(&detail.pool).deadline(PACK_MAX);
    let (reply, from) = api.await_reply(&detail.pool, worker.upgrade::<Read>(request)).await?;
    let request = ReadFirmwareRequest { pool: detail.pool.clone(), volume: detail.volume.clone(), restore_point: None };
    let request = WriteVolumeRequest {
        has_files: false,
        firmware: firmware::read(api.clone(), request).await?.firmware,
        system: None,
        pool: detail.target_pool.clone(),
        volume: detail.target.clone(),
        file_bytes: reply.file_bytes,
        format: Some(reply.format),
        job: Some(job.id()),
    };
    let there = if detail.to == api.node() { api.own() } else { api.on(&detail.to) };
    let at = |failure: Failure| failure.context(&detail.to);
    let (_empty, to) = there.upgrade::<WriteVolume>(request).await.map_err(at)?;
    let (mut sent, total) = (0, reply.file_bytes.bytes());
    let say = |bytes| {
        sent += bytes;
        let percent = u128::from(sent) * 100 / u128::from(total.max(1));
        job.step(&format!("copying to {}", detail.to), u32::try_from(percent).ok());
        Ok(())
    };
    let said = deliver(to, CHECK_MAX, |to| pass(from, to, SILENCE_MAX, say)).await;
    let cut_off = |error: io::Error| Failure::unavailable(format!("the connection was interrupted: {error}"));
    said.map_err(cut_off).and_then(|said| WriteVolumeEnd::read(&said)).map_err(at)
}
