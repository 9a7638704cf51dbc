//! Selects a copy and a new node for each pinned system of a lost node.
//!
//! **Invariants**: a system with data never gets a node without a copy of it. Lack of memory never selects an older copy.

use std::{cmp::Reverse, collections::BTreeMap};

use acp_base::Name;
use acp_wire_api::cluster::{RecoveredSystem, RecoverySource};
use acp_wire_model::{
    Kind,
    entry::NodeVerdict,
    system::{Restart, SystemSpec},
};

use crate::{System, View, rank, refusals};

/// A replica or a backup of a system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemCopy {
    /// Its kind and its time.
    pub source: RecoverySource,
    /// The nodes that can read it.
    pub nodes: Vec<Name>,
    /// Whether the system ran when the copy was made.
    pub was_running: bool,
}

impl SystemCopy {
    /// Returns whether the system should start from this copy if its last state is unknown. A replica does not record
    /// whether the system ran, so a container starts if its program is meant to run all the time.
    fn suggests_start(&self, spec: &SystemSpec) -> bool {
        let is_replica = self.source.repository.is_none();
        self.was_running || (is_replica && spec.container.restart == Some(Restart::Always))
    }
}

/// Plans the recovery of the systems in `copies`, in their start order. With `only`, all go to that node. `lost` has the
/// lost nodes, each with the host that has its former name and is preferred for its systems.
pub fn recover(
    mut view: View,
    lost: &BTreeMap<Name, Option<Name>>,
    copies: &BTreeMap<Name, Vec<SystemCopy>>,
    only: Option<&Name>,
) -> Vec<RecoveredSystem> {
    for name in lost.keys() {
        view.node_mut(name).into_iter().for_each(|node| node.standing = NodeVerdict::Down);
    }
    let is_wanted = |system: &&System| !system.spec.floating && copies.contains_key(&system.name);
    let mut systems: Vec<System> =
        lost.keys().flat_map(|node| view.systems_on(node)).filter(is_wanted).cloned().collect();
    // The recovery brings a share that only lost nodes have to the new node of its systems.
    for name in systems.iter().flat_map(|system| system.spec.shares.0.keys()) {
        if let Some(mut share) = view.thing(&(Kind::Share, name.clone())).cloned() {
            share.nodes.take_if(|nodes| nodes.iter().all(|node| lost.contains_key(node)));
            view.set_thing(Kind::Share, name.clone(), share);
        }
    }
    // A replica is ready at once, so it does not wait for a backup with the same start order.
    let has_replica = |system: &System| copies[&system.name].iter().any(|copy| copy.source.repository.is_none());
    systems.sort_by_key(|system| (system.spec.start_order(), system.spec.has_volumes() && !has_replica(system)));
    // Systems that have seen the same files of a share stay together, and so do those that find each other by an alias.
    let mut hosts = BTreeMap::<(Name, Kind, Name), Name>::new();
    let plan = |system: System| {
        view.take(&system.name);
        // After a restart of the whole site, nobody knows what the lost node ran.
        let own = &copies[&system.name];
        let newest = own.iter().max_by_key(|copy| copy.source.taken_ms);
        let was_running = newest.is_some_and(|copy| copy.suggests_start(&system.spec));
        let networks =
            system.spec.nics.0.values().filter(|nic| !nic.aliases.is_empty()).filter_map(|nic| nic.network.as_ref());
        let shares = system
            .spec
            .shares
            .0
            .keys()
            .map(|share| (Kind::Share, share))
            .chain(networks.map(|name| (Kind::Network, name)));
        let shares: Vec<_> = shares.map(|(kind, name)| (system.spec.node.clone(), kind, name.clone())).collect();
        let system = System { is_on: system.is_on || system.spec.autostart || was_running, ..system };
        let preferred = shares
            .iter()
            .find_map(|share| hosts.get(share))
            .or(lost[&system.spec.node].as_ref())
            .filter(|_| only.is_none());
        let row = preferred.map(|node| place(&view, &system, own, Some(node))).filter(|row| row.target.is_some());
        let row = row.unwrap_or_else(|| place(&view, &system, own, only));
        hosts.extend(shares.into_iter().filter_map(|share| Some((share, row.target.clone()?))));
        if let Some(node) = &row.target {
            view.put_on(&System { is_on: row.start, ..system }, node);
        }
        row
    };
    systems.into_iter().map(plan).collect()
}

fn place(view: &View, system: &System, copies: &[SystemCopy], only: Option<&Name>) -> RecoveredSystem {
    let (name, lost) = (&system.name, &system.spec.node);
    let mut sources: Vec<Option<&SystemCopy>> = copies.iter().map(Some).collect();
    sources.sort_by_key(|copy| copy.map(|copy| Reverse(copy.source.taken_ms)));
    if !system.spec.has_volumes() && system.spec.shares.is_empty() {
        sources = vec![None];
    }
    let mut problem = format!("it has no replica and no backup on another node; start {lost} again to get it back");
    for (age, copy) in sources.into_iter().enumerate() {
        let mut first_refusal = String::new();
        for is_on in [system.is_on, false] {
            let mut ranked = rank(view, &System { is_on, ..system.clone() });
            ranked.retain(|(node, _share)| {
                node != lost
                    && only.is_none_or(|only| only == node)
                    && copy.is_none_or(|copy| copy.nodes.contains(node))
            });
            if let Some((node, _share)) = crate::best(&ranked) {
                let problem =
                    if first_refusal.is_empty() { first_refusal } else { format!("it stays off: {first_refusal}") };
                let source = copy.map(|copy| copy.source.clone());
                return RecoveredSystem {
                    name: name.clone(),
                    source,
                    target: Some(node.clone()),
                    start: is_on,
                    problem,
                };
            }
            first_refusal = refusals(&ranked).join("; ");
        }
        if age == 0 && !first_refusal.is_empty() {
            problem = format!("{first_refusal}; see: acpctl why {name}");
        } else if let Some(only) = only.filter(|_| age == 0) {
            problem = format!("{only} cannot read a copy of it; leave out --on");
        }
    }
    RecoveredSystem { name: name.clone(), source: None, target: None, start: false, problem }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acp_base::ByteSize;
    use acp_core_system::command_line::Accelerator;
    use acp_wire_model::system::DiskSpec;

    use super::*;
    use crate::{Host, Node, Prerequisite};

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    /// Recovers a system of n1 with 1 GiB. Copies are given by their time and their node. n2 has 8 GiB, and n3 too little.
    fn recovered(has_data: bool, copies: &[(u64, &str)], only: Option<&str>) -> String {
        recovered_with_share(has_data, copies, only, &[])
    }

    /// Does the same for a system with a share that is on these nodes, if there are any.
    fn recovered_with_share(has_data: bool, copies: &[(u64, &str)], only: Option<&str>, share: &[&str]) -> String {
        let mut view = View::default();
        for (node, mib) in [("n1", 8192), ("n2", 8192), ("n3", 1100)] {
            let host =
                Host { cpus: 4, memory: ByteSize::mib(mib), hugepages: ByteSize(0), accelerator: Accelerator::Kvm };
            let (standing, host) = (NodeVerdict::Online, Some(host));
            view.set_node(
                name(node),
                Node {
                    standing,
                    parked: false,
                    drained: false,
                    is_going_down: false,
                    is_controller: true,
                    is_witness: false,
                    host,
                },
            );
        }
        let mut spec = SystemSpec { memory_bytes: ByteSize::gib(1), ..SystemSpec::on(name("n1")) };
        view.put(System { name: name("other"), spec: Arc::new(SystemSpec::on(name("n3"))), is_on: true });
        let disk = DiskSpec { pool: Some(name("default")), volume: Some(name("db")), ..DiskSpec::default() };
        spec.disks.0.extend(has_data.then(|| (name("root"), disk)));
        if !share.is_empty() {
            let nodes = Some(share.iter().copied().map(name).collect());
            view.set_thing(Kind::Share, name("uploads"), Prerequisite { nodes, ..Prerequisite::default() });
            spec.shares.0.insert(name("uploads"), Default::default());
        }
        view.put(System { name: name("db"), spec: Arc::new(spec), is_on: true });
        let copy = |(taken_ms, node): &(u64, &str)| SystemCopy {
            source: RecoverySource { repository: None, restore_point: None, taken_ms: *taken_ms },
            nodes: vec![name(node)],
            was_running: false,
        };
        let copies = BTreeMap::from([(name("db"), copies.iter().map(copy).collect())]);
        let row = recover(view, &BTreeMap::from([(name("n1"), None)]), &copies, only.map(name).as_ref()).remove(0);
        let taken_ms = row.source.map(|source| source.taken_ms).unwrap_or_default();
        row.target.map_or(row.problem, |node| format!("{node} {taken_ms} {}", row.start))
    }

    #[test]
    fn the_newest_copy_is_used_even_if_its_node_cannot_start_the_system() {
        assert_eq!(recovered(true, &[(1, "n3"), (2, "n2")], None), "n2 2 true");
        assert_eq!(recovered(true, &[(2, "n3"), (1, "n2")], None), "n3 2 false");
        assert_eq!(recovered(true, &[(2, "n3"), (1, "n2")], Some("n2")), "n2 1 true");
    }

    #[test]
    fn a_share_that_only_the_lost_node_had_follows_its_system() {
        assert_eq!(recovered_with_share(true, &[(1, "n2")], None, &["n1"]), "n2 1 true");
        assert!(recovered_with_share(true, &[(1, "n2")], None, &["n1", "n3"]).contains("n2 has no share uploads"));
    }

    #[test]
    fn a_permanent_service_starts_from_a_replica_but_not_from_a_backup_of_its_stopped_state() {
        let copy = |repository: Option<&str>| SystemCopy {
            source: RecoverySource { repository: repository.map(name), restore_point: None, taken_ms: 1 },
            nodes: Vec::new(),
            was_running: false,
        };
        let mut spec = SystemSpec::on(name("n1"));
        assert!(!copy(None).suggests_start(&spec));
        spec.container.restart = Some(Restart::Always);
        assert!(copy(None).suggests_start(&spec));
        assert!(!copy(Some("nas")).suggests_start(&spec));
    }

    #[test]
    fn only_a_system_without_data_moves_without_a_copy() {
        assert_eq!(recovered(false, &[], None), "n2 0 true");
        assert!(recovered(true, &[], None).contains("no replica and no backup"));
        assert!(recovered(true, &[(1, "n1")], None).contains("no replica and no backup"));
        assert!(recovered(true, &[(1, "n3")], Some("n2")).contains("n2 cannot read"));
    }
}
