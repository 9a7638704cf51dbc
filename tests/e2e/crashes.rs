//! Robustness of a single node. The numbers refer to the scenarios in docs/internals/drills.md.

mod faults;
mod frozen;
mod full_disk;
mod killed;
mod many;
pub(crate) mod outage;
mod power_loss;
mod stopwatch;
mod tampering;
mod units;
