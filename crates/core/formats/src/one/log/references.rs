//! References between the objects of format 1, including those to their nodes.

use std::collections::BTreeSet;

use acp_wire_model::prefix::Prefix;
use serde_json::Value;

use super::json::{has, set, text, texts};

/// Place of a name in a value.
#[derive(Clone, Copy)]
enum Place {
    Whole,
    Keys,
    /// The part of a text before this character.
    Before(char),
    /// The whole text, unless it is an address or a subnet.
    Peer,
}

/// Fields that refer to objects: the kind of the spec, the path with `*` for each part, and the kind of the target.
const REFERENCES: [(&str, &str, &str, Place); 27] = [
    ("system", "node", "node", Place::Whole),
    ("system", "disks.*.pool", "pool", Place::Whole),
    ("system", "disks.*.moving_to", "pool", Place::Whole),
    ("system", "disks.*.leftover_in", "pool", Place::Whole),
    ("system", "disks.*.image", "image", Place::Whole),
    ("system", "disks.*.restoring", "repository", Place::Whole),
    ("system", "shares", "share", Place::Keys),
    ("system", "devices.*.mapping", "mapping", Place::Whole),
    ("system", "nics.*.network", "network", Place::Whole),
    ("system", "nics.*.firewall", "firewall", Place::Whole),
    ("system", "cd", "image", Place::Whole),
    ("system", "previous_image", "image", Place::Whole),
    ("system", "made.*", "pool", Place::Before('/')),
    ("firewall", "rules.*.peer", "firewall", Place::Peer),
    ("network", "firewall", "firewall", Place::Whole),
    ("network", "trunk", "network", Place::Whole),
    ("network", "at", "node", Place::Keys),
    ("pool", "at", "node", Place::Keys),
    ("share", "pool", "pool", Place::Whole),
    ("mapping", "devices", "node", Place::Keys),
    ("image", "pool", "pool", Place::Whole),
    ("ingress", "systems.*", "system", Place::Whole),
    ("ingress", "issuer", "issuer", Place::Whole),
    ("schedule", "backup", "repository", Place::Whole),
    ("user", "provider", "provider", Place::Whole),
    ("grant", "users.*", "user", Place::Whole),
    ("grant", "groups.*", "provider", Place::Before(':')),
];

/// Kinds whose objects are on the nodes in their field `nodes`.
const ON_NODES: [&str; 10] =
    ["firewall", "network", "pool", "share", "mapping", "image", "pipeline", "zone", "ingress", "repository"];

/// The nodes of an object; `None` for every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Nodes(pub(super) Option<BTreeSet<String>>);

impl Nodes {
    pub(super) fn of(kind: &str, spec: &Value) -> Self {
        Self(match kind {
            "system" => Some([text(&spec["node"]).to_owned()].into()),
            _ if ON_NODES.contains(&kind) && has(&spec["nodes"]) => {
                Some(texts(&spec["nodes"]).map(Into::into).collect())
            }
            _ => None,
        })
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        self.0.as_ref().is_none_or(|here| other.0.as_ref().is_some_and(|there| there.is_subset(here)))
    }

    pub(super) fn is_on(&self, node: &str) -> bool {
        self.0.as_ref().is_none_or(|nodes| nodes.contains(node))
    }

    pub(super) fn is_only(&self, node: &str) -> bool {
        self.0.as_ref().is_some_and(|nodes| nodes.len() == 1 && nodes.contains(node))
    }
}

/// Replaces the references for which `other`, given their kind and name, returns another name.
pub(super) fn refer(kind: &str, spec: &mut Value, mut other: impl FnMut(&'static str, &str) -> Option<String>) {
    let nodes = ON_NODES.contains(&kind).then_some((kind, "nodes.*", "node", Place::Whole));
    for (_kind, path, target, place) in REFERENCES.into_iter().filter(|row| row.0 == kind).chain(nodes) {
        visit(spec, path, &mut |value| replace(value, place, &mut |name| other(target, name)));
    }
}

fn visit(value: &mut Value, path: &str, each: &mut dyn FnMut(&mut Value)) {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    match (key, value) {
        ("", value) => each(value),
        ("*", Value::Array(items)) => items.iter_mut().for_each(|item| visit(item, rest, each)),
        ("*", Value::Object(parts)) => parts.values_mut().for_each(|part| visit(part, rest, each)),
        (_, value) => value.get_mut(key).into_iter().for_each(|field| visit(field, rest, each)),
    }
}

fn replace(value: &mut Value, place: Place, other: &mut dyn FnMut(&str) -> Option<String>) {
    let replaced = match (place, &mut *value) {
        (Place::Keys, Value::Object(parts)) => {
            let renamed = std::mem::take(parts).into_iter().map(|(name, part)| (other(&name).unwrap_or(name), part));
            Some(renamed.collect())
        }
        (Place::Peer, Value::String(peer)) if peer.parse::<Prefix>().is_ok() => None,
        (Place::Whole | Place::Peer, Value::String(name)) => other(name).map(Value::from),
        (Place::Before(separator), Value::String(whole)) => {
            let split = whole.split_once(separator).filter(|(name, _rest)| name.parse::<acp_base::Name>().is_ok());
            split.and_then(|(name, rest)| Some(format!("{}{separator}{rest}", other(name)?).into()))
        }
        _ => None,
    };
    if let Some(replaced) = replaced {
        *value = replaced;
    }
}

/// Returns the kinds and names of the other objects that an object refers to.
pub(super) fn targets(kind: &str, name: &str, spec: &Value) -> BTreeSet<(&'static str, String)> {
    let mut targets = BTreeSet::new();
    refer(kind, &mut spec.clone(), |target, other| {
        if (target, other) != (kind, name) {
            targets.insert((target, other.to_owned()));
        }
        None
    });
    targets
}

/// Kinds that name other objects without needing them. A rename changes these names, too.
pub(super) const WITH_CONDITIONS: [&str; 5] = ["rule", "schedule", "element", "upgrade", "window"];

/// The change of an object's name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rename<'a> {
    pub(super) kind: &'a str,
    pub(super) from: &'a str,
    pub(super) to: &'a str,
}

impl Rename<'_> {
    /// Writes the new name into a spec of this kind.
    pub(super) fn apply(self, kind: &str, spec: &mut Value) {
        refer(kind, spec, |target, name| ((target, name) == (self.kind, self.from)).then(|| self.to.to_owned()));
        match kind {
            "schedule" => set(spec, "systems", self.in_condition(text(&spec["systems"]), "system")),
            "rule" => set(spec, "when", self.in_condition(text(&spec["when"]), text(&spec["of"]))),
            _ => {}
        }
        let path = match kind {
            _ if self.kind != "node" => return,
            "schedule" => "replicate.*",
            "element" => "serves.*",
            "window" => "nodes.*",
            "upgrade" => return self.in_upgrade(spec),
            _ => return,
        };
        visit(spec, path, &mut |value| {
            replace(value, Place::Whole, &mut |name| (name == self.from).then(|| self.to.into()))
        });
        if kind == "element" {
            sort_names(spec, "serves");
            if let Some(pipeline) = text(&spec["source"]).strip_suffix(&format!("@{}", self.from)) {
                set(spec, "source", format!("{pipeline}@{}", self.to));
            }
        }
    }

    fn in_upgrade(self, spec: &mut Value) {
        if let Some(node) = spec["nodes"].as_object_mut().and_then(|nodes| nodes.remove(self.from)) {
            set(&mut spec["nodes"], self.to, node);
        }
    }

    /// Returns a condition on objects of a kind, like `web,db node=n2`, with the new name.
    fn in_condition(self, condition: &str, on: &str) -> String {
        let word = |word: &str| {
            let (field, values) = word.split_at(word.find('=').map_or(0, |at| at + 1));
            let last = field.trim_end_matches(['=', '!']).rsplit('.').next().unwrap_or_default();
            let is_meant = self.kind == if matches!(last, "" | "name") { on } else { last };
            let values = values.split(',').map(|value| if is_meant && value == self.from { self.to } else { value });
            format!("{field}{}", values.collect::<Vec<_>>().join(","))
        };
        condition.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
    }
}

/// Sorts the texts in a field, and removes duplicates.
pub(super) fn sort_names(spec: &mut Value, field: &str) {
    if let Some(Value::Array(names)) = spec.get_mut(field) {
        names.sort_by(|one, other| text(one).cmp(text(other)));
        names.dedup();
    }
}
