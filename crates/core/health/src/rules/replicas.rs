//! Replicas that are too old. Like the rules about backups, this ignores the results of jobs.

use acp_base::{Uid, WallTime};
use acp_wire_model::Kind;

use super::{
    Finding, REPLICA, RuleInput,
    backups::{age, created_ms, finding, is_in_future},
};
use crate::{Subject, backups::Schedule, remedy};

/// Finds systems with a replica that is older than two intervals of its schedule. The oldest replica counts.
pub(super) fn late(now: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let mut all = Vec::new();
    let schedules = known.measured.backups.schedules.iter().filter(|(_uid, schedule)| !schedule.nodes.is_empty());
    for (uid, schedule) in schedules {
        for system in schedule.systems.iter().filter_map(|system| known.subjects.get(system)) {
            all.extend(of_system(now, known, (*uid, schedule), system));
        }
    }
    all.sort_by_key(|finding| (finding.uid, finding.since_ms));
    all.dedup_by_key(|finding| finding.uid);
    all
}

fn of_system(
    now: WallTime,
    known: &RuleInput<'_>,
    (uid, schedule): (Uid, &Schedule),
    system: &Subject,
) -> Vec<Finding> {
    let backups = &known.measured.backups;
    let Some(nodes) = backups.replica_nodes(schedule, system.uid, &system.name) else { return Vec::new() };
    // The first replica is expected from the time at which both exist.
    let due = |taken: Option<u64>| {
        let from = taken.unwrap_or_else(|| created_ms(system.uid).max(created_ms(uid)));
        Some(from.saturating_add(schedule.every_ms.saturating_mul(2))).filter(|due| *due <= now.0)
    };
    if nodes.is_empty() {
        let text = format!("it has no replica, because it is on the only node that schedule {} names", schedule.name);
        let remedy = vec![remedy::add_replica_node(&schedule.name, &schedule.nodes)];
        return Vec::from_iter(due(None).map(|_due| Finding { remedy, ..finding(REPLICA, system, text) }));
    }
    let on_node = |node: &str| {
        let replica = backups.replicas.get(&format!("{node}/{}", system.name)).cloned().unwrap_or_default();
        let is_ahead = replica.taken_ms.is_some_and(|taken| is_in_future(now, taken));
        let since_ms = if is_ahead { None } else { Some(due(replica.taken_ms)?) };
        let mut text = match replica.taken_ms {
            Some(_taken) if is_ahead => {
                format!("its replica on {node} has a time in the future: check the clock of its node")
            }
            Some(taken) => format!("its replica on {node} is {} old", age(now.0.saturating_sub(taken))),
            None => format!("it has no replica on {node} yet"),
        };
        if !replica.reason.is_empty() {
            text = format!("{text}; the last attempt failed: {}", replica.reason);
        }
        let mut found = finding(REPLICA, system, text);
        found.lies_on.push((Kind::Node, node.to_owned()));
        Some(Finding { since_ms, remedy: Vec::from_iter(remedy::sync_replica(node, &system.name)), ..found })
    };
    nodes.into_iter().filter_map(on_node).collect()
}

/// Maximum number of systems that the text about a lost node names.
const NAMED_MAX: usize = 5;

/// Lists the systems of a node that have a replica or a backup, with the age of the newest one.
pub(super) fn copies_of(now: WallTime, known: &RuleInput<'_>, node: &acp_base::Name) -> Option<String> {
    let backups = &known.measured.backups;
    let describe = |system: &Subject| {
        let replicas = backups.replicas.iter().filter_map(|(name, replica)| {
            let holder =
                name.strip_suffix(&system.name)?.strip_suffix('/').filter(|holder| *holder != node.as_str())?;
            Some((replica.taken_ms?, format!("replica on {holder}")))
        });
        let stored = backups.newest.iter().filter(|((_repository, uid), _newest)| *uid == system.uid);
        let stored = stored
            .filter_map(|((repository, _uid), newest)| Some((newest.taken_ms?, format!("backup in {repository}"))));
        let (taken_ms, copy) = replicas.chain(stored).max()?;
        Some(format!("{} ({copy}, {} old)", system.name, age(now.0.saturating_sub(taken_ms))))
    };
    let systems = known.subjects.values().filter(|one| one.kind == Kind::System && one.home.as_ref() == Some(node));
    let copies: Vec<String> = systems.filter_map(describe).collect();
    (!copies.is_empty()).then(|| acp_base::listed(&copies, NAMED_MAX))
}
