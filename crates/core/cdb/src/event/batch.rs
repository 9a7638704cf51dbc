//! Describes the entry `Batch` by its changes, so that the history of each object has them.

use acp_base::listed;
use acp_wire_api::cluster::EventObject;
use acp_wire_model::{Kind, entry::Action};

use super::{DescribedEntry, FIELDS_MAX};
use crate::{Spec, State};

/// Maximum number of changes that the text of a batch describes.
const CHANGES_MAX: usize = 8;

impl State {
    /// Describes the changes of a batch, each in the state that the earlier ones leave. The record that a proposal was approved
    /// is none of them.
    pub(super) fn describe_parts(&self, actions: &[Action]) -> Vec<(Action, DescribedEntry)> {
        let mut state = self.clone();
        let describe = |action: &Action| {
            let mut described = state.describe_action(action);
            if state.apply_part(action.clone(), "").is_ok() {
                described.complete(&state);
            }
            (action.clone(), described)
        };
        actions.iter().filter(|action| self.proposer(action).is_none()).map(describe).collect()
    }

    /// Returns the name of the key whose proposal this part of a batch approves.
    pub(crate) fn proposer(&self, action: &Action) -> Option<&str> {
        let Action::Update { kind: Kind::Proposal, uid, .. } = action else { return None };
        if let Spec::Proposal(spec) = &self.get(*uid)?.spec { Some(&spec.key) } else { None }
    }

    /// Describes a batch with these actions, which reverses the entries `undoes`.
    pub(super) fn describe_batch(&self, batch: &Action, actions: &[Action], undoes: &[u64]) -> DescribedEntry {
        let origin = match actions.iter().find_map(|action| self.proposer(action)) {
            Some(key) => format!("approved a proposal of key {key}"),
            None if undoes.is_empty() => "approved a proposal".to_owned(),
            None => format!("undid the events {}", listed(undoes, FIELDS_MAX)),
        };
        DescribedEntry::of_parts(&origin, self.describe_parts(actions), self.names_in(batch))
    }
}

impl DescribedEntry {
    fn of_parts(origin: &str, parts: Vec<(Action, Self)>, names: Vec<(Kind, String)>) -> Self {
        let mut changes: Vec<String> =
            parts.iter().take(CHANGES_MAX).map(|(_action, part)| part.text.clone()).collect();
        changes.extend((parts.len() > CHANGES_MAX).then(|| format!("and {} more", parts.len() - CHANGES_MAX)));
        let text = if changes.is_empty() { origin.to_owned() } else { format!("{origin}: {}", changes.join("; ")) };
        let described = Self { text, object: None, names, before: None, after: None, parts };
        let only = <[EventObject; 1]>::try_from(described.objects()).ok();
        Self { object: only.map(|[object]| object), ..described }
    }

    /// Returns a batch with only the changes that a caller can see, and its description; `None` if there are no such changes.
    pub fn excerpt(&self, is_visible: impl Fn(&Self) -> bool) -> Option<(Action, Self)> {
        let parts: Vec<_> = self.parts.iter().filter(|(_action, part)| is_visible(part)).cloned().collect();
        let actions: Vec<Action> = parts.iter().map(|(action, _part)| action.clone()).collect();
        let names = parts.iter().flat_map(|(_action, part)| part.names.clone()).collect();
        (!parts.is_empty()).then(|| {
            let batch = Action::Batch { actions, versions: Vec::new(), undoes: Vec::new() };
            (batch, Self::of_parts("in an undo or an approved proposal", parts, names))
        })
    }

    /// Returns the objects that a batch changes, with their names after it. Other entries have none.
    pub fn objects(&self) -> Vec<EventObject> {
        let mut objects: Vec<EventObject> = Vec::new();
        for object in self.parts.iter().filter_map(|(_action, part)| part.object.clone()) {
            objects.retain(|earlier| earlier.uid != object.uid);
            objects.push(object);
        }
        objects
    }
}
