//! The cluster log on this voter: the entries in Raft commands, and the state to which they are applied.

mod batch;
mod image;
mod recent;
mod state_machine;

pub(crate) use batch::{Batch, Blob};
pub(crate) use recent::Page;
pub(crate) use state_machine::{BatchOutcome, Decision, Log, Position, Replica};
