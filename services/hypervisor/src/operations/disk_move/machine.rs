//! The part of a move that QEMU performs for a running guest. Nothing here applies to a system that is off.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Code, Failure};
use acp_core_system::{
    disk_move::{self, MirroredDisk, Side},
    migrate,
};
use acp_io_failpoint::point;
use acp_io_rpc::{Backoff, ServiceClient, Unit};
use acp_wire_api::{
    Empty,
    framework::SpawnUnitRequest,
    vmm::{Apply, ApplyRequest, BlockJob, GetProgress, Hardware, Inspect, Pause, Resume, Step},
};
use acp_wire_model::{
    system::{DiskSpec, Firmware, SystemSpec},
    unit::UnitState,
};
use tokio::time::Instant;

use super::DiskMove;
use crate::{
    guest::{firmware, opening::open_disk},
    names::{QEMU, VMM},
    operations::migration_stream::percent,
};

/// Time limit for one list of QMP steps, and for a mirror to change its state. Both can include flushing a disk.
const STEPS_DEADLINE: Duration = Duration::from_secs(60);

/// Time limit for filling the top layer of the copy. A guest may write faster than the target pool.
const MIRROR_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Shortest and longest interval between two checks of the mirrors.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(100);

impl DiskMove {
    /// Mirrors the top layer to the copy, until the copy has caught up with the guest.
    pub(super) async fn mirror(&mut self, disk: &DiskSpec, step: &str) -> Result<(), Failure> {
        let Some(mut run) = self.run.clone() else { return Ok(()) };
        let (name, has) = (self.record.disk.clone(), self.inspect().await?);
        let has_variables =
            run.firmware() == Firmware::Uefi && run.first_disk().is_some_and(|(first, _)| *first == name);
        let mirror = disk.slot.and_then(|slot| MirroredDisk::new(slot.get(), has_variables, &has));
        let mirror = mirror.ok_or_else(|| Failure::precondition("its guest does not have the disk yet: restart it"))?;
        self.record.mirror = Some(mirror);
        self.save(Some(self.record.clone()), 0).await?;

        let target = DiskSpec { pool: Some(self.record.to.clone()), ..disk.clone() };
        let mut copy = open_disk(&self.context.client, self.system, (&name, &target), false).await?;
        copy.fds.reverse();
        if has_variables {
            run.disks.0.insert(name, target);
            copy.fds.push(firmware::open_variables(&self.context.client, &run).await?);
        }
        self.apply(mirror.open_copy(&copy.disk, &has), copy.fds).await?;
        let has = self.inspect().await?;
        crate::operations::mirror::start(&self.vmm(), &has, mirror.fill_copy(&has), Vec::new()).await?;
        check(&self.wait_for("ready", MIRROR_MAX, Some(step)).await?)?;
        Ok(point("hypervisor.move-disk.mirrored")?)
    }

    /// Pauses the guest, and makes both volumes equal and durable.
    pub(super) async fn pause_and_flush(&self) -> Result<(), Failure> {
        let Some(mirror) = self.record.mirror else { return Ok(()) };
        let (jobs, has) = (self.mirrors().await?, self.inspect().await?);
        check(&jobs)?;
        self.vmm().call::<Pause>(Empty {}).await?;
        self.apply(mirror.prepare_switch(&jobs, &has), Vec::new()).await?;
        if let Some((run, moved)) = self.run.as_ref().zip(self.with_boot_disk_moved()) {
            firmware::copy_tpm(&self.context.client, run, &moved).await?;
        }
        check(&self.wait_for("ready", STEPS_DEADLINE, None).await?)
    }

    /// Returns the spec of the guest after the move, if the disk is the one with the firmware state.
    fn with_boot_disk_moved(&self) -> Option<SystemSpec> {
        let mut run =
            self.run.clone().filter(|run| run.first_disk().is_some_and(|(first, _)| *first == self.record.disk))?;
        run.disks.0.get_mut(&self.record.disk)?.pool = Some(self.record.to.clone());
        Some(run)
    }

    /// Resumes the guest on one volume, and closes the other. Can be repeated after a failure at any step.
    pub(super) async fn continue_on(&self, used: Side) -> Result<(), Failure> {
        let Some(mirror) = self.record.mirror else { return Ok(()) };
        let qemu = Unit::new(&self.context.client, QEMU, self.system.simple());
        match qemu.status().await {
            Ok(status) if status.pid.is_some() => {}
            Err(failure) if failure.code != Code::NotFound => return Err(failure),
            Ok(_) | Err(_) => return Ok(()),
        }
        self.replace_ended_monitor().await?;
        let (steps, unused) = match (used, self.mirrors().await?) {
            (Side::Copy, jobs) => (disk_move::switch(&jobs), Side::Original),
            (Side::Original, jobs) => (migrate::give_up(&jobs), Side::Copy),
        };
        self.apply(steps, Vec::new()).await?;
        let jobs = self.wait_for("concluded", STEPS_DEADLINE, None).await?;
        if used == Side::Copy
            && (check(&jobs).is_err() || (jobs.is_empty() && mirror.has_original(&self.inspect().await?)))
        {
            // Further writes to the original would be lost. The system restarts as after a crash.
            tracing::error!(system = %self.system, ?jobs, "QEMU cannot switch to the moved disk; ending the guest");
            qemu.signal("KILL").await?;
            return Err(Failure::unavailable("QEMU cannot switch to the copy, and is being ended"));
        }
        // A TPM that has ended writes to neither file.
        if let Some(moved) = self.with_boot_disk_moved().filter(|moved| used == Side::Copy && moved.has_tpm())
            && firmware::tpm(&self.context.client, self.system).status().await?.pid.is_some()
        {
            firmware::switch_tpm(&self.context.client, self.system, &moved).await?;
        }
        point("hypervisor.move-disk.switched")?;
        // QEMU 7.2 closes descriptors only while the guest runs.
        if self.record.is_switching {
            self.vmm().call::<Resume>(Empty {}).await?;
        }
        self.apply(mirror.close(unused, &jobs, &self.inspect().await?), Vec::new()).await?;
        Ok(point("hypervisor.move-disk.closed")?)
    }

    /// Replaces a monitor that the framework no longer restarts. The state machine, which normally does that, is suspended.
    async fn replace_ended_monitor(&self) -> Result<(), Failure> {
        let monitor = Unit::new(&self.context.client, VMM, self.system.simple());
        match monitor.status().await {
            Err(failure) if failure.code != Code::NotFound => return Err(failure),
            Ok(status) if !matches!(status.state, UnitState::Failed | UnitState::Stopped) => return Ok(()),
            Ok(_) | Err(_) => monitor.remove().await?,
        }
        monitor.spawn(SpawnUnitRequest::default()).await.map(drop)
    }

    /// Waits until each mirror has this status or has ended. With `step`, the job shows the progress.
    async fn wait_for(&self, status: &str, limit: Duration, step: Option<&str>) -> Result<Vec<BlockJob>, Failure> {
        let (deadline, mut pause) = (Instant::now() + limit, Backoff::new(POLL_MIN, POLL_MAX));
        loop {
            let jobs = self.mirrors().await?;
            if jobs.iter().all(|job| job.status == status || job.status == "concluded") {
                return Ok(jobs);
            }
            if let Some(step) = step {
                let sum = |bytes: fn(&BlockJob) -> u64| jobs.iter().map(bytes).sum();
                self.job.step(step, percent(sum(|job| job.done_bytes), sum(|job| job.total_bytes)));
            }
            if !pause.until(deadline).await {
                let text =
                    format!("QEMU has not finished the copy within {} min: check both pools", limit.as_secs() / 60);
                return Err(Failure::new(Code::DeadlineExceeded, text));
            }
        }
    }

    async fn mirrors(&self) -> Result<Vec<BlockJob>, Failure> {
        Ok(migrate::copies(&self.vmm().call::<GetProgress>(Empty {}).await?.jobs).cloned().collect())
    }

    async fn inspect(&self) -> Result<Hardware, Failure> {
        self.vmm().call::<Inspect>(Empty {}).await
    }

    async fn apply(&self, steps: Vec<Step>, fds: Vec<OwnedFd>) -> Result<(), Failure> {
        self.vmm().call_fds::<Apply>(ApplyRequest { steps }, fds).await.map(drop)
    }

    fn vmm(&self) -> ServiceClient {
        self.context.client.instance(VMM, &self.system.simple()).deadline(STEPS_DEADLINE)
    }
}

/// Fails if a mirror has failed.
fn check(mirrors: &[BlockJob]) -> Result<(), Failure> {
    match mirrors.iter().find(|job| !job.error.is_empty()) {
        Some(job) => Err(Failure::unavailable(format!("the copy failed: {}; see: acpctl pool list", job.error))),
        None => Ok(()),
    }
}
