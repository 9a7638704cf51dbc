//! Roles: determine which of the boot daemons run on this node.
//!
//! Daemons that the roles exclude are stopped in the usual order, their sockets are removed, and units created for them
//! are forgotten. When the roles include them again, they are started. Some daemons continue although they are
//! excluded: those whose systems run here, until these have ended; those that another running daemon requires; those
//! that provide the roles; and those that follow the roles themselves.
//!
//! **Invariant**: no guest ends because of a role.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Failure, sentence};
use acp_core_supervisor::Input;
use acp_wire_api::daemons::DAEMONS;

use crate::{
    catalog::{Edges, UnitName},
    prepare,
    service::Service,
    template::Template,
    unit::Unit,
};

/// Daemon that provides the roles of the node.
const TELLER: &str = "agent";

impl Service {
    /// Stops the daemons that the node's roles exclude, and starts those that they include.
    pub(crate) fn follow_roles(&mut self) {
        for unit in self.units.values().filter(|unit| unit.template.boot && unit.machine.has_process()) {
            self.assignment.has_begun(&unit.name.template);
        }
        let (withheld, kept) = self.judge();
        let say = |(daemon, reason): (String, String)| {
            format!("{daemon} keeps running although no role of this node includes it: {reason}")
        };
        self.report_kept(kept.into_iter().map(say).collect());
        self.mark(&withheld);
        self.take_away();
        self.forget_owned();
        self.close_withheld();
    }

    /// Returns the daemons that should not run, and the reasons why other excluded ones continue.
    fn judge(&self) -> (BTreeSet<String>, BTreeMap<String, String>) {
        let mut kept = BTreeMap::new();
        if !self.assignment.keeps_any() {
            return (BTreeSet::new(), kept);
        }
        let catalog = &self.site.catalog;
        let is_withheld = |daemon: &str| self.assignment.withheld().iter().any(|unit| unit.as_str() == daemon);
        let is_named =
            |daemon: &&str| self.assignment.is_waiting(daemon) || (is_withheld(daemon) && !follows_roles(daemon));
        let (mut withheld, mut staying): (BTreeSet<&str>, BTreeSet<&str>) =
            catalog.boot().map(|(daemon, _template)| daemon).partition(is_named);
        let needed = catalog.needs(TELLER, Edges::All);
        for daemon in needed.into_iter().filter(|daemon| withheld.remove(daemon)) {
            kept.insert(daemon.to_owned(), "it provides the node's roles".to_owned());
            staying.insert(daemon);
        }
        let occupied: Vec<(&str, usize)> = withheld.iter().map(|daemon| (*daemon, self.guests_of(daemon))).collect();
        for (daemon, guests) in occupied.into_iter().filter(|(_daemon, guests)| *guests > 0) {
            kept.insert(daemon.to_owned(), format!("units of running systems: {guests}"));
            withheld.remove(daemon);
            staying.insert(daemon);
        }
        for daemon in staying {
            for needed in catalog.needs(daemon, Edges::Requires).into_iter().filter(|needed| withheld.remove(needed)) {
                kept.insert(needed.to_owned(), format!("{daemon} requires it"));
            }
        }
        (withheld.into_iter().map(str::to_owned).collect(), kept)
    }

    /// Returns the number of units of systems that a daemon has created and that have not ended.
    fn guests_of(&self, daemon: &str) -> usize {
        let is_guest = |unit: &&Unit| {
            unit.template.user == "system"
                && !unit.is_gone()
                && unit.template.owners.iter().any(|owner| owner == daemon)
        };
        self.units.values().filter(is_guest).count()
    }

    fn report_kept(&mut self, kept: Vec<String>) {
        if self.kept != kept {
            kept.iter().for_each(|reason| tracing::warn!(reason, "an excluded daemon continues"));
            self.kept = kept;
            self.report_health();
        }
    }

    pub(crate) fn report_health(&self) {
        let renamed = self.assignment.renamed_host();
        let all: Vec<&str> = self.site.lacks.iter().chain(&self.kept).chain(&renamed).map(String::as_str).collect();
        self.health.degrade(all.join("; "));
    }

    /// Records for each daemon whether it should run, and starts those that should run again.
    fn mark(&mut self, withheld: &BTreeSet<String>) {
        let is_news =
            |unit: &&mut Unit| unit.template.boot && unit.is_withheld != withheld.contains(&unit.name.template);
        let mut given = Vec::new();
        for unit in self.units.values_mut().filter(is_news) {
            unit.is_withheld = !unit.is_withheld;
            unit.begins_later = self.assignment.is_waiting(&unit.name.template);
            unit.is_changed = true;
            tracing::info!(unit = %unit.name, is_withheld = unit.is_withheld, "changed whether a unit runs, because of the node's roles");
            if !unit.is_withheld {
                given.push(unit.name.clone());
            }
        }
        for name in given {
            self.feed(&name, Input::Start);
        }
    }

    /// Stops excluded units as soon as all units that have to stop before them have ended.
    fn take_away(&mut self) {
        loop {
            let left: Vec<&Unit> =
                self.units.values().filter(|unit| !unit.is_gone() && self.goes_with_roles(unit)).collect();
            let stops_before =
                |unit: &Unit, other: &Unit| self.site.catalog.stops_before(&other.name.template, &unit.name.template);
            let may_stop = |unit: &&&Unit| !left.iter().any(|other| stops_before(unit, other));
            let wanted = left.iter().filter(|unit| unit.is_withheld && unit.machine.is_wanted());
            let next: Vec<UnitName> = wanted.filter(may_stop).map(|unit| unit.name.clone()).collect();
            if next.is_empty() {
                return;
            }
            for name in next {
                self.feed(&name, Input::Stop);
            }
        }
    }

    /// Returns whether a unit is excluded, or was created for excluded daemons.
    fn goes_with_roles(&self, unit: &Unit) -> bool {
        unit.is_withheld || self.has_owners_that(&unit.template, |owner| owner.is_withheld)
    }

    /// Stops and removes the units of daemons that have ended. No guest is among them, because a guest prevents that
    /// its daemon is stopped.
    fn forget_owned(&mut self) {
        let is_owned =
            |unit: &&Unit| self.has_owners_that(&unit.template, |owner| owner.is_withheld && owner.is_gone());
        let owned: Vec<(UnitName, bool)> =
            self.units.values().filter(is_owned).map(|unit| (unit.name.clone(), unit.is_gone())).collect();
        for (name, is_gone) in owned {
            if is_gone {
                self.forget(&name);
            } else if self.units.get(&name).is_some_and(|unit| unit.machine.is_wanted()) {
                self.feed(&name, Input::Stop);
            }
        }
    }

    fn close_withheld(&mut self) {
        let is_open = |unit: &&mut Unit| unit.is_withheld && unit.is_gone() && !unit.listeners.is_empty();
        for unit in self.units.values_mut().filter(is_open) {
            if let Err(error) = prepare::close_listeners(&self.site, unit) {
                tracing::error!(unit = %unit.name, error = sentence(&error), "cannot remove the socket of an excluded daemon");
            }
        }
    }

    /// Rejects units for daemons that are excluded.
    pub(crate) fn check_roles(&self, template: &Template) -> Result<(), Failure> {
        match template.owners.first() {
            Some(owner) if self.has_owners_that(template, |owner| owner.is_withheld) => Err(withheld(owner)),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether a template has owners and the condition is true for all of them.
    fn has_owners_that(&self, template: &Template, holds: impl Fn(&Unit) -> bool) -> bool {
        let owner = |name: &String| self.units.get(&UnitName { template: name.clone(), instance: None });
        !template.owners.is_empty() && template.owners.iter().all(|name| owner(name).is_some_and(&holds))
    }
}

/// Returns whether a daemon runs on every node and follows the roles itself.
fn follows_roles(noun: &str) -> bool {
    DAEMONS.iter().any(|daemon| daemon.noun == noun && daemon.follows_roles)
}

/// Returns the failure for a unit that the roles exclude.
pub(crate) fn withheld(unit: impl std::fmt::Display) -> Failure {
    Failure::precondition(format!(
        "no role of this node includes {unit}, or its role waits for another one; to list the roles: acpctl role list; \
         to assign a role to nodes: acpctl role set ROLE --nodes NODES"
    ))
}
