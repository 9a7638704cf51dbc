//! Long operations on a system. Each runs in a task of its own and returns its result to the owner task.

pub(crate) mod disk_move;
pub(crate) mod fetching;
pub(crate) mod hotplug;
pub(crate) mod migration_source;
pub(crate) mod migration_stream;
pub(crate) mod migration_target;
pub(crate) mod mirror;
pub(crate) mod output;
pub(crate) mod snapshots;
