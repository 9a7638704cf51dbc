//! Simulates the control plane's core crates together in virtual time: replicated state, voter selection and leases on
//! seven nodes. Messages are lost, delayed and reordered, the network is partitioned, and nodes crash, freeze and
//! return with old disks. One seed determines everything.
//!
//! The log between the nodes is a model of Raft in [`raft`], with elections, uncommitted tails and joint changes of
//! voters. It replaces openraft, which needs an async runtime and real clocks; the tests of `acp-io-raft` inject faults
//! there. This crate tests our own code: replicas reach the same state from entries and from images, changes of voters
//! never lose committed entries, a system never runs on two nodes, and a migrated guest never resumes from outdated
//! memory.
//!
//! Sockets, disks and processes are tested in `tests/e2e`.
//!
//! Each file in `invariants` contains one **invariant**, which is checked after every step.

mod dice;
pub mod invariants;
mod network;
mod node;
pub mod raft;
mod script;
mod world;

pub use world::{Summary, World};

/// Deliberate defects in migrations, to check that the invariants detect them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// No defect
    Nothing,
    /// The log assigns a system to another node while its guest still runs.
    MovesBeforeItStands,
    /// The source node resumes a guest before the log has confirmed that it stays.
    GoesOnByItself,
    /// The target node accepts received memory, even if it is outdated.
    TakesAnyMemory,
}

/// Runs the simulation with one seed.
///
/// # Errors
/// Returns the violated invariant, its time, and the command to repeat the run.
pub fn run(seed: u64, mistake: Mistake) -> Result<Summary, String> {
    World::new(seed, mistake).run().map_err(|broken| {
        format!("seed {seed}: {broken}; to repeat: cargo xtask test --all --seed {seed} with_every_seed")
    })
}
