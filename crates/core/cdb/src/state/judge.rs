//! Makes the rulings of log entries, and follows them.
//!
//! **Invariant**: an entry with a ruling has that outcome and gives those objects, whatever the rules of this version
//! say. If that is impossible, the replica stalls. It never drops the entry.

use std::{collections::VecDeque, mem};

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    merge,
    ruling::{Admission, Delta, Ruling},
    runtime::Runtime,
};
use serde_json::{Value, json};

use super::{EntryEffects, Outcome, Position, Record, State};
use crate::{Hash, Refusal, Spec, Stall, encode, patch::difference};

/// Source of the decisions about the entry that is being applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Judge {
    /// The rules of this version. Also the value between entries.
    #[default]
    Rules,
    /// The rules of this version, with their results so far.
    Recording(Vec<Option<Admission>>),
    /// The results that the entry contains, from the next one on.
    Following(VecDeque<Option<Admission>>),
}

/// Object that an entry asks for, before admission.
#[derive(Debug)]
pub(super) struct Request<'a> {
    kind: Kind,
    name: &'a Name,
    uid: Uid,
    /// The stored object; `None` for a new one.
    old: Option<&'a Record>,
    /// The spec of a new object, or the merge patch for a stored one.
    spec: Option<&'a Value>,
}

impl<'a> Request<'a> {
    pub(super) const fn create(kind: Kind, name: &'a Name, uid: Uid, spec: &'a Value) -> Self {
        Self { kind, name, uid, old: None, spec: Some(spec) }
    }

    pub(super) const fn change(old: &'a Record, patch: Option<&'a Value>) -> Self {
        Self { kind: old.kind, name: &old.name, uid: old.uid, old: Some(old), spec: patch }
    }

    fn value(&self) -> Value {
        let Some(old) = self.old else { return self.spec.cloned().unwrap_or_default() };
        let mut value = Value::clone(&old.value);
        if let Some(patch) = self.spec {
            merge(&mut value, patch);
        }
        value
    }

    fn runtime(&self) -> Runtime {
        self.old.map(|old| old.runtime.clone()).unwrap_or_default()
    }

    /// Returns the difference to the admitted object.
    fn admission(&self, admitted: &Record) -> Admission {
        let runtime = Some(self.runtime()).filter(|before| *before != admitted.runtime);
        Admission {
            name: Some(&admitted.name).filter(|name| *name != self.name).cloned(),
            spec: delta(self.value(), &admitted.value),
            runtime: runtime.and_then(|before| delta(json!(before), &json!(admitted.runtime))),
        }
    }

    /// Returns the admitted object. A new one gets the version `index`.
    fn admitted(&self, admission: Admission, index: u64) -> Result<Record, Refusal> {
        let value = admission.spec.into_iter().fold(self.value(), changed);
        let runtime = match admission.runtime {
            Some(delta) => serde_json::from_value(changed(json!(self.runtime()), delta))
                .map_err(|error| Refusal::invalid(format!("runtime: {error}")))?,
            None => self.runtime(),
        };
        let (name, spec) = (admission.name.unwrap_or_else(|| self.name.clone()), Spec::read(self.kind, &value)?);
        let version = self.old.map_or(index, |old| old.version);
        Ok(Record { runtime, ..Record::new(self.kind, name, self.uid, version, value, spec) })
    }
}

fn delta(mut before: Value, after: &Value) -> Option<Delta> {
    if before == *after {
        return None;
    }
    let patch = difference(&before, after);
    merge(&mut before, &patch);
    Some(if before == *after { Delta::Patch(patch) } else { Delta::Whole(after.clone()) })
}

fn changed(mut value: Value, delta: Delta) -> Value {
    match delta {
        Delta::Patch(patch) => merge(&mut value, &patch),
        Delta::Whole(whole) => value = whole,
    }
    value
}

impl State {
    /// Decides the next entry by the rules of this version, and applies it. Returns the encoded entry with its ruling.
    /// The leader calls this on a copy of its state, before it proposes the entry.
    pub fn rule_on(&mut self, mut entry: Entry) -> (Vec<u8>, Outcome) {
        entry.ruling = None;
        let before = self.header.hash;
        self.judge = Judge::Recording(Vec::new());
        let outcome = self.follow(Ok(entry.clone()), before);
        entry.ruling = match (&outcome, mem::take(&mut self.judge)) {
            (Outcome::Done(_), Judge::Recording(admissions)) => Some(Ruling::Accepted(admissions)),
            (Outcome::Refused(refusal), _) => {
                Some(Ruling::Refused { code: refusal.code, message: refusal.message.clone() })
            }
            _ => None,
        };
        let bytes = encode(&entry);
        self.header.hash = before.link(&bytes);
        (bytes, outcome)
    }

    /// Does the same for a new proposal, with the checks that two nodes can pass at the same time. Only the leader sees
    /// both proposals.
    pub fn rule_on_proposal(&mut self, mut entry: Entry) -> (Vec<u8>, Outcome) {
        let Err(Refusal { code, message }) = self.check_share_split(&entry.action) else { return self.rule_on(entry) };
        // Nodes of format 2 ignore the ruling, so their rules must refuse the action too.
        match &mut entry.action {
            Action::Create { spec, .. } => *spec = Value::Null,
            Action::Update { if_version, .. } => *if_version = Some(0),
            _ => return self.rule_on(entry),
        }
        entry.ruling = Some(Ruling::Refused { code, message });
        let bytes = encode(&entry);
        let outcome = self.apply(&bytes);
        (bytes, outcome)
    }

    /// Applies an entry of this node's own store. `refused` is the reason that the store has noted for it.
    ///
    /// Entries of format 2 have no ruling, so the note is the only record of their outcome.
    pub fn follow_stored(&mut self, mut entry: Entry, hash: Hash, refused: Option<&str>) -> Outcome {
        if entry.ruling.is_some() {
            return self.follow(Ok(entry), hash);
        }
        if let Some(Refusal { code, message }) = refused.map(Refusal::precondition) {
            entry.ruling = Some(Ruling::Refused { code, message });
            return self.follow(Ok(entry), hash);
        }
        let before = self.position();
        match self.follow(Ok(entry), hash) {
            Outcome::Refused(refusal) => self.contradict(before, refusal),
            outcome => outcome,
        }
    }

    /// Runs `act`, which applies an entry, under the ruling of that entry. `before` is the previous position.
    pub(super) fn under_ruling(
        &mut self,
        ruling: Option<Ruling>,
        before: Position,
        act: impl FnOnce(&mut Self) -> Result<EntryEffects, Refusal>,
    ) -> Outcome {
        match ruling {
            None => act(self).map_or_else(Outcome::Refused, Outcome::Done),
            Some(Ruling::Refused { code, message }) => Outcome::Refused(Refusal::new(code, message)),
            Some(Ruling::Accepted(admissions)) => match self.following(admissions, act) {
                Ok(effects) => Outcome::Done(effects),
                Err(refusal) => self.contradict(before, refusal),
            },
        }
    }

    /// Runs `act` with recorded admissions in place of the rules.
    pub(super) fn following<T>(&mut self, admissions: Vec<Option<Admission>>, act: impl FnOnce(&mut Self) -> T) -> T {
        self.judge = Judge::Following(admissions.into());
        let result = act(self);
        self.judge = Judge::Rules;
        result
    }

    /// Stalls before an entry that was accepted, and that this version cannot apply.
    fn contradict(&mut self, before: Position, refusal: Refusal) -> Outcome {
        let stall = Stall::Contradiction { index: self.header.index, reason: refusal.message };
        (self.header.index, self.header.hash, self.header.time) = before;
        self.stalled = Some(stall.clone());
        Outcome::Stalled(stall)
    }

    /// Returns the object that `rules` admit for a request, or the one that the ruling has recorded.
    pub(super) fn admitted(
        &mut self,
        request: &Request<'_>,
        rules: impl FnOnce(&Self) -> Result<Record, Refusal>,
    ) -> Result<Record, Refusal> {
        if let Judge::Following(admissions) = &mut self.judge {
            let missing = || Refusal::precondition(format!("its ruling does not admit {}", request.name));
            return request.admitted(admissions.pop_front().flatten().ok_or_else(missing)?, self.header.index);
        }
        let result = rules(self);
        if let Judge::Recording(admissions) = &mut self.judge {
            admissions.push(result.as_ref().ok().map(|record| request.admission(record)));
        }
        result
    }

    /// Runs checks, unless the ruling has accepted the entry.
    pub(super) fn unless_accepted(&self, checks: impl FnOnce() -> Result<(), Refusal>) -> Result<(), Refusal> {
        if matches!(self.judge, Judge::Following(_)) { Ok(()) } else { checks() }
    }
}
