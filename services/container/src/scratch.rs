//! Directory for temporary files of this process: a file system in memory, mounted on a directory that exists on every
//! host. Only this process and its container see it.

use std::fs;

use rustix::mount::{MountFlags, mount};

use crate::error::{ContainerError, ErrorContext as _};

/// The directory. It contains no files of the node.
pub(crate) const DIRECTORY: &str = "/mnt";

/// Root directory of the container.
pub(crate) const ROOT: &str = "/mnt/root";

/// Name servers of the container.
pub(crate) const RESOLV_CONF: &str = "/mnt/resolv.conf";

/// The size is much larger than the few small files.
const OPTIONS: &std::ffi::CStr = c"mode=0755,size=16m";

/// Hides the working directory, which has the images and the files of all containers, and leaves it. Afterwards no path
/// leads there, for this process and for `runc`.
pub(crate) fn hide_others() -> Result<(), ContainerError> {
    mount("hidden", ".", "tmpfs", MountFlags::RDONLY, c"mode=0").trying("hide the files of other containers")?;
    std::env::set_current_dir(DIRECTORY).trying("enter its runtime directory")
}

pub(crate) fn make() -> Result<(), ContainerError> {
    mount("scratch", DIRECTORY, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, OPTIONS)
        .trying("create its runtime directory")?;
    fs::create_dir(ROOT).trying("create the mount point of its files")?;
    fs::write(RESOLV_CONF, "").trying("write its name servers")
}
