//! The shim's report to a unit about disks whose file systems could not grow.

/// Variable with a line for each such disk: its position among the disks of the unit, the size of the file system in bytes,
/// and the reason, separated by spaces.
pub const UNGROWN: &str = "ACP_UNGROWN";
