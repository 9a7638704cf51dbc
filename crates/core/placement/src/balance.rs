//! Rebalancing: finds the best single migration, with its reason.
//!
//! Placement rules come first: `only`, then `apart` and `together`. Load comes next.
//!
//! **Invariants**: no migration for load makes the groups of its system worse, or leaves its target as busy as its source
//! was. A migration for a group strictly improves the group. So a series of migrations ends if the facts stay the same.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use acp_base::{Name, by_reason, listed};
use acp_wire_model::entry::NodeVerdict;

use crate::{Host, System, View, rank, view::Load, what_if::tied};

/// Load in percent above which systems are migrated away from a node.
const BUSY_PERCENT: u64 = 70;

/// Minimum number of percentage points by which a migration must lower the higher load of its two nodes.
const GAIN_MIN: u64 = 10;

/// Maximum number of remaining problems of each type, and of reasons and names in one sentence.
const PROBLEMS_MAX: usize = 10;
const NAMES_MAX: usize = 4;

/// Measurements and restrictions for rebalancing.
#[derive(Clone, Debug, Default)]
pub struct BalanceFacts {
    /// Processor time of systems in the last hour, in percent of one processor. Other systems count as idle.
    pub cpu_percent: BTreeMap<Name, u64>,
    /// Whether pinned systems may be migrated, with their disks.
    pub with_disks: bool,
    /// Systems that rebalancing has migrated in the last 24 hours. Only their field `only` moves them again.
    pub recent: BTreeSet<Name>,
    /// Systems that must stay, with the reason.
    pub held: BTreeMap<Name, String>,
    /// Pairs of a system and a target that a hypervisor has refused, with the reason.
    pub refused: BTreeMap<(Name, Name), String>,
}

/// A migration that improves the placement.
#[derive(Clone, Debug, PartialEq)]
pub struct Migration {
    /// The system, on its current node.
    pub system: System,
    /// The target node.
    pub to: Name,
    /// The reason, as a sentence.
    pub reason: String,
}

/// Load of a node, in percent of its capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLoad {
    /// Sum of the processor time of its running systems. Unlike the history of the node, it follows a migration at once.
    pub cpu: u64,
    /// Memory that is reserved for its running systems.
    pub memory: u64,
}

impl NodeLoad {
    fn highest(self) -> u64 {
        self.cpu.max(self.memory)
    }
}

impl fmt::Display for NodeLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}% {}", self.highest(), if self.cpu > self.memory { "CPU" } else { "memory" })
    }
}

/// Plans migrations on a copy of the cluster's state.
#[derive(Clone, Debug)]
pub struct Balancer {
    /// The cluster after the accepted migrations.
    pub view: View,
    /// Measurements and restrictions.
    pub facts: BalanceFacts,
}

impl Balancer {
    /// Returns the best migration, or `None` if none is worth it.
    pub fn best(&self) -> Option<Migration> {
        let round = Round::new(self);
        let for_rule = round.violations().into_iter().find_map(|(system, reason)| {
            Some(Migration { to: round.target_for_rule(system).ok()?, system: system.clone(), reason })
        });
        for_rule.or_else(|| {
            round.busy().into_iter().find_map(|node| {
                let all = round.running_on(node).filter_map(|system| round.migration_for_load(system).ok());
                all.min_by_key(|(after, one)| (*after, one.system.spec.memory_bytes)).map(|(_after, one)| one)
            })
        })
    }

    /// Continues as if the migration were done.
    pub fn accept(&mut self, migration: &Migration) {
        self.view.put_on(&migration.system, &migration.to);
        self.facts.recent.insert(migration.system.name.clone());
    }

    /// Returns the load of each node that can run systems.
    pub fn loads(&self) -> BTreeMap<Name, NodeLoad> {
        Round::new(self).nodes.into_iter().map(|(name, usage)| (name.clone(), usage.percent())).collect()
    }

    /// Describes the problems that no migration solves, with the reasons.
    pub fn remaining(&self) -> Vec<String> {
        let round = Round::new(self);
        let rules = round.violations().into_iter().filter_map(|(system, reason)| {
            Some(format!("{reason}; {} stays: {}", system.name, round.target_for_rule(system).err()?))
        });
        let busy = round.busy().into_iter().filter_map(|node| {
            let stays =
                round.running_on(node).map(|system| Some((&system.name, round.migration_for_load(system).err()?)));
            let reasons = by_reason(stays.collect::<Option<Vec<_>>>()?).into_iter().take(NAMES_MAX);
            let reasons: Vec<_> =
                reasons.map(|(names, reason)| format!("{}: {reason}", listed(&names, NAMES_MAX))).collect();
            Some(format!("{node} stays at {}. {}", round.nodes[node].percent(), reasons.join(". ")))
        });
        rules.take(PROBLEMS_MAX).chain(busy.take(PROBLEMS_MAX)).collect()
    }
}

/// Resources that the running systems of a node use.
#[derive(Clone, Copy)]
struct Usage {
    host: Host,
    load: Load,
    /// Processor time in percent of one processor.
    cpu: u64,
}

impl Usage {
    fn percent(self) -> NodeLoad {
        let memory = self.load.running(self.host).0.saturating_mul(100) / self.host.memory.0.max(1);
        NodeLoad { cpu: self.cpu / u64::from(self.host.cpus.max(1)), memory }
    }
}

/// Numbers of other systems of the same `apart` and `together` group on a node. A lower value is better.
type GroupRank = (usize, Reverse<usize>);

/// Number of systems by group and node.
type GroupSizes<'a> = BTreeMap<(&'a Name, &'a Name), usize>;

/// Sums over all systems, which one decision needs many times.
struct Round<'a> {
    view: &'a View,
    facts: &'a BalanceFacts,
    /// Nodes that are online and not in maintenance.
    nodes: BTreeMap<&'a Name, Usage>,
    apart: GroupSizes<'a>,
    together: GroupSizes<'a>,
}

impl<'a> Round<'a> {
    fn new(Balancer { view, facts }: &'a Balancer) -> Self {
        let nodes = view.loads().filter_map(|(name, node, load)| {
            let is_usable =
                node.standing == NodeVerdict::Online && !(node.parked || node.drained || node.is_going_down);
            Some((name, Usage { host: node.host.filter(|_| is_usable)?, load, cpu: 0 }))
        });
        let mut round = Self { view, facts, nodes: nodes.collect(), apart: BTreeMap::new(), together: BTreeMap::new() };
        for system in view.systems() {
            let (node, cpu) = (&system.spec.node, round.cpu(system));
            round.nodes.entry(node).and_modify(|usage| usage.cpu += cpu);
            for (sizes, group) in [
                (&mut round.apart, &system.spec.placement.anti_affinity),
                (&mut round.together, &system.spec.placement.affinity),
            ] {
                if let Some(group) = group {
                    *sizes.entry((group, node)).or_default() += 1;
                }
            }
        }
        round
    }

    fn cpu(&self, system: &System) -> u64 {
        self.facts.cpu_percent.get(&system.name).copied().filter(|_| system.is_on).unwrap_or_default()
    }

    fn running_on(&self, node: &'a Name) -> impl Iterator<Item = &'a System> + use<'a> {
        self.view.systems_on(node).filter(|system| system.is_on)
    }

    /// Returns the busy nodes, the busiest one first.
    fn busy(&self) -> Vec<&'a Name> {
        let load = |node: &Name| self.nodes[node].percent().highest();
        let mut busy: Vec<&Name> = self.nodes.keys().copied().filter(|node| load(node) > BUSY_PERCENT).collect();
        busy.sort_by_key(|node| Reverse(load(node)));
        busy
    }

    fn group_rank(&self, system: &'a System, node: &'a Name) -> GroupRank {
        let others = |sizes: &GroupSizes<'a>, group: &'a Option<Name>| {
            let size = group.as_ref().and_then(|group| sizes.get(&(group, node))).copied().unwrap_or_default();
            size.saturating_sub(usize::from(*node == system.spec.node))
        };
        (
            others(&self.apart, &system.spec.placement.anti_affinity),
            Reverse(others(&self.together, &system.spec.placement.affinity)),
        )
    }

    /// Returns the systems that violate a rule, each with a sentence. Those that violate `only` come first.
    fn violations(&self) -> Vec<(&'a System, String)> {
        let systems = || self.view.systems().filter(|system| self.nodes.contains_key(&system.spec.node));
        let tags = |system: &System| self.view.mismatch(system, &system.spec.node);
        let only = systems().filter_map(|system| Some((system, format!("{} {}", system.spec.node, tags(system)?))));
        let groups = systems()
            .filter(|system| system.spec.placement.anti_affinity.is_some() || system.spec.placement.affinity.is_some());
        let groups = groups.filter(|system| tags(system).is_none()).filter_map(|system| {
            let (spec, here) = (&system.spec, self.group_rank(system, &system.spec.node));
            let allowed = self.nodes.keys().filter(|node| self.view.mismatch(system, node).is_none());
            let best = allowed.map(|node| self.group_rank(system, node)).min().filter(|best| *best < here)?;
            let reason = if best.0 < here.0 {
                format!(
                    "{} has several systems of the --anti-affinity group {}",
                    spec.node,
                    spec.placement.anti_affinity.as_ref()?
                )
            } else {
                format!("the --affinity group {} is split across nodes", spec.placement.affinity.as_ref()?)
            };
            Some((system, reason))
        });
        only.chain(groups).collect()
    }

    /// Returns the best node on which a system satisfies its rules better, or why there is none.
    fn target_for_rule(&self, system: &'a System) -> Result<Name, String> {
        let must_leave = self.view.mismatch(system, &system.spec.node).is_some();
        let here = self.group_rank(system, &system.spec.node);
        let targets = self.targets(system, must_leave, |there| must_leave || there < here)?;
        Ok(targets[0].clone())
    }

    /// Returns the best migration of a system from a busy node, with the higher load of both nodes afterwards.
    fn migration_for_load(&self, system: &'a System) -> Result<(u64, Migration), String> {
        let (from, cpu) = (&system.spec.node, self.cpu(system));
        let (here, source) = (self.group_rank(system, from), self.nodes[from]);
        let relieved = Usage { load: source.load.minus(system), cpu: source.cpu - cpu, ..source }.percent();
        let results = self.targets(system, false, |there| there <= here)?.into_iter().map(|to| {
            let target = self.nodes[to];
            (to, Usage { load: target.load.plus(system), cpu: target.cpu + cpu, ..target }.percent())
        });
        let best = results.min_by_key(|(_to, loaded)| loaded.highest());
        let best = best.map(|(to, loaded)| (to, loaded, loaded.highest().max(relieved.highest())));
        let Some((to, loaded, after)) = best.filter(|best| best.2 + GAIN_MIN <= source.percent().highest()) else {
            return Err(format!("no migration lowers the higher load of both nodes by {GAIN_MIN} points"));
        };
        let (source, target) = (source.percent(), self.nodes[to].percent());
        let reason =
            format!("{from} is at {source} and {to} at {target}; expected afterwards: {relieved} and {loaded}");
        Ok((after, Migration { system: system.clone(), to: to.clone(), reason }))
    }

    /// Returns the other nodes that can run a system and whose groups are acceptable, the best one first. The list is
    /// never empty.
    fn targets(
        &self,
        system: &'a System,
        is_urgent: bool,
        accepts: impl Fn(GroupRank) -> bool,
    ) -> Result<Vec<&'a Name>, String> {
        self.obstacle(system, is_urgent).map_or(Ok(()), Err)?;
        let (mut targets, mut reasons, mut is_kept_by_group) = (Vec::new(), Vec::new(), false);
        for (node, share) in rank(self.view, system).into_iter().filter(|(node, _share)| *node != system.spec.node) {
            let usable = self.nodes.get_key_value(&node).map(|(name, _usage)| *name);
            if usable.is_some_and(|node| !accepts(self.group_rank(system, node))) {
                is_kept_by_group = true;
            } else if let Err(reason) = share {
                reasons.push(format!("{node} {reason}"));
            } else if let Some(reason) = self.facts.refused.get(&(system.name.clone(), node)) {
                reasons.push(reason.clone());
            } else {
                targets.extend(usable);
            }
        }
        reasons.dedup();
        match (targets.is_empty(), reasons.is_empty()) {
            (false, _) => Ok(targets),
            (true, false) => Err(reasons[..reasons.len().min(NAMES_MAX)].join("; ")),
            (true, true) if is_kept_by_group => {
                Err("other nodes are worse for its --anti-affinity or --affinity group".to_owned())
            }
            (true, true) => Err("there is no other node".to_owned()),
        }
    }

    /// Returns why a system stays, whatever the target.
    fn obstacle(&self, system: &System, is_urgent: bool) -> Option<String> {
        let (name, spec, facts) = (&system.name, &system.spec, self.facts);
        let reason = match tied(self.view, system) {
            _ if spec.placement.balance == Some(false) => "it has --balance=no",
            Some(reason) => reason,
            None if !spec.devices.is_empty() => "a migration would unplug its USB devices",
            None if !spec.floating && !facts.with_disks => "it is pinned; --disks migrates it with its disks",
            None if !is_urgent && facts.recent.contains(name) => "rebalancing migrates it only once a day",
            None => return facts.held.get(name).cloned(),
        };
        Some(reason.to_owned())
    }
}
