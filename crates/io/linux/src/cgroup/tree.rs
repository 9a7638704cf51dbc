//! Directory with all control groups of a node.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::cgroup::{
    CgroupError, Group, Layout, Version,
    group::{GroupDirectory, processes_in, write},
    probe::Hierarchy,
};

/// Subgroup of the delegated group to which systemd moves the process of the service (`DelegateSubgroup=` in
/// `acp.service`).
const DELEGATED_LEAF: &str = "guard";

/// Directory with the groups of a node, in all hierarchies.
#[derive(Clone, Debug)]
pub struct Cgroups {
    layout: Layout,
    places: Vec<GroupDirectory>,
}

impl Cgroups {
    /// Detects the hierarchies and creates the directory `root` in each. `own` is the name of the caller's own group
    /// (see [`Cgroups::adopt_self`]).
    ///
    /// In v1, the directory is at the top of each hierarchy. In v2, it is in the caller's own group, which is the top
    /// of the hierarchy or a group that an init system like systemd has delegated.
    ///
    /// # Errors
    /// The mounts cannot be read, or a directory cannot be created.
    pub fn open(root: &str, own: &str) -> Result<Self, CgroupError> {
        let mountinfo = fs::read_to_string("/proc/self/mountinfo").map_err(CgroupError::Mounts)?;
        let layout = Layout::parse(&mountinfo, |mount| {
            fs::read_to_string(Path::new(mount).join("cgroup.controllers")).unwrap_or_default()
        });
        let is_pure = layout.version() == Version::V2;
        let mut places = Vec::new();
        for hierarchy in &layout.hierarchies {
            let base = if is_pure { base(&hierarchy.mount, root, own) } else { hierarchy.mount.clone() };
            places.push(Self::prepare(hierarchy, &base, root, own)?);
        }
        Ok(Self { layout, places })
    }

    /// Creates an empty set of groups, for a host where control groups cannot be used. Nothing is limited, measured or
    /// killed through it.
    pub fn none() -> Self {
        Self { layout: Layout { hierarchies: Vec::new() }, places: Vec::new() }
    }

    fn prepare(hierarchy: &Hierarchy, base: &Path, root: &str, own: &str) -> Result<GroupDirectory, CgroupError> {
        let folder = base.join(root);
        make(&folder)?;
        if !hierarchy.unified && hierarchy.controllers.contains(&"cpuset") {
            // In v1, a new group has no processors and no memory, and accepts no process.
            ["cpuset.cpus", "cpuset.mems"].into_iter().try_for_each(|file| inherit(&folder, file))?;
            write(&folder.join("cgroup.clone_children"), "set", "1")?;
        }
        if hierarchy.unified && !hierarchy.controllers.is_empty() {
            give_controllers(base, &hierarchy.controllers, &folder.join(own))?;
            give_controllers(&folder, &hierarchy.controllers, &folder.join(own))?;
        }
        Ok(GroupDirectory { folder, unified: hierarchy.unified, controllers: hierarchy.controllers.clone() })
    }

    /// Returns the layout of this host.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Moves the caller into its own group.
    ///
    /// # Errors
    /// The group cannot be created or entered.
    pub fn adopt_self(&self, own: &str) -> Result<Group, CgroupError> {
        let group = self.group(own);
        group.create()?;
        for folder in group.folders() {
            write(&folder.join("cgroup.procs"), "enter", "0")?;
        }
        Ok(group)
    }

    /// Returns the group of a unit, which may not exist yet.
    pub fn group(&self, unit: &str) -> Group {
        let places = self.places.iter();
        Group::new(places.map(|place| GroupDirectory { folder: place.folder.join(unit), ..place.clone() }).collect())
    }

    /// Returns the names of the existing groups.
    pub fn names(&self) -> Vec<String> {
        let entries =
            self.places.first().and_then(|place| fs::read_dir(&place.folder).ok()).into_iter().flatten().flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut names: Vec<String> = folders.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort_unstable();
        names
    }

    /// Removes the directory, which must not contain any groups.
    ///
    /// # Errors
    /// There are still groups.
    pub fn remove(&self) -> Result<(), CgroupError> {
        for place in &self.places {
            remove(&place.folder)?;
        }
        Ok(())
    }
}

/// Returns the caller's group in the v2 hierarchy at `mount`, outside of the directory that this crate creates.
fn base(mount: &Path, root: &str, own: &str) -> PathBuf {
    let text = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let path = text.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or("/");
    mount.join(outside(path, root, own).trim_start_matches('/'))
}

/// Removes the last part of the path if it is a subgroup to which the caller was moved: by itself before a restart, or
/// by an init system that keeps its processes out of the delegated group.
fn outside<'a>(path: &'a str, root: &str, own: &str) -> &'a str {
    let leaves = [format!("/{root}/{own}"), format!("/{DELEGATED_LEAF}")];
    leaves.iter().find_map(|leaf| path.strip_suffix(leaf)).unwrap_or(path)
}

/// Makes the controllers available to the subgroups of `folder`. Processes in `folder` prevent this (the "no internal
/// processes" rule of `cgroups(7)`), so they are moved to `shelter`.
fn give_controllers(folder: &Path, controllers: &[&str], shelter: &Path) -> Result<(), CgroupError> {
    let file = folder.join("cgroup.subtree_control");
    // The controller cpuacct does not exist in v2.
    let wanted: Vec<String> =
        controllers.iter().filter(|name| **name != "cpuacct").map(|name| format!("+{name}")).collect();
    let wanted = wanted.join(" ");
    match fs::write(&file, &wanted) {
        Ok(()) => return Ok(()),
        Err(error) if error.raw_os_error() == Some(rustix::io::Errno::BUSY.raw_os_error()) => {}
        Err(error) => return Err(CgroupError::access("enable the controllers in", file)(error)),
    }
    make(shelter)?;
    for pid in processes_in(folder) {
        // This fails if the process has ended in the meantime, which is harmless.
        if let Err(error) = fs::write(shelter.join("cgroup.procs"), pid.to_string()) {
            tracing::debug!(pid, %error, "a process was not moved to another control group");
        }
    }
    write(&file, "enable the controllers in", &wanted)
}

pub(crate) fn make(folder: &Path) -> Result<(), CgroupError> {
    match fs::create_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(CgroupError::access("make", folder)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn remove(folder: &Path) -> Result<(), CgroupError> {
    match fs::remove_dir(folder) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(CgroupError::access("remove", folder)(error)),
    }
}

/// Gives a group of v1 the value that its parent has in a file.
pub(crate) fn inherit(folder: &Path, file: &str) -> Result<(), CgroupError> {
    write(&folder.join(file), "set", &fs::read_to_string(folder.with_file_name(file)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_caller_finds_the_same_base() {
        assert_eq!(outside("/system.slice/acp.service", "acp", "framework"), "/system.slice/acp.service");
        assert_eq!(outside("/system.slice/acp.service/acp/framework", "acp", "framework"), "/system.slice/acp.service");
        assert_eq!(outside("/acp/framework", "acp", "framework"), "");
        assert_eq!(outside("/", "acp", "framework"), "/");
        assert_eq!(outside("/system.slice/acp.service/guard", "acp", "framework"), "/system.slice/acp.service");
    }
}
