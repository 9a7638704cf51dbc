//! Describes the entries of format 1 as today's events, for the [archive](crate::event_archive).
//!
//! **Invariant**: an event has no value of a spec, no credentials and no digest, so every reader of the log may see it.

use std::collections::BTreeSet;

use acp_base::Uid;
use acp_core_cdb::State;
use acp_wire_api::cluster::{EventObject, EventSummary, LogEntry, UndoCheck};
use acp_wire_model::{Kind, entry as today, resource::CONCEALED};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    entry::{AccountChange, Action, ArmingAct, Entry, LeaseAct, Move, decode},
    entry_error,
    json::{parts, without},
    members::convert_command,
    replay::Replay,
};
use crate::{MigrationError, event_archive::undo_refusal, one::names::Fields};

/// Number of digits by which today's descriptions show an object that their state lacks.
const ID_DIGITS: usize = 8;

/// The fields of an entry that only describe it.
#[derive(Deserialize)]
struct Origin {
    actor: String,
    #[serde(default)]
    request: String,
}

/// Describes consecutive entries, with the names of their time.
#[derive(Debug)]
pub struct EventReplay {
    replay: Replay,
    noted: u64,
}

impl EventReplay {
    /// Begins after a snapshot, or at the first entry. Up to the index `noted`, the store knows every refusal.
    ///
    /// # Errors
    /// If the snapshot is damaged.
    pub fn new(snapshot: Option<&[u8]>, noted: u64) -> Result<Self, MigrationError> {
        Ok(Self { replay: snapshot.map_or_else(|| Ok(Replay::default()), Replay::restore)?, noted })
    }

    /// Describes the next entry. `refused` is the store's note.
    ///
    /// # Errors
    /// If the entry is damaged, or is not the next one.
    pub fn describe(&mut self, bytes: &[u8], refused: Option<String>) -> Result<LogEntry, MigrationError> {
        let index = self.replay.header.index + 1;
        let damaged = |error| entry_error(index, format!("it is damaged ({error})"));
        let Entry { epoch, time, action, .. } = decode(bytes).map_err(damaged)?;
        let Origin { actor, request } = decode(bytes).map_err(damaged)?;
        let uids = mentioned(&action);
        let action = self.convert(action).unwrap_or_else(|| {
            note(Kind::Node, Uid::from_u128(0), "an event that this version of ACP does not support".to_owned())
        });
        let mut entry = today::Entry { index, epoch, time, actor, request, action, ruling: None };
        let described = State::default().describe_entry(&entry);
        let named = |text: String, uid: &Uid| text.replace(&uid.tail(ID_DIGITS), &self.name(*uid));
        let mut text = uids.iter().fold(described.text, named);
        let mut object = described.object;
        self.rename(object.as_mut());
        match &mut entry.action {
            today::Action::Create { kind, name, .. } => text = format!("created {kind} {name}"),
            today::Action::Update { kind, uid, patch, .. } => {
                let fields: Vec<_> = parts(patch).map(|(field, _value)| field).collect();
                let colon = if fields.is_empty() { "" } else { ": " };
                text = format!("changed {kind} {}{colon}{}", self.name(*uid), fields.join(", "));
            }
            today::Action::Membership { command } => *command = without_details(command),
            _ => {}
        }
        let is_accepted = self.replay.apply(bytes, refused.is_some())?;
        self.rename(object.as_mut());
        let refused = refused.or_else(|| (!is_accepted && index > self.noted).then(|| "the rules refused it".into()));
        if refused.is_some()
            && let Some((verb @ ("created" | "changed" | "renamed" | "deleted"), rest)) = text.split_once(' ')
        {
            text = format!("tried to {} {rest}", verb.trim_end_matches('d'));
        }
        // These characters control a terminal, or reverse the text that follows them.
        text.retain(|c| !c.is_control() && !matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'));
        let undo = UndoCheck { possible: false, reason: Some(undo_refusal(index)) };
        Ok(LogEntry {
            entry: json!(entry),
            hash: self.replay.header.hash.to_string(),
            refused,
            cursor: format!("{epoch}:{index}"),
            summary: Some(EventSummary { text, object, undo, ..EventSummary::default() }),
        })
    }

    fn name(&self, uid: Uid) -> String {
        self.replay.objects.get(uid).map_or_else(|| uid.tail(ID_DIGITS), |object| object.name.clone())
    }

    /// Gives an object its current name, if it exists.
    fn rename(&self, object: Option<&mut EventObject>) {
        if let Some(object) = object
            && let Some(known) = self.replay.objects.get(object.uid)
        {
            object.name.clone_from(&known.name);
        }
    }

    /// Returns today's action without the values of specs. Moves and changes of accounts become notes.
    fn convert(&self, action: Action) -> Option<today::Action> {
        use today::Action as New;
        Some(match action {
            Action::Genesis { cluster, node, node_name } => New::Genesis { cluster, node, node_name },
            Action::Create { kind, name, uid, spec } => {
                let kind = kind.parse().ok()?;
                New::Create { kind, name: name.parse().ok()?, uid, spec: concealed(kind, &spec) }
            }
            Action::Update { kind, uid, patch, if_version } => {
                let kind = kind.parse().ok()?;
                New::Update { kind, uid, patch: concealed(kind, &patch), runtime: None, if_version }
            }
            Action::Rename { kind, uid, name } => {
                New::Rename { kind: kind.parse().ok()?, uid, name: name.parse().ok()? }
            }
            Action::Delete { kind, uid } => New::Delete { kind: kind.parse().ok()?, uid },
            Action::Membership { command } => {
                let unknown = without_details(&command);
                New::Membership { command: convert_command(command).map_or(unknown, |command| json!(command)) }
            }
            Action::Lease { system, act } => {
                let act = match act {
                    LeaseAct::Grant { node } => today::LeaseAct::Grant { node },
                    LeaseAct::Release { node, term } => today::LeaseAct::Release { node, term },
                    LeaseAct::Revoke { node, term } => today::LeaseAct::Revoke { node, term },
                };
                New::Lease { system, act }
            }
            Action::Move(Move { system, from, to, why, .. }) => {
                let text = match from == to {
                    true => format!("kept on {}: {why}", self.name(to)),
                    false => format!("moved from {} to {}: {why}", self.name(from), self.name(to)),
                };
                note(Kind::System, system, text)
            }
            Action::Arming { act } => {
                let act = match act {
                    ArmingAct::Disarm { for_ms } => today::ArmingAct::Disarm { for_ms },
                    ArmingAct::Arm => today::ArmingAct::Arm,
                    ArmingAct::Vouch { node } => today::ArmingAct::Vouch { node },
                };
                New::Arming { act }
            }
            Action::Horizon { epoch, reason } => New::EndEpoch { epoch, reason },
            Action::FeatureLevel { level } => New::FeatureLevel { level },
            Action::Verdict { node, standing, evidence, unsaid } => {
                New::Verdict { node, state: standing, evidence, omitted: unsaid }
            }
            Action::Account { user, change } => note(Kind::User, user, account_in_words(change)),
            Action::Note { kind, uid, text } => note(kind.parse().ok()?, uid, text),
        })
    }
}

const fn note(kind: Kind, uid: Uid, text: String) -> today::Action {
    today::Action::Note { kind, uid, text }
}

/// Lists the objects that the description of an action names.
fn mentioned(action: &Action) -> Vec<Uid> {
    match action {
        Action::Rename { uid, .. }
        | Action::Delete { uid, .. }
        | Action::Note { uid, .. }
        | Action::Move(Move { system: uid, .. })
        | Action::Arming { act: ArmingAct::Vouch { node: uid } }
        | Action::Verdict { node: uid, .. }
        | Action::Account { user: uid, .. } => vec![*uid],
        Action::Lease {
            system,
            act: LeaseAct::Grant { node } | LeaseAct::Release { node, .. } | LeaseAct::Revoke { node, .. },
        } => vec![*system, *node],
        Action::Membership { command } => Vec::from_iter(command["node"].as_str().and_then(|uid| uid.parse().ok())),
        _ => Vec::new(),
    }
}

/// Returns the known fields of a spec or a patch under today's paths, without their values.
fn concealed(kind: Kind, spec: &Value) -> Value {
    let paths: BTreeSet<String> = parts(spec).filter_map(|(field, _value)| Fields::of(kind)?.path(field)).collect();
    let fields = paths.iter().map(|path| (path.strip_prefix("spec.").unwrap_or(path), CONCEALED));
    fields.collect()
}

/// Reduces a command of the membership to its type and the name in it.
fn without_details(command: &Value) -> Value {
    let details: Vec<_> =
        parts(command).map(|(key, _value)| key).filter(|key| !["type", "name"].contains(key)).collect();
    without(command, &details)
}

fn account_in_words(change: AccountChange) -> String {
    match change {
        AccountChange::SignedIn { session, .. } => format!("signed in ({}) from {}", session.method, session.from),
        AccountChange::Refused => "a sign-in was refused".to_owned(),
        AccountChange::SessionEnded(session) => format!("session {} ended", session.uid.tail(ID_DIGITS)),
        AccountChange::Credentials { what, .. } => what,
        AccountChange::Confirmed { .. } => "confirmed by the provider".to_owned(),
        AccountChange::Closed { .. } => "refused by the provider: sessions ended, keys suspended".to_owned(),
    }
}
