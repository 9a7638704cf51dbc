//! The objects of a node: which ones it brings when it joins a cluster, and which ones it keeps when it leaves.

use std::{collections::BTreeSet, sync::Arc};

use acp_base::{EpochId, Name, Uid};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    image::is_downloadable,
    network::NetworkSpec,
    resource::Home,
    stack::StackSpec,
    system::PowerIntent,
};
use serde_json::Value;

use super::{Outcome, Record, State};
use crate::{Refusal, admit::nics, codec::encode, spec::Spec};

/// Number of names to try for an object whose name is taken.
const NAMES_MAX: u32 = 100;

impl State {
    /// Returns the objects on this node, including those that are also on other nodes, in an order in which they can be
    /// created.
    pub fn on_node(&self, node: &Name) -> impl Iterator<Item = &Arc<Record>> {
        let kinds = Kind::DECLARED.iter().filter(|kind| **kind != Kind::Node);
        let objects = kinds.flat_map(|kind| self.all_objects(*kind));
        // Objects that are on no node stay with the cluster.
        objects.filter(|record| {
            let is_here =
                record.nodes.is_on(node) || self.systems_awaiting(record).any(|system| system.nodes.is_on(node));
            !record.spec.is_of_cluster() && is_here
        })
    }

    /// Returns the objects that go with this node into another log. Stacks belong to a cluster, so only its single node
    /// takes them along.
    fn belongings(&self, node: &Name) -> impl Iterator<Item = &Arc<Record>> {
        self.on_node(node).chain(self.objects(Kind::Stack).filter(|_stack| self.count(Kind::Node) == 1))
    }

    /// Returns the systems that use this image. Their nodes download it if they have no copy.
    fn systems_awaiting<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = &'a Arc<Record>> {
        let users = (record.kind == Kind::Image).then(|| self.claims().users(record.kind, &record.name));
        users.into_iter().flatten().filter_map(|user| self.get(user))
    }

    /// Returns the nodes other than this one on which systems need an image.
    pub(super) fn nodes_awaiting(&self, record: &Record, node: &Name) -> BTreeSet<Name> {
        let nodes = self.systems_awaiting(record).filter_map(|system| system.nodes.named()).flatten();
        nodes.filter(|other| other != node).collect()
    }

    /// Returns the actions that add this node's objects to another log, in a valid order.
    ///
    /// - An object that already exists there gets this node added.
    /// - An object whose name is taken there is added as `NAME-NODE`, and references to it are updated. It is only left out
    ///   if it has no data, no added object needs it, and the object there replaces it.
    /// - A system or a stack keeps its name. If the name is taken, its creation is rejected.
    /// - Addresses that are taken there are assigned anew.
    ///
    /// `filled_pools` are the pools that may have volumes, which no log lists.
    pub fn bring(&self, node: &Name, filled_pools: &BTreeSet<Uid>, into: &Self) -> Vec<Action> {
        let coming = self.coming(node, filled_pools, into);
        let mut renamed: Vec<(Kind, Name, Name)> = Vec::new();
        let mut actions = Vec::new();
        for record in self.belongings(node).filter(|record| coming.contains(&record.uid)) {
            let (kind, uid) = (record.kind, record.uid);
            let moved = record.changed(0, |spec| {
                renamed.iter().for_each(|(kind, from, to)| spec.rename(*kind, from, to));
                if let Spec::System(system) = spec {
                    nics::give_up(into, &mut system.nics);
                }
                if let Spec::Stack(stack) = spec {
                    settle_stack(stack, node, &renamed);
                }
                spec.differ_on(|other| other == node);
                if let Home::Nodes(nodes) = spec.home() {
                    let mut others = into.get(uid).and_then(|there| there.nodes.named()).unwrap_or_default();
                    others.insert(node.clone());
                    *nodes = Some(others.into_iter().collect());
                }
            });
            let moved = renamed.iter().fold(moved, |moved, (kind, from, to)| moved.rename_in_runtime(*kind, from, to));
            if let Some(there) = into.get(uid) {
                // An interrupted join has created the system without its runtime state.
                if kind == Kind::System
                    && there.nodes.is_only(node)
                    && into.cluster() != self.cluster()
                    && (there.runtime.is_empty() || (there.is_deleted() && *there.known_name() == there.name))
                {
                    actions.extend(recreation(moved).into_iter().skip(1));
                    continue;
                }
                // If the other log has this system on a different node, it has been moved there.
                if kind != Kind::System && !there.nodes.is_on(node) {
                    let patch = match &moved.spec {
                        Spec::Mapping(spec) if !spec.paths.is_empty() => serde_json::json!({ "paths": spec.paths }),
                        Spec::Mapping(spec) => serde_json::json!({ "devices": spec.devices }),
                        _ => serde_json::json!({ "nodes": moved.nodes.named() }),
                    };
                    actions.push(Action::Update { kind, uid, patch, runtime: None, if_version: None });
                }
                continue;
            }
            let mut name = record.name.clone();
            if !matches!(kind, Kind::System | Kind::Stack) && into.objects.named(kind, &name).is_some() {
                let other = free_name(into, kind, &name, node);
                renamed.push((kind, std::mem::replace(&mut name, other.clone()), other));
            }
            actions.extend(recreation(Record { name, ..moved }));
        }
        actions
    }

    /// Returns the objects to add: all but those that have no data, that no added object refers to, and that the other
    /// log has replaced or deleted.
    fn coming(&self, node: &Name, filled_pools: &BTreeSet<Uid>, into: &Self) -> BTreeSet<Uid> {
        let mut coming = BTreeSet::new();
        let is_witness = into.find(Kind::Node, node.as_str()).is_some_and(|there| there.runtime.is_witness);
        let own: Vec<&Arc<Record>> = self.belongings(node).collect();
        for record in own.into_iter().rev() {
            let namesake = into.objects.named(record.kind, &record.name);
            let is_same = namesake
                .is_some_and(|there| there.nodes.is_on(node) && there.spec.anywhere() == record.spec.anywhere());
            let (has_data, is_replaced) = match (&record.spec, namesake.map(|there| &there.spec)) {
                (Spec::Image(own), Some(Spec::Image(there))) => {
                    (own.sha256 != there.sha256 && !is_downloadable(&own.source), true)
                }
                (Spec::Image(own), _) => (false, is_witness && is_downloadable(&own.source)),
                // The directory of a pool without a source is named after its ID.
                (Spec::Pool(own), _) => {
                    let has_same_files = is_same && own.source_on(node).is_some();
                    (filled_pools.contains(&record.uid) && !has_same_files, is_same)
                }
                // A repository has the only key of its backups.
                (Spec::System(_) | Spec::Repository(_) | Spec::Share(_) | Spec::Stack(_), _) => (true, false),
                _ => (false, is_same),
            };
            let is_spare = is_factory_default(record) && (namesake.is_some() || is_witness);
            let is_obsolete = is_replaced || is_spare || into.is_ended(record.uid);
            let is_needed = || self.claims().users(record.kind, &record.name).any(|user| coming.contains(&user));
            if has_data || !is_obsolete || into.get(record.uid).is_some() || is_needed() {
                coming.insert(record.uid);
            }
        }
        coming
    }

    /// Returns the actions that this log would refuse if the node proposed them one after the other, with the reasons.
    pub fn refused<'a>(&self, node: Uid, actions: impl IntoIterator<Item = &'a Action>) -> Vec<(&'a Action, Refusal)> {
        let Some(epoch) = self.epoch() else { return Vec::new() };
        let mut state = self.clone();
        let refused = actions.into_iter().filter_map(|action| {
            if let Err(refusal) = state.may_propose(node, action) {
                return Some((action, refusal));
            }
            let (index, time, actor) = (state.header.index + 1, state.header.time, "root".to_owned());
            let entry =
                Entry { index, epoch, time, actor, request: String::new(), action: action.clone(), ruling: None };
            match state.apply(&encode(&entry)) {
                Outcome::Done(_effects) => None,
                Outcome::Refused(refusal) => Some((action, refusal)),
                Outcome::Stalled(stall) => Some((action, Refusal::precondition(stall.to_string()))),
            }
        });
        refused.collect()
    }

    /// Returns the state with which a node continues alone after leaving the cluster: a log of its own, with this name,
    /// and its own objects unchanged.
    pub fn alone(&self, node: Uid, name: &Name, epoch: EpochId, cluster: Uid) -> Self {
        self.alone_with(node, name, epoch, cluster, |_system| true)
    }

    /// Like [`Self::alone`], but floating systems are switched off unless their guest is running here (`runs`). They
    /// may have been started on another node, and this node can no longer find out.
    pub fn alone_with(&self, node: Uid, name: &Name, epoch: EpochId, cluster: Uid, runs: impl Fn(Uid) -> bool) -> Self {
        let genesis = Action::Genesis { cluster, node, node_name: name.clone() };
        // The objects were written at this feature level.
        let level = Some(self.header.level).filter(|level| *level > 0).map(|level| Action::FeatureLevel { level });
        let known = self.get(node).filter(|record| record.kind == Kind::Node);
        let keep = self.header.trash_keep_ms.map(|keep_ms| Action::TrashSettings { keep_ms });
        let describe = known.map(|record| {
            let runtime = acp_wire_model::runtime::Runtime { is_witness: false, ..record.runtime.clone() };
            let (patch, runtime) = (Value::clone(&record.value), Some(serde_json::json!(runtime)));
            Action::Update { kind: Kind::Node, uid: node, patch, runtime, if_version: None }
        });
        let own = known.into_iter().flat_map(|known| self.belongings(&known.name));
        let declare = own.flat_map(|record| {
            let mut moved = record.changed(0, |spec| {
                if let Some(known) = known {
                    spec.differ_on(|other| *other == known.name);
                    spec.rename(Kind::Node, &known.name, name);
                }
                if let Spec::Stack(stack) = spec {
                    stack.host = Some(name.clone());
                }
                match spec.home() {
                    Home::Node(node) => *node = name.clone(),
                    Home::Nodes(Some(nodes)) => *nodes = vec![name.clone()],
                    Home::Nodes(None) | Home::Cluster => {}
                }
            });
            if moved.runtime.is_on() && !runs(record.uid) {
                moved.runtime.power = moved.runtime.power.map(|power| power.after_request(PowerIntent::Off));
            }
            recreation(moved)
        });
        let mut state = Self::default();
        for action in [genesis].into_iter().chain(level).chain(keep).chain(describe).chain(declare) {
            let (index, time) = (state.header.index + 1, self.header.time);
            let entry =
                Entry { index, epoch, time, actor: "root".to_owned(), request: String::new(), action, ruling: None };
            // The objects were accepted under the same rules, so no replica of this version rejects them.
            drop(state.apply(&encode(&entry)));
        }
        state
    }
}

/// Returns whether an object is what a new node has: the network `default` with a subnet of its own, an empty zone
/// `default`, or the pool `default` in the node's directory.
fn is_factory_default(record: &Record) -> bool {
    record.name.as_str() == "default"
        && match record.spec.anywhere() {
            Spec::Network(network) => network.address.as_deref().is_some_and(|own| network == NetworkSpec::at(own)),
            Spec::Pool(pool) => pool.source.is_none() && pool.at.0.is_empty(),
            Spec::Zone(zone) => zone.records.0.is_empty(),
            _ => false,
        }
}

/// Ties a stack to its node, and to the new names of its pools.
fn settle_stack(stack: &mut StackSpec, node: &Name, renamed: &[(Kind, Name, Name)]) {
    stack.host = Some(node.clone());
    // Only an admin of the cluster may let a recovery write files to another node.
    stack.restores_source = false;
    for pool in stack.volumes.values_mut() {
        if let Some((_kind, _from, to)) = renamed.iter().find(|(kind, from, _to)| *kind == Kind::Pool && from == pool) {
            pool.clone_from(to);
        }
    }
}

/// Returns the first free name of `NAME-NODE`, `NAME-NODE-2` and so on. Long names are truncated.
fn free_name(into: &State, kind: Kind, name: &Name, node: &Name) -> Name {
    let tried = (1..=NAMES_MAX).filter_map(|number| {
        let tail = if number == 1 { format!("-{node}") } else { format!("-{node}-{number}") };
        let room = Name::LEN_MAX.saturating_sub(tail.len()).min(name.as_str().len());
        format!("{}{tail}", &name.as_str()[..room]).parse::<Name>().ok()
    });
    // If no name is free, creating the object is rejected, and the caller reports that.
    tried.into_iter().find(|name| into.objects.named(kind, name).is_none()).unwrap_or_else(|| name.clone())
}

/// Returns the actions that create an object in another log, with its runtime state.
fn recreation(Record { kind, name, uid, value, runtime, .. }: Record) -> Vec<Action> {
    let create = Action::Create { kind, name, uid, spec: Value::clone(&value) };
    let runtime = (!runtime.is_empty()).then(|| serde_json::json!(runtime));
    let update = runtime.is_some().then(|| Action::Update {
        kind,
        uid,
        patch: serde_json::json!({}),
        runtime,
        if_version: None,
    });
    [create].into_iter().chain(update).collect()
}
