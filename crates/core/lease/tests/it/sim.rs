//! Simulation of nodes and leaders in virtual time. Messages are lost, delayed, duplicated and reordered. Leaders
//! change without knowing it, hypervisors freeze or restart, nodes are suspended, and clocks start at different values.
//! Each invariant has its own file.

mod clock;
mod exclusive;
mod leader;
mod mistakes;
mod node;
mod served;
mod terms;
mod world;
