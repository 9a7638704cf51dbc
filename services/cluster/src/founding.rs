//! Creates the log at the first start of a node, or when its hub has none.

use std::time::Duration;

use acp_base::Failure;
use acp_core_cdb::Image;
use acp_io_rpc::{Client, persistently};

use crate::{
    cluster_switch::{image_text, own_hub},
    entry_verifier::Position,
    epoch::Epoch,
    identity::Identity,
    service::Handle,
};

/// Pause before the hub is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// Lets this node's hub create a log, and returns its start. Retries until it succeeds.
pub(crate) async fn found(client: &Client, identity: &Identity) -> Position {
    let found = || own_hub::found(client, identity.node, &identity.name, None);
    let founded = persistently(PAUSE, "a cluster created by this node's hub", found).await;
    tracing::info!(cluster = %founded.cluster, node = %identity.name, "this node's hub has created a cluster");
    Position::start(founded.cluster, Epoch::parse(&founded.epoch))
}

/// Gives the replica's state to this node's hub if the hub has no log. Only called if this node is the only controller:
/// otherwise the hub receives the log from the others.
pub(crate) async fn hand_over(client: &Client, identity: &Identity, database: &Handle) -> Result<(), Failure> {
    if own_hub::epoch(client).await?.is_some() {
        return Ok(());
    }
    let image = database.image().await?.ok_or_else(|| Failure::internal("there is no state to hand over"))?;
    let index = image.index();
    let encoded = tokio::task::spawn_blocking(|| Image::encode(image)).await;
    let bytes = encoded.map_err(|error| Failure::internal(error.to_string()))?;
    own_hub::found(client, identity.node, &identity.name, Some(image_text(&bytes)?)).await?;
    tracing::info!(index, "this node's hub had no log and continues with the one of the replica");
    Ok(())
}
