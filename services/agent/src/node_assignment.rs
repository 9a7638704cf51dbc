//! Reports the cluster's settings for this node: its name, the units that its roles exclude, and the units that wait
//! for nodes with other roles.
//!
//! Not part of this module: the units themselves. The framework decides whether a unit can be excluded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{Failure, Name};
use acp_core_membership::roles;
use acp_io_daemon::Sink;
use acp_wire_api::{
    agent::{Bootstrap, WatchNode, WatchNodeReply},
    hub::{Directory, ListNodes, NodeFilter},
};

use crate::{hub_session::connect_hub_at, limits::HUB_LIMIT, member::Member, node::Node};

/// Pause before a controller is asked again whether a node that units wait for is online.
const PRESENCE_PAUSE: Duration = Duration::from_secs(2);

/// Sends the settings now, and whenever they change.
pub(crate) async fn follow(node: Arc<Node>, sink: Sink<WatchNode>) -> Result<WatchNodeReply, Failure> {
    let (mut memberships, mut names) = (node.watch(), node.watch_name());
    let (mut said, mut present) = (None, OnlineRoles::default());
    loop {
        let member = memberships.borrow_and_update().clone();
        // The directory is watched before it is read, so that no change is missed.
        let mut directories = member.as_ref().map(|member| member.watch());
        let told = member.as_ref().map_or_else(|| Some(alone(&node)), |member| listed(member, &present));
        if let Some(told) = told.filter(|told| said.as_ref() != Some(told)) {
            sink.send(told.clone()).await?;
            said = Some(told);
        }
        let changed = async {
            match &mut directories {
                Some(directories) => drop(directories.changed().await),
                None => std::future::pending().await,
            }
        };
        let awaited = said.as_ref().is_some_and(|said| said.bootstrap.iter().any(|unit| !unit.is_met));
        let awaited = member.filter(|_member| awaited);
        tokio::select! {
            role = present.wait(&node, awaited.as_ref()) => present.0.extend([role]),
            gone = memberships.changed() => gone.map_err(|_ended| Failure::unavailable("the agent is stopping"))?,
            () = changed => {}
            Ok(()) = names.changed() => {}
        }
    }
}

fn alone(node: &Node) -> WatchNodeReply {
    WatchNodeReply { node: node.uid(), name: node.name(), disabled_units: Vec::new(), bootstrap: Vec::new() }
}

/// Returns the settings of a member. Returns `None` if the directory does not contain the node, because it was removed.
/// Then it keeps its last settings.
fn listed(member: &Member, present: &OnlineRoles) -> Option<WatchNodeReply> {
    let (own, directory) = (member.of(member.me)?, member.directory());
    let withheld = withheld(&directory, &own.name);
    let begins = |(unit, ways): (Name, Vec<BTreeSet<Name>>)| Bootstrap {
        unit,
        is_met: ways.iter().any(|roles| roles.is_subset(&present.0)),
    };
    let bootstrap = awaited(&directory, &own.name).into_iter().map(begins).collect();
    Some(WatchNodeReply { node: own.uid, name: own.name, disabled_units: withheld, bootstrap })
}

/// Returns the units of a node that wait for others. For each of its roles with a `bootstrap` list, these are the roles
/// that must be online on another node. A role is not waited for if no node has it, or if this node has it.
fn awaited(directory: &Directory, name: &Name) -> BTreeMap<Name, Vec<BTreeSet<Name>>> {
    let is_elsewhere = |role: &&Name| {
        let found = directory.roles.iter().find(|known| known.name == **role);
        found.is_some_and(|role| !role.nodes.is_empty() && !role.nodes.contains(name))
    };
    let mut units: BTreeMap<Name, Vec<BTreeSet<Name>>> = BTreeMap::new();
    for role in directory.roles.iter().filter(|role| role.nodes.contains(name)) {
        let others: BTreeSet<Name> = role.bootstrap.iter().filter(is_elsewhere).cloned().collect();
        for unit in &role.units {
            units.entry(unit.clone()).or_default().push(others.clone());
        }
    }
    units.retain(|_unit, ways| ways.iter().all(|others| !others.is_empty()));
    units
}

fn withheld(directory: &Directory, name: &Name) -> Vec<Name> {
    let named = directory.roles.iter().flat_map(|role| role.units.clone());
    let named: BTreeSet<Name> = named.chain(roles::SERVER_UNITS.iter().filter_map(|unit| unit.parse().ok())).collect();
    named.into_iter().filter(|unit| !roles::runs(directory, name, unit)).collect()
}

/// Roles for which a node has been online since the client started to watch.
#[derive(Debug, Default)]
struct OnlineRoles(BTreeSet<Name>);

impl OnlineRoles {
    /// Waits until a node is online for one of the roles that this node's units wait for. Returns that role.
    async fn wait(&self, node: &Node, member: Option<&Arc<Member>>) -> Name {
        let Some(member) = member else { return std::future::pending().await };
        loop {
            let units = member.of(member.me).map(|own| awaited(&member.directory(), &own.name)).unwrap_or_default();
            let roles: BTreeSet<Name> = units.into_values().flatten().flatten().collect();
            for role in roles.difference(&self.0) {
                if is_online(node, member, role).await {
                    return role.clone();
                }
            }
            tokio::time::sleep(PRESENCE_PAUSE).await;
        }
    }
}

/// Returns whether a node with this role is online, according to the first controller that answers.
async fn is_online(node: &Node, member: &Arc<Member>, role: &Name) -> bool {
    let filter = NodeFilter { online: Some(true), role: Some(role.clone()), ..NodeFilter::default() };
    for controller in member.controllers() {
        let Ok(mut hub) = connect_hub_at(node, member, &controller).await else { continue };
        if let Ok(reply) = hub.call::<ListNodes>(&filter, "", HUB_LIMIT).await {
            return !reply.nodes.is_empty();
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use acp_wire_api::hub::{Cluster, Role};

    use super::*;

    fn names(text: &str) -> Vec<Name> {
        text.split_whitespace().map(|name| name.parse().expect("a name")).collect()
    }

    fn role(name: &str, units: &str, nodes: &str, bootstrap: &str) -> Role {
        let name = name.parse().expect("a name");
        Role { name, units: names(units), nodes: names(nodes), requires: Vec::new(), bootstrap: names(bootstrap) }
    }

    fn waits(roles: Vec<Role>) -> Vec<String> {
        let cluster = Cluster { uid: acp_base::Uid::from_u128(7), name: names("c").remove(0) };
        let (authority, epoch) = (String::new(), String::new());
        let (nodes, removed, keys) = (Vec::new(), Vec::new(), Vec::new());
        let directory = Directory {
            cluster,
            revision: 1,
            authority,
            nodes,
            removed,
            keys,
            epoch,
            roles,
            users: Default::default(),
            delegations: Vec::new(),
        };
        awaited(&directory, &names("n1")[0]).into_keys().map(|unit| unit.to_string()).collect()
    }

    #[test]
    fn a_unit_waits_for_the_required_roles_of_other_nodes() {
        let ingress = || role("ingress", "ingress", "n1", "dns");
        assert_eq!(waits(vec![ingress(), role("dns", "dns", "n2", "")]), ["ingress"]);
        assert_eq!(waits(vec![ingress(), role("dns", "dns", "n1 n2", "")]), [""; 0], "this node has it");
        assert_eq!(waits(vec![ingress(), role("dns", "dns", "", "")]), [""; 0], "nobody has it");
        assert_eq!(waits(vec![ingress()]), [""; 0], "there is no such role");
        let edge = role("edge", "ingress", "n1", "");
        assert_eq!(waits(vec![ingress(), edge, role("dns", "dns", "n2", "")]), [""; 0], "another role needs nobody");
    }
}
