//! The job `image-fetch`, which copies an image from another node.
//!
//! The module `import` checks and declares the copy.
//!
//! **Invariants**: a node fetches an image only once, regardless of the number of callers. If a source fails, the transfer continues with
//! the next one.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_storage::Source;
use acp_io_daemon::{Pace, new_uid};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::{TransferError, pass};
use acp_wire_api::{
    jobs::StartedJob,
    storage::{ReadImage, ReadImageRequest},
};
use acp_wire_model::{
    Kind, Object,
    image::{ImageSpec, ImageStatus},
    object::Facet,
};
use tokio::{
    net::UnixStream,
    time::{Instant, sleep, timeout},
};

use super::{
    FETCH,
    import::{ImportDetail, ImportedFile, start_import},
};
use crate::{
    api::{Api, Image},
    view::{ImageView, View},
};

/// Time limit for the answer of a source. A source that is online answers within milliseconds.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Maximum time that a source may send nothing before another one takes over. It must be shorter than the timeout of the worker that reads
/// the data.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Pause before all sources are asked again.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Time limit without progress when no source can help.
const TROUBLE_MAX: Duration = Duration::from_secs(30);

/// The same limit for an image that can be downloaded from its original URL.
const DOWNLOAD_AFTER: Duration = Duration::from_secs(5);

/// Time limit for waiting while all sources are busy. Each node that has received the image becomes a source itself.
const TURN_MAX: Duration = Duration::from_secs(3600);

/// Interval between checks for missing copies.
const LOOK_PAUSE: Duration = Duration::from_secs(2);

/// Pause before the next attempt to fetch a missing copy.
const AGAIN_AFTER: Duration = Duration::from_secs(60);

/// Time limit for the first report of a node that has the image. Reports usually arrive within milliseconds.
const HEARD_WITHIN: Duration = Duration::from_secs(3);

/// Polling interval while waiting for such a report.
const HEARD_PAUSE: Duration = Duration::from_millis(200);

/// Starts to fetch an image, unless it is already here or a job already fetches it. `pool` is the pool of the disks that need the image, if
/// it is not the image's own pool.
pub(crate) async fn fetch(api: &Api, image: &Image, pool: Option<&Name>) -> Result<StartedJob, Failure> {
    let Image { uid, name, spec } = image;
    let (uid, home) = (*uid, api.pool_id(&spec.pool));
    let second = pool.map(|pool| api.pool_id(pool)).filter(|pool| *pool != home);
    let is_there = match &second {
        None => is_here(api, uid, spec).await?,
        Some(pool) => {
            has_file(api, uid, spec, pool) || {
                api.fresh_pool(pool).await?;
                has_file(api, uid, spec, pool)
            }
        }
    };
    if is_there {
        return Ok(StartedJob::default());
    }
    let at_work = || api.jobs.running_on(Kind::Image, name.as_str()).map(|job| job.id());
    if let Some(id) = at_work() {
        return Ok(StartedJob::new(id));
    }
    let begun = Instant::now();
    while sources(api, uid, name).await?.is_empty() && !has_file(api, uid, spec, &spec.pool) {
        if begun.elapsed() >= HEARD_WITHIN {
            if origin(&spec.source).is_some() {
                break;
            }
            return Err(nobody_has(api, name, spec));
        }
        sleep(HEARD_PAUSE).await;
    }
    let is_second = second.is_some();
    match start_import(api, ImportDetail::fetched(image, second.unwrap_or(home), is_second), Vec::new()) {
        // Another caller was faster.
        Err(failure) if failure.code == Code::Conflict => at_work().map(StartedJob::new).ok_or(failure),
        started => started,
    }
}

/// Cancels the fetch of an image, because a caller provides the file.
pub(crate) async fn stop_fetching(api: &Api, name: &Name) -> Result<(), Failure> {
    let Some(job) = api.jobs.running_on(Kind::Image, name.as_str()).and_then(|job| job.job()) else { return Ok(()) };
    let Some(mut ended) = api.jobs.watch(job.id).filter(|_| job.verb == FETCH) else { return Ok(()) };
    api.jobs.cancel(job.id)?;
    match timeout(ANSWER_MAX, ended.wait_for(|job| job.state.is_final())).await {
        Ok(_ended) => Ok(()),
        Err(_elapsed) => {
            Err(Failure::unavailable(format!("job {} is fetching image {name} and has not ended: try again", job.id)))
        }
    }
}

/// Returns whether this node has a copy and is in the image's list of nodes. Otherwise the pool is scanned first.
async fn is_here(api: &Api, uid: Uid, spec: &ImageSpec) -> Result<bool, Failure> {
    api.ready_pool(&spec.pool).await?;
    let is_on = spec.is_on(&api.node());
    if !(is_on && has_file(api, uid, spec, &spec.pool)) {
        api.fresh_pool(&spec.pool).await?;
    }
    Ok(is_on && has_file(api, uid, spec, &spec.pool))
}

/// Returns whether a pool contains the file of an image.
pub(crate) fn has_file(api: &Api, uid: Uid, spec: &ImageSpec, pool: &Name) -> bool {
    api.look(|view| view.pools.get(pool).is_some_and(|pool| pool.has_image(uid, spec)))
}

/// Returns the URL from which the image can be downloaded again, if there is one.
pub(super) fn origin(source: &str) -> Option<Source> {
    Source::parse(source).ok()
}

fn nobody_has(api: &Api, name: &Name, spec: &ImageSpec) -> Failure {
    let here = api.node();
    let others: Vec<&str> = spec.nodes.iter().flatten().filter(|node| **node != here).map(Name::as_str).collect();
    let text = match others.as_slice() {
        [] => format!(
            "{here} has lost its copy of image {name}, and no other node has one; import the same file again: acpctl \
             --node {here} image import {name} FILE"
        ),
        others => {
            let others = others.join(", ");
            let advice = import_advice(&here, name);
            format!("{here} cannot fetch image {name}: {others} has it, but does not answer; retrying; {advice}")
        }
    };
    Failure::unavailable(text)
}

fn import_advice(node: &Name, image: &Name) -> String {
    format!("if you have the same file: acpctl --node {node} image import {image} FILE")
}

/// Lists the other nodes that report a copy of the image, beginning with a random one.
async fn sources(api: &Api, uid: Uid, name: &Name) -> Result<Vec<Name>, Failure> {
    let image = api.find_everywhere(uid).await?.ok_or_else(|| deleted(name))?;
    let here = api.node();
    let mut nodes: Vec<Name> = having(&image).filter(|node| *node != here).collect();
    if !nodes.is_empty() {
        let first = new_uid().as_u128() % nodes.len() as u128;
        nodes.rotate_left(usize::try_from(first).unwrap_or_default());
    }
    Ok(nodes)
}

fn having(image: &Object) -> impl Iterator<Item = Name> {
    let said = image.slots.iter().filter(|slot| slot.facet == Facet::Status);
    said.filter_map(|slot| {
        let status: ImageStatus = serde_json::from_value(slot.data.clone()).ok()?;
        slot.reporter.strip_prefix("storage@").filter(|_| status.present)?.parse().ok()
    })
}

/// Returns a failure if this is the last copy of an image that other nodes should have: none of them reports a copy yet.
pub(super) async fn check_spare(api: &Api, image: Uid) -> Result<(), Failure> {
    let Some(image) = api.find_everywhere(image).await? else { return Ok(()) };
    let unreadable = |error| Failure::internal(format!("the spec of image {} cannot be read: {error}", image.name));
    let (spec, here) = (image.spec_as::<ImageSpec>().map_err(unreadable)?, api.node());
    let is_awaited = spec.nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|node| *node != here));
    // Nodes that are no longer in the list do not count, because they may be about to delete their copies too.
    let stays = |node: Name| node != here && spec.is_on(&node);
    if is_awaited && !having(&image).any(stays) {
        return Err(Failure::precondition("other nodes should have a copy, but none has one yet"));
    }
    Ok(())
}

pub(super) fn deleted(name: &Name) -> Failure {
    Failure::not_found(format!("the image {name} was deleted, or removed from this node, before it had arrived"))
}

/// Transfer of an image to this node.
pub(super) struct ImageTransfer<'a> {
    pub(super) api: &'a Api,
    pub(super) job: &'a JobHandle,
    pub(super) detail: &'a ImportDetail,
    /// Number of bytes received so far.
    pub(super) position: u64,
}

impl ImageTransfer<'_> {
    /// Finds a source that sends the missing part. Sources that are busy are asked again.
    pub(super) async fn open(&self) -> Result<(Name, UpgradedStream), Failure> {
        let begun = Instant::now();
        loop {
            let (mut is_busy, mut reason) = (false, None);
            let (uid, name, here) = (self.detail.uid, &self.detail.name, self.api.node());
            // For disks in another pool, this node's own copy is the nearest source.
            let own = self.api.look(|view| {
                let image = view.images.get(&uid).filter(|_| self.detail.is_second)?;
                view.pools.get(&image.spec.pool)?.has_image(uid, &image.spec).then_some(here)
            });
            for node in own.into_iter().chain(sources(self.api, uid, name).await?) {
                match self.ask(&node).await {
                    Ok(stream) => return Ok((node, stream)),
                    Err(failure) => {
                        is_busy |= failure.code == Code::ResourceExhausted;
                        reason = Some(failure.context(format!("{node} does not send it")));
                    }
                }
            }
            let problem_max = if origin(&self.detail.source).is_some() { DOWNLOAD_AFTER } else { TROUBLE_MAX };
            if begun.elapsed() >= if is_busy { TURN_MAX } else { problem_max } {
                let failure = reason.unwrap_or_else(|| Failure::unavailable("no reachable node has a copy"));
                let message = format!("{}; {}", failure.message, import_advice(&self.api.node(), name));
                return Err(Failure { message, ..failure });
            }
            self.job.step(
                if is_busy { "waiting for other transfers" } else { "looking for a node that has the image" },
                None,
            );
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn ask(&self, node: &Name) -> Result<UpgradedStream, Failure> {
        let request = ReadImageRequest { uid: self.detail.uid, offset: self.position };
        let there = if *node == self.api.node() { self.api.own() } else { self.api.on(node) };
        let there = there.deadline(ANSWER_MAX);
        there.upgrade::<ReadImage>(request).await.map(|(_empty, stream)| stream)
    }

    /// Passes the data to the worker, beginning with the source `from`, until the end of the image.
    pub(super) async fn carry(mut self, from: (Name, UpgradedStream), mut to: UnixStream) -> Result<(), Failure> {
        let (mut node, mut stream) = from;
        loop {
            let begun = self.position;
            let on_passed = |bytes| {
                self.position += bytes;
                point("storage.fetch.piece-came").map_err(Into::into)
            };
            match pass(&mut stream, &mut to, SILENCE_MAX, on_passed).await {
                Ok(()) => return Ok(()),
                // The worker reports the reason.
                Err(TransferError::Taker(_closed)) => return std::future::pending().await,
                Err(TransferError::Sender(error)) => {
                    tracing::info!(image = %self.detail.name, %node, at = self.position, %error, "a source has failed; trying the next one");
                }
            }
            if self.position == begun {
                sleep(ROUND_PAUSE).await;
            }
            (node, stream) = self.open().await?;
        }
    }
}

impl ImportDetail {
    /// Describes a copy of an image that other nodes have.
    fn fetched(image: &Image, pool: Name, is_second: bool) -> Self {
        let Image { uid, name, spec } = image;
        Self {
            name: name.clone(),
            pool,
            is_second,
            uid: *uid,
            url: None,
            layer: None,
            fetched_bytes: Some(spec.size_bytes),
            uploaded_bytes: None,
            allow_local: false,
            source: spec.source.clone(),
            sha256: Some(spec.sha256.clone()),
            checksum: None,
            template: None,
            done: None,
        }
    }
}

/// Returns an existing copy for which this node only has to be added to the image's list of nodes.
pub(super) fn found(api: &Api, detail: &ImportDetail, size_bytes: ByteSize) -> Option<ImportedFile> {
    api.look(|view| {
        let info = view.pools.get(&detail.pool)?.image(detail.uid)?;
        let is_whole = info.reason.is_empty() && info.file_bytes == size_bytes;
        is_whole.then(|| ImportedFile::of(info, detail.sha256.clone().unwrap_or_default()))
    })
}

/// Periodically fetches the copies that are missing on this node according to the images' specs.
pub(super) async fn keep_copies(api: Api) {
    let mut reconciler = api.context.reconciler("copies of images", Pace::every(LOOK_PAUSE));
    let mut tried: BTreeMap<Uid, (Instant, Result<StartedJob, Failure>)> = BTreeMap::new();
    while reconciler.due().await {
        let missing = api.look(View::missing_images);
        tried.retain(|uid, (at, _)| missing.contains_key(uid) && at.elapsed() < AGAIN_AFTER);
        for (uid, ImageView { name, spec, .. }) in missing {
            if let Entry::Vacant(entry) = tried.entry(uid) {
                entry.insert((Instant::now(), fetch(&api, &Image { uid, name, spec }, None).await));
            }
        }
        reconciler.done(tried.values().try_for_each(|(_, result)| result.as_ref().map(drop)));
    }
}
