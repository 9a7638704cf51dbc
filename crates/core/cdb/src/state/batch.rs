//! The entry `Batch`, which changes several objects.
//!
//! **Invariant**: it makes all its changes or none, and watchers see only the result.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::{Code, Uid};
use acp_wire_model::{Kind, entry::Action};

use super::{Effect, EntryEffects, Record, State};
use crate::Refusal;

/// Whether the spec is all that an object of this kind has, so that it can come back after a deletion.
pub(super) const fn can_return(kind: Kind) -> bool {
    matches!(kind, Kind::Firewall | Kind::Network | Kind::Ingress | Kind::Schedule | Kind::Manifest)
}

impl State {
    /// Makes one change of a batch. Returns the IDs of the objects that it concerns.
    ///
    /// # Errors
    /// The refusal of the change. Nothing has changed then.
    pub fn apply_part(&mut self, action: Action, by: &str) -> Result<Vec<Uid>, Refusal> {
        let returns = match &action {
            Action::Create { kind, uid, .. } => Some(*uid).filter(|uid| can_return(*kind) && self.is_ended(*uid)),
            Action::Update { .. } | Action::Rename { .. } | Action::Delete { .. } | Action::Deletion { .. } => None,
            _ => return Err(Refusal::invalid("a batch can only create, change and delete objects")),
        };
        self.header.departed.extend(returns);
        let effects = self.act_on(action, by, None);
        self.header.departed.retain(|uid| Some(*uid) != returns);
        Ok(effects?.changes.iter().map(|(_effect, record)| record.uid).collect())
    }

    /// Applies the entry.
    pub(super) fn batch(
        &mut self,
        actions: Vec<Action>,
        versions: &[(Uid, u64)],
        by: &str,
    ) -> Result<EntryEffects, Refusal> {
        if versions.iter().any(|(uid, version)| self.get(*uid).is_none_or(|record| record.version != *version)) {
            return Err(Refusal::new(Code::Conflict, "one of the objects was changed meanwhile, so nothing was done"));
        }
        let (mut next, mut changed) = (self.clone(), BTreeMap::<Uid, Option<Arc<Record>>>::new());
        for action in actions {
            changed.extend(next.apply_part(action, by)?.into_iter().map(|uid| (uid, self.get(uid).cloned())));
        }
        let result = |(uid, old): (Uid, Option<Arc<Record>>)| match next.get(uid) {
            Some(new) => Some((Effect::Put, Arc::clone(new))),
            None => Some((Effect::Delete, old?)),
        };
        let changes = changed.into_iter().filter_map(result).collect();
        *self = next;
        Ok(EntryEffects { changes })
    }
}
