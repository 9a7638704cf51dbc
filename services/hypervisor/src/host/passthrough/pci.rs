//! Takes PCI devices from the host, lends them to guests, and returns them.
//!
//! Each device that was taken has a file in the state directory. The QEMU that uses the device inherits a lock on this file,
//! and the file contains the ID of its system.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read as _},
    os::{
        fd::OwnedFd,
        unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::passthrough::pci_arguments;
use acp_io_rpc::Client;
use acp_wire_api::framework::SpawnUnitRequest;
use acp_wire_model::{Kind, device::DeviceClass, system::SystemSpec};
use rustix::fs::{FlockOperation, flock};
use tokio::sync::Mutex;

use crate::{
    host::passthrough::{
        bind, mapping_of, scan, summary,
        sysfs::{self, HostDevice},
    },
    names::{incomplete, name_of},
};

/// Pinned memory needs page tables for QEMU, KVM and the IOMMU. With small pages, each takes 1/512 of it.
const PAGE_TABLES_DIVISOR: u64 = 128;

/// Held while a lock file is locked or deleted, so that no guest gets a lock on a deleted file.
static LOCKING: Mutex<()> = Mutex::const_new(());

/// The PCI devices that this node has taken from its host.
#[derive(Debug)]
pub(crate) struct PciDevices<'a> {
    client: &'a Client,
    directory: PathBuf,
}

impl<'a> PciDevices<'a> {
    pub(crate) fn new(client: &'a Client, state: &Path) -> Self {
        Self { client, directory: state.join("devices") }
    }

    /// Takes a device from the host, unless that was done before.
    pub(crate) async fn take(&self, device: &HostDevice) -> Result<(), Failure> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory).map_err(unrecorded)?;
        let path = self.directory.join(device.name());
        File::options().append(true).create(true).mode(0o600).open(path).map_err(unrecorded)?;
        if !device.is_bound() {
            tracing::info!(device = device.name(), "taking a device from the host");
            bind::run(self.client, bind::TAKE, device.name()).await?;
        }
        Ok(())
    }

    /// Returns the devices to the host that are in no mapping and that no guest uses.
    pub(crate) async fn return_others(&self, is_mapped: impl Fn(&str) -> bool) -> Result<(), Failure> {
        let mut result = Ok(());
        for path in sysfs::entries(&self.directory).filter(|path| !is_mapped(&sysfs::file_name(path))) {
            let (_locking, device) = (LOCKING.lock().await, sysfs::file_name(&path));
            if try_lock(&path)?.is_some() {
                tracing::info!(device, "returning a device to the host");
                let returned = bind::run(self.client, bind::RETURN, &device).await;
                let returned = returned.and_then(|_none| fs::remove_file(&path).map_err(unrecorded));
                result = result.and(returned.map_err(|failure| failure.context(format!("cannot return {device}"))));
            }
        }
        result
    }

    /// Adds a free device for each PCI device of a system to the request for its QEMU. Returns the locks that it inherits.
    pub(crate) async fn lend(
        &self,
        node: &Name,
        system: Uid,
        spec: &SystemSpec,
        request: &mut SpawnUnitRequest,
    ) -> Result<Vec<OwnedFd>, Failure> {
        let mut wanted: Vec<_> = spec.devices_of(DeviceClass::Pci).0.into_iter().collect();
        wanted.sort_by_key(|(_name, spec)| spec.slot);
        let (present, mut locks, mut slots) = (scan().await?, Vec::new(), Vec::new());
        // Two systems that start at once must not each get only some of their devices.
        let _locking = LOCKING.lock().await;
        for (name, spec) in wanted {
            let (mapping, slot) =
                (mapping_of(self.client, &name, &spec).await?, spec.slot.ok_or_else(|| incomplete(&name))?);
            let (device, lock) = self.first_free(&present, mapping.spec.on(node), system).await.map_err(|reason| {
                Failure::new(
                    Code::ResourceExhausted,
                    format!("mapping {} has no free device on {node}: {reason}", mapping.name),
                )
            })?;
            request.devices.push(device.node.clone());
            request.fds.push(format!("device{}", slot.get()));
            locks.push(lock.into());
            slots.push((slot.get(), device.addresses()));
        }
        request.limits.memory_bytes.iter_mut().for_each(|limit| *limit += *limit / PAGE_TABLES_DIVISOR);
        request.arguments.extend(pci_arguments(&slots));
        Ok(locks)
    }

    /// Locks the first device that works and is free. Those that the system has used last come first.
    async fn first_free<'d>(
        &self,
        present: &'d [HostDevice],
        names: &[String],
        system: Uid,
    ) -> Result<(&'d HostDevice, File), String> {
        let mut found: Vec<_> = names.iter().map(|name| (name, sysfs::find(present, name))).collect();
        found.sort_by_cached_key(|(_name, device)| {
            !device.as_ref().is_ok_and(|device| self.last_user(device) == system.to_string())
        });
        let mut problems = Vec::new();
        for (name, device) in found {
            match device {
                Ok(device) => match self.lock(device, system).await {
                    Ok(lock) => return Ok((device, lock)),
                    Err(failure) => problems.push(format!("{name}: {}", failure.message)),
                },
                Err(reason) => problems.push(format!("{name}: {reason}")),
            }
        }
        Err(summary(&problems))
    }

    async fn lock(&self, device: &HostDevice, system: Uid) -> Result<File, Failure> {
        self.take(device).await?;
        let path = self.directory.join(device.name());
        let Some(lock) = try_lock(&path)? else {
            return Err(Failure::precondition(match self.last_user(device).parse() {
                Ok(user) => format!("system {} uses it", name_of(self.client, Kind::System, &user).await),
                Err(_unknown) => "another system uses it".to_owned(),
            }));
        };
        if !device.functions.iter().all(|function| responds(function)) {
            return Err(Failure::precondition("it does not respond; reboot the host"));
        }
        fs::write(path, system.to_string()).map_err(unrecorded)?;
        Ok(lock)
    }

    fn last_user(&self, device: &HostDevice) -> String {
        sysfs::text(&self.directory.join(device.name()))
    }
}

fn try_lock(path: &Path) -> Result<Option<File>, Failure> {
    let file = File::open(path).map_err(unrecorded)?;
    Ok(flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok().then_some(file))
}

/// Returns whether a function answers on the bus. After a failed reset, its configuration reads as all ones.
fn responds(function: &Path) -> bool {
    let mut header = [0; 12];
    let read = File::open(function.join("config")).and_then(|mut file| file.read_exact(&mut header));
    read.is_ok() && header != [0xff; 12]
}

fn unrecorded(error: impl Into<io::Error>) -> Failure {
    Failure::unavailable(format!("cannot use the lock file of a device: {}", error.into()))
}
