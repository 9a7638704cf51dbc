//! Finds a path of a container on its disks.

use std::path::Path;

use acp_base::{Failure, Name};
use acp_core_formats::one::container::UPPER_DIRECTORY;
use acp_wire_model::{
    container::{LAYER_DIRECTORY, VOLUMES_DIRECTORY, volume_directory},
    system::{DiskSpec, SystemSpec},
};

/// Location of a container's path.
#[derive(Debug)]
pub(super) struct Location<'a> {
    /// Name and spec of the disk that contains it.
    pub(super) disk: (&'a Name, &'a DiskSpec),
    /// Its possible paths in the file system of that disk. The first one that exists counts.
    pub(super) paths: Vec<String>,
    /// Sentence about the files that the disk has.
    pub(super) note: String,
}

/// Finds the disk with the longest mount point above the path.
pub(super) fn locate<'a>(spec: &'a SystemSpec, path: &str) -> Result<Location<'a>, Failure> {
    let mounted = || spec.disks.0.iter().filter_map(|disk| Some((disk, disk.1.mount.as_deref()?)));
    let above = mounted().filter_map(|(disk, mount)| Some((disk, mount, Path::new(path).strip_prefix(mount).ok()?)));
    let all = mounted().map(|(_disk, mount)| mount).collect::<Vec<_>>().join(", ");
    let nearest = above.max_by_key(|(_disk, mount, _rest)| mount.len());
    check_shares(spec, path, nearest.map_or("", |(_disk, mount, _rest)| mount))?;
    let Some((disk, mount, rest)) = nearest else {
        return Err(Failure::not_found(format!("{path} is on none of the container's disks, which are at {all}")));
    };
    // These are the directories in which `acp-container` keeps the files, and last the one of format 1.
    let (paths, note) = match mount {
        "/" => (
            in_volumes(Path::new(path))
                .chain(
                    [format!("{LAYER_DIRECTORY}/written"), UPPER_DIRECTORY.to_owned()]
                        .map(|upper| format!("/{upper}/{}", rest.display())),
                )
                .collect(),
            format!("only files that the container has written to disk {} are here; its disks are at {all}", disk.0),
        ),
        _ => (vec![format!("/files/{}", rest.display())], format!("the files below {mount} are from disk {}", disk.0)),
    };
    let paths = paths.iter().map(|path| path.trim_end_matches('/').to_owned()).collect();
    Ok(Location { disk, paths, note })
}

/// Lists the mount points of all disks and shares.
pub(super) fn mount_points(spec: &SystemSpec) -> Vec<String> {
    let shares = spec.shares.0.values().flat_map(|share| share.mounts()).map(|one| one.mount);
    spec.disks.0.values().filter_map(|disk| disk.mount.clone()).chain(shares).collect()
}

/// Refuses a path in a share that is mounted below the disk at `disk_mount`. That disk may have outdated files there.
fn check_shares(spec: &SystemSpec, path: &str, disk_mount: &str) -> Result<(), Failure> {
    let all = spec.shares.0.iter().flat_map(|(share, used)| used.mounts().into_iter().map(move |one| (share, one)));
    let above =
        all.filter(|(_share, one)| one.mount.len() > disk_mount.len() && Path::new(path).starts_with(&one.mount));
    let Some((share, used)) = above.max_by_key(|(_share, one)| one.mount.len()) else { return Ok(()) };
    let rest = Path::new(path).strip_prefix(&used.mount).unwrap_or(Path::new(""));
    let inside = Path::new("/").join(used.subpath.unwrap_or_default()).join(rest).display().to_string();
    let own = spec.disks.0.values().find(|disk| disk.volume.as_ref() == Some(share));
    let remedy = match own.and_then(|disk| disk.mount.as_ref()) {
        Some(hidden) => format!("its volume is a disk of this container, so read {hidden}{inside}"),
        None => format!("read {inside} of REPOSITORY/share/{share}, or of the container that has its volume as a disk"),
    };
    Err(Failure::precondition(format!("{path} is in share {share}; {remedy}")))
}

/// Lists where a path is if it, or a directory above it, is a `VOLUME` of the image.
fn in_volumes(path: &Path) -> impl Iterator<Item = String> {
    path.ancestors().filter(|volume| volume.parent().is_some()).filter_map(move |volume| {
        let directory = volume_directory(volume.to_str()?.trim_end_matches('/'));
        Some(format!("/{VOLUMES_DIRECTORY}/{directory}/{}", path.strip_prefix(volume).ok()?.display()))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_is_on_the_disk_with_the_longest_mount_point() {
        let disks = json!({ "root": { "image": "box" }, "own": { "mount": "/" }, "data": { "mount": "/srv/data" } });
        let mut spec: SystemSpec = serde_json::from_value(json!({ "node": "n1", "disks": disks })).expect("a spec");
        let place = |spec: &SystemSpec, path| {
            locate(spec, path).map(|found| format!("{}:{}", found.disk.0, found.paths.join(" "))).ok()
        };
        assert_eq!(place(&spec, "/srv/data/a b").as_deref(), Some("data:/files/a b"));
        assert_eq!(place(&spec, "/srv/data/").as_deref(), Some("data:/files"));
        let own =
            "own:/volumes/%2Fsrv%2Fdatabase /volumes/%2Fsrv/database /layer/written/srv/database /written/srv/database";
        assert_eq!(place(&spec, "/srv/database").as_deref(), Some(own));
        spec.shares = serde_json::from_value(json!({ "db": { "mount": "/srv", "subpath": "a" } })).expect("shares");
        let refusal = locate(&spec, "/srv/database").expect_err("the share hides the files of the disk");
        assert!(refusal.message.contains("/a/database of REPOSITORY/share/db"), "{refusal}");
        assert_eq!(place(&spec, "/srv/data/").as_deref(), Some("data:/files"));
        spec.disks.0.retain(|name, _disk| name.as_str() != "own");
        assert_eq!(place(&spec, "/etc"), None);
    }
}
