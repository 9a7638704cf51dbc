//! Soak tests: long random runs in which clients create and delete objects and components fail, all controlled by one
//! seed. The complete state is compared regularly and at the end.
//!
//! The seed determines the operations, the failures and their order, but not the exact timing. So a seed that has found
//! a defect should be run several times.
//!
//! **Invariant**: an object exists from the confirmation of its creation until the confirmation of its deletion, and no
//! other objects exist.

mod alarms;
mod ask;
mod backups;
mod cluster;
mod conductor;
mod failpoints;
mod faults;
mod journal;
mod load;
mod look;
mod messages;
mod model;
mod records;
mod relocation;
mod stop;
mod tight;
mod verify;
mod witness;

use std::{path::Path, time::Duration};

use anyhow::Result;

use self::faults::Mix;
use crate::fixtures::{
    host::{Programs, Release},
    run_in, seed, times,
    world::World,
};

cases! {
    slow {
        a_node_survives_the_faults_of_seed_2: |world: &World| on_a_node(world, Plan { time: SHORT, seed: 2 }, Mix::Usual);
        a_node_survives_the_faults_of_seed_3: |world: &World| on_a_node(world, Plan { time: SHORT, seed: 3 }, Mix::Usual);
        a_node_survives_random_failpoints: with_many_failpoints;
        a_node_survives_thirty_minutes_of_faults: |release: &Release| for_long(&release.bin);
        a_node_survives_thirty_minutes_with_failpoints: |programs: &Programs| for_long(&programs.bin);
    }
}

/// Duration of the failures in a short run and in the promised one, without preparation and cleanup.
const SHORT: Duration = Duration::from_secs(15);
const LONG: Duration = Duration::from_secs(30 * 60);

/// The same for the short run in which every second failure is a failpoint.
const WITH_FAILPOINTS: Duration = Duration::from_secs(45);

/// Number of rounds of the tests that count rounds instead of time.
const ROUNDS: u32 = 20;

/// Parameters of a soak test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Duration of the failures.
    time: Duration,
    seed: u64,
}

impl Plan {
    fn random(time: Duration) -> Result<Self> {
        Ok(Self { time: time * times()?, seed: seed()? })
    }
}

fn rounds() -> Result<u64> {
    Ok(u64::from(ROUNDS * times()?))
}

fn report(text: &str) {
    println!("{text}");
}

fn on_a_node(world: &World, plan: Plan, mix: Mix) -> Result<()> {
    conductor::run(world, plan, mix, &report).map(|table| report(&table))
}

fn for_long(programs: &Path) -> Result<()> {
    run_in(World::with_programs(programs)?, |world| on_a_node(world, Plan::random(LONG)?, Mix::Usual))
}

fn with_many_failpoints(programs: &Programs) -> Result<()> {
    run_in(World::with_programs(&programs.bin)?, |world| {
        on_a_node(world, Plan::random(WITH_FAILPOINTS)?, Mix::Failpoints)
    })
}
