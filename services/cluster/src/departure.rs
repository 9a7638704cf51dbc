//! Detects the log entry that removes this node from its cluster, before the entry is stored or applied.
//!
//! Removing a node also removes its objects. If the replica applied that entry, it would tell the services of this node
//! that everything they run has been deleted. So the replica stops just before the entry and keeps its state. It
//! continues after `LeaveLog`, or after `JoinLog` if the cluster has added the node again.
//!
//! **Invariant**: the state served here never loses this node or its objects because the node was removed.

use acp_base::{Failure, Uid};
use acp_core_cdb::State;
use acp_wire_model::entry::{Action, Entry};

use crate::{entry_verifier::VerifiedEntry, service::Handle};

/// Membership commands that remove a node.
const DEPARTURES: [&str; 2] = ["leave", "remove"];

/// Returns the number of entries before the one that removes this node, or `None` if there is no such entry.
pub(crate) async fn before(database: &Handle, node: Uid, entries: &[VerifiedEntry]) -> Result<Option<usize>, Failure> {
    if !entries.iter().any(may_depart) {
        return Ok(None);
    }
    let (mut state, entries) = (database.look(Clone::clone).await?, entries.to_vec());
    let looked = tokio::task::spawn_blocking(move || {
        let is_here = |state: &State| state.get(node).is_some();
        entries.into_iter().position(|VerifiedEntry { entry, hash, .. }| {
            let was_here = is_here(&state);
            drop(state.follow(entry, hash));
            was_here && !is_here(&state)
        })
    });
    looked.await.map_err(|error| {
        Failure::internal(format!("cannot check whether this node was removed from its cluster: {error}"))
    })
}

/// Returns whether the next state, which is to replace the known one, lacks this node or objects that were removed
/// together with it.
pub(crate) async fn is_in(database: &Handle, node: Uid, next: &State) -> Result<bool, Failure> {
    let cluster = next.identity().map(|identity| identity.cluster);
    let is_here = next.get(node).is_some();
    let known = database.look(move |known| {
        let is_same = known.identity().map(|identity| identity.cluster) == cluster;
        let name = known.get(node).filter(|_| is_same).map(|record| record.name.clone())?;
        Some(known.on_node(&name).map(|record| record.uid).collect::<Vec<_>>())
    });
    Ok(known.await?.is_some_and(|own| !is_here || own.into_iter().any(|uid| next.has_departed(uid))))
}

/// Returns whether an entry can remove a node.
fn may_depart(proven: &VerifiedEntry) -> bool {
    let Ok(Entry { action: Action::Membership { command }, .. }) = &proven.entry else { return false };
    DEPARTURES.iter().any(|kind| command["type"] == *kind)
}
