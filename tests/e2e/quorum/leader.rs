//! S1: the leader's hub is killed or frozen, or its node fails or is cut off, while many clients write.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use super::registers::Registers;
use crate::fixtures::{
    five::{FAILOVER_LIMIT, Five, LIMIT, groups, others},
    run_in, times,
};

cases! {
    gate {
        no_acknowledged_write_is_lost_when_a_leader_fails: |five: &Five| leader_lost(five, 1, LIMIT);
    }
    alone {
        writes_continue_soon_after_each_of_many_leader_failures:
            |five: &Five| leader_lost(five, ROUNDS * times()?, FAILOVER_LIMIT);
        mixed_versions_lose_no_write_when_a_leader_fails:
            || run_in(Five::mixed()?, |five| leader_lost(five, 1, FAILOVER_LIMIT));
    }
}

/// Failure of the leader.
#[derive(Clone, Copy, Debug)]
enum LeaderFault {
    HubKilled,
    HubFrozen,
    NodeKilled,
    CutOff,
}

const FATES: [LeaderFault; 4] =
    [LeaderFault::HubKilled, LeaderFault::HubFrozen, LeaderFault::NodeKilled, LeaderFault::CutOff];

/// Number of rounds with each failure in the long run.
const ROUNDS: u32 = 20;
/// Minimum number of operations in the history for each round, so that a defect can become visible.
const OPERATIONS_PER_ROUND: usize = 1_000;

/// Writes must continue within `limit` after each failure.
fn leader_lost(five: &Five, rounds: u32, limit: Duration) -> Result<()> {
    let operations = usize::try_from(rounds)? * OPERATIONS_PER_ROUND;
    let registers = Registers::declare(five)?;
    registers.beside(|registers| {
        for round in 0..rounds {
            for fate in FATES {
                registers.wait_acknowledged(LIMIT).context("before anything happened")?;
                let took = meets(five, registers, fate).with_context(|| format!("{fate:?} in round {round}"))?;
                ensure!(took <= limit, "{fate:?}: the next write was acknowledged after {took:?}");
            }
        }
        registers.wait_operations(operations)
    })?;
    let judged = registers.judge()?;
    ensure!(judged >= operations, "the history has only {judged} operations");
    registers.delete()
}

/// Causes the failure, waits for the next confirmed write, and repairs it. Returns the time without writes.
fn meets(five: &Five, registers: &Registers<'_>, fate: LeaderFault) -> Result<Duration> {
    let leader = five.leader()?;
    match fate {
        LeaderFault::HubKilled => {
            five.unit(leader, "hub")?.signal(Signal::KILL)?;
            registers.wait_acknowledged(LIMIT)
        }
        LeaderFault::HubFrozen => {
            let hub = five.unit(leader, "hub")?;
            hub.signal(Signal::STOP)?;
            let took = registers.wait_acknowledged(LIMIT);
            // The watchdog may have killed it already.
            if hub.is_alive() {
                hub.signal(Signal::CONT)?;
            }
            took
        }
        LeaderFault::NodeKilled => {
            five.kill(leader)?;
            let took = registers.wait_acknowledged(LIMIT);
            five.start_again(leader)?;
            took
        }
        LeaderFault::CutOff => {
            five.cut(&groups(&[&[leader], &others(&[leader])]))?;
            let took = registers.wait_acknowledged(LIMIT);
            five.heal()?;
            took
        }
    }
}
