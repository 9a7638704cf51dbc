//! Images that a system needs. They are fetched from other nodes before any operation with a deadline begins.

use std::collections::BTreeSet;

use acp_base::{Failure, Name};
use acp_client::{JobNews, until_end};
use acp_io_jobs::JobHandle;
use acp_io_rpc::ServiceClient;
use acp_wire_api::storage::{FetchImage, FetchImageRequest};
use acp_wire_model::system::{DiskSpec, SystemSpec};

use crate::{guest::disks::key, persist::CreatedVolumes};

/// Maximum number of jobs to wait for per image.
const JOBS_MAX: u32 = 4;

/// Image, and the pool in which a disk needs it as its backing file; `None`: the image's own pool.
pub(crate) type RequiredImages = BTreeSet<(Name, Option<Name>)>;

/// Lists the images that a system needs to start: the image of a container, the disc in the drive, and the images of
/// disks that are not created yet.
pub(crate) fn needed(spec: &SystemSpec, made: &CreatedVolumes) -> RequiredImages {
    let is_unmade = |disk: &&DiskSpec| match key(disk) {
        None => true,
        Some(volume) => !spec.floating && disk.snapshot.is_none() && !matches!(made.get(&volume), Some(Some(_size))),
    };
    let disks = spec.disks.0.values().filter(is_unmade).filter_map(below);
    disks.chain(disc(spec)).collect()
}

/// Returns the image from which a disk is created.
pub(crate) fn below(disk: &DiskSpec) -> Option<(Name, Option<Name>)> {
    Some((disk.image.clone()?, disk.pool.clone().filter(|_| disk.volume.is_some())))
}

/// Returns the discs in the drives.
pub(crate) fn disc(spec: &SystemSpec) -> RequiredImages {
    spec.vm.cd.iter().map(|image| (image.clone(), None)).collect()
}

/// Fetches images to a node, and returns when they are complete. Reports the progress of each to `say`.
pub(crate) async fn fetch(
    storage: &ServiceClient,
    images: impl IntoIterator<Item = (Name, Option<Name>)>,
    say: impl Fn(&str, Option<u32>),
) -> Result<(), Failure> {
    for (name, pool) in images {
        // The job in progress may copy the image into another pool, so ask again.
        for _ in 0..JOBS_MAX {
            let request = FetchImageRequest { name: name.clone(), pool: pool.clone() };
            let Some(id) = storage.call::<FetchImage>(request).await?.job else { break };
            let heard = |news: JobNews<'_>| match news {
                JobNews::Running(job) => say(&format!("image {}: {}", job.object_name, job.step), job.percent),
                JobNews::Waiting => {}
            };
            let job = until_end(storage, id, heard).await?;
            if let Some(error) = job.error {
                return Err(error.to_failure().context(format!("image {}", job.object_name)));
            }
        }
    }
    Ok(())
}

/// Reports progress to a job, if there is one.
pub(crate) fn progress_reporter(job: Option<&JobHandle>) -> impl Fn(&str, Option<u32>) {
    move |step, percent| {
        if let Some(job) = job {
            job.step(step, percent);
        }
    }
}
