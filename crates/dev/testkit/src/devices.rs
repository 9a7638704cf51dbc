//! Restores the owners and modes of devices that the framework has changed.
//!
//! The first node on a machine changes `/dev/net/tun`, for example, and records its original mode. A second node finds
//! the device already accessible and records nothing. So the record is kept until the last node has ended.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::{Layout, process};

/// File of the framework's record in the run directory.
const RECORD: &str = "devices.json";
/// Record of devices that still have to be restored, while other nodes are running.
const KEPT: &str = "/run/acp-devices.json";
/// Lock for this record, because several nodes may end at the same time.
const LOCK: &str = "/run/acp-devices.lock";
/// Program that runs once for each node.
const FRAMEWORK: &str = "acp-framework";

/// Original owner and mode of a device, as recorded by the framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OriginalOwner {
    uid: u32,
    gid: u32,
    mode: u32,
}

type Devices = BTreeMap<PathBuf, OriginalOwner>;

/// Restores the devices that this node and earlier ones have changed, if no other node is running.
pub(crate) fn restore(layout: &Layout) -> Result<()> {
    let kept = Path::new(KEPT);
    let lock = fs::File::create(LOCK).context("cannot make the lock of the devices' record")?;
    lock.lock().context("cannot lock the devices' record")?;
    let mut devices = read(&layout.run().join(RECORD))?;
    devices.extend(read(kept)?);
    // Zombie processes do not count as running nodes.
    let is_node = |pid: i32| process::name(pid) == FRAMEWORK && process::Identity::of(pid).is_some();
    if process::all().into_iter().any(is_node) {
        return if devices.is_empty() { Ok(()) } else { write(kept, &devices) };
    }
    for (device, before) in &devices {
        give_back(device, *before).with_context(|| format!("cannot give {} back", device.display()))?;
    }
    if kept.exists() { fs::remove_file(kept).context("cannot forget the devices given back") } else { Ok(()) }
}

fn give_back(device: &Path, before: OriginalOwner) -> std::io::Result<()> {
    std::os::unix::fs::chown(device, Some(before.uid), Some(before.gid))?;
    fs::set_permissions(device, fs::Permissions::from_mode(before.mode))
}

fn read(record: &Path) -> Result<Devices> {
    let Ok(text) = fs::read_to_string(record) else { return Ok(Devices::new()) };
    parse(&text).with_context(|| format!("{} is damaged", record.display()))
}

fn write(record: &Path, devices: &Devices) -> Result<()> {
    let aside = record.with_extension("new");
    let written = fs::write(&aside, serde_json::to_vec_pretty(devices)?).and_then(|()| fs::rename(&aside, record));
    written.with_context(|| format!("cannot write {}", record.display()))
}

/// Returns the devices in a record. The record also contains its format version.
fn parse(text: &str) -> Result<Devices> {
    let keys: BTreeMap<String, serde_json::Value> = serde_json::from_str(text)?;
    let devices = keys.into_iter().filter(|(key, _)| key.starts_with('/'));
    devices.map(|(key, before)| Ok((PathBuf::from(key), serde_json::from_value(before)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_device_record_of_the_framework() {
        let text = r#"{"version":1,"/dev/net/tun":{"uid":0,"gid":5,"mode":384}}"#;
        let devices = parse(text).expect("a record");
        assert_eq!(
            devices,
            BTreeMap::from([(PathBuf::from("/dev/net/tun"), OriginalOwner { uid: 0, gid: 5, mode: 0o600 })])
        );
        parse(r#"{"/dev/kvm":1}"#).expect_err("no owner");
    }
}
