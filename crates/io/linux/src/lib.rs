//! Features of the Linux kernel that the standard library lacks: timers that count suspended time, control groups, and
//! private mounts.

pub mod alarm;
pub mod cgroup;
pub mod mount;
