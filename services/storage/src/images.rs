//! Handlers for images: import, open, delete.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Change, Code, Failure, Name, Uid};
use acp_core_storage::{Algorithm, Checksum, Source};
use acp_io_daemon::{Call, PreparedCall, new_uid};
use acp_io_failpoint::point;
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Access, Empty, Scope,
    cluster::{Delete, DeleteRequest, ListRequest},
    jobs::StartedJob,
    plan::Plan,
    storage::{
        DeleteImage, FetchImage, FetchImageRequest, ImportImage, ImportImageRequest, OpenImage, OpenVolumeReply,
        UploadImage, UploadImageRequest,
    },
    worker::{self, FileRequest, Remove},
};
use acp_wire_model::{Kind, image::ImageSpec, volume::VolumeStatus};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    api::{Api, Image, image_file},
    catalogue,
    jobs::{self, ImportDetail},
    sending::TransferFuture,
    snapshots,
    worker::ZEROS_HASHED_MAX,
};

/// Default pool for images.
const POOL_DEFAULT: &str = "default";

/// Maximum time that a caller waits until an image is fetched. It is shorter than the deadline of calls.
const FETCH_PATIENCE: Duration = Duration::from_secs(20);

/// Time limit for the reports of other nodes that a volume was deleted, and the polling interval.
const REPORTS_LIMIT: Duration = Duration::from_secs(3);
const REPORTS_PAUSE: Duration = Duration::from_millis(200);

/// Maximum length of the description of a source, in characters.
const SOURCE_CHARS_MAX: usize = 512;

/// Starts the import of an image.
pub(crate) async fn import(api: Api, call: Call<ImportImage>) -> Result<PreparedCall<StartedJob>, Failure> {
    if call.request.allow_local {
        // Programs of the node trust requests from loopback, and clouds serve credentials at link-local addresses.
        call.caller.check("for an import with --allow-local", Access { scope: Scope::Admin, callers: &[] })?;
    }
    let detail = checked_detail(&api, call.request, call.fds.len()).await?;
    // A copy of a known image replaces a job that is fetching it.
    if detail.sha256.is_none() {
        api.jobs.admit(Kind::Image, detail.name.as_str())?;
    }
    let plan = Plan::effect(format!("image {} is imported", detail.name))
        .without_checking("whether its source may be read, and its content");
    Ok(PreparedCall::new(plan, async move {
        stop_fetching_copy(&api, &detail).await?;
        jobs::start_import(&api, detail, call.fds)
    }))
}

/// Imports an image whose file is sent over the connection.
pub(crate) async fn upload(
    api: Api,
    call: Call<UploadImage>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let UploadImageRequest { name, pool, source, checksum, file_bytes } = call.request;
    let (source, url, volume) = (Some(source), None, None);
    let request = ImportImageRequest { name, pool, url, volume, source, checksum, allow_local: false };
    let detail = ImportDetail { uploaded_bytes: Some(file_bytes), ..detail(&api, request, 1).await? };
    Ok((Empty {}, move |stream| -> TransferFuture { Box::pin(jobs::receive_image(api, detail, stream)) }))
}

/// Prepares an import. `files` is the number of file descriptors that came with the call.
pub(crate) async fn detail(api: &Api, request: ImportImageRequest, files: usize) -> Result<ImportDetail, Failure> {
    let detail = checked_detail(api, request, files).await?;
    stop_fetching_copy(api, &detail).await.map(|()| detail)
}

async fn stop_fetching_copy(api: &Api, detail: &ImportDetail) -> Result<(), Failure> {
    if detail.sha256.is_some() { jobs::stop_fetching(api, &detail.name).await } else { Ok(()) }
}

/// Checks a request without changing anything.
async fn checked_detail(api: &Api, mut request: ImportImageRequest, files: usize) -> Result<ImportDetail, Failure> {
    let mut template = None;
    match (&request.url, files, &request.volume) {
        (Some(_), 0, None) | (None, 1, None) | (None, 0, Some(_)) => {}
        (None, 0, None) => {
            let known = catalogue::find(api, &request.name).await?;
            (request.url, template) = (Some(known.url), known.template);
            request.checksum = request.checksum.or(known.checksum);
        }
        _ => {
            return Err(Failure::invalid(
                "an image needs exactly one source: `url`, `volume`, or a file descriptor with the call",
            ));
        }
    }
    let url = request.url.as_deref().map(Source::parse).transpose();
    let url = url.map_err(|error| Failure::invalid(error.to_string()))?;
    let (checksum, list) = checksum(request.checksum.as_deref())?;
    let source = request.source.unwrap_or_else(|| url.as_ref().map(Source::to_string).unwrap_or_default());
    if source.chars().count() > SOURCE_CHARS_MAX || source.chars().any(char::is_control) {
        return Err(Failure::invalid(format!(
            "source: at most {SOURCE_CHARS_MAX} characters and no control characters"
        )));
    }
    let mut name = request.name;
    let (uid, pool, sha256) = match api.find_image(&name).await? {
        None => (new_uid(), request.pool.unwrap_or_else(|| POOL_DEFAULT.parse().expect("a valid name")), None),
        Some(Image { spec, .. }) if api.ready_pool(&spec.pool).await?.kept.shared => {
            let pool = api.pool_name(&spec.pool);
            let text = format!("image {name} already exists in the shared pool {pool}");
            return Err(Failure::new(Code::AlreadyExists, text));
        }
        Some(Image { uid, name: known, spec }) => {
            name = known;
            let has_copy = spec.is_on(&api.node()) && jobs::has_file(api, uid, &spec, &spec.pool);
            let there = ImageSpec { pool: api.pool_name(&spec.pool), ..spec.clone() };
            let pool = request.pool.as_ref().map(|pool| api.pool_name(pool));
            copy_of(&name, &there, has_copy, pool.as_ref(), checksum.as_ref())?;

            (uid, spec.pool, Some(spec.sha256))
        }
    };
    api.ready_pool(&pool).await?;
    let url = url.map(|url| url.secret().to_owned());
    let checksum = checksum.map(|checksum| checksum.to_string()).or(list);
    let layer = match &request.volume {
        Some(frozen) => Some(snapshots::file(api, &pool, frozen).await?),
        None => None,
    };
    let allow_local = request.allow_local;
    Ok(ImportDetail {
        name,
        pool: api.pool_id(&pool),
        uid,
        url,
        layer,
        fetched_bytes: None,
        uploaded_bytes: None,
        is_second: false,
        allow_local,
        source,
        sha256,
        checksum,
        template,
        done: None,
    })
}

/// Parses a checksum, or the URL of a list that contains it.
fn checksum(text: Option<&str>) -> Result<(Option<Checksum>, Option<String>), Failure> {
    let wrong = |error: &dyn std::fmt::Display| Failure::invalid(format!("checksum: {error}"));
    match text {
        None => Ok((None, None)),
        Some(list) if list.contains("://") => {
            Source::parse(list).map(|list| (None, Some(list.secret().to_owned()))).map_err(|error| wrong(&error))
        }
        Some(sum) => sum.parse().map(|sum| (Some(sum), None)).map_err(|error| wrong(&error)),
    }
}

/// Starts to fetch a copy of an image from another node.
pub(crate) async fn fetch(api: Api, call: Call<FetchImage>) -> Result<PreparedCall<StartedJob>, Failure> {
    let FetchImageRequest { name, pool } = call.request;
    let image = api.image(&name).await?;
    if let Some(pool) = pool.as_ref().filter(|_| call.context.is_plan) {
        api.fresh_pool(pool).await?;
    }
    let plan = Plan::effect(format!("image {name} is copied to {}, unless it is there", api.node()));
    let plan = plan.without_checking("whether another node or its source still has it");
    Ok(PreparedCall::new(plan, async move { jobs::fetch(&api, &image, pool.as_ref()).await }))
}

/// Returns an image that has a copy on this node, in the given pool if there is one. If necessary, fetches the copy; if that takes too
/// long, the failure names the job.
pub(crate) async fn ensure_local(api: &Api, name: &Name, pool: Option<&Name>) -> Result<Image, Failure> {
    let image = api.image(name).await?;
    let Some(id) = jobs::fetch(api, &image, pool).await?.job else { return Ok(image) };
    let name = &image.name;
    let gone = || Failure::unavailable(format!("the result of fetching image {name} is unknown: try again"));
    let mut job = api.jobs.watch(id).ok_or_else(gone)?;
    let ended = timeout(FETCH_PATIENCE, job.wait_for(|job| job.state.is_final())).await;
    let error = match ended {
        Ok(ended) => ended.map_err(|_closed| gone())?.error.clone(),
        Err(_elapsed) => {
            let text = format!("image {name} is being copied to this node; to see the progress: acpctl job watch {id}");
            return Err(Failure::unavailable(text));
        }
    };
    match error {
        None => Ok(image),
        Some(error) => Err(error.to_failure().context(format!("image {name}"))),
    }
}

/// Opens an image for the drive of a system.
pub(crate) async fn open(api: Api, call: Call<OpenImage>) -> Result<(OpenVolumeReply, Vec<OwnedFd>), Failure> {
    let Image { uid, spec, .. } = ensure_local(&api, &call.request.name, None).await?;
    let worker = api.worker(&spec.pool);
    let order = worker::OpenRequest {
        file: image_file(uid),
        is_incoming: false,
        is_shared: false,
        created_for: None,
        owner: None,
    };
    let (opened, fds) = api.await_reply(&spec.pool, worker.call_fds::<worker::Open>(order, Vec::new())).await?;
    Ok((OpenVolumeReply { bases: opened.bases, layers: opened.layers }, fds))
}

/// Checks that the import can become this node's copy of an image that other nodes have: it must have the same content and the same pool.
fn copy_of(
    name: &Name,
    there: &ImageSpec,
    has_copy: bool,
    pool: Option<&Name>,
    checksum: Option<&Checksum>,
) -> Result<(), Failure> {
    let taken = |text: String| Err(Failure::new(Code::AlreadyExists, text));
    if has_copy {
        return taken(format!("image {name} already exists: delete it first, or choose another name"));
    }
    if let Some(pool) = pool.filter(|pool| **pool != there.pool) {
        return taken(format!("image {name} is in pool {} on other nodes, so it cannot be in {pool} here", there.pool));
    }
    let is_plain = there.size_bytes.bytes() <= ZEROS_HASHED_MAX;
    let is_other = |checksum: &Checksum| checksum.algorithm == Algorithm::Sha256 && checksum.digits != there.sha256;
    if is_plain && checksum.is_some_and(is_other) {
        return taken(format!("other nodes have another image {name}: choose another name"));
    }
    Ok(())
}

/// Deletes an image that nothing depends on: first its object, which the cluster refuses while a spec names it, then its file. The other
/// nodes notice that and remove their files. A record ensures that the file is removed even if this daemon stops in between.
pub(crate) async fn delete(api: Api, call: Call<DeleteImage>) -> Result<PreparedCall<Empty>, Failure> {
    let Image { uid, name, spec } = api.image(&call.request.name).await?;
    // The log knows best which systems need the image, also those in the recycle bin.
    let plan = api.cluster().plan::<Delete>(DeleteRequest { kind: Kind::Image, uid }).await;
    if let Some(failure) = plan.as_ref().err().filter(|failure| failure.code == Code::FailedPrecondition) {
        return Err(failure.clone());
    }
    let mut sees_all = false;
    if api.look(|view| view.pools.get(&spec.pool).is_some()) {
        let pool = api.fresh_pool(&spec.pool).await?;
        sees_all = pool.kept.shared && pool.is_compared();
    }
    let deadline = Instant::now() + REPORTS_LIMIT;
    let (own, others) = loop {
        let (own, mut others) = above(&api, &name, uid).await?;
        // This node has just scanned the shared directory. The reports of the other nodes may be older.
        others.retain(|volume| !(sees_all && volume.starts_with(&format!("{}/", api.pool_name(&spec.pool)))));
        if !own.is_empty() || others.is_empty() || Instant::now() >= deadline {
            break (own, others);
        }
        sleep(REPORTS_PAUSE).await;
    };
    check_unused(&name, &[own, others].concat())?;
    snapshots::check_image_unused(&api, &name, uid).await?;
    let plan = if call.context.is_plan { plan? } else { Plan::default() };
    Ok(PreparedCall::new(plan, remove(api, Image { uid, name, spec })))
}

async fn remove(api: Api, Image { uid, name, spec }: Image) -> Result<Empty, Failure> {
    if let Err(error) = api.records.plan_removal(uid, &api.pool_id(&spec.pool)) {
        // The record may exist in spite of the error.
        api.records.forget_removal(uid);
        let text = format!("cannot record the removal of image {name} in the state directory: {error}");
        return Err(Failure::unavailable(text));
    }
    let deleted = match api.cluster().call::<Delete>(DeleteRequest { kind: Kind::Image, uid }).await {
        // An earlier call has deleted the object, but its answer was lost. The file still has to be removed.
        Err(failure) if failure.code == Code::NotFound => Ok(()),
        deleted => deleted.map(drop),
    };
    if let Err(failure) = deleted {
        if failure.changed == Change::None {
            api.records.forget_removal(uid);
            return Err(failure);
        }
        // `Ok(None)` proves that the object is gone. If it is found, the answer may be older than the deletion. In that case, the removal
        // stays planned: it is checked repeatedly, and the file is removed when the object is gone.
        if !matches!(api.find_uid(Kind::Image, uid).await, Ok(None)) {
            return Err(failure);
        }
    }
    if !api.look(|view| view.pools.get(&spec.pool).is_some()) {
        api.records.forget_removal(uid);
        return Ok(Empty {});
    }
    match api.check_reply(&spec.pool, remove_file(&api, &spec.pool, uid).await) {
        Ok(()) => api.records.forget_removal(uid),
        Err(failure) => {
            tracing::warn!(image = %name, reason = %failure, "cannot remove the file of a deleted image yet; it is removed later");
        }
    }
    api.image_removed(&spec.pool, uid).await;
    Ok(Empty {})
}

/// Lists the volumes that depend on an image: those of this node, and those that other nodes report.
async fn above(api: &Api, name: &Name, uid: Uid) -> Result<(Vec<String>, Vec<String>), Failure> {
    let request = ListRequest { kind: Some(Kind::Volume), selectors: Vec::new(), min_index: None, local: Some(false) };
    let mut found = Vec::new();
    let (here, uid_text) = (api.node(), uid.to_string());
    for volume in api.cluster().list(request).await? {
        let Some((node, status)) = volume.slots.iter().find_map(|slot| {
            let status = serde_json::from_value::<VolumeStatus>(slot.data.clone()).ok()?;
            Some((slot.reporter.rsplit_once('@')?.1.to_owned(), status))
        }) else {
            continue;
        };
        let below = status.backing.filter(|below| below.kind == Kind::Image);
        if node != here.as_str() && below.is_some_and(|below| below.name == name.as_str() || below.name == uid_text) {
            found.push(format!("{} on {node}", volume.name));
        }
    }
    // The view of this node's own volumes is newer than their published status.
    let own = api.look(|view| {
        let pools = view.pools.iter();
        let above = pools
            .flat_map(|(name, pool)| pool.above_image(uid).into_iter().map(move |volume| format!("{name}/{volume}")));
        above.collect::<Vec<_>>()
    });
    Ok((own, found))
}

async fn remove_file(api: &Api, pool: &Name, image: Uid) -> Result<(), Failure> {
    point("storage.image-delete.undeclared")?;
    jobs::unpacked::forget(api, pool, image).await;
    api.worker(pool).call::<Remove>(FileRequest { file: image_file(image) }).await?;
    Ok(point("storage.image-delete.removed")?)
}

fn check_unused(image: &Name, above: &[String]) -> Result<(), Failure> {
    if above.is_empty() {
        return Ok(());
    }
    let (volumes, them) = (above.join(", "), if above.len() == 1 { "it" } else { "them" });
    Err(Failure::precondition(format!("the image {image} is the base of {volumes}: delete {them} first")))
}
