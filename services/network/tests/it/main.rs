//! Tests of the whole daemon in a separate network namespace, with stand-ins for the cluster service and the framework.
//! They need root, so `cargo test` ignores them.

mod dhcp;
mod filter;
mod firewall;
mod guard;
mod harness;
mod isolation;
mod networks;
mod peers;
mod taps;
mod wires;
