//! Jobs: import of images, copies of volumes, and continuation of interrupted jobs after a restart.

mod clone;
mod copy;
mod fetch;
mod import;
mod orphans;
mod receive;
pub(crate) mod unpacked;

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Change, Failure, Name, Uid};
use acp_io_daemon::Pace;
use acp_io_jobs::{InterruptedJob, JobHandle};
use acp_io_rpc::until;
use acp_wire_api::worker::{FileRequest, Remove};
pub(crate) use clone::{CloneDetail, start_clone};
pub(crate) use copy::{CopyDetail, start_copy};
use fetch::check_spare;
pub(crate) use fetch::{fetch, has_file, stop_fetching};
pub(crate) use import::{ImportDetail, start_import};
pub(crate) use receive::{receive_image, receive_volume, send_result, start_receive};
use serde_json::Value;
use tokio::time::Instant;

use crate::api::{Api, image_file};

/// Maximum time that a resumed job waits for its pool.
const POOL_LIMIT: Duration = Duration::from_secs(300);
/// Polling interval while a resumed job waits for its pool.
const POOL_PAUSE: Duration = Duration::from_secs(1);

/// Interval between checks for image files that still have to be removed. The directory with the records is almost always empty, and a
/// restarted worker is back within seconds.
const REMOVALS_PAUSE: Duration = Duration::from_secs(5);

/// Time after which an image that still exists proves that its deletion was not committed. It is twice as long as the cluster service waits
/// for a log entry to be committed.
const SETTLED_AFTER: Duration = Duration::from_secs(20);

/// Verbs of the jobs.
const IMPORT: &str = "image-import";
const FETCH: &str = "image-fetch";
const CLONE: &str = "volume-clone";
const COPY: &str = "volume-copy";
const RECEIVE: &str = "volume-receive";

/// Serialises the detail with which a job can be resumed.
fn stored(detail: &impl serde::Serialize) -> Result<Value, Failure> {
    serde_json::to_value(detail).map_err(|error| Failure::internal(format!("the job's detail: {error}")))
}

/// Resumes interrupted jobs, fetches images that this node should have, and removes files of deleted images that could not be removed
/// immediately.
pub(crate) fn start(api: &Api, interrupted: Vec<InterruptedJob>) {
    for (job, detail) in interrupted {
        api.context.tasks.spawn("resumed job", resume_job(api.clone(), job, detail));
    }
    api.context.spawn("planned removals", finish_removals(api.clone()));
    api.context.spawn("missing images", fetch::keep_copies(api.clone()));
    api.context.spawn("purged volumes", crate::trash::run(api.clone()));
    api.context.spawn("unneeded images", orphans::remove(api.clone()));
}

/// Periodically removes the files of images whose deletion was interrupted.
async fn finish_removals(api: Api) {
    let mut reconciler = api.context.reconciler("files of deleted images", Pace::every(REMOVALS_PAUSE));
    let mut since = BTreeMap::new();
    while reconciler.due().await {
        let removals = api.records.removals();
        if let Ok(removals) = &removals {
            finish_each(&api, removals, &mut since).await;
        }
        reconciler.done(removals);
    }
}

async fn resume_job(api: Api, job: JobHandle, detail: Value) {
    let verb = job.job().map(|job| job.verb).unwrap_or_default();
    tracing::info!(job = %job.id(), verb, "resuming an interrupted job");
    match verb.as_str() {
        IMPORT | FETCH => match serde_json::from_value(detail) {
            Ok(detail) => import::resume(api, job, detail).await,
            Err(error) => job.finish(Err(unreadable(&error))),
        },
        CLONE => match serde_json::from_value(detail) {
            Ok(detail) => clone::resume(api, job, detail).await,
            Err(error) => job.finish(Err(unreadable(&error))),
        },
        COPY => match serde_json::from_value(detail) {
            Ok(detail) => copy::resume(api, job, detail).await,
            Err(error) => job.finish(Err(unreadable(&error))),
        },
        crate::mirrors::verification::VERIFY => {
            job.finish(Err(Failure::unavailable("the storage service ended during the comparison: start again")));
        }
        RECEIVE => {
            let text = "the storage service ended during the transfer of the volume, and the partial volume was \
                        deleted: start again";
            job.finish(Err(Failure::unavailable(text)));
        }
        other => job.finish(Err(Failure::internal(format!(
            "the job was ended, because this version does not support {other:?}"
        )))),
    }
}

fn unreadable(error: &serde_json::Error) -> Failure {
    Failure::internal(format!("the job was ended, because its stored data cannot be read: {error}"))
        .changed(Change::Unknown)
}

/// Waits until a pool is ready.
async fn wait_for_pool(api: &Api, pool: &Name) -> Result<(), Failure> {
    until(Instant::now() + POOL_LIMIT, POOL_PAUSE, "a pool", || api.ready_pool(pool)).await.map(drop)
}

/// Processes all planned removals. `since` contains the time of the first attempt for each image.
async fn finish_each(api: &Api, removals: &[(Uid, Name)], since: &mut BTreeMap<Uid, Instant>) {
    since.retain(|image, _| removals.iter().any(|(planned, _)| planned == image));
    for (image, pool) in removals {
        let image = *image;
        let first = *since.entry(image).or_insert_with(Instant::now);
        match finish_removal(api, image, pool).await {
            Ok(true) => api.records.forget_removal(image),
            Ok(false) if first.elapsed() >= SETTLED_AFTER => {
                tracing::info!(%image, "the image still exists, so its deletion was not committed");
                api.records.forget_removal(image);
            }
            Ok(false) => {}
            // Log this only once: volumes may depend on the image for years.
            Err(failure) if first.elapsed() < REMOVALS_PAUSE => {
                tracing::info!(%image, reason = %failure, "cannot remove the file of a deleted image yet");
            }
            Err(_again) => {}
        }
    }
}

/// Removes the file of a deleted image. Returns whether the image is gone.
async fn finish_removal(api: &Api, image: Uid, pool: &Name) -> Result<bool, Failure> {
    // The pool was deleted, or belongs to other nodes.
    if api.synced_view().await?.pools.get(pool).is_none() {
        return Ok(true);
    }
    let is_here = api.ready_pool(pool).await?.image(image).is_some();
    // Use a linearizable read: an old state must not cancel the removal.
    if api.has_copy(image, true).await? {
        return Ok(false);
    }
    if api.is_others_file(image, pool).await? {
        return Ok(true);
    }
    if is_here {
        check_spare(api, image).await?;
    }
    tracing::info!(%image, %pool, "removing the file of a deleted image");
    unpacked::forget(api, pool, image).await;
    let request = FileRequest { file: image_file(image) };
    let removed = api.worker(pool).call::<Remove>(request).await;
    api.check_reply(pool, removed)?;
    api.image_removed(pool, image).await;
    Ok(true)
}

fn cancelled() -> Failure {
    Failure::new(acp_base::Code::Cancelled, "the job was cancelled, and its partial result was deleted")
}
