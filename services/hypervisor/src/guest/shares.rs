//! Shares: directories that several guests can use. A separate server process provides each share to each guest, and
//! ends with the guest's QEMU.
//!
//! The storage service opens the directories, and the unit template restricts what the server can access on the host.

use std::os::{fd::OwnedFd, unix::net::UnixStream};

use acp_base::{Failure, Name, Uid};
use acp_core_system::command_line;
use acp_io_rpc::{Client, Unit};
use acp_wire_api::{
    framework::SpawnUnitRequest,
    storage::{OpenShare, ShareRequest},
};
use acp_wire_model::{
    share::HostPath,
    system::{SharedSpec, SystemSpec},
};

/// Unit template of a share's server.
const SHARE: &str = "share";

/// Names of the server's descriptor for the directory, with write access and without.
const FD_DIRECTORY: &str = "directory";
const FD_DIRECTORY_TO_READ: &str = "directory-to-read";

/// Directory of a container's disk with its files.
const DISK_FILES: &str = "files";

/// Returns the instance name of the server for the share at this slot.
fn instance(system: Uid, slot: u32) -> String {
    format!("{}-{slot}", system.simple())
}

/// Starts the server of a share. Returns the connection to it, and the name under which QEMU inherits the connection.
pub(crate) async fn serve(
    client: &Client,
    system: Uid,
    name: &Name,
    share: &SharedSpec,
) -> Result<(String, OwnedFd), Failure> {
    let slot = share.slot.ok_or_else(|| Failure::internal("the spec of the share is incomplete"))?;
    let request = ShareRequest { share: name.clone() };
    let (opened, directory) = client.service("storage").call_fds::<OpenShare>(request, Vec::new()).await?;
    let (unit, instance) = (unit(client, system, slot.get()), instance(system, slot.get()));
    // The server of an earlier run has ended, but its unit may still exist.
    unit.remove().await?;
    let read_only = share.read_only || opened.read_only || opened.host_path.is_some();
    let fds =
        directory.iter().map(|_fd| if read_only { FD_DIRECTORY_TO_READ } else { FD_DIRECTORY }.to_owned()).collect();
    let host_paths = opened.host_path.map(|path| HostPath { read_only, ..path }).into_iter().collect();
    let parameters = SpawnUnitRequest { fds, host_paths, ..SpawnUnitRequest::default() };
    unit.spawn_fds(parameters, directory).await.map_err(|failure| {
        let text = format!("{}; if virtiofsd is missing: apt install virtiofsd", failure.message);
        Failure { message: text, ..failure }
    })?;
    let connected = UnixStream::connect(client.run_dir().join(SHARE).join(format!("{instance}.sock")));
    let connection = connected.map_err(|error| Failure::unavailable(format!("its server does not answer: {error}")))?;
    Ok((command_line::share_fd(slot.get()), connection.into()))
}

/// The shares of a container, and the files of the host that it reads.
#[derive(Debug, Default)]
pub(crate) struct ContainerShares {
    /// Shares of pools, and whether nobody may write to them.
    pub(crate) of_pools: Vec<(Name, bool)>,
    pub(crate) fds: Vec<OwnedFd>,
    pub(crate) host_paths: Vec<HostPath>,
    /// The mount point of each path of the host, and whether it is read-only.
    pub(crate) host_mounts: Vec<(String, bool)>,
}

/// Opens the shares of a container. The subpaths of volumes in the spec then begin at the top of their file systems.
pub(crate) async fn open_for_container(client: &Client, spec: &mut SystemSpec) -> Result<ContainerShares, Failure> {
    let mut all = ContainerShares::default();
    for (name, share) in &mut spec.shares.0 {
        let opened =
            client.service("storage").call_fds::<OpenShare>(ShareRequest { share: name.clone() }, Vec::new()).await;
        let (opened, fds) = opened.map_err(|failure| failure.context("a share cannot be opened"))?;
        let subpaths = share.also.0.values_mut().map(|mount| &mut mount.subpath).chain([&mut share.subpath]);
        for subpath in subpaths.filter(|_| opened.is_volume) {
            *subpath =
                Some(subpath.take().map_or_else(|| DISK_FILES.to_owned(), |below| format!("{DISK_FILES}/{below}")));
        }
        let Some(granted) = opened.host_path else {
            all.of_pools.push((name.clone(), opened.read_only));
            all.fds.extend(fds);
            continue;
        };
        for mount in share.mounts() {
            let read_only = mount.read_only || granted.read_only;
            all.host_paths.push(HostPath { subpath: mount.subpath.unwrap_or_default(), read_only, ..granted.clone() });
            all.host_mounts.push((mount.mount, read_only));
        }
    }
    // Programs work without them, and Debian 13 has no /etc/timezone.
    for (inside, path) in spec.container.host_files.iter().filter(|(_inside, path)| std::path::Path::new(path).exists())
    {
        all.host_paths.push(HostPath { path: path.clone(), read_only: true, ..HostPath::default() });
        all.host_mounts.push((inside.clone(), true));
    }
    Ok(all)
}

/// Removes the servers of all shares of a system whose QEMU has ended.
pub(crate) async fn remove_all(client: &Client, system: Uid, spec: &SystemSpec) -> Result<(), Failure> {
    for slot in spec.shares.0.values().filter_map(|share| share.slot) {
        unit(client, system, slot.get()).remove().await?;
    }
    Ok(())
}

fn unit(client: &Client, system: Uid, slot: u32) -> Unit {
    Unit::new(client, SHARE, instance(system, slot))
}
