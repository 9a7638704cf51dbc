//! Calls to this node's own hub.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    hub::{Bootstrap, BootstrapReply, BootstrapRequest, GetQuorum, Retire},
};

use crate::epoch::Epoch;

/// Time limit for calls in which the hub opens a log and becomes its leader.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Time limit for the hub to report whether it has a log.
const STATUS_MAX: Duration = Duration::from_secs(2);

/// Returns the epoch of the log that this node's hub takes part in, if there is one.
pub(crate) async fn epoch(client: &Client) -> Result<Option<String>, Failure> {
    match client.own("hub").deadline(STATUS_MAX).call::<GetQuorum>(Empty {}).await {
        Ok(quorum) => Ok(Some(quorum.epoch).filter(|epoch| !epoch.is_empty())),
        Err(failure) if failure.code == Code::FailedPrecondition => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Starts a log, empty or with the state of an image.
pub(crate) async fn found(
    client: &Client,
    node: Uid,
    name: &Name,
    image: Option<String>,
) -> Result<BootstrapReply, Failure> {
    let request = BootstrapRequest { node, name: name.clone(), image };
    client.own("hub").deadline(ANSWER_MAX).call::<Bootstrap>(request).await
}

/// Starts a log of this epoch with an image, and replaces any other log.
pub(super) async fn begin(
    client: &Client,
    node: Uid,
    name: &Name,
    image: String,
    wanted: &Epoch,
) -> Result<(), Failure> {
    if epoch(client).await?.as_deref() == Some(wanted.as_str()) {
        return Ok(());
    }
    // A hub without a log may have been prepared for another one. That preparation has to be deleted, too.
    client.own("hub").deadline(ANSWER_MAX).call::<Retire>(Empty {}).await?;
    found(client, node, name, Some(image)).await.map(drop)
}

/// Lets the hub delete the log of an epoch that the node has left. If the hub takes part in another log now, it keeps
/// that.
pub(super) async fn retire(client: &Client, left: &str) -> Result<(), Failure> {
    if epoch(client).await?.as_deref() == Some(left) {
        client.own("hub").deadline(ANSWER_MAX).call::<Retire>(Empty {}).await?;
    }
    Ok(())
}
