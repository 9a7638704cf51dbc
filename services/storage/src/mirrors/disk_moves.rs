//! Moves the disks of a system into its mirror or out of it, and prepares its images on the partner.

use std::time::{Duration, Instant};

use acp_base::{Code, Failure, Name};
use acp_client::until_end;
use acp_core_storage::mirror::CONTAINER_MUST_BE_OFF;
use acp_io_rpc::{Backoff, ServiceClient};
use acp_wire_api::{
    hypervisor::{MoveDisk, MoveDiskRequest, ShutdownSystem, ShutdownSystemRequest, StartSystem, StartSystemRequest},
    jobs::StartedJob,
};
use acp_wire_model::{Kind, job::JobState, mirror::MirrorPhase};

use super::{
    DeclaredMirror,
    copy::{MirrorCopy, SLOW_PACE},
};
use crate::{images, jobs::unpacked};

/// First and longest pause after a failure. Each attempt restarts a container.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Interval at which the images are prepared again, because unused ones expire.
const IMAGES_EVERY: Duration = Duration::from_secs(6 * 3600);

pub(super) async fn run(copy: &MirrorCopy) {
    let mut retry = Backoff::new(RETRY_MIN, RETRY_MAX);
    while let Some(declared) = copy.declared() {
        let moved = move_disks(copy, &declared).await;
        let result = start_again(copy).await.and(moved);
        copy.note("disk moves", &result);
        match result {
            Err(failure) if failure.busy_with.is_none() => retry.wait().await,
            _ => copy.pause(SLOW_PACE).await,
        }
    }
}

async fn move_disks(copy: &MirrorCopy, declared: &DeclaredMirror) -> Result<(), Failure> {
    let (name, spec, mirror) = (&declared.system.name, &declared.system.spec, &declared.system.mirror);
    let disks: Vec<&Name> = spec.disks_to_move(&mirror.pool).map(|(disk, _spec)| disk).collect();
    let is_ready = {
        let state = copy.state.lock();
        state.is_mounted && (!spec.wants_mirror() || (state.has_room && mirror.phase == MirrorPhase::Both))
    };
    if disks.is_empty() || !is_ready {
        return Ok(());
    }
    let hypervisor = copy.api.context.client.service("hypervisor");
    // A system in the recycle bin is not found.
    if copy.api.find_here(Kind::System, name).await?.is_none_or(|found| found.uid != declared.uid) {
        return Ok(());
    }
    copy.api.ready_pool(&mirror.pool).await?;
    let to = if spec.wants_mirror() { &mirror.pool } else { &mirror.local_pool };
    for disk in disks {
        if copy.declared().is_none_or(|now| now.system.spec.copies != spec.copies) {
            break;
        }
        let request = MoveDiskRequest { name: name.clone(), disk: disk.clone(), to: to.clone() };
        let mut started = hypervisor.call::<MoveDisk>(request.clone()).await;
        // A container is stopped only when nothing else is in the way.
        if started.as_ref().is_err_and(|failure| failure.message.contains(CONTAINER_MUST_BE_OFF)) {
            copy.save(|record| record.stopped = Some(declared.uid))?;
            let shutdown = ShutdownSystemRequest { name: name.clone(), within_ms: None, force: false };
            wait(&hypervisor, hypervisor.call::<ShutdownSystem>(shutdown).await?).await?;
            started = hypervisor.call::<MoveDisk>(request).await;
        }
        wait(&hypervisor, started?).await?;
    }
    Ok(())
}

/// Starts the container that was stopped for the moves.
pub(super) async fn start_again(copy: &MirrorCopy) -> Result<(), Failure> {
    let Some(uid) = copy.record.lock().stopped else { return Ok(()) };
    if let Some(name) = copy.api.find_uid(Kind::System, uid).await?.and_then(|system| system.name.parse().ok()) {
        let hypervisor = copy.api.context.client.service("hypervisor");
        match hypervisor.call::<StartSystem>(StartSystemRequest { name, hold: false }).await {
            Err(failure) if failure.code != Code::NotFound => return Err(failure),
            Ok(_) | Err(_) => {}
        }
    }
    copy.save(|record| record.stopped = None)
}

async fn wait(hypervisor: &ServiceClient, started: StartedJob) -> Result<(), Failure> {
    let Some(id) = started.job else { return Ok(()) };
    let job = until_end(hypervisor, id, |_news| {}).await?;
    match job.error {
        _ if job.state == JobState::Succeeded => Ok(()),
        Some(error) => Err(error.to_failure()),
        None => Err(Failure::new(Code::Cancelled, format!("job {id} was cancelled, and is repeated"))),
    }
}

/// Fetches and unpacks the images without which the system cannot start here.
pub(super) async fn keep_images(copy: &MirrorCopy) {
    let (mut retry, mut prepared) = (Backoff::new(RETRY_MIN, RETRY_MAX), None);
    while let Some(declared) = copy.declared() {
        let wanted = declared.system.spec.images_to_start();
        let is_current = prepared.as_ref().is_some_and(|(images, _time)| *images == wanted);
        copy.state.lock().has_images = is_current;
        let is_fresh = prepared.as_ref().is_some_and(|(_images, time): &(_, Instant)| time.elapsed() < IMAGES_EVERY);
        if (is_current && is_fresh) || declared.system.mirror.owner == copy.here {
            // A failure from the time as the partner would otherwise stay in the report.
            copy.note("images", &Ok(()));
            copy.pause(SLOW_PACE).await;
            continue;
        }
        let result = prepare(copy, &wanted, declared.system.spec.is_container()).await;
        copy.note("images", &result);
        match result {
            Ok(true) => prepared = Some((wanted, Instant::now())),
            Ok(false) => {}
            Err(_reported) => retry.wait().await,
        }
    }
}

/// Returns `false` if an image is still being copied.
async fn prepare(copy: &MirrorCopy, names: &[Name], is_container: bool) -> Result<bool, Failure> {
    for name in names {
        let image = match images::ensure_local(&copy.api, name, None).await {
            Err(_late) if copy.api.jobs.running_on(Kind::Image, name.as_str()).is_some() => return Ok(false),
            image => image?,
        };
        if is_container {
            unpacked::unpack(&copy.api, &image.spec.pool, image.uid, copy.devices.mirror).await?;
        }
    }
    Ok(true)
}
