//! Members, tokens and keys of format 1. Their rules have hardly changed, so today's membership applies the converted commands.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use acp_core_membership::{
    ClusterIdentity, Command, Key, Member, NewKey, NewNode, Rejection, RemovedNode, State, Token,
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::{Value, json};

use super::{
    json::{ensure, parts_mut, set, texts},
    objects::Object,
    replay::Replay,
};

/// A role of this name now marks a node that only votes, so an operator's role gets the second name.
const WITNESS: (&str, &str) = ("witness", "witness-role");

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredMembers {
    founded: Option<ClusterIdentity>,
    revision: u64,
    changes: u64,
    members: BTreeMap<Uid, Member>,
    removed: BTreeMap<Uid, RemovedNode>,
    retired: Vec<Uid>,
    tokens: BTreeMap<Uid, Token>,
    keys: BTreeMap<String, Key>,
    requests: BTreeMap<Uid, StoredRequest>,
    roles: BTreeMap<String, Value>,
    voters_wanted: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredRequest {
    node: NewNode,
    #[serde(alias = "asked_ms")]
    requested_ms: u64,
    until_ms: u64,
}

/// Reads and converts the members of a snapshot. Members that are converted already stay as they are.
pub(super) fn convert<'de, D: Deserializer<'de>>(deserializer: D) -> Result<State, D::Error> {
    let mut stored = StoredMembers::deserialize(deserializer)?;
    let witness = stored.roles.remove(WITNESS.0);
    if witness.is_some_and(|role| stored.roles.insert(WITNESS.1.to_owned(), role).is_some()) {
        return Err(D::Error::custom(format!("with the old version, delete the role {} or {}", WITNESS.0, WITNESS.1)));
    }
    let mut members = json!(stored);
    parts_mut(&mut members, "keys").for_each(|(_name, key)| convert_scope(key));
    parts_mut(&mut members, "members").for_each(|(_uid, member)| rename_witness(member, &["roles"]));
    parts_mut(&mut members, "roles").for_each(|(_name, role)| rename_witness(role, &["requires", "bootstrap"]));
    serde_json::from_value(members).map_err(D::Error::custom)
}

/// The scope `operate` included consoles and programs in guests, which now need `exec`.
fn convert_scope(key: &mut Value) {
    if key["scope"] == "operate" {
        set(key, "scope", "exec");
    }
}

fn rename_witness(part: &mut Value, fields: &[&str]) {
    for field in fields {
        let names = match part.get_mut(field) {
            Some(Value::Array(names)) => names.as_mut_slice(),
            Some(name) => std::slice::from_mut(name),
            None => continue,
        };
        names.iter_mut().filter(|name| **name == WITNESS.0).for_each(|name| *name = WITNESS.1.into());
    }
}

pub(super) fn convert_command(mut command: Value) -> Option<Command> {
    match command["type"].as_str()? {
        "set_voters" => command = json!({ "type": "set_voters", "max_voters": command["wanted"] }),
        "set_role" => rename_witness(&mut command, &["name", "requires", "bootstrap"]),
        "create_key" => convert_scope(&mut command),
        _ => {}
    }
    serde_json::from_value(command).ok()
}

impl Replay {
    pub(super) fn command(&mut self, command: Value) -> Option<()> {
        let command = convert_command(command)?;
        ensure(self.header.level > 0 || !matches!(command, Command::AssignDomain { .. }))?;
        if let Command::Rename { node, to } = &command {
            ensure(to.as_str().parse::<Uid>().is_err())?;
            if self.header.members.founded().is_none() {
                return self.rename_single_node(*node, to.as_str());
            }
        }
        self.check_objects(&command)?;
        match (self.header.members.apply(command.clone(), self.header.time.0), command) {
            (Ok(_outcome), _) => {}
            (Err(Rejection::UserKeysFull | Rejection::KeysFull), Command::CreateKey(key)) => self.add_key(key)?,
            (Err(_rejection), _) => return None,
        }
        self.follow_members();
        Some(())
    }

    /// Creates a key beyond the limits for the keys of users, which format 1 did not have.
    fn add_key(&mut self, key: NewKey) -> Option<()> {
        let (name, owner) = (key.name.to_string(), key.owner);
        self.header.members.apply(Command::CreateKey(NewKey { owner: None, ..key }), self.header.time.0).ok()?;
        let mut members = json!(self.header.members);
        members["keys"][name]["owner"] = json!(owner);
        self.header.members = serde_json::from_value(members).expect("only the owner of a key has changed");
        Some(())
    }

    fn rename_single_node(&mut self, uid: Uid, name: &str) -> Option<()> {
        let node = self.objects.living("node", uid)?;
        if let Some(other) = self.objects.named("node", name) {
            return ensure(other.uid == uid);
        }
        self.give_name(&node, name);
        Some(())
    }

    /// Refuses a command that conflicts with the objects.
    fn check_objects(&self, command: &Command) -> Option<()> {
        let (members, now_ms) = (&self.header.members, self.header.time.0);
        let (plan, node) = match command {
            Command::Init { node, .. } if members.founded().is_none() => {
                let nodes = self.objects.of_kind("node").map(|known| (known.uid, known.name.as_str()));
                return ensure(nodes.eq([(node.uid, node.name.as_str())]));
            }
            Command::Join { token, node } => (members.plan_join(token, node, now_ms).ok()?, node),
            Command::Rejoin { token, node } => (members.plan_rejoin(token, node, now_ms).ok()?, node),
            Command::Ask { node, .. } if members.founded().is_some() => (members.plan_ask(node), node),
            Command::Approve { request } => {
                let node = members.asked(*request, now_ms).ok()?;
                (members.plan_ask(node), node)
            }
            Command::CreateKey(NewKey { owner: Some(user), .. }) => {
                return self.objects.living("user", *user).map(drop);
            }
            _ => return Some(()),
        };
        let is_uid_free = members.members().contains_key(&node.uid) || !self.is_used(node.uid);
        let are_names_free = node.systems.iter().all(|name| self.objects.named("system", name.as_str()).is_none());
        ensure(plan.obstacles.is_empty() && (plan.again || (is_uid_free && are_names_free && self.has_room())))
    }

    /// Makes the node objects match the members.
    fn follow_members(&mut self) {
        if self.header.members.founded().is_none() {
            return;
        }
        let members = self.header.members.members();
        let gone = self.objects.of_kind("node").filter(|node| !members.contains_key(&node.uid));
        let gone: Vec<_> = gone.cloned().collect();
        let names: Vec<_> = members.iter().map(|(uid, member)| (*uid, member.name.to_string())).collect();
        gone.iter().for_each(|node| self.depart(node));
        for (uid, name) in names {
            match self.objects.get(uid).cloned() {
                Some(node) if node.name == name => {}
                Some(node) => self.give_name(&node, &name),
                None => self.add_node(uid, &name),
            }
        }
    }

    pub(super) fn add_node(&mut self, uid: Uid, name: &str) {
        let (kind, name, version) = ("node".to_owned(), name.to_owned(), self.header.index);
        self.insert(Object { kind, name, uid, version, value: json!({}), spec: json!({}) });
    }

    /// Removes a node with the objects that are only there. The others lose this node.
    fn depart(&mut self, node: &Object) {
        let (mut going, mut staying) = (vec![node.uid], Vec::new());
        for object in self.objects.users("node", &node.name) {
            // An image stays as long as systems on other nodes need it.
            let systems = self.objects.users(&object.kind, &object.name).filter(|_| object.kind == "image");
            let mut needing: BTreeSet<String> = systems.filter_map(|system| system.nodes().0).flatten().collect();
            needing.remove(&node.name);
            if object.nodes().is_only(&node.name) && needing.is_empty() {
                going.push(object.uid);
                continue;
            }
            staying.push(object.changed(self.header.index, |spec| {
                for settings in ["at", "devices"] {
                    spec.get_mut(settings).into_iter().for_each(|nodes| set(nodes, &node.name, Value::Null));
                }
                if object.nodes().0.is_some() {
                    let rest: Vec<_> = texts(&spec["nodes"]).filter(|name| *name != node.name).collect();
                    spec["nodes"] = if rest.is_empty() { json!(needing) } else { json!(rest) };
                }
            }));
        }
        staying.into_iter().for_each(|object| self.insert(object));
        for uid in going {
            self.remove(uid);
            self.header.departed.insert(uid);
        }
    }
}
