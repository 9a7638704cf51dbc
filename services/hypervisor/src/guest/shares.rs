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
use acp_wire_model::system::{SharedSpec, SystemSpec};

/// Unit template of a share's server.
const SHARE: &str = "share";

/// Names of the server's descriptor for the directory, with write access and without.
const FD_DIRECTORY: &str = "directory";
const FD_DIRECTORY_TO_READ: &str = "directory-to-read";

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
    let (_empty, directory) = client.service("storage").call_fds::<OpenShare>(request, Vec::new()).await?;
    let (unit, instance) = (unit(client, system, slot.get()), instance(system, slot.get()));
    // The server of an earlier run has ended, but its unit may still exist.
    unit.remove().await?;
    let fds = vec![if share.read_only { FD_DIRECTORY_TO_READ } else { FD_DIRECTORY }.to_owned()];
    let parameters = SpawnUnitRequest { fds, ..SpawnUnitRequest::default() };
    unit.spawn_fds(parameters, directory).await.map_err(|failure| {
        let text = format!("{}; if virtiofsd is missing: apt install virtiofsd", failure.message);
        Failure { message: text, ..failure }
    })?;
    let connected = UnixStream::connect(client.run_dir().join(SHARE).join(format!("{instance}.sock")));
    let connection = connected.map_err(|error| Failure::unavailable(format!("its server does not answer: {error}")))?;
    Ok((command_line::share_fd(slot.get()), connection.into()))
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
