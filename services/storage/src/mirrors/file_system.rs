//! Creates, mounts, enlarges and trims the file system of a mirror on the node of its system.

use std::time::{Duration, Instant};

use acp_base::{ByteSize, Failure};
use acp_core_storage::mirror::{DiskState, MirrorRole, device::DeviceState};
use acp_io_rpc::{Helper, Unit};
use acp_wire_api::hypervisor::{KillGuest, KillGuestRequest};
use acp_wire_model::{mirror::MirrorPhase, pool::PoolDriver};

use super::{
    DeclaredMirror, attachment,
    copy::{HANDOVER_PACE, MirrorCopy, SLOW_PACE},
    helper::{Operation, TRIM_STEP},
};
use crate::pool_monitor::template;

/// Interval at which unused space is returned to the local pools.
const TRIM_EVERY: Duration = Duration::from_secs(24 * 3600);

/// Amount of deleted data, for example by a merge, after which that is done at once.
const TRIM_AFTER: ByteSize = ByteSize::mib(256);

struct FileSystem<'a> {
    copy: &'a MirrorCopy,
    helper: Helper,
    /// Size of the device to which the file system was last fitted.
    fitted: ByteSize,
    /// Start of the last trim, and the most space that was used since.
    trimmed: (Instant, ByteSize),
    /// Offset at which a trim continues.
    trim_from: Option<ByteSize>,
    was_resync: bool,
    /// Data that differed between the copies at the last check.
    out_of_sync: ByteSize,
    /// Whether the worker was ended for an unmount, and its successor is not started yet.
    lacks_worker: bool,
}

pub(super) async fn run(copy: &MirrorCopy) {
    let mut files = FileSystem {
        copy,
        helper: copy.helper("files"),
        fitted: ByteSize(0),
        trimmed: (Instant::now(), ByteSize(0)),
        trim_from: None,
        was_resync: false,
        out_of_sync: ByteSize(0),
        lacks_worker: false,
    };
    let mut pause = HANDOVER_PACE;
    // A failover must not wait for the start of the helper.
    drop(files.call(Operation::Nothing).await);
    while let Some(declared) = copy.declared() {
        let result = files.reconcile(&declared).await;
        // After a migration, the unmount fails until the guest has ended here. So only a lasting failure is reported.
        if result.is_ok() || pause == SLOW_PACE {
            copy.note("file system", &result);
        }
        copy.pause(if result.is_ok() { SLOW_PACE } else { pause }).await;
        pause = if result.is_ok() { HANDOVER_PACE } else { SLOW_PACE.min(pause * 3 / 2) };
    }
}

impl FileSystem<'_> {
    async fn reconcile(&mut self, declared: &DeclaredMirror) -> Result<(), Failure> {
        let (copy, mirror, device) = (self.copy, &declared.system.mirror, self.copy.devices.state());
        let is_wanted = mirror.owner == copy.here && device.is_primary && !copy.state.lock().is_deposed;
        if !is_wanted {
            return self.unmount(declared, device.is_suspended).await;
        } else if device.is_suspended {
            return Ok(());
        } else if mirror.phase == MirrorPhase::New {
            if !copy.state.lock().is_formatted {
                self.call(Operation::Format).await?;
                copy.state.lock().is_formatted = true;
            }
            return Ok(());
        } else if !copy.devices.is_mounted() || !copy.state.lock().is_mounted {
            self.call(Operation::Mount { user: rustix::process::geteuid().as_raw() }).await?;
            self.set_mounted(declared, true);
            return Ok(());
        }
        let size = copy.devices.file_size();
        let is_alone = mirror.phase == MirrorPhase::Sole && device.role() == MirrorRole::Alone;
        let has_partner_room =
            device.is_in_sync() && copy.other_copy(declared).is_some_and(|other| other.size_bytes >= size);
        if copy.devices.size() < size && (is_alone || has_partner_room) {
            self.call(Operation::Resize { is_alone }).await?;
        }
        let size = copy.devices.size();
        if size != self.fitted {
            self.call(Operation::Grow).await?;
            self.fitted = size;
            copy.api.changed(&mirror.pool).await;
        }
        let has_room = size >= copy.api.look(|view| attachment::wanted_size(view, declared));
        copy.state.lock().has_room = has_room;
        self.trim(copy.api.look(|view| attachment::used_size(view, declared)), device).await
    }

    /// Trims the next part, if that is due. A resync skips what is trimmed meanwhile, so a new partner gets only the used blocks. Without
    /// a partner, DRBD would note all free space as changed.
    async fn trim(&mut self, used: ByteSize, device: DeviceState) -> Result<(), Failure> {
        self.trimmed.1 = self.trimmed.1.max(used);
        let has_progress = device.out_of_sync < std::mem::replace(&mut self.out_of_sync, device.out_of_sync);
        // While the nodes still exchange their bitmaps, a trim clears nothing in them.
        let is_resync = device.partner() == Some(DiskState::Inconsistent) && (self.was_resync || has_progress);
        if is_resync != std::mem::replace(&mut self.was_resync, is_resync) && is_resync {
            self.trim_from = Some(ByteSize(0));
        } else if device.partner().is_none() {
            return Ok(());
        }
        if self.trim_from.is_none()
            && (self.trimmed.0.elapsed() >= TRIM_EVERY || self.trimmed.1.0 - used.0 >= TRIM_AFTER.0)
        {
            (self.trimmed, self.trim_from) = ((Instant::now(), used), Some(ByteSize(0)));
        }
        let Some(offset) = self.trim_from.take().filter(|offset| *offset < self.fitted) else { return Ok(()) };
        self.call(Operation::Trim(offset)).await?;
        self.trim_from = Some(ByteSize(offset.0 + TRIM_STEP.0));
        Ok(())
    }

    async fn unmount(&mut self, declared: &DeclaredMirror, is_suspended: bool) -> Result<(), Failure> {
        let (copy, client) = (self.copy, &self.copy.api.context.client);
        self.set_mounted(declared, false);
        if !copy.devices.is_mounted() || is_suspended {
            // A migrated guest waits for the demotion, so nothing competes with that.
            if !copy.devices.state().is_primary && std::mem::take(&mut self.lacks_worker) {
                copy.api.changed(&declared.system.mirror.pool).await;
            }
            return Ok(());
        }
        // The worker has open files, and what it remembers will be outdated when the system returns.
        Unit::new(client, template(PoolDriver::Mirror), copy.devices.mirror.simple()).remove().await?;
        self.lacks_worker = true;
        let unmounted = self.call(Operation::Unmount).await;
        if unmounted.is_err() {
            client
                .service("hypervisor")
                .call::<KillGuest>(KillGuestRequest { system: declared.uid, releases_lease: false })
                .await?;
        }
        copy.changed.notify_waiters();
        unmounted
    }

    fn set_mounted(&self, declared: &DeclaredMirror, is_mounted: bool) {
        let was_mounted = std::mem::replace(&mut self.copy.state.lock().is_mounted, is_mounted);
        if was_mounted != is_mounted {
            self.copy.report(declared, self.copy.devices.state());
        }
    }

    async fn call(&mut self, operation: Operation) -> Result<(), Failure> {
        self.copy.devices.call(&mut self.helper, operation).await
    }
}
