//! The lab: several nodes on one machine, with networks between them and simulated faults.
//!
//! Each node is one of [`acp_dev_testkit`] with its own network namespace. Another namespace, the fabric, contains a
//! bridge for each domain and routes between them. The host's network is not changed. Faults are nftables rules in a
//! separate table in the namespaces of the nodes, so they do not interfere with the rules of the nodes.
//!
//! This crate only uses the commands that an operator would use to create a cluster, and knows nothing else about the
//! communication between nodes. The programs are built by `cargo xtask lab`.
//!
//! **Invariants**: all parts of a lab can be found by its directory, so any process can continue to use it or take it
//! down. Two labs cannot interfere, because each has its own fabric. After `down`, only the directories of the nodes
//! are left.

mod cluster;
mod disk;
mod disturbance;
mod fabric;
mod lab;
mod member;
mod node_vm;
mod quorum;

pub use cluster::ClusterRelation;
pub use disturbance::{Disturbances, Loss, parse_cut};
pub use lab::{Lab, Plan};
pub use member::{Member, MemberName};
pub use node_vm::Machines;
pub use quorum::{Quorum, quorum_of};
