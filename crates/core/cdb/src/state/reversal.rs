//! Reverses all changes of one caller, from the newest to the oldest.
//!
//! **Invariants**: a later change of another caller is never overwritten. No data is deleted: new systems go to the recycle bin, and
//! new images, shares and volumes stay.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::{Action, Entry},
    notes::with_notes,
    ruling::Ruling,
    system::PowerIntent,
};
use serde_json::{Value, json};

use super::{Record, State, batch::can_return, undo};
use crate::{Outcome, Refusal};

/// Beginning of the note that an undoable key has gone into a guest. The name of a snapshot follows.
pub const GUEST_NOTE: &str = "its data may change after snapshot ";

/// A change that the log has accepted: an entry, or a part of a batch.
#[derive(Clone, Debug)]
pub struct PastChange {
    /// Index of the entry.
    pub index: u64,
    /// Time of the entry, in milliseconds since 1970.
    pub time_ms: u64,
    /// The caller, as the entry names it.
    pub actor: String,
    /// The change.
    pub action: Action,
    /// Its object before the change.
    pub before: Option<Arc<Record>>,
    /// Its object afterwards.
    pub after: Option<Arc<Record>>,
    /// The key that has proposed the change, if the caller has only approved it.
    proposer: Option<String>,
    text: String,
    undoes: Arc<[u64]>,
}

/// The changes that reverse those of a caller.
#[derive(Clone, Debug, Default)]
pub struct Reversal {
    /// The parts of the entry `Batch`.
    pub actions: Vec<Action>,
    /// The entries that they reverse.
    pub undoes: BTreeSet<u64>,
    /// The objects that they concern.
    pub objects: BTreeSet<Uid>,
    /// Changes that a later one is in the way of, as sentences.
    pub conflicts: Vec<String>,
    /// Changes that stay, as sentences.
    pub kept: Vec<String>,
    /// Whether systems ran before the caller first started or stopped them.
    pub power: BTreeMap<Uid, bool>,
    /// The snapshots from before the caller first went into systems.
    pub snapshots: BTreeMap<Uid, Name>,
}

/// The opposite of one change.
enum Opposite {
    Action(Action),
    Kept(&'static str),
    Nothing,
}

/// Returns the type and the name of the caller in an actor like `key ci from 192.0.2.7`; `None` for daemons.
pub fn caller_of(actor: &str) -> Option<(&str, &str)> {
    let mut words = actor.split([' ', '@']);
    match (words.next()?, words.next()) {
        ("root", _) | ("key", Some("root")) => Some(("user", "root")),
        (kind @ ("key" | "user"), name) => Some((kind, name?)),
        _ => None,
    }
}

impl PastChange {
    /// Returns the same change as one of the key that has proposed it.
    fn of_proposer(&self) -> Option<Self> {
        Some(Self { actor: format!("key {}", self.proposer.as_ref()?), ..self.clone() })
    }

    /// Returns the system that this change has started or stopped, and whether it runs afterwards.
    fn power(&self) -> Option<(Uid, bool)> {
        match &self.action {
            Action::Note { uid, text, .. } if text == "started" => Some((*uid, true)),
            Action::Note { uid, text, .. } if text == "stopped" || text == "shut down" => Some((*uid, false)),
            Action::Power { system, intent, report: None } if self.before != self.after => {
                Some((*system, *intent == PowerIntent::On))
            }
            _ => None,
        }
    }
}

impl State {
    /// Applies the next entry, and returns its changes. `bytes` are its encoded form.
    pub fn replay_changes(&mut self, entry: &Entry, bytes: &[u8]) -> Vec<PastChange> {
        let proposer = match &entry.action {
            Action::Batch { actions, .. } => actions.iter().find_map(|action| self.proposer(action)).map(str::to_owned),
            _ => None,
        };
        let change =
            |described: crate::DescribedEntry, action: &Action, after: &Self, undoes: &Arc<[u64]>| PastChange {
                index: entry.index,
                time_ms: entry.time.0,
                actor: entry.actor.clone(),
                action: action.clone(),
                after: described.object.and_then(|object| after.get(object.uid).cloned()),
                before: described.before,
                proposer: proposer.clone(),
                text: described.text,
                undoes: Arc::clone(undoes),
            };
        let (mut parts, described) = (Vec::new(), self.describe_action(&entry.action));
        if let Action::Batch { actions, undoes, .. } = &entry.action {
            let (mut state, undoes) = (self.clone(), Arc::from(undoes.as_slice()));
            let mut apply_parts = |state: &mut Self| {
                for action in actions {
                    let described = state.describe_action(action);
                    let applied = state.apply_part(action.clone(), &entry.actor);
                    parts.extend(applied.map(|_uids| change(described, action, state, &undoes)));
                }
            };
            match &entry.ruling {
                Some(Ruling::Accepted(admissions)) => state.following(admissions.clone(), apply_parts),
                Some(Ruling::Refused { .. }) | None => apply_parts(&mut state),
            }
        }
        match self.apply(bytes) {
            Outcome::Done(_) if parts.is_empty() => vec![change(described, &entry.action, self, &Arc::default())],
            Outcome::Done(_) => parts,
            Outcome::Refused(_) | Outcome::Stalled(_) => Vec::new(),
        }
    }

    /// Reverses the changes that `is_own` selects, on this state. `check` refuses what the caller may not do.
    pub fn reverse(
        &mut self,
        changes: &[PastChange],
        is_own: impl Fn(&PastChange) -> bool,
        check: impl Fn(&Self, &Action) -> Result<(), Refusal>,
    ) -> Reversal {
        let is_own = |change: &PastChange| is_own(change) || change.of_proposer().is_some_and(|change| is_own(&change));
        let (mut result, mut undone) = (Reversal::default(), BTreeSet::<u64>::new());
        let (mut changed_by, mut powered_by_others) = (BTreeMap::<Uid, &str>::new(), BTreeSet::new());
        for change in changes.iter().rev() {
            if undone.contains(&change.index) {
                continue;
            }
            undone.extend(change.undoes.iter());
            let object = change.before.as_ref().or(change.after.as_ref()).map(|record| record.uid);
            match (is_own(change), change.power(), &change.action) {
                (false, ..) if caller_of(&change.actor).is_none() => {}
                (false, Some((system, _is_on)), _) => powered_by_others.extend([system]),
                (false, None, Action::Update { .. } | Action::Rename { .. } | Action::Deletion { .. })
                    if change.undoes.is_empty() =>
                {
                    changed_by.extend(object.map(|uid| (uid, change.actor.as_str())));
                }
                (false, ..) => {}
                (true, Some((system, is_on)), _) if !powered_by_others.contains(&system) => {
                    result.power.extend([(system, !is_on)])
                }
                (true, _, Action::Note { uid, text, .. }) => {
                    result
                        .snapshots
                        .extend(text.strip_prefix(GUEST_NOTE).and_then(|name| Some((*uid, name.parse().ok()?))));
                }
                (true, ..) => {
                    let other = object.and_then(|uid| changed_by.get(&uid)).copied();
                    if let Err(refusal) = self.reverse_one(change, other, &check, &mut result) {
                        result.conflicts.push(format!("{} (event {}): {}", change.text, change.index, refusal.message));
                    }
                }
            }
        }
        result
    }

    fn reverse_one(
        &mut self,
        change: &PastChange,
        other: Option<&str>,
        check: &impl Fn(&Self, &Action) -> Result<(), Refusal>,
        result: &mut Reversal,
    ) -> Result<(), Refusal> {
        match self.opposite(change, other, &mut result.kept)? {
            Opposite::Action(action) => {
                check(self, &action)?;
                match self.apply_part(action.clone(), "") {
                    Ok(objects) => {
                        result.objects.extend(objects);
                        result.actions.push(action);
                    }
                    Err(refusal) => {
                        let (uid, actions) = self.return_as_before(change, check).ok_or(refusal)?;
                        result.objects.insert(uid);
                        result.actions.extend(actions);
                    }
                }
                result.undoes.insert(change.index);
            }
            Opposite::Kept(reason) => result.kept.push(format!("{}: {reason}", change.text)),
            Opposite::Nothing => {}
        }
        Ok(())
    }

    /// Takes a system out of the recycle bin, and gives it its old spec. In the bin, its references can have followed other objects.
    fn return_as_before(
        &mut self,
        change: &PastChange,
        check: &impl Fn(&Self, &Action) -> Result<(), Refusal>,
    ) -> Option<(Uid, [Action; 2])> {
        let Action::Deletion { kind, uid, volume: None, change: DeletionChange::Trash } = change.action else {
            return None;
        };
        let first = Action::Deletion {
            kind,
            uid,
            volume: None,
            change: DeletionChange::Untrash { name: None, reassign: true },
        };
        let mut next = self.clone();
        next.apply_part(first.clone(), "").ok()?;
        let [before, now] = [change.before.as_ref()?, next.get(uid)?].map(|record| with_notes(&record.value));
        let patch = undo::reversal(&before, &now, &now, "spec").ok()??;
        let second = Action::Update { kind, uid, patch, runtime: None, if_version: None };
        check(&next, &second).and_then(|()| next.apply_part(second.clone(), "")).ok()?;
        *self = next;
        Some((uid, [first, second]))
    }

    /// `other` is a caller who has changed the same object later.
    fn opposite(&self, change: &PastChange, other: Option<&str>, kept: &mut Vec<String>) -> Result<Opposite, Refusal> {
        let deletion = |kind, uid, volume: &Option<_>, change| {
            Opposite::Action(Action::Deletion { kind, uid, volume: volume.clone(), change })
        };
        let removal = |kind, uid, volume: &Option<_>| match other.filter(|_| volume.is_none()) {
            _ if self.get(uid).is_none_or(|record| record.is_deleted()) => Ok(Opposite::Nothing),
            Some(other) => Err(Refusal::precondition(format!("{other} has changed it since"))),
            None if !matches!(kind, Kind::System | Kind::Pool) || (kind == Kind::Pool && volume.is_none()) => {
                Ok(Opposite::Action(Action::Delete { kind, uid }))
            }
            None if self.trash_keep_ms() == 0 => Ok(Opposite::Kept("the recycle bin is turned off")),
            None => Ok(deletion(kind, uid, volume, DeletionChange::Trash)),
        };
        Ok(match (&change.action, &change.before, &change.after) {
            (_, Some(record), _) | (_, _, Some(record)) if matches!(record.kind, Kind::Proposal | Kind::Alarm) => {
                Opposite::Nothing
            }
            (Action::Create { kind: Kind::Share | Kind::Image, .. }, ..) => {
                Opposite::Kept("a deletion would lose its data")
            }
            (Action::Create { kind, uid, .. }, ..) => removal(*kind, *uid, &None)?,
            (Action::Update { kind, patch, .. }, ..) if undo::is_progress(*kind, patch) => {
                Opposite::Kept("this was an operation")
            }
            (Action::Update { kind, uid, .. }, Some(before), Some(after)) if before.value != after.value => {
                let now = self.present(*kind, *uid)?;
                let [mut before, mut after, now] = [before, after, now].map(|record| with_notes(&record.value));
                if keep_storage(&mut before, &mut after, &now) {
                    kept.push(format!("{}: disks keep their sizes and pools", change.text));
                }
                let patch = undo::reversal(&before, &after, &now, "spec");
                match patch.map_err(|path| Refusal::precondition(format!("{path} has been changed since")))? {
                    Some(patch) => Opposite::Action(Action::Update {
                        kind: *kind,
                        uid: *uid,
                        patch,
                        runtime: None,
                        if_version: None,
                    }),
                    None => Opposite::Nothing,
                }
            }
            (Action::Rename { kind, uid, name }, Some(before), _) => match self.present(*kind, *uid)?.name == *name {
                true => Opposite::Action(Action::Rename { kind: *kind, uid: *uid, name: before.name.clone() }),
                false => return Err(Refusal::precondition("it has been renamed since")),
            },
            (Action::Delete { kind, uid }, Some(before), _) if can_return(*kind) => Opposite::Action(Action::Create {
                kind: *kind,
                name: before.name.clone(),
                uid: *uid,
                spec: Value::clone(&before.value),
            }),
            (Action::Delete { .. }, ..) => {
                Opposite::Kept("only systems, volumes, networks, firewalls, ingresses and schedules come back")
            }
            (Action::Deletion { kind, uid, volume, change }, before, after) if before != after => match change {
                DeletionChange::Protect => deletion(*kind, *uid, volume, DeletionChange::Unprotect),
                DeletionChange::Unprotect => deletion(*kind, *uid, volume, DeletionChange::Protect),
                DeletionChange::Trash if volume.is_none() && self.present(*kind, *uid).is_ok() => Opposite::Nothing,
                DeletionChange::Trash => {
                    deletion(*kind, *uid, volume, DeletionChange::Untrash { name: None, reassign: false })
                }
                DeletionChange::Untrash { .. } => removal(*kind, *uid, volume)?,
                DeletionChange::Purge { .. } | DeletionChange::Forget => Opposite::Kept("its data is gone"),
            },
            (Action::Move { from, to, .. }, ..) if from != to => Opposite::Kept("migrations stay"),
            (Action::Membership { command }, ..)
                if !["delegat", "use_key"].iter().any(|word| command.to_string().contains(word)) =>
            {
                Opposite::Kept("members and credentials stay")
            }
            (Action::TrashSettings { .. } | Action::Arming { .. }, ..) => {
                Opposite::Kept("settings of the cluster stay")
            }
            _ => Opposite::Nothing,
        })
    }
}

/// Gives two versions of a spec the present sizes and pools, which cannot go back. Returns whether they differed in these.
fn keep_storage(before: &mut Value, after: &mut Value, now: &Value) -> bool {
    let disks =
        now["disks"].as_object().into_iter().flat_map(|disks| disks.keys()).map(|name| format!("/disks/{name}"));
    let mut has_differed = false;
    for path in disks.chain([String::new()]) {
        let Some(present) = now.pointer(&path) else { continue };
        let mut same: Vec<_> =
            [&mut *before, &mut *after].into_iter().filter_map(|spec| spec.pointer_mut(&path)).collect();
        same.retain(|part| part["volume"] == present["volume"]);
        for field in ["size_bytes", "pool", "moving_to", "restoring"] {
            has_differed |= matches!(&same[..], [one, other] if one[field] != other[field]);
            same.iter_mut().for_each(|part| acp_wire_model::merge(part, &json!({ field: present[field] })));
        }
    }
    has_differed
}
