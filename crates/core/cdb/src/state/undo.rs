//! Undo of log entries.
//!
//! **Invariant**: undoing an entry restores exactly the fields that the entry changed. It is rejected if any of them
//! was changed later, so an undo never reverts a later change.

use acp_base::{Code, Name, Uid};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::{Action, Entry},
    notes::with_notes,
    section::SECTIONS,
};
use serde_json::{Map, Value};

use super::State;
use crate::{DescribedEntry, refusal::Refusal};

impl State {
    /// Returns the action that undoes an entry. `described` comes from [`Self::replay`]; `self` is the current state.
    ///
    /// # Errors
    /// `Conflict` if the same fields were changed later, `FailedPrecondition` if the entry cannot be undone.
    pub fn undo(&self, entry: &Entry, described: &DescribedEntry) -> Result<Action, Refusal> {
        match &entry.action {
            Action::Create { kind, uid, .. } => self.undo_create(entry.index, *kind, *uid),
            Action::Update { kind, patch, .. } if is_progress(*kind, patch) => Err(Refusal::precondition(format!(
                "entry {} cannot be undone: it records the progress of an alarm, an upgrade or a maintenance",
                entry.index
            ))),
            Action::Update { runtime: Some(_), .. } | Action::Power { .. } => Err(Refusal::precondition(format!(
                "entry {} cannot be undone: it records a start, a stop, or a step of an operation",
                entry.index
            ))),
            Action::Update { kind, uid, .. } => self.undo_update(entry, *kind, *uid, described),
            Action::Rename { kind, uid, name } => self.undo_rename(entry.index, *kind, *uid, name, described),
            Action::Delete { kind, .. } => Err(Refusal::precondition(format!(
                "entry {} deleted the {kind}, and its uid cannot be used again: create a new object with the spec \
                 that it had at index {}",
                entry.index,
                entry.index - 1
            ))),
            Action::Deletion { kind, uid, volume, change } => {
                let change = match change {
                    DeletionChange::Protect => DeletionChange::Unprotect,
                    DeletionChange::Unprotect => DeletionChange::Protect,
                    DeletionChange::Trash => DeletionChange::Untrash { name: None, reassign: false },
                    DeletionChange::Untrash { .. } => DeletionChange::Trash,
                    DeletionChange::Purge { .. } | DeletionChange::Forget => {
                        return Err(Refusal::precondition(format!(
                            "entry {} cannot be undone: it has purged data",
                            entry.index
                        )));
                    }
                };
                Ok(Action::Deletion { kind: *kind, uid: *uid, volume: volume.clone(), change })
            }
            Action::Batch { .. } => match described.parts.as_slice() {
                // The undo of a creation deletes the object, and only the plan of `acpctl undo` shows that for a batch.
                [(action, part)] if !matches!(action, Action::Create { .. }) => {
                    self.undo(&Entry { action: action.clone(), ..entry.clone() }, part)
                }
                _ => Err(Refusal::precondition(format!(
                    "entry {} has several changes, or creates an object; to reverse it: acpctl undo --help",
                    entry.index
                ))),
            },
            Action::Move { system, from, .. } => {
                let name =
                    |uid, unknown: &str| self.get(uid).map_or_else(|| unknown.to_owned(), |it| it.name.to_string());
                Err(Refusal::precondition(format!(
                    "entry {} moved {} with its disks; to move it back: acpctl system move {} {}",
                    entry.index,
                    self.describe(*system),
                    name(*system, "NAME"),
                    name(*from, "NODE")
                )))
            }
            _ => Err(Refusal::precondition(format!(
                "entry {} cannot be undone: it changed no declared object",
                entry.index
            ))),
        }
    }

    /// Makes all checks of an undo that only need the log.
    pub fn check_undo(&self, entry: &Entry, described: &DescribedEntry) -> Result<(), Refusal> {
        self.preview(&self.undo(entry, described)?).map(drop)
    }

    fn undo_create(&self, index: u64, kind: Kind, uid: Uid) -> Result<Action, Refusal> {
        let record = self.living(kind, uid)?;
        if record.version != index {
            let (object, version) = (self.describe(uid), record.version);
            let message = format!(
                "{object} has been changed since by entry {version}: undo that entry first, or delete the object"
            );
            return Err(Refusal::new(Code::Conflict, message));
        }
        Ok(match kind {
            Kind::System => Action::Deletion { kind, uid, volume: None, change: DeletionChange::Trash },
            _ => Action::Delete { kind, uid },
        })
    }

    fn undo_rename(
        &self,
        index: u64,
        kind: Kind,
        uid: Uid,
        name: &Name,
        described: &DescribedEntry,
    ) -> Result<Action, Refusal> {
        let (record, was) = (self.living(kind, uid)?, described.before.as_ref().ok_or_else(|| too_old(index))?);
        if record.name != *name {
            let message =
                format!("{} has been renamed since entry {index}: undo the renaming first", self.describe(uid));
            return Err(Refusal::new(Code::Conflict, message));
        }
        Ok(Action::Rename { kind, uid, name: was.name.clone() })
    }

    fn undo_update(&self, entry: &Entry, kind: Kind, uid: Uid, described: &DescribedEntry) -> Result<Action, Refusal> {
        let record = self.living(kind, uid)?;
        let nothing = || Refusal::precondition(format!("entry {} changed nothing", entry.index));
        let (then, changed) =
            described.before.as_ref().zip(described.after.as_ref()).ok_or_else(|| too_old(entry.index))?;
        let [then, changed, now] = [then, changed, record].map(|record| with_notes(&record.value));
        let patch = reversal(&then, &changed, &now, "spec");
        let patch = patch.map_err(|path| {
            let object = self.describe(uid);
            Refusal::new(
                Code::Conflict,
                format!("{path} of {object} has been changed since entry {}: undo the later change first", entry.index),
            )
        })?;
        let patch = patch.ok_or_else(nothing)?;
        Ok(Action::Update { kind, uid, patch, runtime: None, if_version: Some(record.version) })
    }
}

fn too_old(index: u64) -> Refusal {
    Refusal::precondition(format!("entry {index} cannot be undone: the spec before it is no longer kept"))
}

/// Whether a change records something that has happened. Reversing it would make a daemon repeat a step, like a reboot.
pub(super) fn is_progress(kind: Kind, patch: &Value) -> bool {
    matches!(kind, Kind::Alarm | Kind::Upgrade) || (kind == Kind::Node && patch.get("maintenance").is_some())
}

/// Returns the merge patch for `now` that reverts the difference between `before` and `after`, or `None` if they are
/// equal.
///
/// # Errors
/// The path of the first difference that was changed again in `now`.
pub(super) fn reversal(before: &Value, after: &Value, now: &Value, path: &str) -> Result<Option<Value>, String> {
    if before == after {
        return Ok(None);
    }
    let (empty, is_section) =
        (Value::Object(Map::new()), path.strip_prefix("spec.").is_some_and(|path| SECTIONS.contains(&path)));
    let parts = [before, after, now].map(|value| if is_section && value.is_null() { &empty } else { value });
    let [Value::Object(old), Value::Object(new), Value::Object(current)] = parts else {
        return if after == now { Ok(Some(before.clone())) } else { Err(path.to_owned()) };
    };
    let mut patch = Map::new();
    for key in old.keys().chain(new.keys().filter(|key| !old.contains_key(*key))) {
        let [old, new, current] = [old, new, current].map(|map| map.get(key).unwrap_or(&Value::Null));
        if let Some(value) = reversal(old, new, current, &format!("{path}.{key}"))? {
            patch.insert(key.clone(), value);
        }
    }
    Ok(Some(Value::Object(patch)))
}
