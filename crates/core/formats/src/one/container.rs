//! The files of containers in format 1. They are converted at a container's start, because snapshots and backups keep them.
//!
//! Their owners need no conversion: both formats store the IDs of a container from the same first ID.

/// Upper directory of the overlay, at the top of the disk at `/` or of the container's state directory. It has the files of all
/// images that the container has had, including those in their volumes.
pub const UPPER_DIRECTORY: &str = "written";

/// Work directory of that overlay. It has no data.
pub const WORK_DIRECTORY: &str = "work";
