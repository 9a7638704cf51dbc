//! Measurements that the rules use.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{BootInstant, ByteSize, Name, Uid, WallTime};
use acp_wire_api::{
    cluster::{FloatingSystem, Misfit},
    hub::{Key, Role},
};
use acp_wire_model::{
    Kind, Object,
    alarm::RuleSpec,
    network::{AddressProblem, LinkStats},
    node::HostNetworkProblem,
    object::Facet,
};

use crate::backups::Backups;

/// Measurements of the whole cluster at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measurements {
    /// Node whose database supplied the measurements, and the time.
    pub(crate) taken: Option<(Name, BootInstant)>,
    /// Used space of each pool on each of its nodes, in percent.
    pub(crate) pools: BTreeMap<(Uid, Name), f64>,
    /// Space of the recycle bin in each pool on each of its nodes, if it has any.
    pub(crate) trash: BTreeMap<(Uid, Name), ByteSize>,
    /// Days until a pool is full on a node, if its usage grows.
    pub(crate) forecasts: BTreeMap<(Uid, Name), u32>,
    /// Memory of each node that is available for new systems, in percent.
    pub(crate) memory: BTreeMap<(Uid, Name), f64>,
    /// Age of the last report of each service in milliseconds, by node and noun of the service.
    pub(crate) heard: BTreeMap<(Name, String), u64>,
    /// Packets per second that are dropped because the guest uses a foreign source address, by system, node and
    /// interface.
    pub(crate) unheard: BTreeMap<(Uid, Name, Name), f64>,
    /// Guests without a working address, by system, node and interface, with the addresses that they use.
    pub(crate) address_problems: BTreeMap<(Uid, Name, Name), (AddressProblem, Vec<String>)>,
    /// Offset of each node's clock from the median, in milliseconds. Positive values are ahead.
    pub(crate) clocks: BTreeMap<Name, i64>,
    /// Offset of this node's own clock from the median, in milliseconds.
    ahead_ms: i64,
    /// For each node, a sentence about the systems that would fit nowhere if the node failed.
    pub(crate) homeless: BTreeMap<Name, String>,
    /// Explanations for the systems that are down and have used up their failovers, by name.
    pub(crate) failover_limits: BTreeMap<String, String>,
    /// Systems that are misplaced or stuck, by name.
    pub(crate) misfits: BTreeMap<String, Misfit>,
    /// Problems with the networks of hosts.
    pub(crate) host_networks: BTreeMap<(Uid, Name), HostNetworkProblem>,
    /// API keys.
    pub(crate) keys: Vec<Key>,
    /// Roles with their nodes.
    pub(crate) roles: Vec<Role>,
    /// Objects that match a rule of the operators, with the name of the rule.
    pub(crate) declared: Vec<(Name, Arc<RuleSpec>, Uid)>,
    /// Backups, and the schedules for them.
    pub(crate) backups: Backups,
}

impl Measurements {
    /// Creates an empty set of measurements, taken now from the database of the node `here`.
    pub fn of(here: &Name, now: BootInstant) -> Self {
        Self { taken: Some((here.clone(), now)), ..Self::default() }
    }

    /// Adds the measurements of one object.
    pub fn take(&mut self, object: &Object) {
        self.backups.take(object);
        for slot in &object.slots {
            let Some((service, node)) = slot.reporter.split_once('@') else { continue };
            let Ok(node) = node.parse::<Name>() else { continue };
            let number = |key: &str| slot.data[key].as_f64();
            match (object.kind, slot.facet) {
                (Kind::Pool, Facet::Stats) => {
                    if let Some(free) = percent(number("free_bytes"), number("capacity_bytes")) {
                        self.pools.insert((object.uid, node.clone()), 100.0 - free);
                    }
                    let trash = slot.data["trash_bytes"].as_u64().filter(|bytes| *bytes > 0);
                    self.trash.extend(trash.map(|bytes| ((object.uid, node.clone()), ByteSize(bytes))));
                }
                (Kind::System, Facet::Stats) => {
                    let links = slot.data["links"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .filter(|link| !link["address_problem"].is_null());
                    for link in links.filter_map(|link| serde_json::from_value::<LinkStats>(link.clone()).ok()) {
                        let Some((nic, problem)) = link.nic.zip(link.address_problem) else { continue };
                        self.address_problems.insert((object.uid, node.clone(), nic), (problem, link.addresses));
                    }
                }
                (Kind::Node, Facet::Stats) => {
                    let problem = serde_json::from_value(slot.data["network_problem"].clone()).ok();
                    self.host_networks.extend(problem.map(|problem| ((object.uid, node.clone()), problem)));
                    let size = object.slots.iter().find_map(|slot| slot.data["memory_bytes"].as_f64());
                    // Huge pages are never available to the host.
                    let size = size.map(|size| size - number("hugepages_bytes").unwrap_or(0.0));
                    if let Some(free) = percent(number("memory_available_bytes"), size) {
                        self.memory.insert((object.uid, node.clone()), free);
                    }
                }
                _ => {}
            }
            let age = self.heard.entry((node, service.to_owned())).or_insert(slot.age_ms);
            *age = slot.age_ms.min(*age);
        }
    }

    /// Adds the rate of dropped packets with a foreign source address. It is attributed to the interface with the
    /// highest count.
    pub fn take_refused(&mut self, object: &Object, packets_per_s: f64) {
        let links = object.slots.iter().filter(|slot| slot.facet == Facet::Stats).flat_map(|slot| {
            let node = slot.reporter.split_once('@').and_then(|(_, node)| node.parse::<Name>().ok());
            let links = slot.data["links"].as_array().into_iter().flatten();
            links.filter_map(move |link| {
                let nic = link["nic"].as_str()?.parse::<Name>().ok()?;
                Some((link["refused_packets"].as_u64()?, node.clone()?, nic))
            })
        });
        if let Some((_packets, node, nic)) = links.max() {
            self.unheard.insert((object.uid, node, nic), packets_per_s);
        }
    }

    /// Sets the systems that would fit nowhere, by the node whose failure would cause it.
    pub fn take_homeless(&mut self, homeless: BTreeMap<Name, String>) {
        self.homeless = homeless;
    }

    /// Sets the systems that are misplaced or stuck.
    pub fn take_misfits(&mut self, misfits: &[Misfit]) {
        self.misfits = misfits.iter().map(|misfit| (misfit.system.to_string(), misfit.clone())).collect();
    }

    /// Lists the measured pools with their nodes.
    pub fn pools(&self) -> impl Iterator<Item = &(Uid, Name)> {
        self.pools.keys()
    }

    /// Sets the days until pools are full.
    pub fn take_forecasts(&mut self, forecasts: BTreeMap<(Uid, Name), u32>) {
        self.forecasts = forecasts;
    }

    /// Sets the floating systems that should run.
    pub fn take_floating(&mut self, systems: Vec<FloatingSystem>) {
        let down = systems.into_iter().filter(|system| !system.has_lease);
        self.failover_limits =
            down.filter_map(|system| Some((system.name.to_string(), system.failover_limit?))).collect();
    }

    /// Sets the API keys.
    pub fn take_keys(&mut self, keys: Vec<Key>) {
        self.keys = keys;
    }

    /// Sets the roles.
    pub fn take_roles(&mut self, roles: Vec<Role>) {
        self.roles = roles;
    }

    /// Adds the objects that match a rule of the operators.
    pub fn take_declared(&mut self, name: &Name, rule: &Arc<RuleSpec>, objects: impl IntoIterator<Item = Uid>) {
        self.declared.extend(objects.into_iter().map(|uid| (name.clone(), Arc::clone(rule), uid)));
    }

    /// Returns the filters for systems of all schedules that create backups.
    pub fn backed_up(&self) -> Vec<(Uid, String)> {
        self.backups.schedules.iter().map(|(uid, schedule)| (*uid, schedule.filter.clone())).collect()
    }

    /// Adds the systems that match the filter of a schedule.
    pub fn take_backed_up(&mut self, schedule: Uid, systems: impl IntoIterator<Item = Uid>) {
        if let Some(schedule) = self.backups.schedules.get_mut(&schedule) {
            schedule.systems.extend(systems);
        }
    }

    /// Lists the nodes whose versions decide which backups are expected: those with detached volumes, and those with stopped
    /// systems that do not count as unchanged.
    pub fn version_dependent_nodes(&self) -> Vec<Name> {
        let all = self.backups.data.values();
        let dependent =
            all.filter(|data| data.kind == Kind::Volume || (data.stopped_ms.is_some() && data.unchanged_ms.is_none()));
        let nodes: BTreeSet<&Name> = dependent.filter_map(|data| data.node.as_ref()).collect();
        nodes.into_iter().cloned().collect()
    }

    /// Sets the nodes that run a version of format 2. Call it after all objects were added.
    pub fn take_outdated(&mut self, nodes: BTreeSet<Name>) {
        for data in self.backups.data.values_mut() {
            if data.node.as_ref().is_some_and(|node| nodes.contains(node)) {
                data.unchanged_ms = data.unchanged_ms.or(data.stopped_ms);
            }
        }
        self.backups.outdated = nodes;
    }

    /// Sets the clock offsets of the other nodes relative to `here`. The median of all clocks counts as correct.
    pub fn take_clocks(&mut self, here: &Name, others: impl IntoIterator<Item = (Name, i64)>) {
        self.clocks = others.into_iter().chain([(here.clone(), 0)]).collect();
        let mut offsets: Vec<i64> = self.clocks.values().copied().collect();
        offsets.sort_unstable();
        // With two clocks, it is unknown which one is wrong.
        let middle = if offsets.len() > 2 { offsets[offsets.len() / 2] } else { 0 };
        self.clocks.values_mut().for_each(|offset| *offset -= middle);
        self.ahead_ms = -middle;
    }

    /// Converts a time of this node's clock to the median clock.
    pub(crate) const fn time(&self, shown: WallTime) -> WallTime {
        WallTime(shown.0.saturating_add_signed(self.ahead_ms.saturating_neg()))
    }

    /// Converts a time of another node's clock to the median clock.
    pub(crate) fn time_of(&self, node: &Name, said_ms: u64) -> u64 {
        let ahead_ms = self.clocks.get(node).copied().unwrap_or_default();
        said_ms.saturating_add_signed(ahead_ms.saturating_neg())
    }
}

fn percent(part: Option<f64>, whole: Option<f64>) -> Option<f64> {
    let whole = whole.filter(|whole| *whole > 0.0)?;
    Some(part? * 100.0 / whole)
}
