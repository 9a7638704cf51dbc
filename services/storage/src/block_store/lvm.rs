//! A shared volume group on a LUN, with `lvmlockd` and `sanlock`. The activation of a logical volume is its lock.
//!
//! Descriptors are of a second device above the logical volume. It has the exact length of the file, and can be disabled for good
//! while it is open. Its two targets keep SCSI and reservation commands of QEMU away from the LUN.

mod daemons;
mod tags;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use acp_base::{ByteSize, Mutex, Uid};
use acp_core_storage::RECORD_KEY;
use acp_io_command::{Command, Output};
use acp_wire_api::block_store::{CreateRequest, ListReply, ResizeRequest, SetMetadataRequest, Volume};

use super::{
    Engine, HEAD_BYTES, Lock, POOL_VOLUME, POOL_VOLUME_BYTES, attribute, device_bytes, device_number, encode_head,
    entries, failure, run, stdout, try_run,
};
use crate::worker::{Pool, check_size};

/// Beginning of the tag that names the pool of a volume group.
const POOL_TAG: &str = "acp_pool=";

const EXTENT_BYTES: u64 = 4 << 20;

/// Minimum size of a LUN. The locks take up to 1 GiB, and the metadata 64 MiB.
const LUN_SIZE_MIN: ByteSize = ByteSize::mib(2_048);

/// Maximum time for which writes wait for a lost iSCSI connection, in seconds. sanlock gives the group up after 80 s.
const ISCSI_WAIT_S: u32 = 45;

/// Number of attempts to read the metadata while another node may be writing it.
const READS_MAX: usize = 3;

/// Maximum size of the list of segments.
const REPORT_BYTES_MAX: usize = 64 << 20;

/// Option of the commands that must work while a volume has shared locks. The lock of the pool protects them.
const WITHOUT_VOLUME_LOCK: &str = "--lockopt=skiplv";

/// The volume group of a pool.
#[derive(Debug)]
pub(super) struct Lvm {
    pool: Uid,
    source: PathBuf,
    host_id: u32,
    /// Name of the group; empty until this node has seen it.
    group: Mutex<String>,
}

/// Volume group, as `pvs` reports it. Its name is empty if the LUN has none.
#[derive(Debug, Default)]
struct Group {
    name: String,
    tags: String,
    is_shared: bool,
    /// End of the last extent on the LUN.
    end: u64,
    list: ListReply,
    /// Position of each volume on the LUN.
    starts: BTreeMap<String, u64>,
}

/// Buffer for direct I/O.
#[repr(align(4096))]
struct Head([u8; HEAD_BYTES]);

impl Lvm {
    pub(super) fn new(pool: &Pool) -> Self {
        let source = Path::new("/dev/disk/by-id").join(&pool.path);
        Self { pool: pool.uid, source, host_id: pool.host_id, group: Mutex::default() }
    }

    /// Returns the kernel's name of the LUN. That is its multipath device, if it has one.
    fn lun(&self) -> io::Result<String> {
        let missing = |_error| {
            io::Error::other(format!("{} does not exist: connect this node to the LUN", self.source.display()))
        };
        let device = fs::canonicalize(&self.source).map_err(missing)?;
        let name = device.file_name().unwrap_or_default().to_string_lossy().into_owned();
        for holder in entries(format!("/sys/block/{name}/holders"))? {
            if attribute(format!("/sys/block/{holder}/dm/uuid"))?.starts_with("mpath-") {
                return Ok(holder);
            }
        }
        if !Path::new("/sys/block").join(&name).exists() {
            return failure(format!("{} is a partition: name a whole LUN", self.source.display()));
        }
        Ok(name)
    }

    fn try_lvm(&self, arguments: &[&str]) -> io::Result<Output> {
        // Reports need no daemon, and so work before this node has joined.
        let uses_locks = u8::from(!arguments.contains(&"--readonly"));
        let config = format!("global/use_lvmlockd={uses_locks} local/host_id={} backup/archive=0", self.host_id);
        let options = ["--devices", &format!("/dev/{}", self.lun()?), "--config", &config];
        try_run(Command::new("lvm").args(arguments).args(options).stdout_bytes_max(REPORT_BYTES_MAX))
    }

    fn lvm(&self, arguments: &[&str]) -> io::Result<String> {
        stdout(arguments[0], &self.try_lvm(arguments)?)
    }

    fn read_group(&self) -> io::Result<Group> {
        let fields = "-ovg_name,vg_tags,vg_uuid,vg_lock_type,lv_name,lv_tags,vg_size,vg_free,pe_start,lv_size,seg_start,pvseg_start";
        let options =
            ["pvs", "--readonly", "--shared", "--segments", "--units=b", "--nosuffix", "--noheadings", "--separator=|"];
        let read = || self.lvm(&[&options[..], &[fields]].concat());
        let report = (1..READS_MAX).fold(read(), |report, _attempt| report.or_else(|_changing| read()))?;
        let mut group = Group::default();
        for line in report.lines() {
            let words: Vec<&str> = line.trim().split('|').collect();
            let numbers: Vec<u64> = words.iter().skip(6).map(|word| word.parse().unwrap_or_default()).collect();
            let (
                &[name, group_tags, uuid, lock_type, volume, volume_tags, ..],
                &[capacity, free, first, size, offset, extent],
            ) = (&words[..], &numbers[..])
            else {
                return failure(format!("cannot read the report of pvs: {line}"));
            };
            (group.name, group.tags, group.is_shared) = (name.into(), group_tags.into(), lock_type == "sanlock");
            (group.list.identity, group.list.capacity_bytes, group.list.free_bytes) = (uuid.into(), capacity, free);
            group.end = first + capacity;
            if volume.starts_with("acp.") && offset == 0 {
                let (metadata, head) = (tags::parse(volume_tags), String::new());
                group
                    .list
                    .volumes
                    .insert(volume.into(), Volume { size_bytes: size, allocated_bytes: size, metadata, head });
                group.starts.insert(volume.into(), first + extent * EXTENT_BYTES);
            }
        }
        Ok(group)
    }

    /// Returns an error if the LUN has data that does not belong to this pool.
    fn check_owner(&self, group: &Group, may_create: bool) -> io::Result<()> {
        let (source, own) = (self.source.display(), format!("{POOL_TAG}{}", self.pool));
        // The name selects devices of this host.
        let is_own_name = group
            .name
            .strip_prefix("acp")
            .is_some_and(|id| id.len() == 10 && id.chars().all(|c| c.is_ascii_hexdigit()));
        match group.tags.split(',').find(|tag| tag.starts_with(POOL_TAG) && group.is_shared && is_own_name) {
            Some(tag) if tag == own => return Ok(()),
            Some(tag) => {
                return failure(format!(
                    "{source} belongs to another pool; if no node uses that pool any more, take over its volumes with: \
                     vgchange --config global/use_lvmlockd=1 --lockopt skipvg,skipgl --deltag {tag} --addtag {own} {}",
                    group.name
                ));
            }
            None => {}
        }
        match run("wipefs", &["--noheadings", "--output=TYPE", &format!("/dev/{}", self.lun()?)])?.lines().next() {
            // That may be this pool, whose paths have just returned.
            Some("LVM2_member") if group.name.is_empty() && !may_create => failure(format!(
                "cannot read the volume group on {source}: check the paths with `multipath -ll` and `dmesg`"
            )),
            Some(content) if !may_create => failure(format!(
                "{source} contains other data than the pool ({content}): check that all nodes see the same LUN"
            )),
            Some(content) => failure(format!(
                "{source} is not empty ({content}): choose another LUN, or destroy its data with: wipefs --all {source}"
            )),
            None => check_size(&format!("/dev/{}", self.lun()?), LUN_SIZE_MIN).map_err(io::Error::other),
        }
    }

    fn path(&self, volume: &str) -> String {
        format!("{}/{volume}", self.group.lock())
    }

    /// Returns the names of a logical volume and of the device above it in the device mapper.
    fn mapped(&self, volume: &str) -> (String, String) {
        let group = self.group.lock();
        (format!("{}-{volume}", group.replace('-', "--")), format!("acp.{group}.{volume}"))
    }

    /// Gives the upper device of an active volume this size, rounded up to whole sectors.
    fn load(&self, volume: &str, size_bytes: u64, may_shrink: bool) -> io::Result<String> {
        let ((lower, upper), devices) = (self.mapped(volume), mapped_devices()?);
        let Some(below) = devices.get(&lower) else { return failure(format!("{} is not active", self.path(volume))) };
        let sector: u64 =
            attribute(format!("/sys/block/{below}/queue/logical_block_size"))?.parse().map_err(io::Error::other)?;
        let (size, present) = (size_bytes.next_multiple_of(sector).max(2 * sector), devices.get(&upper));
        if let Some(device) = present
            && device_bytes(device).is_ok_and(|bytes| bytes == size || bytes > size && !may_shrink)
        {
            return Ok(device.clone());
        }
        if device_bytes(below)? < size {
            self.lvm(&["lvchange", "--refresh", WITHOUT_VOLUME_LOCK, &self.path(volume)])?;
        }
        let (last, number) = ((size - sector) / 512, attribute(format!("/sys/block/{below}/dev"))?);
        let table = format!("0 {last} linear {number} 0\n{last} {} linear {number} {last}\n", sector / 512);
        if present.is_some() {
            dmsetup(&["load", &upper], &table).and_then(|()| dmsetup(&["resume", "--nolockfs", &upper], ""))?;
        } else {
            // With this UUID, the LVM of the host does not look for the volume groups of guests on the device.
            dmsetup(&["create", &format!("--uuid=LVM-acp.{}", acp_io_daemon::new_uid()), &upper], &table)?;
        }
        mapped_devices()?.remove(&upper).ok_or_else(|| io::Error::other("dmsetup has not created a device"))
    }

    /// Removes all devices of a group whose locks are lost. Those that are open fail from now on.
    fn remove_devices(&self) -> io::Result<()> {
        let ((lower, upper), devices) = (self.mapped(""), mapped_devices()?);
        for name in devices.keys().filter(|name| name.starts_with(&upper)) {
            let lost = format!("acp.lost.{}", acp_io_daemon::new_uid().simple());
            dmsetup(&["wipe_table", "--force", "--nolockfs", name], "")?;
            dmsetup(&["rename", name, &lost], "").and_then(|()| dmsetup(&["remove", "--deferred", &lost], ""))?;
        }
        devices
            .keys()
            .filter(|name| name.starts_with(&lower))
            .try_for_each(|name| dmsetup(&["remove", "--retry", name], ""))
    }
}

impl Engine for Lvm {
    fn join(&self, may_create: bool, on_lost: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        daemons::check_host()?;
        let mut group = self.read_group()?;
        self.check_owner(&group, may_create)?;
        let is_complete = group.list.volumes.contains_key(POOL_VOLUME);
        if !is_complete && !may_create {
            let text = format!(
                "{} does not contain the pool: its first node creates it; check that all nodes see the same LUN",
                self.source.display()
            );
            return Err(io::Error::new(io::ErrorKind::WouldBlock, text));
        }
        daemons::start().and_then(|()| shorten_iscsi_wait(&self.lun()?))?;
        if group.name.is_empty() {
            group.name = format!("acp{}", self.pool.tail(10));
            let (tag, device) = (format!("--addtag={POOL_TAG}{}", self.pool), format!("/dev/{}", self.lun()?));
            let options = ["vgcreate", "--locktype=sanlock", "--metadatasize=64m", "--physicalextentsize=4m"];
            // LVM's global lock is in the first group of a host, which may be gone. Only one node creates a group on a LUN.
            let more = ["--lockopt=skipgl", "--setautoactivation=n", &tag, &group.name, &device];
            self.lvm(&[&options[..], &more].concat())?;
        }
        self.group.lock().clone_from(&group.name);
        match daemons::lockspace(&group.name)? {
            Some(true) => {}
            Some(false) => {
                return Err(io::Error::new(
                    io::ErrorKind::WouldBlock,
                    "waiting for sanlock to join or leave the volume group",
                ));
            }
            None if self.attached()?.is_empty() => self.remove_devices()?,
            None => on_lost().and_then(|()| self.remove_devices())?,
        }
        self.lvm(&["vgchange", "--lockstart", &group.name])?;
        if self.has_lost_locks()? {
            return failure(format!("sanlock cannot join {}: see `journalctl --unit sanlock`", group.name));
        }
        let size = format!("--size={POOL_VOLUME_BYTES}b");
        let create = ["lvcreate", "--activate=n", "--zero=n", &size, "--name", POOL_VOLUME, &group.name];
        if is_complete { Ok(()) } else { self.lvm(&create).map(drop) }
    }

    fn has_lost_locks(&self) -> io::Result<bool> {
        let group = self.group.lock().clone();
        Ok(daemons::lockspace(&group)? != Some(true))
    }

    fn leave(&self) -> io::Result<()> {
        let group = self.group.lock().clone();
        self.lvm(&["vgchange", "--lockstop", &group]).map(drop)
    }

    fn list(&self) -> io::Result<ListReply> {
        let (Group { name, mut list, starts, end, .. }, lun) = (self.read_group()?, self.lun()?);
        if !list.volumes.contains_key(POOL_VOLUME) {
            return failure(format!(
                "cannot read {}: check the paths with `multipath -ll` and `dmesg`",
                self.source.display()
            ));
        }
        let device = File::options().read(true).custom_flags(nix::libc::O_DIRECT).open(format!("/dev/{lun}"))?;
        let (mut head, is_qcow2) = (Head([0; HEAD_BYTES]), |record: &String| record.contains(".qcow2:"));
        for (volume, found) in
            list.volumes.iter_mut().filter(|(_, found)| found.metadata.get(RECORD_KEY).is_some_and(is_qcow2))
        {
            device.read_exact_at(&mut head.0, starts[volume])?;
            found.head = encode_head(&head.0);
        }
        if device_bytes(&lun)? >= end + 2 * EXTENT_BYTES {
            list.warning = format!(
                "the LUN is larger than its volume group {name}; when all nodes see the new size, run on this one: \
                 pvresize --config global/use_lvmlockd=1 --lockopt skipgl /dev/{lun}"
            );
        }
        Ok(list)
    }

    fn create(&self, request: &CreateRequest) -> io::Result<Option<Lock>> {
        let (size, name) =
            (format!("--size={}b", request.size_bytes.next_multiple_of(EXTENT_BYTES)), self.path(&request.volume));
        let tags = tags::changes(RECORD_KEY, None, Some(&request.record));
        let options = ["lvcreate", "--yes", "--activate=ey", "--zero=n", "--wipesignatures=n", &size, "--name", &name];
        self.lvm(&options.into_iter().chain(tags.iter().map(String::as_str)).collect::<Vec<_>>())?;
        Ok(Some(Lock::Exclusive))
    }

    fn set_metadata(&self, request: &SetMetadataRequest) -> io::Result<()> {
        let (tags, name) =
            (tags::changes(&request.key, request.old.as_deref(), request.new.as_deref()), self.path(&request.volume));
        let options = ["lvchange", WITHOUT_VOLUME_LOCK, &name];
        self.lvm(&options.into_iter().chain(tags.iter().map(String::as_str)).collect::<Vec<_>>()).map(drop)
    }

    fn resize(&self, ResizeRequest { volume, old_bytes, size_bytes }: &ResizeRequest) -> io::Result<()> {
        let (old, new) = (old_bytes.next_multiple_of(EXTENT_BYTES), size_bytes.next_multiple_of(EXTENT_BYTES));
        let (size, name) = (format!("--size={new}b"), self.path(volume));
        if new > old {
            self.lvm(&["lvextend", WITHOUT_VOLUME_LOCK, &size, &name])?;
        }
        self.load(volume, *size_bytes, true)?;
        if new < old {
            let arguments = ["lvreduce", "--yes", "--force", &size, &name, "--fs=ignore"];
            // LVM needs the last option since 2.03.19, and older versions reject it.
            self.lvm(&arguments).or_else(|_old| self.lvm(&arguments[..5]))?;
        }
        Ok(())
    }

    fn remove(&self, volume: &str) -> io::Result<()> {
        let removed = self.try_lvm(&["lvremove", "--yes", &self.path(volume)])?;
        if removed.stderr.contains("Failed to find logical volume") {
            Ok(())
        } else {
            stdout("lvremove", &removed).map(drop)
        }
    }

    /// sanlock takes the locks of a dead host by itself, when that host's watchdog must have reset it.
    fn lock(&self, volume: &str, lock: Lock, _takeover: super::Takeover<'_>) -> io::Result<bool> {
        let mode = if lock == Lock::Exclusive { "--activate=ey" } else { "--activate=sy" };
        let changed = self.try_lvm(&["lvchange", mode, &self.path(volume)])?;
        if changed.stderr.contains("by other host") {
            Ok(false)
        } else {
            stdout("lvchange", &changed).map(|_text| true)
        }
    }

    fn device(&self, volume: &str, size_bytes: u64) -> io::Result<u64> {
        device_number(&self.load(volume, size_bytes, false)?)
    }

    fn unlock(&self, volume: &str) -> io::Result<()> {
        let ((lower, upper), devices) = (self.mapped(volume), mapped_devices()?);
        if devices.contains_key(&upper) {
            dmsetup(&["remove", &upper], "")?;
        }
        if devices.contains_key(&lower) {
            self.lvm(&["lvchange", "--activate=n", &self.path(volume)]).map(drop)
        } else {
            Ok(())
        }
    }

    fn attached(&self) -> io::Result<Vec<String>> {
        let (prefix, _upper) = self.mapped("");
        let volumes = mapped_devices()?.into_keys().filter_map(|name| name.strip_prefix(&prefix).map(str::to_owned));
        Ok(volumes.filter(|volume| volume.starts_with("acp.")).collect())
    }
}

/// Makes writes to a lost iSCSI LUN fail in time. By default they wait for 120 s, and a device cannot be disabled before they have ended.
fn shorten_iscsi_wait(lun: &str) -> io::Result<()> {
    let device = fs::canonicalize(format!("/sys/block/{lun}"))?;
    let Some(session) = device.iter().map(|part| part.to_string_lossy()).find(|part| part.starts_with("session"))
    else {
        return Ok(());
    };
    let setting = format!("/sys/class/iscsi_session/{session}/recovery_tmo");
    if attribute(setting.clone())?.parse().is_ok_and(|seconds: u32| seconds <= ISCSI_WAIT_S) {
        Ok(())
    } else {
        fs::write(setting, ISCSI_WAIT_S.to_string())
    }
}

/// Returns the kernel's names of all devices of the device mapper, by their own names.
fn mapped_devices() -> io::Result<BTreeMap<String, String>> {
    let devices = entries("/sys/block")?.into_iter().filter(|device| device.starts_with("dm-"));
    devices.map(|device| Ok((attribute(format!("/sys/block/{device}/dm/name"))?, device))).collect()
}

fn dmsetup(arguments: &[&str], table: &str) -> io::Result<()> {
    let command = Command::new("dmsetup").args(["--noudevrules", "--noudevsync"]).args(arguments).stdin(table);
    stdout("dmsetup", &try_run(command)?).map(drop)
}
