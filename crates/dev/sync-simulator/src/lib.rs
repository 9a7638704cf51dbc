//! Simulation of the nodes of one or several domains that replicate their slots, in virtual time. The replication is
//! real (`core/status-sync`). The simulated network loses, delays, duplicates and blocks datagrams.
//!
//! Tests and benchmarks define the expected results. Encryption is part of `io/datagram` and is not simulated.
//!
//! **Invariant**: the same seed always gives the same simulation.

mod invariants;
pub mod network;
pub mod node;
pub mod relays;
pub mod scale;
pub mod world;
