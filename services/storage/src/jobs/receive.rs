//! Receives disks from other nodes and from callers.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_jobs::JobHandle;
use acp_io_rpc::{UpgradedStream, socket_pair};
use acp_io_sparse_transfer::{TransferError, pass};
use acp_wire_api::{
    jobs::StartedJob,
    storage::{WriteVolumeEnd, WriteVolumeRequest},
    worker::ImportRequest,
};
use acp_wire_model::{Kind, job::JobError, system::VolumeOwner};
use serde_json::Value;
use tokio::{
    io::{AsyncWriteExt as _, copy, sink},
    time::timeout,
};

use super::{
    RECEIVE, cancelled,
    import::{ImportDetail, start_import, write},
};
use crate::{
    api::{Api, volume_file},
    metrics,
};

/// Maximum time that a sender may send nothing.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Maximum time that a rejected sender may continue until it has read the answer.
const HEARD_WITHIN: Duration = Duration::from_secs(10);

/// Receives a volume, and sends the result.
pub(crate) async fn receive_volume(api: Api, request: WriteVolumeRequest, mut stream: UpgradedStream) {
    let received = take(&api, &request, &mut stream).await;
    send_result(received, stream).await;
}

/// Receives and imports the file of an image, and sends the result.
pub(crate) async fn receive_image(api: Api, detail: ImportDetail, mut stream: UpgradedStream) {
    let received = import(&api, detail, &mut stream).await;
    send_result(received, stream).await;
}

async fn import(api: &Api, detail: ImportDetail, stream: &mut UpgradedStream) -> Result<(), Failure> {
    let (near, far) = socket_pair()?;
    let started = start_import(api, detail, vec![far])?;
    let gone = || Failure::unavailable("the result of the import is unknown: see `acpctl image list`");
    let mut job = started.job.and_then(|id| api.jobs.watch(id)).ok_or_else(gone)?;
    let ended = async { job.wait_for(|job| job.state.is_final()).await.map(|job| job.error.clone()) };
    tokio::pin!(ended);
    let error = tokio::select! {
        ended = &mut ended => ended,
        // If the transfer breaks off, the job fails and reports the reason.
        _passed = pass(stream, near, SILENCE_MAX, |_bytes| Ok(())) => ended.await,
    };
    error.map_err(|_closed| gone())?.map_or(Ok(()), |error| Err(error.to_failure()))
}

/// Sends the result of a transfer to the sender, which is its last message.
pub(crate) async fn send_result(received: Result<(), Failure>, mut stream: UpgradedStream) {
    let end = WriteVolumeEnd { error: received.err().as_ref().map(JobError::from) };
    let said = async {
        let line = [&serde_json::to_vec(&end)?[..], b"\n"].concat();
        stream.write_all(&line).await?;
        stream.flush().await?;
        // The sender closes the connection when it has read the result. Closing it here would lose the result while data is still arriving.
        copy(&mut stream, &mut sink()).await
    };
    if let Ok(Err(error)) = timeout(HEARD_WITHIN, said).await {
        tracing::debug!(%error, "the sender of a disk did not read the result");
    }
}

/// Returns the owner of a volume that a job has copied, until a system uses it.
fn copied_by(job: Uid) -> VolumeOwner {
    VolumeOwner { system: job, origin: "copy".to_owned(), has_files: false }
}

/// Returns whether the job has copied the volume already. It may have been interrupted before it could note that.
async fn is_copied(api: &Api, request: &WriteVolumeRequest) -> Result<bool, Failure> {
    let Some(job) = request.job else { return Ok(false) };
    if api.fresh_pool(&request.pool).await?.volume(&request.volume).is_none() {
        return Ok(false);
    }
    crate::volumes::has_owner(api, &request.pool, &request.volume, copied_by(job)).await
}

async fn take(api: &Api, request: &WriteVolumeRequest, stream: &mut UpgradedStream) -> Result<(), Failure> {
    if is_copied(api, request).await? {
        return Ok(());
    }
    let job = begin(api, request).await?;
    let (near, far) = socket_pair()?;
    let written = write_volume(api, &job, request, far);
    let taken = async {
        tokio::pin!(written);
        tokio::select! {
            written = &mut written => written,
            passed = pass(stream, near, SILENCE_MAX, |_bytes| Ok(())) => match passed {
                // The worker reports the reason.
                Ok(()) | Err(TransferError::Taker(_)) => written.await,
                Err(TransferError::Sender(error)) => Err(Failure::unavailable(format!("only a part of it has arrived: {error}"))),
            },
        }
    };
    end(api, &job, &request.pool, taken).await
}

/// Starts a job that creates a volume from a file. The file arrives in pieces through the socket `from`.
pub(crate) async fn start_receive(
    api: &Api,
    request: WriteVolumeRequest,
    from: OwnedFd,
) -> Result<StartedJob, Failure> {
    let job = begin(api, &request).await?;
    let (id, own) = (job.id(), api.clone());
    api.context.tasks.spawn("receive", async move {
        let written = write_volume(&own, &job, &request, from);
        if let Err(failure) = end(&own, &job, &request.pool, written).await {
            tracing::info!(volume = %request.volume, reason = %failure, "cannot create a volume from a file");
        }
    });
    Ok(StartedJob::new(id))
}

async fn begin(api: &Api, request: &WriteVolumeRequest) -> Result<JobHandle, Failure> {
    let name = format!("{}/{}", api.pool_name(&request.pool), request.volume);
    crate::trash::check_present(api, &request.pool, &request.volume)?;
    if api.fresh_pool(&request.pool).await?.volume(&request.volume).is_some() {
        return Err(Failure::new(Code::AlreadyExists, format!("volume {name} already exists: choose another name")));
    }
    api.jobs.begin(RECEIVE, Kind::Volume, &name, Value::Null, true)
}

/// Waits until the volume is written, and ends the job with the result.
async fn end(
    api: &Api,
    job: &JobHandle,
    pool: &Name,
    written: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let taken = tokio::select! {
        () = api.context.drain.cancelled() => Err(Failure::unavailable("the storage service was stopped: start again")),
        () = job.cancelled() => Err(cancelled()),
        taken = written => api.check_reply(pool, taken),
    };
    metrics::job_ended(RECEIVE, taken.is_ok());
    api.changed(pool).await;
    job.finish(taken.clone());
    taken
}

async fn write_volume(api: &Api, job: &JobHandle, request: &WriteVolumeRequest, from: OwnedFd) -> Result<(), Failure> {
    let order = ImportRequest {
        registry: None,
        firmware: request.firmware.clone(),
        file: volume_file(&request.volume),
        sparse_bytes: Some(request.file_bytes),
        format: request.format,
        url: None,
        layer: None,
        allow_local: false,
        sha256: None,
        checksum: None,
        owner: request.job.map(copied_by).or_else(|| {
            Some(VolumeOwner { has_files: request.has_files, ..VolumeOwner::new(request.system?, None, None) })
        }),
    };
    write(api, job, &request.pool, "receiving", order, vec![from]).await.map(drop)
}
