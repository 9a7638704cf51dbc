//! Simulation of rings and of the hub's verdicts in virtual time: packet loss, silence, frozen nodes, partitions,
//! crashes and restarts. Each invariant has its own file.
//!
//! Each case runs with a few seeds in the gate, and with many under `--all`. Failures report the seed.

mod bursts;
mod detect;
mod heal;
mod hub;
mod lossy;
mod network;
mod node;
mod quiet;
mod restart;
mod standstill;
mod strangers;
mod world;
