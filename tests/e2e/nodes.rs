//! Communication between nodes. S1 to S7 are the scenarios in docs/operations/drills.md.

mod backups;
mod balance;
mod bulk;
mod cpu_models;
mod events;
mod frames;
mod full_disk;
mod images;
mod machines;
mod maintenance;
mod members;
mod names;
mod overlay;
mod peer;
mod people;
mod placing;
mod priority;
mod replicas;
mod s1_agents;
mod s2_refused;
mod s3_floods;
mod s4_compromised;
mod s5_cut;
mod s6_rotation;
mod s7_moves;
mod s8_failover;
mod s9_upgrade;
mod stacks;
mod succession;
mod switch;
mod takeover;
mod traffic;
mod two_nodes;
mod view;
mod ways;

pub(crate) use full_disk::CASES as FULL_DISK;
pub(crate) use s7_moves::{last_tick, settled, volume};
pub(crate) use two_nodes::takeover;

use crate::{cluster::Cluster, harness::Case};

/// Returns the cases of all scenarios in order. Those that stop daemons or nodes come last.
pub(crate) fn all() -> impl Iterator<Item = Case<Cluster>> {
    let lines = [
        ways::CASES,
        names::CASES,
        s2_refused::CASES,
        s3_floods::CASES,
        s4_compromised::CASES,
        s5_cut::CASES,
        s6_rotation::CASES,
        s7_moves::CASES,
        s8_failover::CASES,
        replicas::CASES,
        backups::CASES,
        takeover::CASES,
        images::CASES,
        overlay::CASES,
        switch::CASES,
        stacks::CASES,
        placing::CASES,
        balance::CASES,
        priority::CASES,
        cpu_models::CASES,
        machines::CASES,
        events::CASES,
        people::CASES,
        s1_agents::CASES,
        maintenance::CASES,
        s9_upgrade::CASES,
        members::CASES,
        succession::CASES,
        members::POWER,
    ];
    lines.into_iter().flatten().copied()
}
