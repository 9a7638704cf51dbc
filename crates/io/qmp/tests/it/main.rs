//! Tests of the QMP client.

mod fake;
mod fuzz;
mod qemu;
