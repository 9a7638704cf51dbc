//! Tests of the framework as a process, with real shims and units. They need root.

mod adoption;
mod harness;
mod lifecycle;
mod logs;
mod migration;
mod peers;
mod play;
mod rename;
mod requests;
mod roles;
