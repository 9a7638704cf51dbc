//! Creates, mounts, enlarges and trims the file system of a mirror on the node of its system.

use std::time::{Duration, Instant};

use acp_base::{ByteSize, Failure};
use acp_core_storage::mirror::MirrorRole;
use acp_io_rpc::{Helper, Unit};
use acp_wire_api::hypervisor::{KillGuest, KillGuestRequest};
use acp_wire_model::{mirror::MirrorPhase, pool::PoolDriver};

use super::{
    DeclaredMirror, attachment,
    copy::{MirrorCopy, SLOW_PACE},
    helper::Operation,
};
use crate::pool_monitor::template;

/// Interval at which unused space is returned to the local pools.
const TRIM_EVERY: Duration = Duration::from_secs(24 * 3600);

struct FileSystem<'a> {
    copy: &'a MirrorCopy,
    helper: Helper,
    /// Size of the device to which the file system was last fitted.
    fitted: ByteSize,
    trimmed: Instant,
}

pub(super) async fn run(copy: &MirrorCopy) {
    let mut files = FileSystem { copy, helper: copy.helper("files"), fitted: ByteSize(0), trimmed: Instant::now() };
    // A failover must not wait for the start of the helper.
    drop(files.call(Operation::Nothing).await);
    while let Some(declared) = copy.declared() {
        let result = files.reconcile(&declared).await;
        copy.note("file system", &result);
        copy.pause(SLOW_PACE).await;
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
        if self.trimmed.elapsed() >= TRIM_EVERY {
            self.trimmed = Instant::now();
            self.call(Operation::Trim).await?;
        }
        Ok(())
    }

    async fn unmount(&mut self, declared: &DeclaredMirror, is_suspended: bool) -> Result<(), Failure> {
        let (copy, client) = (self.copy, &self.copy.api.context.client);
        self.set_mounted(declared, false);
        if !copy.devices.is_mounted() || is_suspended {
            return Ok(());
        }
        // The worker has open files, and what it remembers will be outdated when the system returns.
        Unit::new(client, template(PoolDriver::Mirror), copy.devices.mirror.simple()).remove().await?;
        let unmounted = self.call(Operation::Unmount).await;
        if unmounted.is_err() {
            client.service("hypervisor").call::<KillGuest>(KillGuestRequest { system: declared.uid }).await?;
        }
        copy.api.changed(&declared.system.mirror.pool).await;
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
