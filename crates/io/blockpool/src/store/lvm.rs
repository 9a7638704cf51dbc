//! Volume group on a LUN that several nodes see.
//!
//! LVM only keeps the metadata. The group has its own system ID, so the commands of a host neither activate nor change
//! it. Each session creates its own devices with `dmsetup`, so a device of a fenced session is never loaded again.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use acp_base::{Mutex, Uid};
use acp_io_command::{Command, Output};
use acp_io_failpoint::point;

use super::{
    CATALOG, CATALOG_BYTES, EXTENT_BYTES, Space, Store, attribute, entries, failure, require, reservation, run, stdout,
    volume_name,
};
use crate::device::{Device, pause_volumes};

const SYSTEM_ID: &str = r#"global/system_id_source="lvmlocal" local/system_id="acp""#;

/// Beginning of the tag that names the pool of a volume group.
const TAG: &str = "acp_pool=";

/// Volume that becomes the catalog when it contains only zeros.
const NEW_CATALOG: u64 = u64::MAX;

const FAIL_ALL_IO: [&str; 3] = ["wipe_table", "--force", "--nolockfs"];

const SECTOR_BYTES: u64 = 512;
const EXTENT_SECTORS: u64 = EXTENT_BYTES / SECTOR_BYTES;

/// Number of attempts to read the metadata while another node may be writing it.
const READS_MAX: usize = 3;

/// Maximum size of the list of segments.
const REPORT_BYTES_MAX: usize = 64 << 20;

/// Session of a node on a volume group.
#[derive(Debug)]
pub struct Lvm {
    pool: Uid,
    source: PathBuf,
    /// Reservation key. All sessions of a node have the same, because a path that is down keeps its old key.
    node_key: String,
    session: u64,
    /// Paths that were working when the key was last registered.
    registered_paths: Mutex<Vec<String>>,
    /// Whether the registration has failed on one of them.
    lacks_path: Mutex<bool>,
    group_name: Mutex<String>,
}

/// Volume group, as `pvs` reports it. Positions and sizes are in sectors.
#[derive(Debug, Default)]
struct Group {
    name: String,
    tags: String,
    start: u64,
    size: u64,
    /// Name of the volume, position in the volume, position on the LUN, and size.
    segments: Vec<(String, u64, u64, u64)>,
}

impl Lvm {
    /// Selects a LUN by its path, or by its name in `/dev/disk/by-id`.
    pub fn new(pool: Uid, source: &Path, node: Uid, session: u64) -> Self {
        let (registered_paths, lacks_path, group_name) = Default::default();
        let (source, node_key) = (Path::new("/dev/disk/by-id").join(source), format!("0xa{}", node.tail(15)));
        Self { pool, source, node_key, session, registered_paths, lacks_path, group_name }
    }

    /// Returns the kernel's name of the LUN. That is its multipath device, if it has one.
    fn lun(&self) -> io::Result<String> {
        let source = self.source.display();
        let missing = |_error| io::Error::other(format!("{source} does not exist: connect this node to the LUN"));
        let device = fs::canonicalize(&self.source).map_err(missing)?;
        let name = device.file_name().unwrap_or_default().to_string_lossy().into_owned();
        for device in entries(format!("/sys/block/{name}/holders"))?.into_iter().chain([name.clone()]) {
            if attribute(format!("/sys/block/{device}/dm/uuid"))?.starts_with("mpath-") {
                return Ok(device);
            }
        }
        if entries(format!("/sys/block/{name}/device/scsi_disk"))?.is_empty() {
            return failure(format!("{source} is not a whole SCSI LUN: name one, or use lvm_thin for a local device"));
        }
        Ok(name)
    }

    /// Lists the paths of the LUN that the kernel considers working.
    fn paths(&self) -> io::Result<Vec<String>> {
        let lun = self.lun()?;
        let paths = entries(format!("/sys/block/{lun}/slaves"))?.into_iter().chain([lun]);
        let works =
            |path: &String| attribute(format!("/sys/block/{path}/device/state")).is_ok_and(|state| state == "running");
        Ok(paths.filter(works).collect())
    }

    fn register(&self) -> io::Result<()> {
        let paths = self.paths()?;
        *self.lacks_path.lock() = !reservation::register(&paths, &self.node_key)?;
        *self.registered_paths.lock() = paths;
        Ok(())
    }

    fn device(&self) -> io::Result<String> {
        Ok(format!("/dev/{}", self.lun()?))
    }

    fn try_lvm(&self, arguments: &[&str]) -> io::Result<Output> {
        let config = format!("{SYSTEM_ID} backup/archive=0 global/notify_dbus=0");
        let options = ["--driverloaded=n", "--devices", &self.device()?, "--config", &config];
        run(Command::new("lvm").args(arguments).args(options).env("LC_ALL", "C").stdout_bytes_max(REPORT_BYTES_MAX))
    }

    fn lvm(&self, arguments: &[&str]) -> io::Result<String> {
        stdout(arguments[0], &self.try_lvm(arguments)?)
    }

    /// Reads the volume group. Its name is empty if the LUN has none.
    fn group(&self) -> io::Result<Group> {
        let fields = "-ovg_name,vg_tags,lv_name,pe_start,pv_size,seg_start,pvseg_start,pvseg_size";
        let read =
            || self.lvm(&["pvs", "--segments", "--units=s", "--nosuffix", "--noheadings", "--separator=|", fields]);
        let report = (1..READS_MAX).fold(read(), |report, _attempt| report.or_else(|_changing| read()))?;
        let mut group = Group::default();
        for line in report.lines() {
            let words: Vec<&str> = line.trim().split('|').collect();
            let numbers: Vec<u64> = words.iter().skip(3).filter_map(|word| word.parse().ok()).collect();
            let ([name, tags, volume, ..], &[start, size, offset, extent, extents]) = (&words[..], &numbers[..]) else {
                return failure(format!("cannot read the report of pvs: {line}"));
            };
            group.segments.push(((*volume).into(), offset, start + extent * EXTENT_SECTORS, extents * EXTENT_SECTORS));
            group = Group { name: (*name).into(), tags: (*tags).into(), start, size, ..group };
        }
        group.segments.sort();
        self.group_name.lock().clone_from(&group.name);
        Ok(group)
    }

    fn qualified(&self, volume: u64) -> io::Result<String> {
        let known = self.group_name.lock().clone();
        Ok(format!("{}/{}", if known.is_empty() { self.group()?.name } else { known }, volume_name(volume)))
    }

    /// Returns the table of a volume for the device mapper, up to a size.
    fn table(&self, group: &Group, volume: u64, bytes_max: u64) -> io::Result<String> {
        let (name, device, mut table) = (volume_name(volume), self.device()?, String::new());
        for &(_, offset, start, size) in group.segments.iter().filter(|segment| segment.0 == name) {
            let size = size.min((bytes_max / SECTOR_BYTES).saturating_sub(offset));
            // A device with a single target would pass SCSI and reservation commands from QEMU on to the LUN.
            for half in [0, size / 2].into_iter().filter(|_half| size > 0) {
                table += &format!("{} {} linear {device} {}\n", offset + half, size / 2, start + half);
            }
        }
        // A LUN that cannot be read has no group.
        let kind = if group.name.is_empty() { io::ErrorKind::Other } else { io::ErrorKind::NotFound };
        if table.is_empty() {
            Err(io::Error::new(kind, format!("cannot find the logical volume {name} on {device}")))
        } else {
            Ok(table)
        }
    }

    fn load(&self, volume: u64, bytes_max: u64) -> io::Result<()> {
        self.dmsetup(&["load"], &[volume], &self.table(&self.group()?, volume, bytes_max)?)?;
        self.dmsetup(&["resume", "--nolockfs"], &[volume], "")
    }

    fn prefix(&self) -> String {
        format!("acp.{:x}.", self.session)
    }

    /// Lists the devices of this session with their volumes.
    fn devices(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let (prefix, mut devices) = (self.prefix(), Vec::new());
        for device in entries("/sys/block")?.into_iter().filter(|name| name.starts_with("dm-")) {
            let name = attribute(format!("/sys/block/{device}/dm/name"))?;
            let volume = name.strip_prefix(&prefix).and_then(|volume| volume.parse().ok());
            devices.extend(volume.map(|volume| (volume, Path::new("/dev").join(device))));
        }
        Ok(devices)
    }

    fn find(&self, volume: u64) -> io::Result<Option<PathBuf>> {
        Ok(self.devices()?.into_iter().find(|(found, _path)| *found == volume).map(|(_volume, path)| path))
    }

    /// Runs `dmsetup` for the devices of these volumes.
    fn dmsetup(&self, arguments: &[&str], volumes: &[u64], table: &str) -> io::Result<()> {
        if volumes.is_empty() {
            return Ok(());
        }
        let names = volumes.iter().map(|volume| format!("{}{volume}", self.prefix()));
        let command = Command::new("dmsetup").args(["--noudevrules", "--noudevsync"]).args(arguments).args(names);
        stdout("dmsetup", &run(command.stdin(table))?).map(drop)
    }

    /// Returns an error if the LUN has data that does not belong to this pool.
    fn check_owner(&self, group: &Group) -> io::Result<()> {
        let (source, own) = (self.source.display(), format!("{TAG}{}", self.pool));
        match group.tags.split(',').find(|tag| tag.starts_with(TAG)) {
            Some(tag) if tag == own => return Ok(()),
            Some(tag) => {
                return failure(format!(
                    "{source} belongs to another pool; if no node uses that pool any more, take over its volumes with: \
                     vgchange --config '{SYSTEM_ID}' --deltag {tag} --addtag {own} {}",
                    group.name
                ));
            }
            None => {}
        }
        let found =
            stdout("wipefs", &run(Command::new("wipefs").args(["--noheadings", "--output=TYPE", &self.device()?]))?)?;
        match found.lines().next() {
            // An interrupted `vgcreate` leaves a physical volume without a group.
            Some("LVM2_member") if group.name.is_empty() && group.size > 0 => Ok(()),
            Some(content) => failure(format!(
                "{source} is not empty ({content}): choose another LUN, or destroy its data with: wipefs --all {source}"
            )),
            None => Ok(()),
        }
    }

    fn create(&self, group: &Group) -> io::Result<()> {
        if group.name.is_empty() {
            let (name, tag) = (format!("acp{}", self.pool.tail(10)), format!("--addtag={TAG}{}", self.pool));
            self.lvm(&["vgcreate", "--metadatasize=64m", "--physicalextentsize=4m", &tag, &name, &self.device()?])?;
        }
        self.allocate(NEW_CATALOG, CATALOG_BYTES, true)?;
        let device = Device::open(&self.attach(NEW_CATALOG)?)?;
        device.zero(0, CATALOG_BYTES).and_then(|()| device.sync())?;
        drop(device);
        self.detach(NEW_CATALOG)?;
        point("block-pool.create.zeroed")?;
        self.lvm(&["lvrename", &self.qualified(NEW_CATALOG)?, &volume_name(CATALOG)]).map(drop)
    }
}

impl Store for Lvm {
    fn join(&self, may_create: bool) -> io::Result<()> {
        require("lvm", "lvm2").and_then(|()| require("sg_persist", "sg3-utils"))?;
        let group = self.group()?;
        self.check_owner(&group)?;
        let exists = group.segments.iter().any(|segment| segment.0 == volume_name(CATALOG));
        if !exists && !may_create {
            let text = format!(
                "{} does not contain the pool: its first node creates it; check that all nodes see the same LUN",
                self.source.display()
            );
            return Err(io::Error::new(io::ErrorKind::WouldBlock, text));
        }
        stdout("modprobe", &run(Command::new("modprobe").arg("dm_mod"))?)?;
        self.register()?;
        if exists { Ok(()) } else { self.create(&group) }
    }

    fn key(&self) -> io::Result<String> {
        Ok(format!("{} {:x}", self.node_key, self.session))
    }

    fn fence(&self, key: &str) -> io::Result<()> {
        // Earlier sessions of this node have no working devices.
        let Some(victim) = key.split(' ').next().filter(|victim| *victim != self.node_key) else { return Ok(()) };
        reservation::preempt(&self.paths()?, &self.node_key, victim)
            .inspect_err(|_error| self.registered_paths.lock().clear())
    }

    fn renew(&self, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        // All tables are loaded again, because the LUN may have come back as another device.
        self.load(CATALOG, CATALOG_BYTES).and_then(|()| check())?;
        let (group, mut volumes) = (self.group()?, Vec::new());
        for (volume, path) in self.devices()?.into_iter().filter(|(volume, _path)| *volume != CATALOG) {
            let bytes = Some(Device::open(&path)?.size_bytes()?).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX);
            self.dmsetup(&["load"], &[volume], &self.table(&group, volume, bytes)?)?;
            volumes.push(volume);
        }
        // The registration would undo a fence that comes after the check. So guests wait for a second check.
        let _paused = pause_volumes();
        let renewed = self.dmsetup(&["suspend", "--nolockfs"], &volumes, "").and_then(|()| self.register());
        renewed.and_then(|()| check()).and_then(|()| self.dmsetup(&["resume"], &volumes, "")).or_else(|error| {
            self.registered_paths.lock().clear();
            self.dmsetup(&FAIL_ALL_IO, &volumes, "").and(Err(error))
        })
    }

    fn needs_renewal(&self) -> bool {
        let Ok(paths) = self.paths() else { return false };
        let mut registered = self.registered_paths.lock();
        registered.retain(|path| paths.contains(path));
        *registered != paths
    }

    fn leave(&self) -> io::Result<()> {
        for volume in self.attached()? {
            self.detach(volume).or_else(|_open| self.dmsetup(&FAIL_ALL_IO, &[volume], ""))?;
        }
        self.dmsetup(&["remove", "--deferred"], &self.attached()?, "")
    }

    fn allocate(&self, volume: u64, bytes: u64, is_new: bool) -> io::Result<()> {
        let (size, name) = (format!("--size={bytes}b"), self.qualified(volume)?);
        if is_new {
            let options =
                ["lvcreate", "--yes", "--activate=n", "--zero=n", "--wipesignatures=n", &size, "--name", &name];
            let created = self.try_lvm(&options)?;
            if !created.stderr.contains("already exists") {
                return stdout("lvcreate", &created).map(drop);
            }
        }
        self.lvm(&["lvextend", &size, &name]).map(drop).or_else(|error| {
            let segments = self.group()?.segments.into_iter().filter(|segment| segment.0 == volume_name(volume));
            if segments.map(|segment| segment.3 * SECTOR_BYTES).sum::<u64>() >= bytes { Ok(()) } else { Err(error) }
        })
    }

    fn shrink(&self, volume: u64, bytes: u64) -> io::Result<()> {
        self.load(volume, bytes)?;
        let arguments =
            ["lvreduce", "--yes", "--force", &format!("--size={bytes}b"), &self.qualified(volume)?, "--fs=ignore"];
        // LVM needs the last option since 2.03.19, and older versions reject it.
        self.lvm(&arguments).or_else(|_old| self.lvm(&arguments[..5])).map(drop)
    }

    fn remove(&self, volume: u64) -> io::Result<()> {
        let removed = self.try_lvm(&["lvremove", "--yes", &self.qualified(volume)?])?;
        if removed.stderr.contains("Failed to find logical volume") {
            Ok(())
        } else {
            stdout("lvremove", &removed).map(drop)
        }
    }

    fn attach(&self, volume: u64) -> io::Result<PathBuf> {
        if self.find(volume)?.is_none() {
            // With this UUID, the LVM of the host does not look for the volume groups of guests on the device.
            let (uuid, table) =
                (format!("--uuid=LVM-{}{volume}", self.prefix()), self.table(&self.group()?, volume, u64::MAX)?);
            let create = || self.dmsetup(&["create", &uuid], &[volume], &table);
            // An interrupted attempt can leave a device that sysfs does not list.
            create().or_else(|error| self.dmsetup(&["remove"], &[volume], "").map_or(Err(error), |()| create()))?;
        }
        self.find(volume)?.ok_or_else(|| io::Error::other("dmsetup has not created a device"))
    }

    fn refresh(&self, volume: u64) -> io::Result<()> {
        self.load(volume, u64::MAX)
    }

    fn detach(&self, volume: u64) -> io::Result<()> {
        self.find(volume)?.map_or(Ok(()), |_path| self.dmsetup(&["remove"], &[volume], ""))
    }

    fn attached(&self) -> io::Result<Vec<u64>> {
        Ok(self.devices()?.into_iter().map(|(volume, _path)| volume).collect())
    }

    fn space(&self) -> io::Result<Space> {
        if !reservation::is_registered(&self.paths()?, &self.node_key)? || *self.lacks_path.lock() {
            self.registered_paths.lock().clear();
        }
        let group = self.group()?;
        let sectors: u64 = attribute(format!("/sys/block/{}/size", self.lun()?))?.parse().map_err(io::Error::other)?;
        Ok(Space {
            capacity_bytes: (group.size * SECTOR_BYTES).saturating_sub(CATALOG_BYTES),
            thin_free_bytes: None,
            device_bytes: sectors * SECTOR_BYTES,
            can_expand: sectors >= group.start + group.size + EXTENT_SECTORS,
        })
    }

    fn expand(&self) -> io::Result<()> {
        self.lvm(&["pvresize", &self.device()?]).map(drop)
    }
}
