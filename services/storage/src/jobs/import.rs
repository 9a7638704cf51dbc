//! The jobs `image-import` and `image-fetch`: the worker writes the file, then the image is declared.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Retry, Uid};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{socket_pair, while_passing};
use acp_wire_api::{
    cluster::{Create, CreateRequest, ListRequest, Update, UpdateRequest},
    jobs::StartedJob,
    worker::{FileInfo, FileRef, FileRequest, Import, ImportReply, ImportRequest, Remove},
};
use acp_wire_model::{
    Kind,
    image::{ImageFormat, ImageSpec, Template},
    registry::RegistrySpec,
    system::Firmware,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    FETCH, IMPORT, cancelled,
    fetch::{self, ImageTransfer},
    orphans, stored, wait_for_pool,
};
use crate::{
    api::{Api, image_file},
    metrics,
};

/// Time limit for declaring an image while the cluster service does not answer.
const DECLARE_MAX: Duration = Duration::from_secs(240);
/// Pause between these attempts.
const DECLARE_PAUSE: Duration = Duration::from_secs(2);

/// Time limit for removing the file of a failed import, and the pause between two attempts.
const REMOVE_MAX: Duration = Duration::from_secs(3);
const REMOVE_PAUSE: Duration = Duration::from_secs(1);

/// Stored detail of the job. It is enough to repeat an import from a URL, to declare an existing file, or to undo the import.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ImportDetail {
    pub(crate) name: Name,
    /// Uid of the pool.
    pub(crate) pool: Name,
    /// Uid of the new image, which determines its file name.
    pub(crate) uid: Uid,
    /// URL of the source, including credentials. Only the owner can read the job's file.
    pub(crate) url: Option<String>,
    /// Frozen layer from which the image is created.
    #[serde(default)]
    pub(crate) layer: Option<FileRef>,
    /// Length of the file, if it is copied from another node.
    #[serde(default)]
    pub(crate) fetched_bytes: Option<ByteSize>,
    /// Length of the file, if a caller uploads it.
    #[serde(default)]
    pub(crate) uploaded_bytes: Option<ByteSize>,
    /// Whether this is a second copy of an image, for disks in a pool other than the image's own.
    #[serde(default)]
    pub(crate) is_second: bool,
    /// Whether the URL may refer to this node itself.
    pub(crate) allow_local: bool,
    pub(crate) source: String,
    /// SHA-256 of the copies on other nodes.
    pub(crate) sha256: Option<String>,
    /// Checksum from the caller.
    pub(crate) checksum: Option<String>,
    /// Default values for systems that are created from the image.
    #[serde(default)]
    pub(crate) template: Option<Template>,
    /// The complete file, if it has been written.
    pub(crate) done: Option<ImportedFile>,
}

/// A complete file that is not declared yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ImportedFile {
    format: ImageFormat,
    size_bytes: ByteSize,
    virtual_size_bytes: ByteSize,
    sha256: String,
    #[serde(default)]
    firmware: Firmware,
    /// Actual source of the file, if it was not known before.
    #[serde(default)]
    source: Option<String>,
    /// Whether it is a container image with an init system.
    #[serde(default)]
    starts_init: bool,
}

impl ImportedFile {
    fn new(info: &FileInfo, sha256: String, reply: ImportReply) -> Self {
        let (size_bytes, virtual_size_bytes) = (info.file_bytes, info.virtual_size_bytes);
        let format = if reply.iso { ImageFormat::Iso } else { info.format.into() };
        let ImportReply { firmware, source, .. } = reply;
        Self { format, size_bytes, virtual_size_bytes, sha256, firmware, source, starts_init: false }
    }

    /// Describes a file that already existed.
    pub(super) fn of(info: &FileInfo, sha256: String) -> Self {
        Self::new(info, sha256, ImportReply::default())
    }
}

impl ImportDetail {
    fn verb(&self) -> &'static str {
        if self.fetched_bytes.is_some() { FETCH } else { IMPORT }
    }
}

/// Starts a job that imports an image.
pub(crate) fn start_import(api: &Api, detail: ImportDetail, fds: Vec<OwnedFd>) -> Result<StartedJob, Failure> {
    let job = api.jobs.begin(detail.verb(), Kind::Image, detail.name.as_str(), stored(&detail)?, true)?;
    let id = job.id();
    let own = api.clone();
    api.context.tasks.spawn("import", async move { run(own, job, detail, fds).await });
    Ok(StartedJob::new(id))
}

/// Resumes an import: declares a complete file, downloads it again from its URL, or fails if the source is gone.
pub(super) async fn resume(api: Api, job: JobHandle, detail: ImportDetail) {
    let drain = api.context.drain.clone();
    let ready = tokio::select! {
        () = drain.cancelled() => return,
        ready = prepare(&api, &detail) => ready,
    };
    match ready {
        Ok(true) => run(api, job, detail, Vec::new()).await,
        Ok(false) => job.finish(Err(Failure::unavailable(
            "the import was interrupted when the storage service stopped, and its source file is gone; the partial \
             image was deleted: import the image again",
        ))),
        Err(failure) => job.finish(Err(failure.context("the import was interrupted and cannot be resumed"))),
    }
}

/// Returns whether the import can continue. Removes a file that was complete but not recorded.
async fn prepare(api: &Api, detail: &ImportDetail) -> Result<bool, Failure> {
    wait_for_pool(api, &detail.pool).await?;
    if detail.done.is_some() || detail.fetched_bytes.is_some() {
        return Ok(true);
    }
    remove(api, detail).await?;
    Ok(detail.url.is_some() || detail.layer.is_some())
}

/// Imports the image and finishes the job. If the daemon shuts down, the job is resumed after the restart.
async fn run(api: Api, job: JobHandle, mut detail: ImportDetail, fds: Vec<OwnedFd>) {
    if detail.done.is_none() {
        let fetched = tokio::select! {
            () = api.context.drain.cancelled() => return,
            () = job.cancelled() => Err(cancelled()),
            fetched = fetch_and_try(&api, &job, &detail, fds) => fetched,
        };
        match api.check_reply(&detail.pool, fetched) {
            Ok(imported) => detail.done = Some(imported),
            Err(failure) => return end(&api, &job, &detail, Err(failure)).await,
        }
    }
    job.set_cancellable(false);
    job.step("declaring", None);
    let declared = tokio::select! {
        () = api.context.drain.cancelled() => return,
        declared = record_and_declare(&api, &job, &detail) => declared,
    };
    end(&api, &job, &detail, declared).await;
}

async fn end(api: &Api, job: &JobHandle, detail: &ImportDetail, result: Result<(), Failure>) {
    let result = match result {
        Ok(()) => Ok(()),
        Err(failure) => undo(api, detail, failure).await,
    };
    if result.is_ok() {
        orphans::note(api, detail.uid).await;
    }
    metrics::job_ended(detail.verb(), result.is_ok());
    api.changed(&detail.pool).await;
    job.finish(result);
}

/// Fetches the file. A new container image is also unpacked; copies of known ones have passed that on another node.
async fn fetch_and_try(
    api: &Api,
    job: &JobHandle,
    detail: &ImportDetail,
    fds: Vec<OwnedFd>,
) -> Result<ImportedFile, Failure> {
    let mut file = fetch(api, job, detail, fds).await?;
    if file.format == ImageFormat::Oci && detail.sha256.is_none() {
        job.step("unpacking", None);
        file.starts_init = super::unpacked::try_out(api, &detail.pool, detail.uid).await?;
    }
    Ok(file)
}

async fn fetch(api: &Api, job: &JobHandle, detail: &ImportDetail, fds: Vec<OwnedFd>) -> Result<ImportedFile, Failure> {
    let step = if detail.url.is_some() { "downloading" } else { "copying" };
    job.step(step, None);
    if detail.sha256.is_some() {
        // A removal of this node's earlier copy may still be planned. It must not affect the new copy.
        api.records.forget_removal(detail.uid);
        if let Some(found) = detail.fetched_bytes.and_then(|bytes| fetch::found(api, detail, bytes)) {
            return Ok(found);
        }
    }
    if detail.sha256.is_some() && !detail.is_second {
        if api.is_others_file(detail.uid, &detail.pool).await? {
            // All nodes share one file, so no other node has another copy.
            let (name, pool) = (&detail.name, api.pool_name(&detail.pool));
            let text = format!("the file of image {name} is not visible in the shared pool {pool}: try again");
            return Err(Failure::unavailable(text));
        }
        remove(api, detail).await?;
    }
    if detail.fetched_bytes.is_none() {
        return receive(api, job, detail, step, fds).await;
    }
    let way = ImageTransfer { api, job, detail, position: 0 };
    let from = match way.open().await {
        Ok(from) => from,
        Err(failure) => return download(api, job, detail, failure).await,
    };
    let step = format!("copying from {}", from.0);
    let (near, far) = socket_pair()?;
    let received = receive(api, job, detail, &step, vec![far]);
    tokio::pin!(received);
    tokio::select! {
        () = api.image_ended(detail.uid) => Err(fetch::deleted(&detail.name)),
        received = &mut received => received,
        carried = way.carry(from, near) => match carried {
            Ok(()) => received.await,
            Err(failure) => Err(failure),
        }
    }
}

/// Downloads the image from its original URL, because no node provides it.
async fn download(
    api: &Api,
    job: &JobHandle,
    detail: &ImportDetail,
    failure: Failure,
) -> Result<ImportedFile, Failure> {
    let Some(url) = fetch::origin(&detail.source) else { return Err(failure) };
    let step = format!("downloading from {url}, since {}", failure.message);
    tracing::info!(image = %detail.name, step);
    job.step(&step, None);
    let detail = ImportDetail { url: Some(url.secret().to_owned()), fetched_bytes: None, ..detail.clone() };
    let downloaded = receive(api, job, &detail, &format!("downloading from {url}"), Vec::new()).await;
    downloaded.map_err(|again| {
        // The nodes with a copy may return, so the first failure decides whether to try again.
        let message = format!("{}; {url} does not work either: {}", failure.message, again.message);
        Failure { message, ..failure }
    })
}

async fn receive(
    api: &Api,
    job: &JobHandle,
    detail: &ImportDetail,
    step: &str,
    fds: Vec<OwnedFd>,
) -> Result<ImportedFile, Failure> {
    let registry = registry_of(api, detail.url.as_deref()).await?;
    let request = ImportRequest {
        firmware: Vec::new(),
        file: image_file(detail.uid),
        sparse_bytes: detail.fetched_bytes.or(detail.uploaded_bytes),
        format: None,
        url: detail.url.clone(),
        layer: detail.layer.clone(),
        allow_local: detail.allow_local,
        registry,
        sha256: detail.sha256.clone(),
        checksum: detail.checksum.clone(),
        owner: None,
    };
    let (info, sha256, reply) = write(api, job, &detail.pool, step, request, fds).await?;
    point("storage.import.fetched")?;
    Ok(ImportedFile::new(&info, sha256, reply))
}

/// Returns the declared registry of an image's URL.
async fn registry_of(api: &Api, url: Option<&str>) -> Result<Option<RegistrySpec>, Failure> {
    let host = url.and_then(|url| url.strip_prefix("docker://")?.split('/').next());
    let Some(host) = host else { return Ok(None) };
    let request = ListRequest { kind: Some(Kind::Registry), selectors: Vec::new(), min_index: None, local: None };
    let registries = api.cluster().list(request).await?;
    let mut specs = registries.iter().filter_map(|registry| registry.spec_as::<RegistrySpec>().ok());
    Ok(specs.find(|spec| spec.host.eq_ignore_ascii_case(host)))
}

/// Has the worker of a pool write and check a file. Returns the file with its SHA-256 and other properties.
pub(super) async fn write(
    api: &Api,
    job: &JobHandle,
    pool: &Name,
    step: &str,
    request: ImportRequest,
    fds: Vec<OwnedFd>,
) -> Result<(FileInfo, String, ImportReply), Failure> {
    let mut replies = api.worker(pool).stream_fds::<Import>(request, fds).await?;
    while let Some(reply) = replies.next().await {
        let mut reply = reply?;
        if let Some((info, sha256)) = reply.done.take().zip(reply.sha256.take()) {
            return Ok((info, sha256, reply));
        }
        match reply.bytes {
            Some(bytes) => job.step(&format!("{step}, {bytes} so far"), None),
            None => job.step(step, reply.percent),
        }
    }
    Err(Failure::unavailable("the pool's worker ended while it was writing the file: start again"))
}

async fn record_and_declare(api: &Api, job: &JobHandle, detail: &ImportDetail) -> Result<(), Failure> {
    job.detail(&stored(detail)?)?;
    let attempt = async || {
        let declared = declare(api, detail).await;
        if declared.as_ref().is_err_and(|failure| failure.retry == Retry::Later) {
            job.step("waiting for the cluster service", None);
        }
        declared
    };
    while_passing(Instant::now() + DECLARE_MAX, DECLARE_PAUSE, "the declaration of an image", attempt).await
}

/// Declares the image. If an earlier attempt succeeded but its answer was lost, the image is found by its uid. If other nodes have the
/// image, this node is added to its list of nodes.
async fn declare(api: &Api, detail: &ImportDetail) -> Result<(), Failure> {
    let node = api.node();
    if let Some(object) = api.find_uid(Kind::Image, detail.uid).await? {
        if detail.is_second {
            return Ok(());
        }
        let mut nodes = match object.spec_as::<ImageSpec>() {
            Ok(spec) if !spec.is_on(&node) => spec.nodes.unwrap_or_default(),
            _ => return Ok(()),
        };
        nodes.push(node);
        let (patch, if_version) = (serde_json::json!({ "nodes": nodes }), Some(object.version));
        let request = UpdateRequest { kind: Kind::Image, uid: detail.uid, patch, runtime: None, if_version };
        return api.cluster().call::<Update>(request).await.map(drop);
    }
    if detail.fetched_bytes.is_some() {
        return Err(fetch::deleted(&detail.name));
    }
    let Some(done) = &detail.done else { return Err(Failure::internal("an image is declared before it is there")) };
    let spec = ImageSpec {
        nodes: Some(vec![node]),
        pool: detail.pool.clone(),
        format: done.format,
        size_bytes: done.size_bytes,
        virtual_size_bytes: done.virtual_size_bytes,
        sha256: done.sha256.clone(),
        source: done.source.clone().unwrap_or_else(|| detail.source.clone()),
        firmware: done.firmware,
        template: match done.starts_init {
            true => Some(Template { system_container: true, ..detail.template.clone().unwrap_or_default() }),
            false => detail.template.clone(),
        },
    };
    let spec = serde_json::to_value(spec).map_err(|error| Failure::internal(format!("the image's spec: {error}")))?;
    let request = CreateRequest::new(Kind::Image, detail.name.clone(), Some(detail.uid), spec);
    api.cluster().call::<Create>(request).await?;
    Ok(point("storage.import.declared")?)
}

/// Removes the file of a failed import. If the image was declared after all, the import counts as successful.
async fn undo(api: &Api, detail: &ImportDetail, failure: Failure) -> Result<(), Failure> {
    if detail.is_second {
        // Another node may have created the copy in a pool that both use. Unused copies are removed later.
        api.changed(&detail.pool).await;
        let is_there = detail.fetched_bytes.and_then(|bytes| fetch::found(api, detail, bytes)).is_some();
        return if is_there && failure.code == Code::AlreadyExists { Ok(()) } else { Err(failure) };
    }
    let undone = match api.has_copy(detail.uid, false).await {
        Ok(false) => match api.is_others_file(detail.uid, &detail.pool).await {
            Ok(true) => Ok(()),
            Ok(false) => {
                // The worker may be restarting.
                let deadline = Instant::now() + REMOVE_MAX;
                while_passing(deadline, REMOVE_PAUSE, "the removal of an image", || remove(api, detail)).await
            }
            Err(unknown) => Err(unknown),
        },
        // The image was already declared for this node, and the copy is still missing.
        Ok(true) if detail.fetched_bytes.is_some() && detail.done.is_none() => return Err(failure),
        Ok(true) => return Ok(()),
        Err(unknown) => Err(unknown),
    };
    Err(match undone {
        Ok(()) => failure,
        Err(error) => {
            tracing::warn!(image = %detail.name, reason = %error, "cannot remove the file of a failed import");
            if let Err(error) = api.records.plan_removal(detail.uid, &detail.pool) {
                tracing::warn!(image = %detail.name, %error, "cannot record the removal of this file either");
            }
            failure.changed(acp_base::Change::Partial)
        }
    })
}

async fn remove(api: &Api, detail: &ImportDetail) -> Result<(), Failure> {
    let request = FileRequest { file: image_file(detail.uid) };
    api.worker(&detail.pool).call::<Remove>(request).await.map(drop)
}
