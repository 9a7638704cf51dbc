//! Paths in the private root directory that the framework has made for this process. Except for `images` and `own`, they are in
//! memory.

/// Directory for mounts and for the files of this process.
pub(crate) const DIRECTORY: &str = "/mnt";

/// The node's store of images.
pub(crate) const IMAGES: &str = "/mnt/images";

/// The container's part of the node's state directory.
pub(crate) const OWN: &str = "/mnt/own";

/// Has one file for each cgroup of the container's program.
pub(crate) const CGROUPS: &str = "/mnt/cgroups";

/// Link to the root directory of the container.
pub(crate) const ROOT: &str = "/mnt/root";

/// Directory with the files of the container's `/etc` that it can write to. It has a size of its own, because they must not
/// take the space that Podman needs.
pub(crate) const ETC: &str = "/mnt/etc";
pub(crate) const HOSTS: &str = "/mnt/etc/hosts";
pub(crate) const HOSTNAME: &str = "/mnt/etc/hostname";
pub(crate) const RESOLV_CONF: &str = "/mnt/etc/resolv.conf";

/// Podman's own store for the container.
pub(crate) const ENGINE: &str = "/mnt/engine";

/// The counters of the memory cgroup of the container's program.
pub(crate) const MEMORY_EVENTS: &str = "/mnt/memory-events";

/// Directory with one file for each network, which has the names of its systems.
pub(crate) const NAMES: &str = "/mnt/names";
