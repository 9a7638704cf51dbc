//! End-to-end tests with real daemons, a real QEMU and a real guest.
//!
//! Every case is a function that gets a node, or a cluster of three or five nodes. It only changes objects that it has
//! created itself, and its name says what it checks. The cases run on two nodes, one after the other on each, and in
//! labs in parallel with the first of them. `main` supports the options of libtest that cargo and nextest use.

mod apply;
mod backups;
mod bad_input;
mod browser;
mod cases;
mod cli;
mod cluster;
mod console;
mod containers;
mod copies;
mod disk_moves;
mod domain;
mod failpoints;
mod harness;
mod health;
mod images;
mod import;
mod install;
mod lan;
mod life_cycle;
mod limits;
mod nets;
mod nodes;
mod passthrough;
mod people;
mod pipelines;
mod plugging;
mod pools;
mod python;
mod quick_start;
mod quorum;
mod snapshots;
mod soak;
mod survive;
mod tools;
mod uplinks;
mod volumes;
mod world;

use std::process::ExitCode;

fn main() -> ExitCode {
    match soak::Plan::asked() {
        Some(plan) => plan.run(),
        None => harness::run(cases::all()),
    }
}
