//! Images and volumes that are uploaded in parts, each with its own call. This is for clients that do not keep a connection, like browsers.
//!
//! **Invariants**: a part is stored completely or not at all, and is accepted again only if it is the same. Thus an interrupted client can repeat
//! the last part or start over, and no file is mixed from two others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{ByteSize, Code, Failure, Mutex, Uid};
use acp_io_daemon::Call;
use acp_io_rpc::{UpgradedStream, socket_pair};
use acp_io_sparse_transfer::{PIECE_BYTES, PieceHeader};
use acp_wire_api::{
    Empty,
    storage::{ImportImageRequest, UploadPart, UploadPartEnd, UploadPartRequest, WriteVolumeRequest},
};
use acp_wire_model::job::JobError;
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    time::timeout,
};

use crate::{
    api::Api,
    images,
    jobs::{self, ImportDetail},
    sending::TransferFuture,
};

/// Maximum number of uploads at the same time. Each has a job and a running worker.
const UPLOADS_MAX: usize = 16;

/// Maximum time to receive a part, and to send the answer.
const PART_MAX: Duration = Duration::from_secs(30);

/// All uploads, by target. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uploads(Arc<Mutex<BTreeMap<String, Slot>>>);

/// An upload, once its first part has arrived. One call at a time adds a part, and the others wait.
type Slot = Arc<tokio::sync::Mutex<Option<Upload>>>;

/// Received parts of a file.
#[derive(Debug)]
struct Upload {
    job: Uid,
    to: UnixStream,
    position: u64,
    total: u64,
    /// SHA-256 of each received part.
    parts: Vec<[u8; 32]>,
}

impl Uploads {
    /// Returns the slot of a target, and removes those of finished uploads.
    fn slot(&self, api: &Api, target: &str) -> Result<Slot, Failure> {
        let mut slots = self.0.lock();
        slots.retain(|known, slot| {
            known == target || slot.try_lock().map_or(true, |upload| is_at_work(api, upload.as_ref()))
        });
        if slots.len() >= UPLOADS_MAX && !slots.contains_key(target) {
            let text = format!("{UPLOADS_MAX} uploads are already in progress: wait for one of them");
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
        Ok(Arc::clone(slots.entry(target.to_owned()).or_default()))
    }
}

/// Receives a part.
pub(crate) fn part(
    api: Api,
    call: Call<UploadPart>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let request = call.request;
    let (UploadPartRequest { offset, part_bytes, file_bytes, .. }, piece) = (&request, PIECE_BYTES as u64);
    let end = offset.saturating_add(part_bytes.bytes());
    let is_whole = part_bytes.bytes() == piece || end == file_bytes.bytes();
    if !is_whole
        || part_bytes.bytes() == 0
        || part_bytes.bytes() > piece
        || end > file_bytes.bytes()
        || !offset.is_multiple_of(piece)
    {
        let (from, piece) = (ByteSize(*offset), ByteSize(piece));
        let text = format!(
            "{part_bytes} bytes at offset {from} of {file_bytes} are not a valid part: each part except the last must \
             have {piece} bytes"
        );
        return Err(Failure::invalid(text));
    }
    Ok((Empty {}, move |stream| -> TransferFuture { Box::pin(answer(api, request, stream)) }))
}

async fn answer(api: Api, request: UploadPartRequest, mut stream: UpgradedStream) {
    let answered = async {
        let mut part = vec![0; usize::try_from(request.part_bytes.bytes()).map_err(std::io::Error::other)?];
        timeout(PART_MAX, stream.read_exact(&mut part)).await??;
        // This has no time limit: a part that was written halfway would end the upload. It ends with the job.
        let added = add(&api, request, &part).await;
        let end = UploadPartEnd { job: added.as_ref().ok().copied(), error: added.err().as_ref().map(JobError::from) };
        let say = async {
            stream.write_all(&serde_json::to_vec(&end)?).await?;
            stream.shutdown().await
        };
        timeout(PART_MAX, say).await?
    };
    if let Err(error) = answered.await {
        tracing::debug!(%error, "a part of a file was not received completely, or its sender did not read the answer");
    }
}

/// Adds a part to the upload. Returns the job that creates the image or the volume.
async fn add(api: &Api, request: UploadPartRequest, part: &[u8]) -> Result<Uid, Failure> {
    let (offset, total, meant) = (request.offset, request.file_bytes.bytes(), request.job);
    let target = match (&request.pool, request.is_volume) {
        (Some(pool), true) => format!("volume {pool}/{}", request.name),
        (None, true) => format!("volume {}", request.name),
        (_, false) => format!("image {}", request.name),
    };
    let conflict = |text: String| Err(Failure::new(Code::Conflict, text));
    let slot = api.uploads.slot(api, &target)?;
    let mut slot = slot.lock().await;
    if !is_at_work(api, slot.as_ref()) {
        if offset > 0 {
            return conflict(format!("no upload of {target} is in progress: begin with the first part"));
        }
        *slot = Some(begin(api, request).await?);
    }
    let Some(upload) = slot.as_mut() else {
        return Err(Failure::internal("the upload ended while it was being started"));
    };
    let job = upload.job;
    let digest: [u8; 32] = Sha256::digest(part).into();
    let known = usize::try_from(offset / PIECE_BYTES as u64).ok().and_then(|number| upload.parts.get(number));
    if upload.total != total || meant.is_some_and(|meant| meant != job) || known.is_some_and(|known| *known != digest) {
        let size = ByteSize(upload.total);
        return conflict(format!("another file of {size} is being uploaded as {target}: cancel the job {job} first"));
    }
    if known.is_some() {
        return Ok(job);
    }
    if upload.position != offset {
        return conflict(format!("only {} bytes of {target} have arrived: begin with the first part", upload.position));
    }
    if let Err(error) = write(upload, part).await {
        *slot = None;
        let reason = api.jobs.get(job).and_then(|job| job.error).map(|error| error.to_failure());
        return Err(reason.unwrap_or_else(|| Failure::unavailable(format!("the upload has ended: {error}"))));
    }
    upload.parts.push(digest);
    Ok(job)
}

fn is_at_work(api: &Api, upload: Option<&Upload>) -> bool {
    upload.and_then(|upload| api.jobs.get(upload.job)).is_some_and(|job| !job.state.is_final())
}

async fn begin(api: &Api, request: UploadPartRequest) -> Result<Upload, Failure> {
    let UploadPartRequest { name, pool, source, checksum, file_bytes, is_volume, .. } = request;
    let (to, far) = socket_pair()?;
    let started = if is_volume {
        let pool = pool.ok_or_else(|| Failure::invalid("pool: give the pool of the new volume"))?;
        if checksum.is_some() {
            return Err(Failure::invalid("checksum: only images can have a checksum"));
        }
        let request = WriteVolumeRequest {
            has_files: false,
            pool,
            volume: name,
            file_bytes,
            format: None,
            job: None,
            system: None,
            firmware: Vec::new(),
        };
        jobs::start_receive(api, request, far).await?
    } else {
        let (source, url, volume) = (Some(source), None, None);
        let request = ImportImageRequest { name, pool, url, volume, source, checksum, allow_local: false };
        let detail = ImportDetail { uploaded_bytes: Some(file_bytes), ..images::detail(api, request, 1).await? };
        jobs::start_import(api, detail, vec![far])?
    };
    let job = started.job.ok_or_else(|| Failure::internal("an upload has no job"))?;
    Ok(Upload { job, to, position: 0, total: file_bytes.bytes(), parts: Vec::new() })
}

/// Passes a part to the worker, followed by the end marker after the last part.
async fn write(upload: &mut Upload, part: &[u8]) -> std::io::Result<()> {
    let header = PieceHeader { holes: 0, bytes: u32::try_from(part.len()).map_err(std::io::Error::other)? };
    upload.to.write_all(&header.to_bytes()).await?;
    upload.to.write_all(part).await?;
    upload.position += header.length();
    if upload.position == upload.total {
        upload.to.write_all(&PieceHeader::default().to_bytes()).await?;
    }
    Ok(())
}
