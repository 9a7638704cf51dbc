//! Replicated log: an adapter for openraft 0.9.25, with log and snapshots in SQLite.
//!
//! This crate does not interpret commands, does not choose the voters, and does not transport or authenticate messages.
//! It does not batch either: openraft 0.9 syncs the disk once per entry, so callers should put many changes into one
//! command. No type of openraft is part of the public interface.
//!
//! A leader sends entries while its own disk is still writing them (`store/log.rs`).
//!
//! **Invariants**: when [`Raft::propose`] returns an answer, the command is on the disks of a majority and of this
//! node. All machines of the group receive the same commands in the same order. A rejected proposal has changed
//! nothing; if the result is unknown, the error says so. Nodes of different groups ignore each other. A voter that has
//! lost its log does not vote until its group has removed it and added it again as a learner.
//!
//! Reasons for openraft 0.9.25: its followers hold a lease for their leader, and do not vote for others while they hear
//! the leader. So a voter with an unstable connection cannot depose the leader. Openraft has no pre-vote, and its
//! leaders do not step down when they lose their majority; the module `elector` adds both. One test interrupts a link
//! every second for a minute and counts the terms. In another test, all answers are late.

mod applier;
#[cfg(test)]
mod conformance;
mod elector;
mod error;
mod frame;
mod links;
mod network;
mod node;
mod options;
mod pace;
mod raft;
mod serve;
mod state_machine;
mod status;
mod store;
mod transfer;
mod transport;
mod types;

pub use error::{BootstrapError, ChangeError, OpenError, ProposeError, ReadError, TransferError};
pub use options::Options;
pub use raft::{Former, Raft};
pub use state_machine::Machine;
pub use status::{Peer, Role, Status};
pub use store::OfflineLog;
pub use transport::{Transport, Unreachable};
