//! Tests of one node's reactions to messages.

mod domains;
mod fetching;
mod format;
mod harness;
mod memory;
mod publishing;
mod receiving;
mod repairing;
mod surviving;
