//! Mount namespaces with a different view of the file system: one in which the daemons' users can access the node's
//! files, and one that is read-only.
//!
//! Other users cannot access a checkout below /root or a directory created by `mktemp -d`. The daemons run as separate
//! users and need their programs and sockets, but this crate should not change the modes of a user's directories. So
//! the node gets its own mount namespace: an accessible tmpfs covers the closed directory, and only contains what the
//! node needs, under the same paths. The namespace ends with the last process of the node.

use std::{
    fs::{self, File},
    os::{fd::AsRawFd as _, unix::fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};

/// Mode bit that lets other users access a directory.
const OTHERS_EXECUTE: u32 = 0o001;

/// Lets this thread, and the processes that it starts, see a file system in which all users can access `paths`. Does
/// nothing if they already can.
pub(crate) fn open_for_all(paths: &[&Path]) -> Result<()> {
    let paths: Vec<PathBuf> = paths
        .iter()
        .map(|path| fs::canonicalize(path).with_context(|| format!("there is no {}", path.display())))
        .collect::<Result<_>>()?;
    let closed: Vec<PathBuf> = paths.iter().filter_map(|path| first_closed(path)).collect();
    if closed.is_empty() {
        return Ok(());
    }
    detach()?;
    let nothing = None::<&str>;
    // Only mounts of the current namespace can be bound, so open the directories after creating it.
    let kept: Vec<(PathBuf, File)> = paths
        .into_iter()
        .filter(|path| closed.iter().any(|dir| path.starts_with(dir)))
        .map(|path| File::open(&path).map(|file| (path, file)))
        .collect::<Result<_, _>>()
        .context("cannot open the node's directories")?;
    for dir in &closed {
        if is_closed(dir) {
            mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("mode=0755,size=64k"))
                .with_context(|| format!("cannot cover {}", dir.display()))?;
        }
    }
    for (path, file) in &kept {
        fs::create_dir_all(path)?;
        let source = format!("/proc/self/fd/{}", file.as_raw_fd());
        mount(Some(source.as_str()), path, nothing, MsFlags::MS_BIND | MsFlags::MS_REC, nothing)
            .with_context(|| format!("cannot show {}", path.display()))?;
    }
    Ok(())
}

/// Mounts the whole file system read-only at `place`, an empty directory, for this thread and the processes that it
/// starts.
pub fn show_read_only(place: &Path) -> Result<()> {
    detach()?;
    let nothing = None::<&str>;
    mount(Some("/"), place, nothing, MsFlags::MS_BIND | MsFlags::MS_REC, nothing).context("cannot show the files")?;
    let mounts = fs::read_to_string("/proc/thread-self/mountinfo").context("cannot read the mounts")?;
    let points =
        mounts.lines().filter_map(|line| line.split(' ').nth(4)).filter(|point| Path::new(point).starts_with(place));
    let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    points.into_iter().try_for_each(|point| {
        mount(nothing, point, nothing, flags, nothing).with_context(|| format!("cannot protect {point}"))
    })
}

/// Lets this thread, and the processes that it starts, see the files of `tree` in place of those in `/usr`.
pub(crate) fn replace_programs(tree: &Path) -> Result<()> {
    detach()?;
    let options = format!("lowerdir={}/usr:/usr", tree.display());
    mount(Some("overlay"), "/usr", Some("overlay"), MsFlags::MS_RDONLY, Some(options.as_str()))
        .with_context(|| format!("cannot use the programs in {}", tree.display()))
}

/// Lets this thread, and the processes that it starts, see a stored site as `/srv`. They also get their own `/dev/shm`,
/// because libfaketime, which gives them the time of the site, leaves files there.
pub(crate) fn show_site(site: &Path) -> Result<()> {
    detach()?;
    let nothing = None::<&str>;
    mount(Some(site), "/srv", nothing, MsFlags::MS_BIND, nothing).context("cannot show the site as /srv")?;
    mount(Some("tmpfs"), "/dev/shm", Some("tmpfs"), MsFlags::empty(), nothing).context("cannot cover /dev/shm")
}

/// Creates a mount namespace for this thread. The host does not see its mounts.
fn detach() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("cannot make a mount namespace")?;
    let nothing = None::<&str>;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_SLAVE, nothing).context("cannot detach the mounts")
}

/// Returns the topmost directory on the path that other users cannot access.
fn first_closed(path: &Path) -> Option<PathBuf> {
    let mut ancestors: Vec<&Path> = path.ancestors().skip(1).collect();
    ancestors.reverse();
    ancestors.into_iter().find(|dir| is_closed(dir)).map(Path::to_owned)
}

fn is_closed(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|metadata| metadata.permissions().mode() & OTHERS_EXECUTE == 0)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::namespace::on_thread;

    fn nobody_reads(path: &Path) -> bool {
        let out = Command::new("setpriv")
            .args(["--reuid=65534", "--regid=65534", "--clear-groups", "cat"])
            .arg(path)
            .output();
        out.expect("setpriv and cat are there").status.success()
    }

    #[test]
    #[ignore = "needs root; run `cargo xtask test`"]
    fn the_view_exposes_only_selected_paths_of_a_private_directory() {
        let closed = PathBuf::from(format!("/tmp/acp-view-{}", std::process::id()));
        let (open, secret) = (closed.join("a/open"), closed.join("a/secret"));
        fs::create_dir_all(&open).expect("a directory");
        fs::write(open.join("file"), "x").expect("a file");
        fs::write(&secret, "x").expect("a file");
        fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).expect("ours");
        assert!(!nobody_reads(&open.join("file")), "the directory is not closed");
        let seen = on_thread(|| {
            open_for_all(&[&open])?;
            Ok((nobody_reads(&open.join("file")), nobody_reads(&secret)))
        });
        assert_eq!(seen.expect("the view"), (true, false));
        assert!(!nobody_reads(&open.join("file")), "the view is not ours alone");
        fs::remove_dir_all(&closed).expect("cleaned up, nothing is mounted there");
    }
}
