//! Describes log entries in words, with the names of objects instead of their IDs.
//!
//! The description does not contain the time and the actor, which are fields of the entry. It does not say whether the
//! entry was rejected; the caller marks that.

mod maintenance;
mod membership;

use std::collections::BTreeMap;

use acp_base::{ByteSize, Uid};
use acp_wire_api::cluster::{Get, GetAt, GetAtRequest, GetRequest};
use acp_wire_model::{
    Kind,
    account::AccountChange,
    entry::{Action, ArmingAct, Entry, LeaseAct, NodeVerdict},
    merge,
    resource::CONCEALED,
    system::PowerIntent,
};
use serde_json::Value;

pub use self::membership::in_words as membership_in_words;
use crate::{Connection, Event, FieldChange, diff, home::CLUSTER};

/// Maximum number of cached objects, a few megabytes of specs. When the limit is reached, the cache is cleared.
const KNOWN_MAX: usize = 10_000;

/// Maximum number of lookups by one formatter, so that formatting a long log does not put load on the node. After that,
/// unknown objects are shown by the end of their ID.
const QUESTIONS_MAX: usize = 1_000;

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
    path.strip_prefix(field).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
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

/// Describes a change of an account.
fn account_in_words(change: &AccountChange) -> String {
    match change {
        AccountChange::SignedIn { session, .. } => format!("signed in ({})", session.method),
        AccountChange::Refused => "a sign-in was refused".to_owned(),
        AccountChange::SessionEnded(session) => format!("session {} ended", session.uid.tail(ID_DIGITS)),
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

/// Cached data of an object.
#[derive(Clone, Debug)]
struct CachedObject {
    name: String,
    /// Spec after the last formatted entry; `None` if it is unknown.
    spec: Option<Value>,
}

/// Formats events as text. It caches the objects of earlier events, and asks the node's cluster service for others.
#[derive(Debug)]
pub struct EventFormatter {
    connection: Connection,
    known: BTreeMap<Uid, CachedObject>,
    questions_left: usize,
}

impl EventFormatter {
    /// Creates a formatter that looks up objects on the node of this connection. Format events in log order.
    pub fn new(connection: &Connection) -> Self {
        Self { connection: connection.clone(), known: BTreeMap::new(), questions_left: QUESTIONS_MAX }
    }

    /// Describes the change that the event made, or would have made if it was rejected, like `created system web`.
    pub async fn describe_event(&mut self, event: &Event) -> String {
        let Some(entry) = &event.entry else { return "an event that this version of ACP does not support".to_owned() };
        let is_done = event.refused.is_none();
        match &entry.action {
            Action::Genesis { node, node_name, .. } => {
                self.cache_object(*node, node_name.as_str(), None);
                format!("created the log on node {node_name}")
            }
            Action::Create { kind, name, uid, spec } => {
                if is_done {
                    self.cache_object(*uid, name.as_str(), Some(spec.clone()));
                }
                if *kind == Kind::Upgrade { maintenance::of_upgrade(spec) } else { format!("created {kind} {name}") }
            }
            Action::Update { kind, uid, patch, runtime, .. } => {
                let change = self.changed(entry, *kind, *uid, patch, is_done).await;
                match runtime.as_ref().and_then(|runtime| runtime_in_words(runtime, patch)) {
                    Some(words) => format!("{kind} {}: {words}", self.name(*kind, *uid, entry.index).await),
                    None => change,
                }
            }
            Action::Power { system, intent, report } => {
                let system = self.name(Kind::System, *system, entry.index).await;
                match (report, intent) {
                    (None, PowerIntent::On) => format!("requested the start of system {system}"),
                    (None, PowerIntent::Off) => format!("requested the stop of system {system}"),
                    (Some(_), PowerIntent::On) => format!("system {system}: set to run"),
                    (Some(_), PowerIntent::Off) => format!("system {system}: set to stay off"),
                }
            }
            Action::Rename { kind, uid, name } => {
                let was = self.name(*kind, *uid, entry.index).await;
                if is_done && let Some(known) = self.known.get_mut(uid) {
                    known.name = name.to_string();
                }
                format!("renamed {kind} {was} to {name}")
            }
            Action::Delete { kind, uid } => format!("deleted {kind} {}", self.name(*kind, *uid, entry.index).await),
            Action::Membership { command } => self.membership(entry, command, is_done).await,
            Action::Lease { system, act } => self.lease(entry, *system, act).await,
            Action::Move { system, from, to, reason, .. } => {
                let system = self.name(Kind::System, *system, entry.index).await;
                let from = self.name(Kind::Node, *from, entry.index).await;
                let to = self.name(Kind::Node, *to, entry.index).await;
                if from == to {
                    format!("kept system {system} on {to}: {reason}")
                } else {
                    format!("moved system {system} from {from} to {to}: {reason}")
                }
            }
            Action::Arming { act: ArmingAct::Disarm { for_ms } } => {
                let minutes = for_ms.div_ceil(60_000);
                format!("disabled failover for {minutes} min; guests on unreachable nodes keep running")
            }
            Action::Arming { act: ArmingAct::Arm } => "enabled failover".to_owned(),
            Action::Arming { act: ArmingAct::Vouch { node } } => {
                format!("confirmed that node {} is switched off", self.name(Kind::Node, *node, entry.index).await)
            }
            Action::EndEpoch { epoch, reason } => format!("started epoch {epoch} ({reason})"),
            Action::FeatureLevel { level } => format!("raised the feature level to {level}"),
            Action::Verdict { node, state, evidence, omitted } => {
                let node = self.name(Kind::Node, *node, entry.index).await;
                verdict_in_words(&node, *state, evidence, *omitted)
            }
            Action::Account { user, change } => {
                format!("user {}: {}", self.name(Kind::User, *user, entry.index).await, account_in_words(change))
            }
            Action::Note { kind, uid, text } => {
                format!("{kind} {}: {text}", self.name(*kind, *uid, entry.index).await)
            }
        }
    }

    /// Returns the object that an entry is about, with its name. Call it after [`Self::describe_event`].
    pub async fn subject(&mut self, entry: &Entry) -> Option<(Kind, Uid, String)> {
        let (kind, uid) = match &entry.action {
            Action::Create { kind, uid, name, .. } => return Some((*kind, *uid, name.to_string())),
            Action::Update { kind, uid, .. }
            | Action::Rename { kind, uid, .. }
            | Action::Delete { kind, uid }
            | Action::Note { kind, uid, .. } => (*kind, *uid),
            Action::Lease { system, .. } | Action::Move { system, .. } | Action::Power { system, .. } => {
                (Kind::System, *system)
            }
            Action::Verdict { node, .. } | Action::Arming { act: ArmingAct::Vouch { node } } => (Kind::Node, *node),
            Action::Membership { command } => (Kind::Node, membership::node_named(command)?),
            Action::Account { user, .. } => (Kind::User, *user),
            Action::Genesis { .. } | Action::Arming { .. } | Action::EndEpoch { .. } | Action::FeatureLevel { .. } => {
                return None;
            }
        };
        Some((kind, uid, self.name(kind, uid, entry.index).await))
    }

    async fn changed(&mut self, entry: &Entry, kind: Kind, uid: Uid, patch: &Value, is_done: bool) -> String {
        let known = self.look_up(kind, uid, entry.index.saturating_sub(1)).await;
        let name = known.as_ref().map_or_else(|| uid.tail(ID_DIGITS), |known| known.name.clone());
        let before = known.and_then(|known| known.spec);
        let mut after = before.clone().unwrap_or_default();
        merge(&mut after, patch);
        let mut fields = match &before {
            Some(before) => diff(before, &after),
            None => patched_fields(patch),
        };
        // Admins may read secrets, but a list of events is often shown to others.
        for field in fields.iter_mut().filter(|field| {
            kind.secrets().iter().any(|secret| is_within(&field.path, secret) || is_within(secret, &field.path))
        }) {
            field.old.iter_mut().chain(&mut field.new).for_each(|value| *value = Value::from(CONCEALED));
        }
        if is_done && let (Some(known), Some(_)) = (self.known.get_mut(&uid), before) {
            known.spec = Some(after);
        }
        let words = match kind {
            Kind::Node => maintenance::of_node(patch).map(|words| format!("node {name}: {words}")),
            Kind::Upgrade => Some(maintenance::of_upgrade(patch)),
            Kind::System => self.disk_move(patch, entry.index).await.map(|words| format!("system {name}: {words}")),
            _ => None,
        };
        words.unwrap_or_else(|| format!("changed {kind} {name}: {}", fields_in_words(&fields)))
    }

    /// Describes a patch that is only a step of `system move-disk`.
    async fn disk_move(&mut self, patch: &Value, index: u64) -> Option<String> {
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
        let pool = self.name(Kind::Pool, disk[pool].as_str()?.parse().ok()?, index).await;
        Some(format!("{verb} disk {name} to pool {pool}"))
    }

    async fn membership(&mut self, entry: &Entry, command: &Value, is_done: bool) -> String {
        let told = membership_in_words(command);
        let Some(node) = membership::node_named(command) else { return told };
        let name = self.name(Kind::Node, node, entry.index).await;
        if is_done && let Some(name) = membership::name_given(command) {
            self.cache_object(node, name, None);
        }
        told.replace(&node.to_string(), &name)
    }

    async fn lease(&mut self, entry: &Entry, system: Uid, act: &LeaseAct) -> String {
        let system = self.name(Kind::System, system, entry.index).await;
        let (LeaseAct::Grant { node } | LeaseAct::Release { node, .. } | LeaseAct::Revoke { node, .. }) = act;
        let node = self.name(Kind::Node, *node, entry.index).await;
        match act {
            LeaseAct::Grant { .. } => format!("granted the lease of system {system} to node {node}"),
            LeaseAct::Release { term, .. } => {
                format!("node {node} released the lease of system {system} (term {term})")
            }
            LeaseAct::Revoke { term, .. } => {
                format!("revoked the lease of system {system} on node {node} (term {term})")
            }
        }
    }

    fn cache_object(&mut self, uid: Uid, name: &str, spec: Option<Value>) {
        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(uid, CachedObject { name: name.to_owned(), spec });
    }

    async fn name(&mut self, kind: Kind, uid: Uid, index: u64) -> String {
        let known = self.look_up(kind, uid, index.saturating_sub(1)).await;
        known.map_or_else(|| uid.tail(ID_DIGITS), |known| known.name)
    }

    /// Returns the object as it was at this index. If that is not available, returns the current name without the spec.
    async fn look_up(&mut self, kind: Kind, uid: Uid, index: u64) -> Option<CachedObject> {
        if let Some(known) = self.known.get(&uid) {
            return Some(known.clone());
        }
        self.questions_left = self.questions_left.checked_sub(1)?;
        let then = GetAtRequest { kind, name: None, uid: Some(uid), node: None, index };
        if let Ok(was) = self.connection.call::<GetAt>(CLUSTER, then).await {
            self.cache_object(uid, &was.name, Some(was.spec));
        } else {
            let is = self.connection.call::<Get>(CLUSTER, GetRequest::of(kind, uid)).await.ok()?;
            self.cache_object(uid, &is.object.name, None);
        }
        self.known.get(&uid).cloned()
    }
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
