//! Access of units to devices.
//!
//! If the group of a device may read and write it, the unit becomes a member of this group, as distributions do for
//! `/dev/kvm`. If only root may open the device, it is assigned to a group of ACP. The original owner is recorded so
//! that it can be restored.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::error::StartError;

/// File name of the record in the run directory.
const RECORD: &str = "devices.json";

/// Format version of the record.
const VERSION: u64 = 1;

/// Mode of a device that was assigned to a group of ACP.
const MODE: u32 = 0o660;

/// Original owner and mode of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OriginalPermissions {
    uid: u32,
    gid: u32,
    mode: u32,
}

/// The changed devices.
#[derive(Debug)]
pub(crate) struct Devices {
    record: PathBuf,
    gid: u32,
    changed: BTreeMap<String, OriginalPermissions>,
}

impl Devices {
    /// Reads the record. Devices without a group of their own are assigned to `gid`.
    pub(crate) fn open(run: &Path, gid: u32) -> io::Result<Self> {
        let record = run.join(RECORD);
        let changed = acp_io_state_file::read(&record, VERSION)?.unwrap_or_default();
        Ok(Self { record, gid, changed })
    }

    /// Makes a device accessible. Returns the group that may open it, or `None` if everyone may, or if the device is
    /// missing and optional. A device that only root may open is assigned to `gid`, or to the group of all such
    /// devices.
    pub(crate) fn give(&mut self, path: &Path, optional: bool, gid: Option<u32>) -> Result<Option<u32>, StartError> {
        let present = match fs::metadata(path) {
            Ok(present) => present,
            Err(error) if error.kind() == io::ErrorKind::NotFound && optional => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let advice = "load its kernel module, or create it with mknod";
                return Err(StartError::Device { path: path.to_owned(), advice });
            }
            Err(error) => return Err(StartError::path("check", path)(error)),
        };
        let mode = present.mode() & 0o7777;
        if mode & 0o006 == 0o006 {
            return Ok(None);
        }
        if present.gid() != 0 && mode & 0o060 == 0o060 {
            return Ok(Some(present.gid()));
        }
        let before = OriginalPermissions { uid: present.uid(), gid: present.gid(), mode };
        let gid = gid.unwrap_or(self.gid);
        self.change(path, gid, before).map_err(StartError::path("give", path))?;
        Ok(Some(gid))
    }

    fn change(&mut self, path: &Path, gid: u32, before: OriginalPermissions) -> io::Result<()> {
        // The record is written first, so that no change is lost.
        self.changed.entry(path.display().to_string()).or_insert(before);
        let aside = self.record.with_extension("new");
        fs::write(&aside, acp_io_state_file::to_bytes(VERSION, &self.changed)?)?;
        fs::rename(&aside, &self.record)?;
        std::os::unix::fs::chown(path, None, Some(gid))?;
        fs::set_permissions(path, fs::Permissions::from_mode(MODE))?;
        tracing::info!(device = %path.display(), gid, before = format!("{:04o} {}:{}", before.mode, before.uid, before.gid), "assigned a device to a group");
        Ok(())
    }
}

/// Returns whether the path is that of an IOMMU group.
pub(crate) fn is_vfio_group(path: &str) -> bool {
    path.strip_prefix("/dev/vfio/").is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Returns whether a container may get a copy of the devices at this path. Everybody can create links in `shm`.
pub(crate) fn is_for_containers(path: &str) -> bool {
    let Some(below) = path.strip_prefix("/dev/") else { return false };
    !below.split('/').any(|part| ["", ".", "..", "fd", "pts", "shm", "vfio"].contains(&part))
}

/// Gives an IOMMU group to one user alone.
pub(crate) fn lend(path: &str, uid: u32) -> Result<(), StartError> {
    let closed = fs::set_permissions(path, fs::Permissions::from_mode(0o600));
    closed.and_then(|()| std::os::unix::fs::chown(path, Some(uid), None)).map_err(StartError::path("give", path))
}

/// Returns an IOMMU group to root, unless it is gone or another user has it by now.
pub(crate) fn take_back(path: &str, uid: u32) -> Result<(), StartError> {
    if fs::metadata(path).is_ok_and(|found| found.uid() == uid) { lend(path, 0) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(directory: &Path, name: &str, mode: u32) -> PathBuf {
        let path = directory.join(name);
        fs::write(&path, "").expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("ours");
        path
    }

    #[test]
    #[ignore = "needs root; run `cargo xtask test`"]
    fn a_private_device_is_given_and_recorded_and_others_are_left_alone() {
        let run = tempfile::tempdir().expect("a directory");
        let mut devices = Devices::open(run.path(), 61_007).expect("no record");
        let private = file(run.path(), "kvm", 0o600);
        assert_eq!(devices.give(&private, false, None).expect("given"), Some(61_007));
        let now = fs::metadata(&private).expect("there");
        assert_eq!((now.gid(), now.mode() & 0o777), (61_007, 0o660));
        let own = file(run.path(), "own", 0o600);
        assert_eq!(
            devices.give(&own, false, Some(61_004)).expect("given"),
            Some(61_004),
            "nobody else's group opens it"
        );
        let public = file(run.path(), "tun", 0o666);
        assert_eq!(devices.give(&public, false, None).expect("nothing to do"), None);
        let again = Devices::open(run.path(), 61_007).expect("a record").give(&private, false, None);
        assert_eq!(again.expect("nothing to do"), Some(61_007));
        let record =
            acp_io_state_file::read::<BTreeMap<String, OriginalPermissions>>(&run.path().join(RECORD), VERSION);
        let record = record.expect("well-formed").expect("there");
        let before = |path: PathBuf| (path.display().to_string(), OriginalPermissions { uid: 0, gid: 0, mode: 0o600 });
        assert_eq!(record, [private, own].map(before).into());
    }

    #[test]
    fn a_missing_device_matters_unless_it_is_optional() {
        let run = tempfile::tempdir().expect("a directory");
        let mut devices = Devices::open(run.path(), 61_007).expect("no record");
        let missing = run.path().join("missing");
        assert_eq!(devices.give(&missing, true, None).expect("it may be missing"), None);
        let error = devices.give(&missing, false, None).expect_err("it may not");
        assert!(
            error.to_string().ends_with("does not exist; load its kernel module, or create it with mknod"),
            "{error}"
        );
    }
}
