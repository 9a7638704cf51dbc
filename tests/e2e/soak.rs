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
mod elsewhere;
mod failpoints;
mod faults;
mod journal;
mod load;
mod look;
mod messages;
mod model;
pub(crate) mod random;
mod records;
mod stop;
mod tight;
mod verify;
mod witness;

use std::{process::ExitCode, time::Duration};

pub(crate) use cluster::CASES as OF_A_CLUSTER;
pub(crate) use random::Random;

use anyhow::{Context as _, Result};

use crate::{
    harness::{Case, Stage as _},
    world::World,
};

/// Short runs for `cargo xtask soak cases`.
pub(crate) const CASES: &[Case] = &[
    Case { name: "soak::seed_2", run: seed_2 },
    Case { name: "soak::seed_3", run: seed_3 },
    Case { name: "soak::messages_that_were_acknowledged_are_taken_or_counted", run: messages::messages },
];

/// Duration of the failures in such a run, without preparation and cleanup.
const SHORT: Duration = Duration::from_secs(15);

/// Subject of a soak test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SoakKind {
    Node,
    Cluster,
    /// Migration of guests.
    Move,
    /// Failover of guests.
    Ha,
    /// Backups and restores.
    Backup,
}

/// Parameters of a soak test.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    what: SoakKind,
    /// Duration of the failures. For tests with rounds, the number of seconds is the number of rounds.
    time: Duration,
    seed: u64,
}

fn seed_2(world: &World) -> Result<()> {
    conductor::run(world, Plan { what: SoakKind::Node, time: SHORT, seed: 2 }, &|_progress| {}).map(drop)
}

fn seed_3(world: &World) -> Result<()> {
    conductor::run(world, Plan { what: SoakKind::Node, time: SHORT, seed: 3 }, &|_progress| {}).map(drop)
}

impl Plan {
    /// Reads the request of `cargo xtask soak`: `ACP_SOAK=<node or cluster>,<seconds>,<seed>`, or `<move, ha
    /// or backup>,<rounds>,<seed>`.
    pub(crate) fn asked() -> Option<Self> {
        let text = std::env::var("ACP_SOAK").ok()?;
        let (what, numbers) = text.split_once(',')?;
        let (seconds, seed) = numbers.split_once(',')?;
        let what = match what {
            "cluster" => SoakKind::Cluster,
            "move" => SoakKind::Move,
            "ha" => SoakKind::Ha,
            "backup" => SoakKind::Backup,
            _ => SoakKind::Node,
        };
        Some(Self { what, time: Duration::from_secs(seconds.parse().ok()?), seed: seed.parse().ok()? })
    }

    /// Runs the soak test on its own node or cluster.
    pub(crate) fn run(self) -> ExitCode {
        match self.what {
            SoakKind::Node => self.run_node(),
            SoakKind::Cluster => cluster::run_alone(self),
            SoakKind::Move | SoakKind::Ha => elsewhere::run_alone(self),
            SoakKind::Backup => backups::run_alone(self),
        }
    }

    const fn rounds(self) -> u64 {
        self.time.as_secs()
    }

    #[expect(clippy::print_stdout, reason = "the output contains the results")]
    fn run_node(self) -> ExitCode {
        println!("soak of {} s with seed {}", self.time.as_secs(), self.seed);
        match self.run_on_own_node() {
            Ok(table) => {
                println!("\n{table}");
                ExitCode::SUCCESS
            }
            Err(error) => {
                println!("FAILED: {error:#}\nagain: cargo xtask soak node --seed {}", self.seed);
                ExitCode::from(101)
            }
        }
    }

    #[expect(clippy::print_stdout, reason = "the output contains the results")]
    fn run_on_own_node(self) -> Result<String> {
        if let Some(reason) = World::lacks() {
            anyhow::bail!("cannot soak: {reason}");
        }
        let world = World::start()?;
        let result = conductor::run(&world, self, &|progress| println!("{progress}"));
        if result.is_err() {
            println!("{}", world.evidence("soak"));
        }
        let ended = world.end().context("the node leaves something behind");
        result.and_then(|table| ended.map(|()| table))
    }
}
