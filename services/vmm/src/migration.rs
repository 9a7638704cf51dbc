//! Opens the connections of a live migration.
//!
//! For several channels, QEMU needs an address, and takes no descriptors. So it gets a socket in a directory that only the user of this
//! system can enter, and the hypervisor gets the other ends.
//!
//! **Invariant**: no connection of a sending QEMU breaks or stays blocked. If one does, QEMU can wait forever with its guest paused. So when
//! the hypervisor gives up or dies, this process reads the rest of the data and drops it.

use std::{
    io::{self, Read as _},
    os::{fd::OwnedFd, unix::net},
    path::PathBuf,
    time::Duration,
};

use acp_base::Failure;
use acp_wire_api::{Empty, vmm::MigrateRequest};
use serde_json::json;
use tokio::{
    net::{UnixListener, UnixStream},
    time::timeout,
};

use crate::service::Machine;

/// Time limit for QEMU to open all connections.
const CONNECT_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn begin(
    machine: Machine,
    socket: PathBuf,
    request: MigrateRequest,
) -> Result<(Empty, Vec<OwnedFd>), Failure> {
    let failed =
        |error: io::Error| Failure::unavailable(format!("cannot connect with QEMU at {}: {error}", socket.display()));
    // An earlier migration leaves it behind. If it stays, the next step fails.
    drop(std::fs::remove_file(&socket));
    let listener = (!request.is_incoming).then(|| UnixListener::bind(&socket)).transpose().map_err(failed)?;
    let command = if request.is_incoming { "migrate-incoming" } else { "migrate" };
    machine.run(command, json!({ "uri": format!("unix:{}", socket.display()) }), None).await?;
    let open_all = async {
        let mut connections = Vec::new();
        for _ in 0..=request.channels {
            let stream = match &listener {
                Some(listener) => listener.accept().await?.0,
                None => UnixStream::connect(&socket).await?,
            };
            connections.push(stream.into_std()?.into());
        }
        if !request.is_incoming {
            connections.push(drain_later(&connections)?);
        }
        Ok(connections)
    };
    let connections = timeout(CONNECT_MAX, open_all).await.unwrap_or_else(|late| Err(late.into()));
    Ok((Empty {}, connections.map_err(failed)?))
}

/// Returns a pipe. When that is closed, all data of the connections is dropped until QEMU closes them.
fn drain_later(connections: &[OwnedFd]) -> io::Result<OwnedFd> {
    let (closed, guard) = io::pipe()?;
    for connection in connections {
        let (mut closed, mut connection) = (closed.try_clone()?, net::UnixStream::from(connection.try_clone()?));
        std::thread::Builder::new().name("drain".to_owned()).spawn(move || {
            closed.read_to_end(&mut Vec::new())?;
            connection.set_nonblocking(false)?;
            io::copy(&mut connection, &mut io::sink())
        })?;
    }
    Ok(guard.into())
}
