//! Complete nodes on one machine: starts them in their own network namespaces and cgroups, sends requests, and takes
//! them down without leftovers. `cargo xtask up` uses this crate for the node of the quick start; tests and benchmarks
//! use it for their nodes.
//!
//! The crate knows nothing about the internals of a node. A node is a guard process, a directory, a namespace and a set
//! of cgroups. Everything else is done with `acpctl` and the sockets, as by an operator.
//!
//! **Invariant**: all parts of a node can be found by its ID (eight hexadecimal digits derived from its directory). So
//! it can be taken down without knowing how it was started.

pub mod audit;
pub mod cgroup;
pub mod cpio;
mod devices;
pub mod guard;
pub mod http;
pub mod layout;
pub mod ledger;
pub mod leftovers;
pub mod line;
pub mod load;
pub mod mount;
pub mod namespace;
pub mod node;
pub mod node_vm;
pub mod objects;
pub mod power_loss;
pub mod process;
pub mod record;
pub mod schemathesis;
pub mod signing;
pub mod subject;
pub mod terminal;
pub mod varlink;
pub mod view;

pub use acp_dev_wait::wait_for;
pub use layout::Layout;
pub use node::Node;
