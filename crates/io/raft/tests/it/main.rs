//! Tests groups in one process, with real logs on disk and a simulated network that loses and delays messages.

#[path = "../../../log-store/tests/it/disk.rs"]
#[expect(dead_code, reason = "the store's own tests use all of it")]
mod disk;
mod durable;
mod faults;
mod group;
mod hostile;
mod members;
mod network;
mod offline;
#[path = "../../../log-store/tests/it/vfs.rs"]
mod vfs;
