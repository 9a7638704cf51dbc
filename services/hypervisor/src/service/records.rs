//! Changes of a system's record by operations in progress. After a restart, the operations are continued or undone from
//! the record.
//!
//! **Invariant**: only the owner task writes records, and an operation continues only after its change is durable.

use acp_base::{Failure, Uid};
use acp_wire_model::system::PowerIntent;

use super::Owner;
use crate::port::Change;

impl Owner {
    pub(super) fn persist_change(&mut self, uid: Uid, change: Change) -> Result<(), Failure> {
        let gone = || Failure::not_found("the system was deleted");
        let entry = match (self.entries.get_mut(&uid), &change) {
            (None, Change::Comes(record)) => return self.store.save(record),
            (Some(entry), Change::Comes(_)) => {
                let text = format!("data of an earlier migration of {} is still being removed: try again", entry.name);
                return Err(Failure::precondition(text));
            }
            (Some(entry), Change::Replica(node, exists)) if entry.replicas.contains(node) == *exists => return Ok(()),
            (Some(entry), Change::MovesDisk { min_version, .. }) if entry.version < *min_version => {
                return Err(Failure::unavailable("this node does not have the new spec yet"));
            }
            (entry, _) => entry.ok_or_else(gone)?,
        };
        let before = (entry.leaves.clone(), entry.reverts.clone(), entry.starts_again, entry.replicas.clone());
        let moved_before = entry.moves_disk.clone();
        match change {
            Change::MovesDisk { record, .. } => entry.moves_disk = record,
            Change::Leaves(leaves) => entry.leaves = Some(leaves),
            Change::Reverts(snapshot) => entry.reverts = snapshot,
            Change::StopsToRevert(begins) => {
                entry.starts_again = begins && entry.system.durable().power == PowerIntent::On;
            }
            Change::Replica(node, true) => entry.replicas.push(node),
            Change::Replica(node, false) => entry.replicas.retain(|other| *other != node),
            Change::Comes(_) => {}
        }
        let saved = self.store.save(&entry.record(&entry.system));
        if saved.is_err() {
            (entry.leaves, entry.reverts, entry.starts_again, entry.replicas) = before;
            entry.moves_disk = moved_before;
            // The file may contain the failed change already, and the service would continue from it after a restart.
            self.save_now(uid);
        }
        saved
    }
}
