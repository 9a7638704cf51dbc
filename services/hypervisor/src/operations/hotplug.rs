//! Hot-plug: changes the processors, memory, disks, network interfaces, USB devices and the disc of a running guest to match
//! its spec.
//!
//! `acp-core-system` computes the changes. The owner task decides when to make them, and remembers which have to wait
//! for a restart.

pub(crate) mod usb;
pub(crate) mod usb_client;
pub(crate) mod usb_server;

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::{
    additions::{self, Additions},
    change::{self, Change},
    command_line::Accelerator,
};
use acp_io_failpoint::point;
use acp_io_rpc::{Backoff, Client, ServiceClient};
use acp_wire_api::{
    Empty,
    framework::{SetMemoryLimit, SetMemoryLimitRequest},
    storage::{ExpandVolumeRequest, PrepareExpansion},
    vmm::{Apply, ApplyRequest, Hardware, Inspect, Step},
};
use acp_wire_model::system::{QueueCount, SlotNumber, SystemSpec};
use tokio::time::Instant;
use usb_client::UsbClients;

use crate::{
    guest::{
        disks,
        opening::{OpenDisk, OpenNic, layer_io, open_disc, open_disk, open_nic},
    },
    names::{QEMU, VMM, unit_name},
};

/// Time limit for one change: longer than the machine monitor waits for a guest to release a device.
const CHANGE_DEADLINE: Duration = Duration::from_secs(30);

/// Maximum number of attempts if the machine monitor crashes during a change.
const TRIES: u32 = 3;

/// Time that a guest has to enable new memory, and the interval in which that is checked.
const ENABLE_LIMIT: Duration = Duration::from_secs(10);
const ENABLE_PAUSE: Duration = Duration::from_millis(250);

/// Time that a guest has to read a new disk. Windows installs the driver first.
const PROBE_LIMIT: Duration = Duration::from_secs(20);

/// A guest that was started with room for more processors and memory.
#[derive(Debug)]
pub(crate) struct Growth {
    pub(crate) run: SystemSpec,
    pub(crate) accelerator: Accelerator,
    /// Whether the memory of the new spec is reserved on the host.
    pub(crate) reserved: Result<(), Failure>,
}

/// Result of hot-plugging.
#[derive(Debug)]
pub(crate) struct HotplugResult {
    /// Whether the guest ends when it is reset, so that it restarts with the remaining changes.
    pub(crate) ends_at_reset: bool,
    /// Changes that were not made.
    pub(crate) left: Vec<Change>,
    /// Whether the guest has only USB devices of the spec.
    pub(crate) has_no_stale_usb: bool,
    /// Volumes that were expanded, with their new sizes.
    pub(crate) grown: Vec<(String, ByteSize)>,
    /// All processors and memory that were added since the guest started.
    pub(crate) additions: Additions,
    /// Failure of the first change that failed.
    pub(crate) failure: Option<Failure>,
    /// Reason why the guest lacks a USB device.
    pub(crate) missing_usb: Option<Failure>,
}

/// Running system whose devices are to change.
#[derive(Debug)]
pub(crate) struct Plug {
    pub(crate) client: Client,
    pub(crate) usb: UsbClients,
    pub(crate) node: Name,
    pub(crate) uid: Uid,
    pub(crate) spec: SystemSpec,
    pub(crate) accelerator: Option<Accelerator>,
    /// The setting with which the guest was started.
    pub(crate) nic_queues: Option<QueueCount>,
    /// Slots of the disks from which the guest has booted. They cannot change until the guest ends.
    pub(crate) boot: Vec<SlotNumber>,
    /// Slots whose vhost-user interface has changed. They need a restart too.
    pub(crate) fixed_nics: Vec<SlotNumber>,
    /// Whether the spec has other changes that need a restart.
    pub(crate) has_to_start_anew: bool,
    pub(crate) growth: Option<Growth>,
    /// Memory limit that QEMU needs before it gets another disk.
    pub(crate) memory_limit: ByteSize,
}

impl Plug {
    /// Makes all changes that are possible now. If the machine monitor crashes, its successor reports what was changed,
    /// and the rest is tried again.
    pub(crate) async fn bring(&self) -> Result<HotplugResult, Failure> {
        let mut plugged = self.try_all().await;
        for _again in 1..TRIES {
            let failure =
                plugged.as_ref().map_or_else(Some, |plugged| plugged.failure.as_ref().or(plugged.missing_usb.as_ref()));
            if failure.is_none_or(|failure| failure.changed != acp_base::Change::Unknown) {
                break;
            }
            plugged = self.try_all().await;
        }
        plugged
    }

    /// Shows the guest a virtio disk, and waits until it reads the disk. Windows can boot from virtio only after that.
    /// [`Self::bring`] removes the disk.
    pub(crate) async fn probe_virtio(&self) -> Result<(), Failure> {
        self.apply(change::plug_probe(&self.inspect().await?), Vec::new()).await?;
        let (deadline, mut pause) = (Instant::now() + PROBE_LIMIT, Backoff::new(ENABLE_PAUSE, ENABLE_PAUSE));
        while !self.inspect().await?.has_read_probe {
            if !pause.until(deadline).await {
                return Err(Failure::precondition(
                    "its guest has ignored a virtio disk, so nothing was changed: wait until it has booted, or install the \
                     virtio drivers in it (virtio-win for Windows)",
                ));
            }
        }
        Ok(())
    }

    /// Makes all changes once. A failed change does not prevent the others.
    async fn try_all(&self) -> Result<HotplugResult, Failure> {
        let has = self.inspect().await?;
        let (wanted, mut left, mut failure) = (change::changes(&self.spec, &has), Vec::new(), None);
        if !wanted.is_empty() {
            let must_wait =
                |change: &Change| self.is_of_fixed_slot(change) || change::concerns_sata(change, &self.spec, &has);
            let can_be: Vec<Change> = wanted.iter().filter(|change| !must_wait(change)).cloned().collect();
            failure = self.make_all(&can_be, &has).await;
            left = change::changes(&self.spec, &self.inspect().await?);
        }
        let now = if wanted.is_empty() { has.clone() } else { self.inspect().await? };
        let policies = [change::limit_disks(&self.spec, &now, None), change::set_links(&self.spec, &now)];
        self.apply(policies.concat(), Vec::new()).await?;
        let (mut additions, mut failure) = (Additions::of(&has), failure.filter(|_failure| !left.is_empty()));
        if let Some(growth) = &self.growth {
            failure = failure.or(self.grow(growth, &additions).await.err());
            additions = Additions::of(&self.inspect().await?);
        }
        let kept_usb = self.remove_stale_usb(&has).await;
        let has_no_stale_usb = kept_usb.is_ok();
        let missing_usb = async { self.add_missing_usb(&kept_usb?).await }.await.err();
        // After a new start, the guest finds all its memory without enabling any, and can grow again.
        let ends_at_reset = self.has_to_start_anew || !left.is_empty() || additions != Additions::default();
        self.apply(change::end_at_reset(ends_at_reset), Vec::new()).await?;
        let grown = wanted.iter().filter(|change| !left.contains(change)).filter_map(|change| self.grown(change));
        Ok(HotplugResult {
            ends_at_reset,
            has_no_stale_usb,
            grown: grown.collect(),
            additions,
            failure,
            missing_usb,
            left,
        })
    }

    /// Adds processors and memory. A failure of one does not prevent the other.
    async fn grow(&self, Growth { run, accelerator, reserved }: &Growth, has: &Additions) -> Result<(), Failure> {
        let cpus = self.add(has.add_cpus(run, *accelerator, self.spec.cpus.get())).await;
        reserved.clone()?;
        self.add(has.add_memory(run, self.spec.memory_bytes)).await?;
        cpus?;
        self.apply(additions::poll_guest_memory(true), Vec::new()).await?;
        let enabled = self.wait_until_enabled().await;
        self.apply(additions::poll_guest_memory(false), Vec::new()).await.and(enabled)
    }

    async fn add(&self, steps: Result<Vec<Step>, String>) -> Result<(), Failure> {
        self.apply(steps.map_err(Failure::precondition)?, Vec::new()).await?;
        Ok(point("hypervisor.plug.added")?)
    }

    async fn wait_until_enabled(&self) -> Result<(), Failure> {
        let (deadline, mut pause) = (Instant::now() + ENABLE_LIMIT, Backoff::new(ENABLE_PAUSE, ENABLE_PAUSE));
        while let Some(used) = additions::unenabled_memory(&self.inspect().await?) {
            if !pause.until(deadline).await {
                return Err(Failure::precondition(format!(
                    "its guest has not enabled the added memory, and uses only {used}; restart it, or run there: \
                     echo 1 | tee /sys/bus/memory/devices/*/online"
                )));
            }
        }
        Ok(())
    }

    /// Makes the given changes. Returns the first failure.
    async fn make_all(&self, changes: &[Change], has: &Hardware) -> Option<Failure> {
        let mut failed = None;
        for change in changes {
            let mut made = self.make(change, has).await;
            let is_unsure = made.as_ref().is_err_and(|failure| failure.changed == acp_base::Change::Unknown);
            // An interrupted change of the disc leaves the drive in a state that looks as if it contained a disc, so
            // the change is repeated.
            if is_unsure && matches!(change, Change::ChangeDisc(_)) {
                made = match self.inspect().await {
                    Ok(has) => self.make(change, &has).await,
                    Err(failure) => Err(failure),
                };
            }
            if let Err(failure) = made {
                tracing::info!(system = %self.uid, ?change, %failure, "cannot hot-plug a device");
                failed.get_or_insert(failure);
            }
        }
        failed
    }

    async fn make(&self, change: &Change, has: &Hardware) -> Result<(), Failure> {
        if matches!(change, Change::PlugDisk(_)) {
            let request = SetMemoryLimitRequest {
                name: unit_name(QEMU, self.uid),
                memory_bytes: self.memory_limit.0,
                is_minimum: true,
            };
            self.client.service("framework").call::<SetMemoryLimit>(request).await?;
        }
        match change {
            Change::TakeDisk(slot) => self.apply(change::take_disk(*slot, has), Vec::new()).await?,
            Change::TakeNic(slot) => self.apply(change::take_nic(*slot, has), Vec::new()).await?,
            Change::PlugDisk(name) => {
                let OpenDisk { disk, mut fds, .. } =
                    open_disk(&self.client, self.uid, (name, self.disk(name)?), false).await?;
                // The layers are listed from the top down, and QEMU adds them from the bottom up.
                fds.reverse();
                self.apply(change::plug_disk(&disk, &self.spec, has), fds).await?;
            }
            Change::PlugNic(name) => {
                let spec = self.spec.nics.0.get(name).ok_or_else(|| gone(name))?;
                let (slot, queues) = (spec.slot.ok_or_else(|| gone(name))?.get(), spec.queues(self.nic_queues));
                self.apply(change::forget_queues(slot, queues.get()), Vec::new()).await?;
                let OpenNic { mut nic, fds, .. } =
                    open_nic(&self.client, self.uid, (name, spec), self.nic_queues, None, true).await?;
                nic.has_vhost = self.accelerator.is_some_and(crate::host::has_vhost_net);
                self.apply(change::plug_nic(&nic, &self.spec), fds).await?;
            }
            Change::ChangeDisc(drive) => {
                let disc = self.spec.vm.cd.get(*drive);
                let fd = match disc {
                    Some(image) => Some(open_disc(&self.client, image).await?),
                    None => None,
                };
                self.apply(
                    change::change_disc(*drive, disc.zip(fd.as_ref().map(layer_io)), has),
                    fd.into_iter().collect(),
                )
                .await?;
            }
            Change::GrowDisk(name) => {
                let disk = self.disk(name)?;
                let (slot, size) = disk.slot.zip(disk.size_bytes).ok_or_else(|| gone(name))?;
                let is_device = has.device_nodes.iter().any(|node| node.starts_with(&format!("disk{}.", slot.get())));
                if let Some((pool, volume)) = disk.place().filter(|_place| is_device) {
                    let request = ExpandVolumeRequest { pool: pool.clone(), volume: volume.clone(), size_bytes: size };
                    self.client.service("storage").call::<PrepareExpansion>(request).await?;
                }
                self.apply(change::grow_disk(slot.get(), size.bytes(), has), Vec::new()).await?;
            }
        }
        Ok(point("hypervisor.plug.changed")?)
    }

    /// Returns whether the change concerns a disk from which the guest has booted, or a vhost-user interface.
    fn is_of_fixed_slot(&self, change: &Change) -> bool {
        let (slot, fixed) = match change {
            Change::TakeDisk(slot) => (SlotNumber::new(*slot), &self.boot),
            Change::PlugDisk(name) => (self.spec.disks.0.get(name).and_then(|disk| disk.slot), &self.boot),
            Change::TakeNic(slot) => (SlotNumber::new(*slot), &self.fixed_nics),
            Change::PlugNic(name) => match self.spec.nics.0.get(name) {
                Some(nic) if nic.is_vhost_user() => return true,
                nic => (nic.and_then(|nic| nic.slot), &self.fixed_nics),
            },
            Change::GrowDisk(_) | Change::ChangeDisc(_) => return false,
        };
        slot.is_some_and(|slot| fixed.contains(&slot))
    }

    /// Returns the volume that a change has expanded, with its new size.
    fn grown(&self, change: &Change) -> Option<(String, ByteSize)> {
        let Change::GrowDisk(name) = change else { return None };
        let disk = self.spec.disks.0.get(name)?;
        disks::key(disk).zip(disk.size_bytes)
    }

    fn disk(&self, name: &Name) -> Result<&acp_wire_model::system::DiskSpec, Failure> {
        self.spec.disks.0.get(name).ok_or_else(|| gone(name))
    }

    async fn inspect(&self) -> Result<Hardware, Failure> {
        self.vmm().call::<Inspect>(Empty {}).await
    }

    fn vmm(&self) -> ServiceClient {
        self.client.instance(VMM, &self.uid.simple()).deadline(CHANGE_DEADLINE)
    }

    pub(crate) async fn apply(&self, steps: Vec<Step>, fds: Vec<OwnedFd>) -> Result<(), Failure> {
        self.vmm().call_fds::<Apply>(ApplyRequest { steps }, fds).await.map(drop)
    }
}

fn gone(part: &Name) -> Failure {
    Failure::new(Code::Internal, format!("the part {part} of the spec is missing"))
}
