//! Tests of the quorum with five nodes. S1 to S7 are the scenarios for the control plane in docs/internals/drills.md.
//!
//! **Invariant**: after each case, the five nodes are one cluster with the same log, whose hash chain is valid on every
//! node.

mod clocks;
mod disks;
mod foreign_disk;
mod former_voters;
mod leader;
mod lost_disk;
pub(crate) mod partitions;
mod power_loss;
mod registers;
pub(crate) mod restore;
mod stale;
mod suspend;
mod verdicts;
