//! Decides whether a restore can write to the path of a share.
//!
//! **Invariant**: nothing is written to NFS or SMB. They cannot translate owners, and other hosts may use their files.

use std::{fs, io, path::Path, time::Duration};

use acp_base::Failure;
use tokio::{task::spawn_blocking, time::timeout};

/// Types of the file systems of file servers.
const SERVED: [&str; 4] = ["nfs", "nfs4", "cifs", "smb3"];

/// Time limit for looking at a path. Its server may not respond.
const LOOK_LIMIT: Duration = Duration::from_secs(20);

/// The content of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Missing,
    EmptyDirectory,
    /// A file, a directory with entries, or something that this service may not read.
    Other,
}

/// A path of this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<'a> {
    pub(crate) path: &'a str,
    pub(crate) content: Content,
    pub(crate) is_served: bool,
}

/// The kind of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The restore replaces the present files.
    Replace,
    /// The restore fills an empty path.
    Fill,
    /// The restore fills an empty path for a system of a lost node.
    Recover,
}

/// The action of a restore on a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Write,
    /// The files have survived on their server.
    Keep,
}

impl<'a> Place<'a> {
    pub(crate) async fn look(path: &'a str) -> Result<Self, Failure> {
        let own = path.to_owned();
        let look = spawn_blocking(move || {
            // This comes first, because it can trigger an automatic mount.
            let content = match fs::read_dir(&own).map(|mut entries| entries.next().is_none()) {
                Ok(true) => Content::EmptyDirectory,
                Err(error) if error.kind() == io::ErrorKind::NotFound => Content::Missing,
                Ok(false) | Err(_) => Content::Other,
            };
            (content, is_served(&fs::read_to_string("/proc/self/mountinfo").unwrap_or_default(), &own))
        });
        match timeout(LOOK_LIMIT, look).await {
            Ok(Ok((content, is_served))) => Ok(Self { path, content, is_served }),
            _ => Err(Failure::unavailable(format!("{path} does not respond; check the server of its file system"))),
        }
    }

    /// Decides about the restore of a directory, or of a single file.
    pub(crate) fn decide(self, purpose: Purpose, is_file: bool) -> Result<Outcome, Failure> {
        let path = self.path;
        let served = format!("{path} is on NFS or SMB, to which ACP does not write");
        let copy = "acpctl backup files REPOSITORY/share/NAME / --to FILE.tar";
        match (self.is_served, purpose, self.content) {
            (true, Purpose::Recover, Content::Other) => Ok(Outcome::Keep),
            // The recovery then gives the system a share in a pool.
            (true, Purpose::Recover, _) if !is_file => {
                Err(Failure::new(acp_base::Code::AlreadyExists, format!("{served}, and has no files")))
            }
            (true, Purpose::Recover, _) => Err(Failure::invalid(format!(
                "{served}, and is missing; put it there from its backup, and repeat this: {copy}"
            ))),
            (true, ..) => Err(Failure::invalid(format!(
                "{served}; to restore into a new share, add --as NAME; to copy the files there yourself: {copy}"
            ))),
            // The backup of the present state would create a directory.
            (false, Purpose::Replace, Content::Missing) if is_file => Err(Failure::invalid(format!(
                "the file {path} is missing; mount its file system, or create it empty, and repeat this: touch {path}"
            ))),
            (false, ..) => Ok(Outcome::Write),
        }
    }
}

/// Returns whether the nearest mount above a path is that of a file server. Of two mounts at one place, the later one counts.
fn is_served(mountinfo: &str, path: &str) -> bool {
    let mounts = mountinfo.lines().filter_map(|line| {
        let (fields, rest) = line.split_once(" - ")?;
        Some((fields.split(' ').nth(4)?.replace("\\040", " "), rest.split(' ').next()?))
    });
    let nearest =
        mounts.filter(|(point, _kind)| Path::new(path).starts_with(point)).max_by_key(|(point, _)| point.len());
    nearest.is_some_and(|(_point, kind)| SERVED.contains(&kind))
}

#[cfg(test)]
mod tests {
    use acp_base::Code;

    use super::*;

    #[test]
    fn a_path_is_on_a_server_if_its_nearest_mount_is() {
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 22 0:40 / /mnt/my\\040nas rw - autofs systemd-1 rw\n\
                      31 30 0:41 / /mnt/my\\040nas rw shared:7 - nfs4 nas:/films rw\n32 31 0:42 / /mnt/my\\040nas/tmp rw - tmpfs tmpfs rw";
        let paths = ["/mnt/my nas/new", "/mnt/my nas", "/mnt/my nas/tmp/a", "/mnt/my nas2"];
        assert_eq!(paths.map(|path| is_served(mounts, path)), [true, true, false, false]);
    }

    #[test]
    fn a_recovery_keeps_the_files_of_a_server_and_nothing_writes_there() {
        let decide = |is_served, content, purpose, is_file| {
            Place { path: "/mnt/films", content, is_served }.decide(purpose, is_file).map_err(|failure| failure.code)
        };
        assert_eq!(decide(true, Content::Other, Purpose::Recover, false), Ok(Outcome::Keep));
        assert_eq!(decide(true, Content::EmptyDirectory, Purpose::Recover, false), Err(Code::AlreadyExists));
        assert_eq!(decide(true, Content::Missing, Purpose::Recover, true), Err(Code::InvalidArgument));
        assert_eq!(decide(true, Content::Other, Purpose::Replace, false), Err(Code::InvalidArgument));
        assert_eq!(decide(false, Content::Missing, Purpose::Replace, true), Err(Code::InvalidArgument));
        assert_eq!(decide(false, Content::Missing, Purpose::Recover, true), Ok(Outcome::Write));
    }
}
