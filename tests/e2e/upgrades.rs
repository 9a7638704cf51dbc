//! Upgrades of one node and of a cluster.

mod node;
mod release;
mod rolling;
