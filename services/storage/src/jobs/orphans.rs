//! Removes image files that are no longer needed: files of images that were deleted, or no longer assigned to this node, while it was
//! offline; and copies in pools other than the image's own that no disk uses.
//!
//! **Invariant**: the file of an unknown image is removed only if the current log has contained the image before. Otherwise this node may
//! have joined another cluster, whose log never contained it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::Pace;
use acp_wire_api::{
    Empty,
    cluster::GetStatus,
    worker::{FileRequest, Remove},
};
use acp_wire_model::{Kind, image::ImageSpec};
use tokio::time::Instant;

use crate::{
    api::{Api, image_file},
    view::{ImageFile, Status, View},
};

/// Interval between checks.
const LOOK_PAUSE: Duration = Duration::from_secs(30);

/// Time that an unused copy in another pool is kept for the next disk.
const SPARE_FOR: Duration = Duration::from_secs(3600);

/// Time since when each copy in another pool has been unused.
type Spare = BTreeMap<(Uid, Name), Instant>;

/// Periodically removes unneeded files, or plans their removal.
pub(super) async fn remove(api: Api) {
    let is_known = |view: &View| {
        let mut pools = view.pools.values();
        view.is_synced && pools.all(|pool| !matches!(pool.status, Status::Starting) || pool.is_unmounted_mirror())
    };
    let mut reconciler = api.context.reconciler("unneeded files of images", Pace::every(LOOK_PAUSE));
    let mut spare = Spare::new();
    while reconciler.due().await {
        reconciler.done(match api.wait_for(LOOK_PAUSE, is_known).await {
            Some(_known) => look(&api, &mut spare).await,
            None => Ok(()),
        });
    }
}

/// Records the log that contains an image which has just been imported.
pub(super) async fn note(api: &Api, image: Uid) {
    match api.cluster().call::<GetStatus>(Empty {}).await {
        Ok(status) => api.records.set_known(image, &status.epoch),
        Err(failure) => tracing::debug!(%image, %failure, "cannot record the log that an image is in yet"),
    }
}

async fn look(api: &Api, spare: &mut Spare) -> Result<(), Failure> {
    let files = api.look(View::image_files);
    let known: BTreeSet<Uid> = files.iter().map(|file| file.uid).collect();
    api.records.keep_known(&known);
    spare
        .retain(|(uid, pool), _since| files.iter().any(|file| file.uid == *uid && file.pool == *pool && !file.is_used));
    if files.is_empty() {
        return Ok(());
    }
    let epoch = api.cluster().call::<GetStatus>(Empty {}).await?.epoch;
    let planned = api.records.removals().unwrap_or_default();
    for file in files.iter().filter(|file| !planned.iter().any(|(image, _pool)| *image == file.uid)) {
        let home = api.look(|view| view.images.get(&file.uid).map(|image| image.spec.pool.clone()));
        if home.as_ref() == Some(&file.pool) {
            api.records.set_known(file.uid, &epoch);
            continue;
        }
        look_at(api, file, &epoch, spare).await?;
    }
    Ok(())
}

/// Checks a file that is not this node's regular copy of an image.
async fn look_at(api: &Api, file: &ImageFile, epoch: &str, spare: &mut Spare) -> Result<(), Failure> {
    let ImageFile { uid, pool, is_shared, is_used } = file;
    let plan = || {
        let planned = api.records.plan_removal(*uid, &api.pool_id(pool));
        planned.map_err(|error| Failure::unavailable(format!("cannot record the removal of an image: {error}")))
    };
    let Some(object) = api.find_newest(Kind::Image, *uid).await? else {
        return if api.records.is_known(*uid, epoch) { plan() } else { Ok(()) };
    };
    api.records.set_known(*uid, epoch);
    // An image that is being fetched will be declared for this node soon.
    if api.jobs.running_on(Kind::Image, &object.name).is_some() {
        return Ok(());
    }
    let unreadable = |error| Failure::internal(format!("the spec of image {} cannot be read: {error}", object.name));
    let spec: ImageSpec = object.spec_as().map_err(unreadable)?;
    if api.pool_name(&spec.pool) == *pool {
        return if *is_shared || spec.is_on(&api.node()) { Ok(()) } else { plan() };
    }
    let since = spare.entry((*uid, pool.clone())).or_insert_with(Instant::now);
    if *is_used || since.elapsed() < SPARE_FOR {
        return Ok(());
    }
    tracing::info!(image = %object.name, %pool, "removing a copy of an image that no disk uses any more");
    match api.worker(pool).call::<Remove>(FileRequest { file: image_file(*uid) }).await {
        // A disk was created from it in the meantime.
        Err(failure) if failure.code == Code::FailedPrecondition => Ok(()),
        removed => removed.map(drop),
    }?;
    api.changed(pool).await;
    Ok(())
}
