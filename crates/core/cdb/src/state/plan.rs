//! Plans: runs the rules of apply for a list of changes, and discards the result.
//!
//! The state is copied only if a later step needs the result of an earlier one, or for a rename.

use std::{borrow::Cow, sync::Arc};

use acp_base::{Name, Uid};
use acp_wire_api::cluster::{PlanAction, PlanStep};
use acp_wire_model::{Kind, deletion::DeletionChange, entry::Action};
use serde_json::{Value, json};

use super::{Record, State};
use crate::{admit, refusal::Refusal};

/// The result that a change would have.
#[derive(Clone, Debug, PartialEq)]
pub struct Preview {
    /// The change as a log entry.
    pub action: Action,
    /// The object before the change; `None` if it is new.
    pub before: Option<Arc<Record>>,
    /// The object after the change; `None` if it is deleted.
    pub after: Option<Arc<Record>>,
}

impl State {
    /// Returns the results that these changes would have, one after the other.
    ///
    /// # Errors
    /// The position of the first step that would be refused, and the refusal.
    pub fn plan(&self, steps: &[PlanStep]) -> Result<Vec<Preview>, (usize, Refusal)> {
        let mut state = Cow::Borrowed(self);
        let mut previews = Vec::new();
        for (at, step) in steps.iter().enumerate() {
            // No real object has such an ID, because it is not a version 7 UUID.
            let uid = Uid::from_u128(u128::MAX - 2 * at as u128);
            let preview = preview(&mut state, step, uid).map_err(|refusal| (at, refusal))?;
            match (&preview.before, &preview.after) {
                _ if at + 1 == steps.len() || preview.before == preview.after => {}
                (None, Some(after)) if after.kind == Kind::Project => {
                    state.to_mut().open_project(Record::clone(after)).map_err(|refusal| (at, refusal))?;
                }
                (_, Some(after)) => drop(state.to_mut().insert(Record::clone(after))),
                (Some(before), None) => match state.after_deletion(before, &DeletionChange::Trash, "") {
                    // A system in the recycle bin still needs its pools and images.
                    Ok(deleted) if state.trash_keep_ms() > 0 => drop(state.to_mut().insert(deleted)),
                    Ok(_) | Err(_) => state.to_mut().remove(before),
                },
                (None, None) => {}
            }
            previews.push(preview);
        }
        Ok(previews)
    }

    /// Returns the result that an entry would have; `None` if it does not create, change or delete an object.
    ///
    /// # Errors
    /// The refusal of the log.
    pub fn preview(&self, action: &Action) -> Result<Option<Preview>, Refusal> {
        let (before, after) = match action {
            Action::Create { kind, name, uid, spec } => {
                (None, Some(Arc::new(self.created(*kind, name, *uid, spec.clone())?)))
            }
            Action::Update { kind, uid, patch, runtime, if_version } => {
                let (before, after) = self.updated(*kind, *uid, patch, runtime.as_ref(), *if_version)?;
                (Some(before), Some(Arc::new(after)))
            }
            Action::Rename { kind, uid, name } => {
                let mut renamed = self.clone();
                renamed.call(*kind, *uid, name)?;
                (self.get(*uid).cloned(), renamed.get(*uid).cloned())
            }
            Action::Delete { kind, uid } => {
                let before = self.living(*kind, *uid)?;
                self.may_come_or_go(*kind)?;
                admit::release(self, before)?;
                (Some(Arc::clone(before)), None)
            }
            Action::Deletion { kind, uid, volume, change } => {
                let (before, after) = self.deletion_changed(*kind, *uid, volume.as_ref(), change, "")?;
                (Some(before), Some(Arc::new(after)))
            }
            _ => return Ok(None),
        };
        Ok(Some(Preview { action: action.clone(), before, after }))
    }

    /// Previews a new object. A system without a node is tried on each node, because placement needs more than the log.
    fn preview_new(&self, kind: Kind, name: &Name, uid: Uid, spec: Value) -> Result<Preview, Refusal> {
        if kind == Kind::System && spec.is_object() && spec["node"].is_null() {
            let mut refusal = None;
            for node in self.objects(Kind::Node) {
                let mut placed = spec.clone();
                placed["node"] = json!(node.name);
                match self.preview_new(kind, name, uid, placed) {
                    Ok(preview) => return Ok(preview),
                    Err(refused) => refusal = refusal.or(Some(refused)),
                }
            }
            return Err(refusal.unwrap_or_else(|| Refusal::precondition("the cluster has not been created yet")));
        }
        let action = Action::Create { kind, name: name.clone(), uid, spec: spec.clone() };
        let after = self.created(kind, name, uid, spec)?;
        self.shares_no_subnet(&action)?;
        Ok(Preview { action, before: None, after: Some(Arc::new(after)) })
    }

    fn preview_patch(&self, old: &Record, patch: Value, if_version: Option<u64>) -> Result<(Action, Record), Refusal> {
        let (kind, uid) = (old.kind, old.uid);
        let (_old, after) = self.updated(kind, uid, &patch, None, if_version)?;
        let action = Action::Update { kind, uid, patch, runtime: None, if_version };
        self.shares_no_subnet(&action)?;
        Ok((action, after))
    }
}

fn preview(state: &mut Cow<'_, State>, step: &PlanStep, new_uid: Uid) -> Result<Preview, Refusal> {
    let (kind, name) = (step.kind, &step.name);
    let mut spec = step.spec.clone().unwrap_or_else(|| json!({}));
    if step.action == PlanAction::Create {
        return state.preview_new(kind, name, new_uid, spec);
    }
    let before = state.find(kind, name.as_str()).cloned().ok_or_else(|| Refusal::not_found(kind, name.as_str()))?;
    let uid = before.uid;
    let (action, after) = match step.action {
        PlanAction::Rename => {
            let name = step.to.clone().ok_or_else(|| Refusal::invalid("to: give the new name"))?;
            state.to_mut().call(kind, uid, &name)?;
            (Action::Rename { kind, uid, name }, state.get(uid).cloned())
        }
        PlanAction::Delete => {
            state.may_come_or_go(kind)?;
            admit::release(state, &before)?;
            (Action::Delete { kind, uid }, None)
        }
        PlanAction::Create | PlanAction::Replace | PlanAction::Update => {
            state.reveal(kind, uid, &mut spec);
            let patch = if step.action == PlanAction::Update { spec } else { state.replacement(kind, uid, &spec)? };
            let (action, after) = state.preview_patch(&before, patch, step.if_version)?;
            (action, Some(Arc::new(after)))
        }
    };
    Ok(Preview { action, before: Some(before), after })
}
