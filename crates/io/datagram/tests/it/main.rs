//! Tests with real sockets, each in its own network namespace. They need root.

mod namespace;
mod selftest;
mod size;
mod sockets;
