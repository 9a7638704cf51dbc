//! The objects of a node: which ones it brings when it joins a cluster, and which ones it keeps when it leaves.

use std::{collections::BTreeSet, sync::Arc};

use acp_base::{EpochId, Name, Uid};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    image::is_downloadable,
    resource::Home,
    system::PowerIntent,
};
use serde_json::Value;

use super::{Record, State};
use crate::{admit::nics, codec::encode, spec::Spec};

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
    /// - An object whose name is taken there is left out, unless it is a repository or an object that is added needs it.
    ///   Then it is added as `NAME-NODE`, and references to it are updated.
    /// - A system keeps its name. If the name is taken, its creation is rejected.
    /// - Addresses that are taken there are assigned anew.
    pub fn bring(&self, node: &Name, into: &Self) -> Vec<Action> {
        let coming = self.coming(node, into);
        let mut renamed: Vec<(Kind, Name, Name)> = Vec::new();
        let mut actions = Vec::new();
        for record in self.on_node(node).filter(|record| coming.contains(&record.uid)) {
            let (kind, uid) = (record.kind, record.uid);
            let moved = record.changed(0, |spec| {
                renamed.iter().for_each(|(kind, from, to)| spec.rename(*kind, from, to));
                if let Spec::System(system) = spec {
                    nics::give_up(into, &mut system.nics);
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
            if kind != Kind::System && into.objects.named(kind, &name).is_some() {
                let other = free_name(into, kind, &name, node);
                renamed.push((kind, std::mem::replace(&mut name, other.clone()), other));
            }
            actions.extend(recreation(Record { name, ..moved }));
        }
        actions
    }

    /// Returns the objects to add: those with data that only this node has, objects that exist there or whose name is
    /// free, and all objects that these refer to. A repository has the only key of its backups.
    fn coming(&self, node: &Name, into: &Self) -> BTreeSet<Uid> {
        let mut coming = BTreeSet::new();
        let own: Vec<&Arc<Record>> = self.on_node(node).collect();
        for record in own.into_iter().rev() {
            let is_free = into.objects.named(record.kind, &record.name).is_none_or(|there| there.uid == record.uid);
            let is_needed = || self.claims().users(record.kind, &record.name).any(|user| coming.contains(&user));
            let has_data = match (&record.spec, into.objects.named(record.kind, &record.name).map(|there| &there.spec))
            {
                (Spec::Image(own), Some(Spec::Image(there))) => {
                    own.sha256 != there.sha256 && !is_downloadable(&own.source)
                }
                (spec, _) => matches!(spec, Spec::System(_) | Spec::Repository(_) | Spec::Share(_)),
            };
            if has_data || is_free || is_needed() {
                coming.insert(record.uid);
            }
        }
        coming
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
        let own = known.into_iter().flat_map(|known| self.on_node(&known.name));
        let declare = own.flat_map(|record| {
            let mut moved = record.changed(0, |spec| {
                if let Some(known) = known {
                    spec.differ_on(|other| *other == known.name);
                    spec.rename(Kind::Node, &known.name, name);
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
