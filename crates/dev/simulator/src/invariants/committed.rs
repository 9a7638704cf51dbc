//! Committed entries never change.

use std::sync::Arc;

use crate::{raft::Item, world::World};

/// The longest committed log that any node has reported.
#[derive(Debug, Default)]
pub(super) struct CommittedLog(Vec<Arc<Item>>);

impl CommittedLog {
    pub(super) fn look(&mut self, world: &World) -> Result<(), String> {
        for (node, voter) in world.voters.iter().enumerate() {
            let own = voter.log.get(..voter.committed).ok_or_else(|| format!("{node} has lost committed entries"))?;
            let both = own.len().min(self.0.len());
            // Compare backwards until both logs share their memory. Everything before that was compared earlier.
            let newer = own[..both].iter().zip(&self.0).rev().take_while(|(one, other)| !Arc::ptr_eq(one, other));
            if let Some((one, other)) = newer.into_iter().find(|(one, other)| one != other) {
                return Err(format!("{node} has {one:?} in place of the committed {other:?}"));
            }
            if own.len() > both {
                self.0 = own.to_vec();
            }
        }
        Ok(())
    }
}
