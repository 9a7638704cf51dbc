//! Tests of the interfaces and their types.

mod daemons;
mod error;
mod fuzz;
mod interface;
mod kit;
mod layout;
mod node_watch;
mod replica;
