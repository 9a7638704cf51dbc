//! Evaluates the output of `lsblk` and `smartctl`, and the states of arrays and zpools.
//!
//! **Invariant**: a disk counts as failing only if it reports this itself. The state of a disk that does not answer is unknown.

use std::path::Path;

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    device::{DeviceClass, DeviceState, DeviceStatus},
    pool::PoolDriver,
};
use serde::Deserialize;
use serde_json::Value;

use crate::worker::Pool;

/// End marker of an answer.
pub(super) const END: &str = "\nnull\n";

/// ATA attributes that count unreadable sectors: pending sectors (197) and uncorrectable sectors (198).
const UNREADABLE: [u64; 2] = [197, 198];

/// Wear in percent from which a disk may fail at any time.
const WORN_OUT: u64 = 100;

/// Devices that `lsblk` calls disks, although they are memory or volumes.
const VIRTUAL: [&str; 4] = ["/dev/zram", "/dev/zd", "/dev/rbd", "/dev/nbd"];

/// A disk of the node.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Device {
    pub(super) name: String,
    pub(super) has_serial: bool,
    status: DeviceStatus,
    /// Problem of the disk, and the remedy to apply when no pool is on the disk any more.
    problem: Option<(String, String)>,
    /// Paths, device numbers and UUIDs of the disk and everything on it: partitions, volumes, file systems.
    parts: Vec<String>,
}

/// A block device in the output of `lsblk`.
#[derive(Debug, Deserialize)]
struct Block {
    path: String,
    #[serde(rename = "maj:min")]
    number: String,
    r#type: String,
    size: Option<u64>,
    model: Option<String>,
    serial: Option<String>,
    uuid: Option<String>,
    fstype: Option<String>,
    label: Option<String>,
    pttype: Option<String>,
    mountpoint: Option<String>,
    tran: Option<String>,
    wwn: Option<String>,
    #[serde(default, rename = "ro")]
    is_read_only: bool,
    /// Whether another device is the same disk.
    #[serde(skip)]
    has_other_path: bool,
    #[serde(default)]
    children: Vec<Block>,
}

impl Block {
    /// Returns whether the device can fail on its own: disks, and `md` arrays.
    fn counts(&self) -> bool {
        let is_disk = self.r#type == "disk" && !VIRTUAL.iter().any(|kind| self.path.starts_with(kind));
        (is_disk || self.r#type.starts_with("raid")) && self.size.is_some_and(|size| size > 0)
    }

    /// Returns the zpool to which the device belongs.
    fn zpool(&self) -> Option<&str> {
        self.label.as_deref().filter(|_label| self.fstype.as_deref() == Some("zfs_member"))
    }

    fn multipath(&self) -> Option<&Self> {
        self.children.iter().find(|child| child.r#type == "mpath")
    }

    /// Returns the name in `/dev/disk/by-id`, if the device is a path to a LUN of a SAN.
    fn lun(&self) -> Option<String> {
        let is_remote = matches!(self.tran.as_deref(), Some("iscsi" | "fc" | "fcoe"))
            || self.multipath().is_some()
            || self.has_other_path;
        self.wwn.as_ref().filter(|wwn| is_remote && wwn.starts_with("0x")).map(|wwn| format!("wwn-{wwn}"))
    }

    /// Returns what all paths to a disk have in common. Adapters for USB and SATA can report the same for different disks.
    fn identity(&self) -> Option<(String, String)> {
        self.wwn.clone().zip(self.serial.clone()).filter(|_both| matches!(self.tran.as_deref(), None | Some("sas")))
    }

    fn is_empty(&self) -> bool {
        let Self { fstype, pttype, mountpoint, children, .. } = self.multipath().unwrap_or(self);
        fstype.is_none() && pttype.is_none() && mountpoint.is_none() && children.is_empty() && !self.is_read_only
    }

    fn all(&self) -> Vec<&Self> {
        [self].into_iter().chain(self.children.iter().flat_map(Self::all)).collect()
    }

    fn device(&self) -> Device {
        let named =
            |text: &Option<String>| text.as_deref().map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
        let serial = named(&self.serial).map(|serial| serial.replace([' ', '/'], "-"));
        let kernel_name = self.path.rsplit('/').next().unwrap_or_default();
        let part = |block: &Self| {
            let uuid = block.uuid.as_ref().map(|uuid| format!("UUID={uuid}"));
            [Some(block.path.clone()), Some(block.number.clone()), uuid, block.zpool().map(zpool_part), block.lun()]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
        };
        let lun = self.lun();
        Device {
            // Several nodes report the same LUN, each with its own paths.
            has_serial: serial.is_some() && lun.is_none(),
            name: lun.clone().or(serial).unwrap_or_else(|| kernel_name.to_owned()),
            status: DeviceStatus {
                class: if lun.is_some() { DeviceClass::Lun } else { DeviceClass::Disk },
                paths: lun.map(|_name| 1),
                is_empty: self.is_empty(),
                path: self.path.clone(),
                model: named(&self.model).unwrap_or_default(),
                size_bytes: self.size.map(ByteSize),
                ..DeviceStatus::default()
            },
            problem: None,
            parts: self.all().into_iter().flat_map(part).collect(),
        }
    }
}

/// Reads the disks from an answer. Sleeping disks are not woken up and keep their status from `before`.
pub(super) fn read(answer: &str, before: &[Device]) -> Vec<Device> {
    let documents: Vec<Value> = serde_json::Deserializer::from_str(answer).into_iter().map_while(Result::ok).collect();
    let mut blocks = documents.iter().find_map(|document| Vec::<Block>::deserialize(&document["blockdevices"]).ok());
    mark_other_paths(blocks.as_deref_mut().unwrap_or_default());
    let mut devices: Vec<Device> = Vec::new();
    for block in blocks.iter().flatten().flat_map(Block::all).filter(|block| block.counts()) {
        if let Some(lun) = block.lun().and_then(|name| devices.iter_mut().find(|known| known.name == name)) {
            lun.status.paths = lun.status.paths.map(|paths| paths + 1);
            lun.status.is_empty &= block.is_empty();
            lun.parts.extend(block.device().parts);
            continue;
        }
        // An array is listed below each of its disks.
        if devices.iter().all(|known| known.status.path != block.path) {
            let mut device = block.device();
            // Some adapters report the same serial number for every disk. A healthy disk must not hide a failing one.
            if devices.iter().any(|known| known.name == device.name) {
                (device.has_serial, device.name) = (false, block.path.trim_start_matches("/dev/").replace('/', "-"));
            }
            devices.push(device);
        }
    }
    for device in &mut devices {
        let path = device.status.path.clone();
        let is_its = |document: &&Value| document["path"] == *path;
        if let Some(array) = documents.iter().filter(is_its).find(|document| document.get("degraded").is_some()) {
            device.take_array(array);
            continue;
        }
        let asked = |document: &&Value| {
            let arguments = document["smartctl"]["argv"].as_array();
            arguments.and_then(|arguments| arguments.last()).is_some_and(|last| *last == *path)
        };
        match documents.iter().find(asked) {
            Some(said) => device.take_smart(said, before.iter().find(|old| old.name == device.name)),
            None => device.status.unknown = "smartctl is not installed: apt install smartmontools".to_owned(),
        }
    }
    devices
        .extend(documents.iter().filter_map(|document| Device::zpool(document, blocks.as_deref().unwrap_or_default())));
    devices
}

fn mark_other_paths(blocks: &mut [Block]) {
    let identities: Vec<_> = blocks.iter().filter_map(Block::identity).collect();
    for block in blocks {
        block.has_other_path =
            block.identity().is_some_and(|own| identities.iter().filter(|other| **other == own).count() > 1);
    }
}

/// Returns the name of a dataset's zpool among the parts of a device.
fn zpool_part(dataset: &str) -> String {
    format!("zpool={}", dataset.split('/').next().unwrap_or_default())
}

impl Device {
    /// Reads a zpool. Its size is the sum of its disks, because the tools of ZFS can hang while it is suspended.
    fn zpool(document: &Value, blocks: &[Block]) -> Option<Self> {
        let (name, state) = (document["zpool"].as_str()?, document["state"].as_str()?.to_lowercase());
        let members = blocks.iter().flat_map(Block::all).filter(|block| block.zpool() == Some(name));
        let remedy = format!("follow the advice of: zpool status {name}");
        let is_healthy = matches!(state.as_str(), "online" | "transitioning");
        Some(Self {
            name: format!("zpool-{}", name.replace(' ', "-")),
            has_serial: false,
            status: DeviceStatus {
                state: if is_healthy { DeviceState::Healthy } else { DeviceState::Failing },
                path: name.to_owned(),
                model: "ZFS".to_owned(),
                size_bytes: Some(ByteSize(members.filter_map(|block| block.size).sum())),
                ..DeviceStatus::default()
            },
            problem: (!is_healthy).then(|| (format!("it is {state}"), remedy)),
            parts: vec![zpool_part(name)],
        })
    }

    /// Takes over the status of an `md` array: the number of missing disks.
    fn take_array(&mut self, array: &Value) {
        let missing = array["degraded"].as_u64().unwrap_or_default();
        self.status.state = if missing == 0 { DeviceState::Healthy } else { DeviceState::Failing };
        let remedy = format!("add a disk: mdadm --manage {} --add DEVICE", self.status.path);
        self.problem = (missing > 0).then(|| (format!("{missing} of its disks are missing"), remedy));
    }

    fn take_smart(&mut self, said: &Value, before: Option<&Self>) {
        let nvme = &said["nvme_smart_health_information_log"];
        self.status.celsius = said["temperature"]["current"].as_i64();
        self.status.wear_percent = nvme["percentage_used"].as_u64();
        let Some(is_passed) = said["smart_status"]["passed"].as_bool() else {
            let messages = said["smartctl"]["messages"].as_array().into_iter().flatten();
            let reason = messages.filter_map(|message| message["string"].as_str()).collect::<Vec<_>>().join("; ");
            match before.filter(|_| reason.to_uppercase().contains("STANDBY")) {
                Some(before) => *self = Self { parts: std::mem::take(&mut self.parts), ..before.clone() },
                None => self.status.unknown = reason,
            }
            return;
        };
        let warning = nvme["critical_warning"].as_u64().is_some_and(|bits| bits != 0);
        let unreadable = unreadable(said);
        let wear = self.status.wear_percent.filter(|percent| *percent >= WORN_OUT);
        let reason = match (is_passed && !warning, unreadable, wear) {
            (false, ..) => Some("it reports that it is failing".to_owned()),
            (true, 1.., _) => Some(format!("{unreadable} of its sectors cannot be read")),
            (true, 0, Some(percent)) => {
                Some(format!("it is worn out: it has reached {percent} % of its rated write endurance"))
            }
            (true, 0, None) => None,
        };
        self.status.state = if reason.is_some() { DeviceState::Failing } else { DeviceState::Healthy };
        self.problem = reason.map(|reason| (reason, "replace it".to_owned()));
    }

    /// Returns whether a pool is on this disk. `mounts` is the content of `/proc/self/mountinfo`: the pool itself may hang, so it is not
    /// accessed.
    pub(super) fn has(&self, pool: &Pool, mounts: &str) -> bool {
        let is_part = |name: &str| self.parts.iter().any(|part| part == name);
        match pool.driver {
            PoolDriver::Btrfs | PoolDriver::Lvm => {
                let link = std::fs::canonicalize(&pool.path).unwrap_or_default();
                is_part(&pool.path.to_string_lossy()) || is_part(&link.to_string_lossy())
            }
            PoolDriver::Directory => mount_of(&pool.path, mounts)
                .is_some_and(|(number, source)| is_part(number) || is_part(source) || is_part(&zpool_part(source))),
            PoolDriver::Zfs => is_part(&zpool_part(&pool.path.to_string_lossy())),
            PoolDriver::LvmThin => is_part(&crate::thin_pool::ThinPool::of(pool).device()),
            PoolDriver::Nfs | PoolDriver::Cephfs | PoolDriver::Rbd | PoolDriver::Mirror => false,
        }
    }

    /// Returns the status to publish, with the pools on the disk.
    pub(super) fn status(&self, pools: Vec<Name>) -> DeviceStatus {
        let reason = self.problem.as_ref().map(|(reason, remedy)| match pools.is_empty() {
            true => format!("{reason}: {remedy}"),
            false => {
                let names = pools.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
                format!("{reason}: move the data in pool {names} while it is readable, then {remedy}")
            }
        });
        let is_empty = self.status.is_empty && pools.is_empty();
        DeviceStatus { reason: reason.unwrap_or_default(), pools, is_empty, ..self.status.clone() }
    }
}

fn unreadable(said: &Value) -> u64 {
    let attributes = said["ata_smart_attributes"]["table"].as_array().into_iter().flatten();
    let counts = attributes.filter(|one| one["id"].as_u64().is_some_and(|id| UNREADABLE.contains(&id)));
    counts.filter_map(|one| one["raw"]["value"].as_u64()).max().unwrap_or_default()
}

/// Returns the device number and the source of the file system that contains a path.
fn mount_of<'a>(path: &Path, mounts: &'a str) -> Option<(&'a str, &'a str)> {
    let read = |line: &'a str| {
        let (mount, source) = line.split_once(" - ")?;
        let mut fields = mount.split(' ');
        let (number, point) = (fields.nth(2)?, fields.nth(1)?);
        path.starts_with(point).then_some((point.len(), number, source.split(' ').nth(1)?))
    };
    let deepest = mounts.lines().filter_map(read).max_by_key(|(length, ..)| *length);
    deepest.map(|(_length, number, source)| (number, source))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCKS: &str = r#"{"blockdevices":[
        {"path":"/dev/sda","maj:min":"8:0","type":"disk","size":1000,"model":"Spinner 1 ","serial":"S/1","uuid":null,"children":[
            {"path":"/dev/sda1","maj:min":"8:1","type":"part","size":900,"model":null,"serial":null,"uuid":"aa-1"},
            {"path":"/dev/md0","maj:min":"9:0","type":"raid1","size":90,"model":null,"serial":null,"uuid":"bb-2"}]},
        {"path":"/dev/nvme0n1","maj:min":"259:0","type":"disk","size":2000,"model":"Fast","serial":"N2","uuid":null},
        {"path":"/dev/vda","maj:min":"254:0","type":"disk","size":3000,"model":null,"serial":null,"uuid":"cc-3"},
        {"path":"/dev/zram0","maj:min":"252:0","type":"disk","size":10,"model":null,"serial":null,"uuid":null},
        {"path":"/dev/sr0","maj:min":"11:0","type":"rom","size":10,"model":null,"serial":null,"uuid":null}]}"#;

    fn smart(path: &str, said: &str) -> String {
        format!(r#"{{"smartctl":{{"argv":["smartctl","{path}"]}},{said}}}"#)
    }

    fn pool(driver: PoolDriver, path: &str) -> Pool {
        Pool { driver, ..Pool::for_test(path.into()) }
    }

    #[test]
    fn a_failing_disk_reports_the_reason_and_its_pools() {
        let pending = r#""smart_status":{"passed":true},"temperature":{"current":41},
            "ata_smart_attributes":{"table":[{"id":5,"raw":{"value":9}},{"id":197,"raw":{"value":3}}]}"#;
        let worn = r#""smart_status":{"passed":true},"nvme_smart_health_information_log":{"critical_warning":0,"percentage_used":104}"#;
        let array = r#"{"path":"/dev/md0","degraded":1}"#;
        let answer = [BLOCKS, array, &smart("/dev/sda", pending), &smart("/dev/nvme0n1", worn), END].concat();
        let devices = read(&answer, &[]);
        let names: Vec<&str> = devices.iter().map(|device| device.name.as_str()).collect();
        assert_eq!(names, ["S-1", "md0", "N2", "vda"], "an array is one of its own, what is no disk is left out");
        let of = |at: usize| devices[at].status(vec!["fast".parse().expect("a name")]);
        assert_eq!((of(0).state, of(0).celsius), (DeviceState::Failing, Some(41)));
        let move_first = "move the data in pool fast while it is readable, then replace it";
        assert_eq!(of(0).reason, format!("3 of its sectors cannot be read: {move_first}"));
        let add = "add a disk: mdadm --manage /dev/md0 --add DEVICE";
        assert_eq!(devices[1].status(Vec::new()).reason, format!("1 of its disks are missing: {add}"));
        assert!(of(2).reason.starts_with("it is worn out: it has reached 104 %"), "{:?}", of(2));
        assert_eq!(
            (of(3).state, of(3).reason.as_str()),
            (DeviceState::Unknown, ""),
            "nobody is alarmed by what is not known"
        );
        assert!(of(3).unknown.contains("apt install smartmontools"));
        let failed = read(&[BLOCKS, &smart("/dev/sda", r#""smart_status":{"passed":false}"#)].concat(), &[]);
        assert_eq!(failed[0].status(Vec::new()).reason, "it reports that it is failing: replace it");
    }

    #[test]
    fn a_degraded_zpool_is_reported_with_its_pools() {
        let blocks = BLOCKS.replace(r#""uuid":"aa-1""#, r#""fstype":"zfs_member","label":"tank""#);
        let states = r#"{"zpool":"tank","state":"DEGRADED"}{"zpool":"tank2","state":"ONLINE"}"#;
        let devices = read(&[&blocks, states].concat(), &[]);
        for pool in [pool(PoolDriver::Zfs, "tank/acp"), pool(PoolDriver::Directory, "/srv/x")] {
            let below = devices.iter().filter(|device| device.has(&pool, "30 22 0:40 / /srv rw - zfs tank/srv rw"));
            assert_eq!(below.map(|device| device.name.as_str()).collect::<Vec<_>>(), ["S-1", "zpool-tank"]);
        }
        let [tank, other] = [4, 5].map(|at| devices[at].status(Vec::new()));
        assert_eq!(
            (tank.state, tank.size_bytes, other.state),
            (DeviceState::Failing, Some(ByteSize(900)), DeviceState::Healthy)
        );
        assert_eq!(tank.reason, "it is degraded: follow the advice of: zpool status tank");
    }

    #[test]
    fn the_paths_of_a_lun_are_one_device() {
        let path = |name: &str, wwn: &str, rest: &str| {
            format!(
                r#"{{"path":"/dev/{name}","maj:min":"8:0","type":"disk","size":9,"serial":"S","tran":"iscsi","wwn":"{wwn}",{rest}}}"#
            )
        };
        let member =
            r#""fstype":"mpath_member","children":[{"path":"/dev/mapper/a","maj:min":"253:0","type":"mpath"}]"#;
        let used = r#""pttype":"gpt""#;
        let blocks =
            [path("sda", "0x1", member), path("sdb", "0x2", used), path("sdc", "0x1", member), path("rbd0", "", used)];
        let devices = read(&format!(r#"{{"blockdevices":[{}]}}"#, blocks.join(",")), &[]);
        let found: Vec<_> =
            devices.iter().map(|lun| (lun.name.as_str(), lun.status.paths, lun.status.is_empty)).collect();
        assert_eq!(found, [("wwn-0x1", Some(2), true), ("wwn-0x2", Some(1), false)]);
        let san = pool(PoolDriver::Lvm, "wwn-0x1");
        assert!(devices[0].has(&san, "") && !devices[1].has(&san, ""));
        assert!(!devices[0].status(vec!["san".parse().expect("a name")]).is_empty);
    }

    #[test]
    fn a_disk_is_offered_once_and_only_if_it_is_writable() {
        let offered = |transport: &str, is_read_only: bool| {
            let blocks = ["/dev/sda", "/dev/sdb"].map(|path| {
                serde_json::json!({"path": path, "maj:min": "8:0", "type": "disk", "size": 9, "serial": "S", "wwn": "0x1",
                    "tran": transport, "ro": is_read_only})
            });
            let devices = read(&serde_json::json!({"blockdevices": blocks}).to_string(), &[]);
            devices.iter().filter(|device| device.status.is_empty).count()
        };
        assert_eq!([offered("sas", false), offered("usb", false), offered("sas", true)], [1, 2, 0]);
    }

    #[test]
    fn a_sleeping_disk_keeps_its_last_status() {
        let failing = read(&[BLOCKS, &smart("/dev/sda", r#""smart_status":{"passed":false}"#)].concat(), &[]);
        let sleeps =
            r#"{"smartctl":{"argv":["/dev/sda"],"messages":[{"string":"Device is in STANDBY mode, exit(2)"}]}}"#;
        let later = read(&[BLOCKS, sleeps].concat(), &failing);
        assert_eq!(later[0], failing[0]);
        assert_eq!(read(&[BLOCKS, sleeps].concat(), &[])[0].status(Vec::new()).state, DeviceState::Unknown);
    }

    #[test]
    fn a_pool_is_found_on_its_device_or_directory() {
        let devices = read(BLOCKS, &[]);
        let mounts = "22 1 254:0 / / rw - ext4 /dev/root rw\n30 22 0:40 / /srv/b rw shared:1 - btrfs /dev/sda1 rw\n\
                      31 22 0:41 / /srv/nas rw - nfs4 s:/x rw\n";
        let on = |pool: Pool| -> Vec<&str> {
            devices.iter().filter(|device| device.has(&pool, mounts)).map(|device| device.name.as_str()).collect()
        };
        assert_eq!(on(pool(PoolDriver::Directory, "/var/lib/acp/x")), ["vda"]);
        assert_eq!(on(pool(PoolDriver::Directory, "/srv/b/x")), ["S-1"], "btrfs has numbers of its own");
        assert_eq!(on(pool(PoolDriver::Directory, "/srv/nas/x")), [""; 0]);
        assert_eq!(on(pool(PoolDriver::Btrfs, "UUID=bb-2")), ["S-1", "md0"]);
        assert_eq!(on(pool(PoolDriver::Btrfs, "/dev/nvme0n1")), ["N2"]);
    }
}
