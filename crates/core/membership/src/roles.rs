//! Roles: named sets of units. The units of a role run on the members that have the role. Units without a role run on
//! all members.
//!
//! Three roles are built in. `compute` contains the hypervisor and the services that it needs; new members have it. A
//! member without it runs no systems, but keeps its data. `controller` contains the monitor; the control plane assigns
//! it to the controllers. A node gets `witness` instead of `compute` when it joins, and keeps it.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Name;
use acp_wire_api::hub as api;
use serde::{Deserialize, Serialize};

use crate::{
    Member, Outcome, Rejection, State,
    limits::{ROLE_UNITS_MAX, ROLES_MAX},
};

/// Role of nodes that run systems.
pub const COMPUTE: &str = "compute";

/// Role of nodes that run the control plane.
pub const CONTROLLER: &str = "controller";

/// Units of [`COMPUTE`].
const COMPUTE_UNITS: [&str; 3] = ["hypervisor", "network", "storage"];

/// Units of [`CONTROLLER`]. The hub is not among them: it runs on all nodes, because any node may become a controller.
const CONTROLLER_UNITS: [&str; 2] = ["auth", "monitor"];

/// Units that never run on a witness, whatever its other roles are.
pub const SERVER_UNITS: [&str; 6] = ["backup", "dns", "hypervisor", "ingress", "network", "storage"];

/// Definition of a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Role {
    units: BTreeSet<Name>,
    /// Other roles that this role needs to be useful.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    requires: BTreeSet<Name>,
    /// Roles that its units wait for when they start.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    bootstrap: BTreeSet<Name>,
}

impl Role {
    pub(crate) fn is_bounded(&self) -> bool {
        [&self.units, &self.requires, &self.bootstrap].iter().all(|names| names.len() <= ROLE_UNITS_MAX)
    }
}

/// Returns the roles of a new cluster.
pub(crate) fn built_in() -> BTreeMap<Name, Role> {
    let units = COMPUTE_UNITS.into_iter().map(named).collect();
    BTreeMap::from([(named(COMPUTE), Role { units, ..Role::default() })])
}

/// Returns the roles of a new member.
pub(crate) fn of_newcomers() -> BTreeSet<Name> {
    BTreeSet::from([named(COMPUTE)])
}

/// Returns the roles of a new witness.
pub(crate) fn of_witnesses() -> BTreeSet<Name> {
    BTreeSet::from([named(api::WITNESS)])
}

/// Returns the roles of a member, including `controller`.
pub(crate) fn shown(member: &Member) -> Vec<Name> {
    let given = member.controller.then(|| named(CONTROLLER));
    let roles: BTreeSet<Name> = member.roles.iter().cloned().chain(given).collect();
    roles.into_iter().collect()
}

fn named(text: &str) -> Name {
    text.parse().expect("the name of a built-in role or unit is a name")
}

/// Whether a member runs a unit, according to the roles in the directory.
pub fn runs(directory: &api::Directory, node: &Name, unit: &Name) -> bool {
    if SERVER_UNITS.contains(&unit.as_str()) && directory.nodes.iter().any(|one| one.name == *node && one.is_witness())
    {
        return false;
    }
    let mut naming = directory.roles.iter().filter(|role| role.units.contains(unit)).peekable();
    naming.peek().is_none() || naming.any(|role| role.nodes.contains(node))
}

impl State {
    /// Changes the given parts of a role. `parts` are its units, the roles that it requires, and the roles that its
    /// units wait for.
    pub(crate) fn set_role(
        &mut self,
        name: Name,
        nodes: Option<Vec<Name>>,
        parts: [Option<Vec<Name>>; 3],
    ) -> Result<Outcome, Rejection> {
        self.cluster()?;
        if name.as_str() == CONTROLLER {
            return Err(Rejection::RoleGiven { name });
        }
        if name.as_str() == api::WITNESS {
            return Err(Rejection::WitnessRole);
        }
        let is_named = |member: &&Member| nodes.iter().flatten().any(|node| *node == member.name);
        if let Some(witness) = self.members.values().filter(is_named).find(|member| member.is_witness()) {
            return Err(Rejection::Witness { name: witness.name.clone() });
        }
        let known = self.roles.get(&name);
        if known.is_none() && self.roles.len() >= ROLES_MAX {
            return Err(Rejection::RolesFull);
        }
        let mut role = known.cloned().unwrap_or_default();
        for (part, names) in [&mut role.units, &mut role.requires, &mut role.bootstrap].into_iter().zip(parts) {
            if let Some(names) = names {
                *part = names.into_iter().collect();
            }
        }
        if !role.is_bounded() {
            return Err(Rejection::UnitsMany { name });
        }
        if role.requires.contains(&name) || role.bootstrap.contains(&name) {
            return Err(Rejection::RoleOfItself { name });
        }
        let nodes = nodes.map(|nodes| nodes.iter().map(|node| self.member_named(node)).collect()).transpose()?;
        let before = self.directory();
        self.roles.insert(name.clone(), role);
        if let Some(nodes) = nodes {
            self.give(&name, &nodes);
        }
        self.forget_if_empty(&name);
        if self.directory() == before {
            return Ok(Outcome::Unchanged);
        }
        self.revision += 1;
        Ok(Outcome::Changed)
    }

    fn give(&mut self, role: &Name, nodes: &BTreeSet<acp_base::Uid>) {
        for (uid, member) in &mut self.members {
            if nodes.contains(uid) {
                member.roles.insert(role.clone());
            } else {
                member.roles.remove(role);
            }
        }
    }

    fn forget_if_empty(&mut self, role: &Name) {
        let is_empty = self.roles.get(role).is_some_and(|role| role.units.is_empty());
        if is_empty && role.as_str() != COMPUTE && !self.members.values().any(|member| member.roles.contains(role)) {
            self.roles.remove(role);
        }
    }

    /// Returns all roles for the directory.
    pub(crate) fn described_roles(&self) -> Vec<api::Role> {
        let having = |role: &Name| {
            let members = self.members.values().filter(|member| shown(member).contains(role));
            members.map(|member| member.name.clone()).collect::<BTreeSet<Name>>().into_iter().collect()
        };
        let units = CONTROLLER_UNITS.into_iter().map(named).collect();
        let given = (named(CONTROLLER), Role { units, ..Role::default() });
        let witness = self.members.values().any(Member::is_witness).then(|| (named(api::WITNESS), Role::default()));
        let roles: BTreeMap<Name, Role> = self.roles.clone().into_iter().chain([given]).chain(witness).collect();
        let list = |names: BTreeSet<Name>| names.into_iter().collect();
        let described = roles.into_iter().map(|(name, role)| api::Role {
            nodes: having(&name),
            units: list(role.units),
            requires: list(role.requires),
            bootstrap: list(role.bootstrap),
            name,
        });
        described.collect()
    }
}
