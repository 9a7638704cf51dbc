//! Connections between nodes. The numbers refer to the scenarios in docs/internals/drills.md.

mod agents;
mod bulk;
mod credentials;
mod floods;
mod frames;
mod partitions;
pub(crate) mod peer;
mod rotation;
mod routes;
pub(crate) mod traffic;
mod view;
