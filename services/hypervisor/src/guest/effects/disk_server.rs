//! The server of a container's layered disks: a QEMU without a machine, with its own monitor. It has the layers open and serves
//! them over NBD to the kernel, which mounts them for the container.
//!
//! **Invariants**: the server starts before its container and ends after it, so it holds the locks of the volumes for as long as
//! the kernel can write. If the server dies, the writes of the container fail until the hypervisor ends the container.

use std::{
    os::{
        fd::OwnedFd,
        unix::net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
};

use acp_base::{Code, Failure, Uid};
use acp_core_system::{
    UnitObservation,
    command_line::{Accelerator, Disk, LayerIo},
    migrate,
};
use acp_io_rpc::{Client, ServiceClient, Unit};
use acp_wire_api::{
    Empty,
    framework::SpawnUnitRequest,
    vmm::{Apply, ApplyRequest, Quit},
};
use acp_wire_model::{image::DiskFormat, unit::DISK_SERVER_SUFFIX};

use crate::{
    guest::{
        effects::{BUTTON_DEADLINE, Parts, StepContext},
        observe::sight_of,
        opening::OpenDisk,
    },
    names::{CONTAINER, QEMU, VMM},
};

/// Number of digits of a system's ID in the name of its socket. The path of a socket must be short.
const SOCKET_DIGITS: usize = 12;

/// Returns the instance name of both units.
pub(crate) fn instance(system: Uid) -> String {
    format!("{}{DISK_SERVER_SUFFIX}", system.simple())
}

/// Returns the system if this unit is the QEMU that serves its disks.
pub(crate) fn system_of(unit: &str) -> Option<Uid> {
    unit.strip_prefix(QEMU)?.strip_prefix('@')?.strip_suffix(DISK_SERVER_SUFFIX)?.parse().ok()
}

/// Returns the path of the socket at which a system's QEMU accepts connections for its disks. Only this service can access
/// the directory.
pub(crate) fn socket(state: &Path, system: Uid) -> PathBuf {
    state.join(format!("{}.sock", system.tail(SOCKET_DIGITS)))
}

pub(crate) fn listen(path: &Path) -> Result<OwnedFd, Failure> {
    if path.exists() {
        std::fs::remove_file(path).map_err(|error| Failure::unavailable(format!("{}: {error}", path.display())))?;
    }
    let bound = UnixListener::bind(path);
    bound.map(Into::into).map_err(|error| Failure::unavailable(format!("cannot listen at {}: {error}", path.display())))
}

impl StepContext {
    /// Returns the disks of a container with one descriptor each. For layered disks, starts their server, and replaces their layers
    /// by connections to it.
    pub(crate) async fn mountable(&self, disks: Vec<OpenDisk>) -> Result<Vec<OpenDisk>, Failure> {
        let is_served = |open: &OpenDisk| {
            self.system.spec.container.layered_disks
                && open.disk.layers.first().is_some_and(|top| top.format != DiskFormat::Oci)
        };
        let (served, mut disks): (Vec<_>, Vec<_>) = disks.into_iter().partition(is_served);
        for file in disks
            .iter()
            .filter(|open| open.disk.layers.iter().any(|layer| layer.io == LayerIo::Direct))
            .flat_map(|open| &open.fds)
        {
            // With direct I/O, a loop device has the sector size of the pool, which may not suit the file system on it.
            let cached = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::empty());
            cached
                .map_err(|errno| Failure::unavailable(format!("cannot turn on the page cache for a disk: {errno}")))?;
        }
        if served.is_empty() {
            return Ok(disks);
        }
        let described: Vec<Disk> = served.iter().map(|open| open.disk.clone()).collect();
        let slots: Vec<u32> = described.iter().map(|disk| disk.slot).collect();
        let server =
            self.qemu_request(Parts { accelerator: Accelerator::Tcg, disks: served, nics: Vec::new() }, &[]).await?;
        let connections = start(&self.client, &self.state, self.system.uid, server, &slots).await?;
        let connected = |(disk, connection)| OpenDisk { disk, fds: vec![connection], bases: Vec::new() };
        disks.extend(described.into_iter().zip(connections).map(connected));
        Ok(disks)
    }
}

/// Starts the server with this request for QEMU. Returns a connection for each of the disks in `slots`.
async fn start(
    client: &Client,
    state: &Path,
    system: Uid,
    (request, layers): (SpawnUnitRequest, Vec<OwnedFd>),
    slots: &[u32],
) -> Result<Vec<OwnedFd>, Failure> {
    Unit::new(client, QEMU, instance(system)).spawn_fds(request, layers).await?;
    let path = socket(state, system);
    let (listener, steps) = (listen(&path)?, migrate::open_container_disks(slots));
    monitor(client, system).await?.call_fds::<Apply>(ApplyRequest { steps }, vec![listener]).await?;
    let connections: Result<Vec<_>, _> = slots.iter().map(|_slot| UnixStream::connect(&path).map(Into::into)).collect();
    let connections = connections.and_then(|connections| std::fs::remove_file(&path).map(|()| connections));
    connections.map_err(|error| Failure::unavailable(format!("cannot connect to the server of its disks: {error}")))
}

/// Returns a client for the server's monitor. Starts the monitor if it does not run.
pub(crate) async fn monitor(client: &Client, system: Uid) -> Result<ServiceClient, Failure> {
    let unit = Unit::new(client, VMM, instance(system));
    if sight_of(&unit.ensure(SpawnUnitRequest::default()).await?) != UnitObservation::Alive {
        unit.remove().await?;
        unit.spawn(SpawnUnitRequest::default()).await?;
    }
    Ok(client.instance(VMM, &instance(system)))
}

/// Returns whether a container has a server, and it has ended.
pub(crate) async fn has_ended(client: &Client, system: Uid) -> Result<bool, Failure> {
    match Unit::new(client, QEMU, instance(system)).status().await {
        Ok(status) => Ok(matches!(sight_of(&status), UnitObservation::Ended(_))),
        Err(failure) if failure.code == Code::NotFound => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Kills a container whose server has ended, because all its reads and writes fail. It is restarted like after any crash.
/// Returns whether it was running.
pub(crate) async fn end_container(client: &Client, system: Uid) -> Result<bool, Failure> {
    // The container may have been restarted with a new server since the event.
    if !has_ended(client, system).await? {
        return Ok(false);
    }
    match Unit::new(client, CONTAINER, system.simple()).status().await {
        Ok(status) if status.pid.is_some() => {}
        Err(failure) if failure.code != Code::NotFound => return Err(failure),
        Ok(_) | Err(_) => return Ok(false),
    }
    client.instance(VMM, &system.simple()).deadline(BUTTON_DEADLINE).call::<Quit>(Empty {}).await.map(|_done| true)
}

/// Removes the server of a container whose processes have ended. The last of them has unmounted the disks.
pub(crate) async fn remove(client: &Client, system: Uid) -> Result<(), Failure> {
    // QEMU comes last: it shows a restarted hypervisor that something is left.
    Unit::new(client, VMM, instance(system)).remove().await?;
    Unit::new(client, QEMU, instance(system)).remove().await
}

/// Deletes the stored output of both units.
pub(crate) async fn erase(client: &Client, system: Uid) -> Result<(), Failure> {
    Unit::new(client, VMM, instance(system)).erase().await?;
    Unit::new(client, QEMU, instance(system)).erase().await
}
