//! Handler that returns the identity, position and object counts of this replica.

use std::sync::Arc;

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::{Spec, State};
use acp_io_daemon::Call;
use acp_wire_api::cluster::{GetStatus, Status};

use super::App;
use crate::error::read_failure;

pub(super) async fn status(app: Arc<App>, call: Call<GetStatus>) -> Result<Status, Failure> {
    let standing = app.database.standing().await?;
    let told = app.following.status();
    let (Some(cluster), Some(epoch)) = (standing.cluster, standing.epoch) else {
        let reason = if standing.stalled.is_empty() { told.degraded } else { standing.stalled };
        return Err(Failure::unavailable(format!("this replica has no cluster log yet: {reason}")));
    };
    let (node_uid, node) = {
        let peers = app.peers.borrow();
        (peers.node, peers.here.clone())
    };
    let heard = told.heard.map(|heard| u64::try_from(heard.elapsed().as_millis()).unwrap_or(u64::MAX));
    let anchor = app.store.anchor().await.map_err(|error| read_failure(&error))?.index;
    // Clients list the events after the anchor, and take a gap for an error.
    let archived = app.archive.visible(&call.caller).await?.filter(|archived| archived.last == anchor);
    Ok(Status {
        cluster,
        node_uid,
        node,
        epoch: epoch.to_string(),
        index: standing.index,
        hash: standing.hash,
        objects: wide(standing.objects),
        slots: wide(standing.slots),
        watches: wide(app.shares.watches()),
        store_bytes: app.store.bytes(),
        stalled: standing.stalled,
        source: told.source.map(|source| source.to_string()).unwrap_or_default(),
        contact_age_ms: heard,
        degraded: told.degraded,
        feature_level: standing.feature_level,
        anchor: archived.map_or(anchor, |archived| archived.first.saturating_sub(1)),
        learner: app.database.look(move |state| learner(state, node_uid)).await?,
    })
}

/// Returns the other node that could take over from this one.
fn learner(state: &State, here: Uid) -> Option<Name> {
    let mut others = state.members().controllers().filter(|(uid, _)| *uid != here && state.is_controller(here));
    let (uid, member) = others.find(|(_, member)| member.learner)?;
    let is_shut_down =
        state.get(uid).is_some_and(|node| matches!(&node.spec, Spec::Node(spec) if spec.is_going_down()));
    (!is_shut_down).then(|| member.name.clone())
}

fn wide(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
