//! Describes log entries in words, with the names of objects instead of their IDs.
//!
//! The description does not contain the time and the actor, which are fields of the entry. It does not say whether the
//! entry was rejected; the caller marks that.

mod batch;
mod deletion;
mod maintenance;
mod membership;

use std::sync::Arc;

use acp_base::{ByteSize, Uid};
use acp_wire_api::cluster::EventObject;
use acp_wire_model::{
    Kind,
    account::AccountChange,
    deletion::DeletionChange,
    diff::{FieldChange, diff},
    entry::{Action, ArmingAct, Entry, LeaseAct, NodeVerdict},
    merge,
    mirror::MirrorPhase,
    resource::CONCEALED,
    system::PowerIntent,
};
use serde_json::Value;

use crate::{Record, State};

/// Number of ID digits that are shown for an object whose name is unknown.
const ID_DIGITS: usize = 8;

/// Maximum number of fields that are described per entry. A spec that was replaced as a whole has more fields than
/// anyone reads.
const FIELDS_MAX: usize = 8;

/// Maximum number of characters that are shown of a value.
const VALUE_CHARS_MAX: usize = 48;

fn is_within(path: &str, field: &str) -> bool {
    // The names of parts can contain dots, so a star stands for everything below it.
    let field = field.split_once(".*").map_or(field, |(parts, _key)| parts);
    path.strip_prefix(field).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// Describes a patch of the runtime state. Returns `None` if the patch of the spec in the same entry says more.
fn runtime_in_words(runtime: &Value, patch: &Value) -> Option<String> {
    if let Some(failure) = runtime["maintenance_failure"].as_str() {
        return Some(failure.to_owned());
    }
    let (field, value) = runtime.as_object()?.iter().next().filter(|_| *patch == serde_json::json!({}))?;
    Some(match field.as_str() {
        "stale_copies" => format!("ended the move of disk {}", value.as_object()?.keys().next()?),
        "created_volumes" => "recorded its volumes".to_owned(),
        "hold" if *value == true => "put on hold".to_owned(),
        "hold" => "no longer on hold".to_owned(),
        field if value.is_null() => format!("cleared its {}", field.replace('_', " ")),
        field => format!("recorded its {}", field.replace('_', " ")),
    })
}

/// Rewords the description of an entry that was refused: `deleted network lan` becomes `tried to delete network lan`.
fn as_attempt(text: &str) -> String {
    let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
    match verb {
        "created" | "changed" | "renamed" | "deleted" | "moved" | "undeleted" | "purged" | "removed" | "raised"
        | "revoked" | "promoted" | "approved" => {
            format!("tried to {} {rest}", verb.trim_end_matches('d'))
        }
        "undid" => format!("tried to undo {rest}"),
        "protected" | "unprotected" | "requested" | "granted" | "recorded" => {
            format!("tried to {} {rest}", verb.trim_end_matches("ed"))
        }
        _ => text.to_owned(),
    }
}

/// Describes a change of an account.
fn account_in_words(change: &AccountChange) -> String {
    match change {
        AccountChange::SignedIn { session, .. } => format!("signed in ({})", session.method),
        AccountChange::SshKeys { .. } => "changed the SSH keys".to_owned(),
        AccountChange::Refused => "a sign-in was refused".to_owned(),
        AccountChange::SessionEnded(session) => format!("session {} ended", session.uid.tail(ID_DIGITS)),
        AccountChange::SessionRevoked(session) => {
            format!("session {} ended, with the keys that it has created", session.uid.tail(ID_DIGITS))
        }
        AccountChange::Unconfirmed { .. } => {
            "an answer of the provider was lost: the user has to sign in again".to_owned()
        }
        AccountChange::Credentials { description, .. } => description.clone(),
        AccountChange::Confirmed { identity, .. } if identity.groups.is_empty() => {
            "confirmed by the provider, without groups".to_owned()
        }
        AccountChange::Confirmed { identity, .. } => {
            format!("confirmed by the provider, with the groups {}", acp_base::listed(&identity.groups, FIELDS_MAX))
        }
        AccountChange::Closed { .. } => "refused by the provider: sessions ended, keys suspended".to_owned(),
        AccountChange::Linked { keeps_subject: true } => "linked to the same subject at the provider".to_owned(),
        AccountChange::Linked { keeps_subject: false } => "linked to a login at the provider".to_owned(),
    }
}

/// A log entry in words, with the versions of its object that an undo compares.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribedEntry {
    /// The change that the entry has made, or would have made, like `created system web`.
    pub text: String,
    /// The object that it is about.
    pub object: Option<EventObject>,
    /// The objects that it is about, with their old and new names. An unknown object has its ID.
    pub names: Vec<(Kind, String)>,
    pub(crate) before: Option<Arc<Record>>,
    pub(crate) after: Option<Arc<Record>>,
    /// The changes of a batch.
    pub(crate) parts: Vec<(Action, Self)>,
}

impl DescribedEntry {
    /// Adds the object as it is in the state after the change.
    fn complete(&mut self, state: &State) {
        self.after = self.object.as_ref().and_then(|object| state.get(object.uid).cloned());
        if let Some((object, after)) = self.object.as_mut().zip(self.after.as_ref()) {
            object.name = after.known_name().to_string();
        }
    }
}

impl State {
    /// Describes the next entry, and applies it. `bytes` are its encoded form.
    pub fn replay(&mut self, entry: &Entry, bytes: &[u8]) -> DescribedEntry {
        let mut described = self.describe_entry(entry);
        if matches!(self.apply(bytes), crate::Outcome::Refused(_)) {
            described.text = as_attempt(&described.text);
        }
        described.complete(self);
        described
    }

    /// Describes an entry with the names of this state. Unknown objects are shown by the end of their ID.
    pub fn describe_entry(&self, entry: &Entry) -> DescribedEntry {
        match &entry.action {
            Action::Batch { actions, undoes, .. } => self.describe_batch(&entry.action, actions, undoes),
            action => self.describe_action(action),
        }
    }

    pub(crate) fn describe_action(&self, action: &Action) -> DescribedEntry {
        let object = subject(action).map(|(kind, uid)| match action {
            Action::Create { name, .. } => EventObject { kind, uid, name: name.to_string() },
            _ => EventObject { kind, uid, name: self.name_of(uid) },
        });
        let before = object.as_ref().and_then(|object| self.get(object.uid).cloned());
        let (text, names) = (self.action_in_words(action), self.names_in(action));
        DescribedEntry { text, object, before, after: None, names, parts: Vec::new() }
    }

    /// Returns the objects that an action is about; see [`DescribedEntry::names`].
    pub fn names_in(&self, action: &Action) -> Vec<(Kind, String)> {
        let known = |uid: Uid| self.get(uid).map_or_else(|| uid.to_string(), |record| record.known_name().to_string());
        match action {
            Action::Batch { actions, .. } => {
                let is_new = |id: &str| {
                    actions.iter().any(|one| matches!(one, Action::Create { uid, .. } if uid.to_string() == id))
                };
                actions
                    .iter()
                    .flat_map(|one| self.names_in(one))
                    .filter(|(_kind, name)| name.parse::<Uid>().is_err() || !is_new(name))
                    .collect()
            }
            Action::Create { kind, name, .. } => vec![(*kind, name.to_string())],
            Action::Deletion { uid, volume: Some(volume), .. } => {
                vec![(Kind::Volume, format!("{}/{}", known(*uid), volume.name))]
            }
            Action::Rename { kind, uid, name }
            | Action::Deletion { kind, uid, change: DeletionChange::Untrash { name: Some(name), .. }, .. } => {
                vec![(*kind, known(*uid)), (*kind, name.to_string())]
            }
            _ => Vec::from_iter(subject(action).map(|(kind, uid)| (kind, known(uid)))),
        }
    }

    fn name_of(&self, uid: Uid) -> String {
        self.get(uid).map_or_else(|| uid.tail(ID_DIGITS), |record| record.known_name().to_string())
    }

    fn action_in_words(&self, action: &Action) -> String {
        let name = |uid: &Uid| self.name_of(*uid);
        match action {
            Action::Genesis { node_name, .. } => format!("created the log on node {node_name}"),
            Action::Create { kind: Kind::Upgrade, spec, .. } => maintenance::of_upgrade(spec),
            Action::Create { kind: Kind::Alarm, spec, .. } => alarm_in_words(spec, spec),
            Action::Create { kind: Kind::Proposal, name, spec, .. } => {
                format!("proposed {name}: {}", spec["summary"].as_str().unwrap_or_default())
            }
            Action::Create { kind, name, .. } => format!("created {kind} {name}"),
            Action::Update { kind, uid, patch, runtime, .. } => {
                match runtime.as_ref().and_then(|runtime| runtime_in_words(runtime, patch)) {
                    Some(words) => format!("{kind} {}: {words}", name(uid)),
                    None => self.patch_in_words(*kind, *uid, patch),
                }
            }
            Action::Power { system, intent, report } => match (report, intent) {
                (None, PowerIntent::On) => format!("requested the start of system {}", name(system)),
                (None, PowerIntent::Off) => format!("requested the stop of system {}", name(system)),
                (Some(_), PowerIntent::On) => format!("system {}: set to run", name(system)),
                (Some(_), PowerIntent::Off) => format!("system {}: set to stay off", name(system)),
            },
            Action::SetMirror { system, node, phase, .. } => match phase {
                MirrorPhase::New | MirrorPhase::Both => {
                    format!("recorded that both copies of system {} are current", name(system))
                }
                MirrorPhase::Sole => {
                    format!("recorded that only the copy of system {} on {} is current", name(system), name(node))
                }
                MirrorPhase::Resync => format!("recorded that system {} is copied from {}", name(system), name(node)),
            },
            Action::PromoteMirror { system, node, .. } => {
                format!("promoted the copy of system {} on {}, which may lack writes", name(system), name(node))
            }
            Action::Rename { kind, uid, name: new } => format!("renamed {kind} {} to {new}", name(uid)),
            Action::Delete { kind, uid } => format!("deleted {kind} {}", name(uid)),
            Action::Deletion { kind, uid, volume, change } => {
                self.deletion_in_words(*kind, *uid, volume.as_ref(), change)
            }
            Action::Reserve { project, is_measured: true, .. } => format!("measured the volumes of project {project}"),
            Action::Reserve { project, .. } => format!("reserved space for a volume of project {project}"),
            Action::Batch { actions, undoes, .. } => self.describe_batch(action, actions, undoes).text,
            Action::TrashSettings { keep_ms } => deletion::settings_in_words(*keep_ms),
            Action::Membership { command } => match membership::node_named(command) {
                Some(node) => membership::in_words(command).replace(&node.to_string(), &name(&node)),
                None => membership::in_words(command),
            },
            Action::Lease { system, act: LeaseAct::Grant { node } } => {
                format!("granted the lease of system {} to node {}", name(system), name(node))
            }
            Action::Lease { system, act: LeaseAct::Release { node, term } } => {
                format!("node {} released the lease of system {} (term {term})", name(node), name(system))
            }
            Action::Lease { system, act: LeaseAct::Revoke { node, term } } => {
                format!("revoked the lease of system {} on node {} (term {term})", name(system), name(node))
            }
            Action::Move { system, from, to, reason, .. } if from == to => {
                format!("kept system {} on {}: {reason}", name(system), name(to))
            }
            Action::Move { system, from, to, reason, .. } => {
                format!("moved system {} from {} to {}: {reason}", name(system), name(from), name(to))
            }
            Action::Arming { act: ArmingAct::Disarm { for_ms } } => {
                format!(
                    "disabled failover for {} min; guests on unreachable nodes keep running",
                    for_ms.div_ceil(60_000)
                )
            }
            Action::Arming { act: ArmingAct::Arm } => "enabled failover".to_owned(),
            Action::Arming { act: ArmingAct::Vouch { node } } => {
                format!("confirmed that node {} is switched off", name(node))
            }
            Action::EndEpoch { epoch, reason } => format!("started epoch {epoch} ({reason})"),
            Action::FeatureLevel { level } => format!("raised the feature level to {level}"),
            Action::Verdict { node, state, evidence, omitted } => {
                verdict_in_words(&name(node), *state, evidence, *omitted)
            }
            Action::Account { user, change } => format!("user {}: {}", name(user), account_in_words(change)),
            Action::Note { kind, uid, text } => format!("{kind} {}: {text}", name(uid)),
        }
    }

    fn patch_in_words(&self, kind: Kind, uid: Uid, patch: &Value) -> String {
        let name = self.name_of(uid);
        let words = match kind {
            Kind::Node => maintenance::of_node(patch).map(|words| format!("node {name}: {words}")),
            Kind::Upgrade => Some(maintenance::of_upgrade(patch)),
            Kind::Alarm => self.get(uid).map(|alarm| alarm_in_words(&alarm.value, patch)),
            Kind::System => self.disk_move_in_words(patch).map(|words| format!("system {name}: {words}")),
            _ => None,
        };
        words.unwrap_or_else(|| {
            format!("changed {kind} {name}: {}", fields_in_words(&self.changed_fields(kind, uid, patch)))
        })
    }

    /// Lists the fields that a patch changes. Secrets are concealed for admins too, because events are often shown to others.
    fn changed_fields(&self, kind: Kind, uid: Uid, patch: &Value) -> Vec<FieldChange> {
        let mut fields = self.get(uid).map_or_else(
            || patched_fields(patch),
            |before| {
                let mut after = Value::clone(&before.value);
                merge(&mut after, patch);
                diff(&before.value, &after)
            },
        );
        let is_secret =
            |path: &str| kind.secrets().iter().any(|secret| is_within(path, secret) || is_within(secret, path));
        for field in fields.iter_mut().filter(|field| is_secret(&field.path)) {
            field.old.iter_mut().chain(&mut field.new).for_each(|value| *value = Value::from(CONCEALED));
        }
        fields
    }

    /// Describes a patch that is only a step of `system move-disk`.
    fn disk_move_in_words(&self, patch: &Value) -> Option<String> {
        let has = |value: &Value, fields| value.as_object().is_some_and(|object| object.len() == fields);
        let (name, disk) =
            patch["disks"].as_object()?.iter().next().filter(|_| has(patch, 1) && has(&patch["disks"], 1))?;
        let is = |fields: &[&str]| has(disk, fields.len()) && fields.iter().all(|field| disk.get(field).is_some());
        let (verb, pool) = if is(&["moving_to"]) {
            ("started to move", "moving_to")
        } else if is(&["moving_to", "pool"]) {
            ("moved", "pool")
        } else {
            return None;
        };
        if disk[pool].is_null() {
            return Some(format!("stopped moving disk {name}"));
        }
        Some(format!("{verb} disk {name} to pool {}", self.name_of(disk[pool].as_str()?.parse().ok()?)))
    }
}

/// Describes a new alarm, or a patch of one, by its subject. The name of an alarm is a hash.
fn alarm_in_words(alarm: &Value, patch: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let change = match () {
        () if patch["ended_ms"].is_u64() => "resolved".to_owned(),
        () if patch["text"].is_string() => text(&patch["text"]),
        () if patch["acknowledged"].is_string() => format!("acknowledged: {}", text(&patch["acknowledged"])),
        () if patch["notified"].is_array() || patch["notified_resolved"].is_array() => {
            "a notification was sent".to_owned()
        }
        () => "changed".to_owned(),
    };
    format!("alarm for {} {}: {change}", text(&alarm["object_kind"]), text(&alarm["object"]))
}

/// Returns the object that an action is about.
fn subject(action: &Action) -> Option<(Kind, Uid)> {
    Some(match action {
        Action::Create { kind, uid, .. }
        | Action::Update { kind, uid, .. }
        | Action::Rename { kind, uid, .. }
        | Action::Delete { kind, uid }
        | Action::Deletion { kind, uid, .. }
        | Action::Note { kind, uid, .. } => (*kind, *uid),
        Action::Lease { system, .. }
        | Action::Move { system, .. }
        | Action::Power { system, .. }
        | Action::SetMirror { system, .. }
        | Action::PromoteMirror { system, .. } => (Kind::System, *system),
        Action::Verdict { node, .. } | Action::Arming { act: ArmingAct::Vouch { node } } => (Kind::Node, *node),
        Action::Membership { command } => (Kind::Node, membership::node_named(command)?),
        Action::Account { user, .. } => (Kind::User, *user),
        Action::Genesis { .. }
        | Action::Arming { .. }
        | Action::EndEpoch { .. }
        | Action::FeatureLevel { .. }
        | Action::Reserve { .. }
        | Action::Batch { .. }
        | Action::TrashSettings { .. } => {
            return None;
        }
    })
}

/// Describes a change of a member's standing, with the evidence.
fn verdict_in_words(node: &str, standing: NodeVerdict, evidence: &str, omitted: u32) -> String {
    let left_out = match omitted {
        0 => String::new(),
        1 => ", after 1 unreported change".to_owned(),
        more => format!(", after {more} unreported changes"),
    };
    format!("node {node} is {}{left_out}: {evidence}", standing.word())
}

/// Lists the fields of a patch, without their old values.
fn patched_fields(patch: &Value) -> Vec<FieldChange> {
    let fields = patch.as_object().into_iter().flatten();
    let change = |(path, new): (&String, &Value)| FieldChange {
        path: path.clone(),
        old: None,
        new: Some(new.clone()).filter(|new| !new.is_null()),
    };
    fields.map(change).collect()
}

/// Formats changed fields: `memory_bytes 256MiB -> 512MiB, cpus 1 -> 2`.
fn fields_in_words(fields: &[FieldChange]) -> String {
    let words = fields.iter().take(FIELDS_MAX).map(|FieldChange { path, old, new }| {
        let text = |value: &Option<Value>| {
            value.as_ref().map_or_else(|| "none".to_owned(), |value| value_in_words(path, value))
        };
        match (old, new) {
            // A tag without a value.
            (None, Some(new)) if new == "" => path.clone(),
            (None, Some(_)) => format!("{path} = {}", text(new)),
            (None, None) => format!("{path} removed"),
            (Some(old), None) if old == "" => format!("{path} removed"),
            _ => format!("{path} {} -> {}", text(old), text(new)),
        }
    });
    let mut text = words.collect::<Vec<_>>().join(", ");
    match fields.len().checked_sub(FIELDS_MAX) {
        None | Some(0) => {}
        Some(more) => text.push_str(&format!(", and {more} more")),
    }
    if text.is_empty() { "no changes".to_owned() } else { text }
}

/// Formats the value of the field at this path on one line.
fn value_in_words(path: &str, value: &Value) -> String {
    let text = match value {
        Value::Number(number) if path.ends_with("_bytes") => {
            number.as_u64().map_or_else(|| number.to_string(), |bytes| ByteSize(bytes).to_string())
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let mut line: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(VALUE_CHARS_MAX).collect();
    if text.chars().count() > VALUE_CHARS_MAX {
        line.push('…');
    }
    line
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn field_changes_are_formatted_compactly() {
        let before = json!({"memory_bytes": 268_435_456, "cpus": 1, "autostart": true, "disks": []});
        let mut after = before.clone();
        merge(&mut after, &json!({"memory_bytes": 536_870_912, "autostart": null, "floating": true}));
        assert_eq!(
            fields_in_words(&diff(&before, &after)),
            "autostart true -> none, floating = true, memory_bytes 256MiB -> 512MiB"
        );
        let tags = |tags: Value| json!({"notes": {"tags": tags}});
        let changes = diff(&tags(json!({"old": ""})), &tags(json!({"prod": "", "rack": "12"})));
        assert_eq!(fields_in_words(&changes), "tag.old removed, tag.prod, tag.rack = 12");
        assert_eq!(fields_in_words(&[]), "no changes");
        assert_eq!(
            fields_in_words(&patched_fields(&json!({"cpus": 2, "autostart": null}))),
            "autostart removed, cpus = 2"
        );
        let many: serde_json::Map<_, _> = (0..10).map(|at| (format!("k{at}"), json!(at))).collect();
        assert!(fields_in_words(&patched_fields(&Value::Object(many))).ends_with("k7 = 7, and 2 more"));
    }

    #[test]
    fn a_verdict_is_formatted_with_its_evidence() {
        let told = |omitted| verdict_in_words("n2", NodeVerdict::Down, "no session for 2 s", omitted);
        assert_eq!(told(0), "node n2 is down: no session for 2 s");
        assert_eq!(told(1), "node n2 is down, after 1 unreported change: no session for 2 s");
        assert_eq!(told(7), "node n2 is down, after 7 unreported changes: no session for 2 s");
    }

    #[test]
    fn values_are_truncated_to_one_line() {
        assert_eq!(value_in_words("x", &json!("a\nb\u{1b}c")), "a b c");
        assert_eq!(value_in_words("x", &json!("é".repeat(60))), format!("{}…", "é".repeat(48)));
        assert_eq!(value_in_words("size_bytes", &json!("x")), "x");
    }
}
