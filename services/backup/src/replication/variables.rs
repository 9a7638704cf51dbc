//! Transfers the UEFI variables of a system to the node with its replica. They contain its boot entries.

use std::{
    fs::File,
    io::{self, Read as _},
    os::fd::OwnedFd,
    pin::Pin,
    time::Duration,
};

use acp_base::{Code, Failure, Uid};
use acp_io_client::{Client, UpgradedStream};
use acp_io_daemon::Call;
use acp_wire_api::{
    Empty,
    backup::ReceiveVariables,
    cluster::{Get, GetRequest},
    hypervisor::{SetVariables, SetVariablesRequest},
    storage::WriteVolumeEnd,
};
use acp_wire_model::{Kind, job::JobError};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use crate::{api::Api, files::in_memory};

/// Maximum size of the variables. Debian's firmware uses half a MiB.
const BYTES_MAX: u32 = 8 << 20;

/// Time limit for the transfer.
const LIMIT: Duration = Duration::from_secs(120);

fn failed(error: impl Into<io::Error>) -> Failure {
    Failure::unavailable(format!("cannot copy the UEFI variables: {}", error.into()))
}

/// Sends the variables to another node.
pub(super) async fn send(there: &Client, system: Uid, variables: OwnedFd) -> Result<(), Failure> {
    let mut bytes = Vec::new();
    File::from(variables).take(BYTES_MAX.into()).read_to_end(&mut bytes).map_err(failed)?;
    let (_empty, mut stream) =
        there.service("backup").upgrade::<ReceiveVariables>(SetVariablesRequest { system }).await?;
    let mut said = Vec::new();
    let sent = async {
        stream.write_u32(u32::try_from(bytes.len()).map_err(io::Error::other)?).await?;
        stream.write_all(&bytes).await?;
        stream.flush().await?;
        stream.take(BYTES_MAX.into()).read_to_end(&mut said).await
    };
    timeout(LIMIT, sent).await.map_err(failed)?.map_err(failed)?;
    WriteVolumeEnd::read(&said)
}

/// Receives the variables from the node of their system.
pub(crate) async fn receive(
    api: Api,
    call: Call<ReceiveVariables>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send), Failure> {
    let request = GetRequest { here: Some(true), ..GetRequest::of(Kind::System, call.request.system) };
    let node = api.service("cluster").call::<Get>(request).await?.node;
    if node.is_none() || node != call.caller.node() {
        return Err(Failure::new(Code::PermissionDenied, "only the node of a system may change its replica"));
    }
    let rest = move |mut stream: UpgradedStream| -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            let error = store(&api, call.request, &mut stream).await.err().map(|failure| JobError::from(&failure));
            let said = serde_json::to_vec(&WriteVolumeEnd { error }).unwrap_or_default();
            // The sender notices a missing confirmation.
            drop(timeout(LIMIT, async { stream.write_all(&said).await.and(stream.shutdown().await) }).await);
        })
    };
    Ok((Empty {}, rest))
}

async fn store(api: &Api, request: SetVariablesRequest, stream: &mut UpgradedStream) -> Result<(), Failure> {
    let read = async {
        let length =
            Some(stream.read_u32().await?).filter(|length| *length <= BYTES_MAX).ok_or(io::ErrorKind::FileTooLarge)?;
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        stream.read_exact(&mut bytes).await.map(|_count| bytes)
    };
    let bytes = timeout(LIMIT, read).await.map_err(failed)?.map_err(failed)?;
    let file = in_memory("variables", &bytes).map_err(failed)?;
    api.service("hypervisor").call_fds::<SetVariables>(request, vec![file]).await.map(drop)
}
