//! Keeps the files of a copy large enough, and attached to DRBD.

use std::time::{Duration, Instant};

use acp_base::{ByteSize, Failure};
use acp_core_storage::mirror::{Connection, DiskState, SIZE_MAX, size_for};
use acp_wire_api::{
    hypervisor::{KillGuest, KillGuestRequest},
    worker::{OpenMirror, OpenMirrorRequest},
};
use acp_wire_model::mirror::MirrorPhase;

use super::{
    DeclaredMirror,
    copy::{MirrorCopy, SLOW_PACE},
    helper::Operation,
};
use crate::{slots::ready_scan, view::View};

/// Pause before a disk that has failed is attached again, and between two checks of the files.
const CHECK_EVERY: Duration = Duration::from_secs(30);

/// End of the problem of a disk that hangs. A resync to it would only make the guest wait.
pub(super) const HANGS: &str = "hangs; see `dmesg`";

/// Time without a completed request after which a disk hangs, and the interval at which that is checked.
const HANG_MAX: Duration = Duration::from_secs(30);
const WATCH_EVERY: Duration = Duration::from_secs(3);

pub(super) async fn run(copy: &MirrorCopy) {
    let mut last = None;
    while let Some(declared) = copy.declared() {
        let mirror = &declared.system.mirror;
        let (is_owner, is_equal) =
            (mirror.owner == copy.here, mirror.phase == MirrorPhase::Both && copy.devices.state().is_in_sync());
        copy.note("record", &copy.save(|record| record.may_be_newer = is_owner || (record.may_be_newer && !is_equal)));
        copy.note("files", &reconcile(copy, &declared, &mut last).await);
        copy.pause(SLOW_PACE).await;
    }
}

/// Returns the size that a mirror needs, as far as this node knows its volumes.
pub(super) fn wanted_size(view: &View, declared: &DeclaredMirror) -> ByteSize {
    let spec = &declared.system.spec;
    let size = |disk: &acp_wire_model::system::DiskSpec| {
        let (pool, volume) = disk.place()?;
        disk.size_bytes
            .max(view.pools.get(pool).and_then(|pool| pool.volume(volume)).map(|info| info.virtual_size_bytes))
    };
    let disks = spec.disks.0.values().filter_map(size).fold(0, |sum: u64, size| sum.saturating_add(size.0));
    size_for(ByteSize(disks), used_size(view, declared), spec.memory_bytes)
}

/// Returns the space of all files in a mirror.
pub(super) fn used_size(view: &View, declared: &DeclaredMirror) -> ByteSize {
    let stats =
        view.pools.get(&declared.system.mirror.pool).and_then(|pool| ready_scan(&pool.status)).map(|scan| &scan.stats);
    ByteSize(stats.map_or(0, |stats| stats.volumes_bytes + stats.snapshots_bytes + stats.images_bytes))
}

/// Lets the system fail over if the local disk hangs. DRBD's own `disk-timeout` can corrupt memory.
pub(super) async fn watch_disk(copy: &MirrorCopy) {
    let (mut last, mut ticks) = ((None, Instant::now()), tokio::time::interval(WATCH_EVERY));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while let Some(declared) = copy.declared() {
        let (progress, mirror) = (copy.devices.progress_while_busy(), &declared.system.mirror);
        if progress.is_none() || progress != last.0 {
            last = (progress, Instant::now());
        }
        let hangs = last.1.elapsed() >= HANG_MAX;
        let can_leave = mirror.owner == copy.here && mirror.phase == MirrorPhase::Both && declared.system.spec.floating;
        if hangs && can_leave && copy.devices.state().partner() == Some(DiskState::UpToDate) {
            let request = KillGuestRequest { system: declared.uid, releases_lease: true };
            copy.note("lease", &copy.api.context.client.service("hypervisor").call::<KillGuest>(request).await);
        } else {
            copy.note("lease", &Ok(()));
        }
        let problem = || Failure::unavailable(format!("the disk of pool {} {HANGS}", mirror.local_pool));
        copy.note("disk", &if hangs { Err(problem()) } else { Ok(()) });
        ticks.tick().await;
    }
}

/// `last` is the time at which the files were last opened.
async fn reconcile(copy: &MirrorCopy, declared: &DeclaredMirror, last: &mut Option<Instant>) -> Result<(), Failure> {
    let (api, device, pool) = (&copy.api, copy.devices.state(), &declared.system.mirror.local_pool);
    if copy.state.lock().has_diverged {
        tracing::warn!(system = %declared.system.name, "setting aside a copy that a takeover has superseded");
        copy.devices.call(&mut copy.helper("attach"), Operation::Remove).await?;
        copy.remove_files(true).await?;
        (copy.state.lock().has_diverged, *last) = (false, None);
        return Ok(());
    }
    let other = copy.other_copy(declared).map(|other| other.size_bytes.min(SIZE_MAX));
    let size_bytes = api.look(|view| wanted_size(view, declared)).max(other.unwrap_or_default());
    let (is_detached, is_due) =
        (device.disk == DiskState::Diskless, last.is_none_or(|last| last.elapsed() >= CHECK_EVERY));
    if is_detached && !is_due {
        return Err(Failure::unavailable(format!(
            "its copy in pool {pool} cannot be used, and is tried again; see `dmesg`"
        )));
    } else if !is_due && size_bytes <= copy.devices.file_size() {
        return Ok(());
    }
    let local = api.ready_pool(pool).await?;
    if is_detached && ready_scan(&local.status).is_some_and(|scan| scan.is_full || scan.is_read_only) {
        return Err(Failure::unavailable(format!("pool {pool} is full or read-only; see: acpctl pool show {pool}")));
    }
    let epoch = copy.epoch().await?;
    copy.save(|record| (record.epoch, record.local_pool) = (epoch, crate::view::id(local.uid)))?;
    let request = OpenMirrorRequest { mirror: copy.devices.mirror };
    let (opened, files) = api.await_reply(pool, api.worker(pool).call_fds::<OpenMirror>(request, Vec::new())).await?;
    copy.state.lock().superseded = opened.superseded.iter().map(|file| format!("{}/{file}", local.path())).collect();
    *last = Some(Instant::now());
    if !is_detached {
        copy.check_distance(declared).await;
    }
    // A primary without a disk can only take one while its partner has the data.
    let operation = match is_detached {
        true if device.is_primary && !matches!(device.connection, Connection::Connected { .. }) => return Ok(()),
        true => Operation::Attach(size_bytes),
        false if size_bytes > copy.devices.file_size() => Operation::Enlarge(size_bytes),
        false => return Ok(()),
    };
    let mut helper = copy.helper("attach").with_files(files);
    let result = copy.devices.call(&mut helper, operation).await;
    copy.changed.notify_waiters();
    if result.is_err() {
        *last = None;
    }
    helper.stop().await.and(result)
}
