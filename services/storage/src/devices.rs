//! Health of the node's disks, and the pools on each disk.
//!
//! The separate unit `device-scan` queries the disks, because that needs root and may hang. It exits when it has finished.

mod findings;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    time::Duration,
};

use acp_base::{Failure, Name};
use acp_io_rpc::{Client, Reporter, Unit};
use acp_wire_api::framework::SpawnUnitRequest;
use acp_wire_model::{Kind, object::Facet};
use rustix::pipe::{PipeFlags, pipe_with};
use tokio::{
    io::AsyncReadExt as _,
    net::unix::pipe::Receiver,
    time::{Instant, sleep, timeout},
};

use crate::{api::Api, identity::device_uid, view::View, worker::Pool};
use findings::{Device, END};

/// Template and instance of the unit that queries the disks.
const TEMPLATE: &str = "device-scan";
const INSTANCE: &str = "all";

/// Directory in which the kernel lists the block devices.
const BLOCK_DEVICES: &str = "/sys/block";

/// Pause before the first scan. The following pauses double, because a node that has just started has more urgent work, and its disks may
/// not answer in time.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
/// Maximum pause between scans. Disks fail slowly, and queries keep them awake.
const INTERVAL: Duration = Duration::from_secs(300);
/// Interval at which a new disk or path, or a change of an array, is noticed, and starts a scan.
const LOOK_INTERVAL: Duration = Duration::from_secs(15);
/// Time limit for a scan of all disks. The unit allows 10 s for each disk.
const SCAN_LIMIT: Duration = Duration::from_secs(240);
/// Maximum size of the answer. A disk takes about 10 KiB.
const ANSWER_BYTES_MAX: u64 = 8 << 20;

/// Scans the disks periodically, and publishes their status.
pub(crate) async fn run(api: Api, reporter: Reporter) {
    // A scan fails if this service ends during it. The node would count as unhealthy until the first scan.
    if let Err(failure) = Unit::new(&api.context.client, TEMPLATE, INSTANCE).remove().await {
        tracing::debug!(%failure, "cannot remove an earlier scan of the disks");
    }
    sleep(FIRST_PAUSE).await;
    let (mut devices, mut pause) = (Vec::<Device>::new(), FIRST_PAUSE);
    let blocks = Path::new(BLOCK_DEVICES);
    loop {
        let attached = attached_disks(blocks);
        match scan(&api.context.client).await {
            Ok(answer) => devices = findings::read(&answer, &devices),
            Err(failure) => tracing::info!(%failure, "cannot read the health of the node's disks"),
        }
        // An array may have stopped during the scan, or since the last one that succeeded.
        devices.retain(|device| device.has_serial || !is_stopped_array(blocks, &device.name));
        pause = INTERVAL.min(pause * 2);
        let next = Instant::now() + pause;
        while Instant::now() < next && attached == attached_disks(blocks) {
            let pools = api.look(pools);
            // A new name of the node must not change the uids of its disks.
            let node = api.context.node_uid().map(|uid| uid.to_string()).unwrap_or_default();
            publish(&reporter, &node, &devices, &pools);
            api.wait_for(LOOK_INTERVAL, |view| self::pools(view) != pools).await;
        }
    }
}

/// Describes the SCSI, NVMe and virtio disks without waking them, and the `md` arrays. The result changes when one is replaced,
/// resized or formatted, and when an array starts, stops, loses a disk or is complete again.
fn attached_disks(blocks: &Path) -> BTreeSet<[String; 5]> {
    let entries = std::fs::read_dir(blocks).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let describe = |name: String| {
        let [number, sequence, size, missing] =
            ["dev", "diskseq", "size", "md/degraded"].map(|file| attribute(blocks, &name, file));
        let udev = std::fs::read_to_string(format!("/run/udev/data/b{number}")).unwrap_or_default();
        let content = udev.lines().filter(|line| line.starts_with("E:ID_") && line.contains("_TYPE=")).collect();
        [name, sequence, size, missing, content]
    };
    names.filter(|name| ["sd", "nvme", "vd", "md"].iter().any(|kind| name.starts_with(kind))).map(describe).collect()
}

/// Returns whether this is the name of an `md` array that does not run. The kernel may keep such an array, without a size.
fn is_stopped_array(blocks: &Path, name: &str) -> bool {
    name.starts_with("md") && matches!(attribute(blocks, name, "size").as_str(), "" | "0")
}

/// Reads an attribute of a block device; empty if it is missing.
fn attribute(blocks: &Path, device: &str, file: &str) -> String {
    std::fs::read_to_string(blocks.join(device).join(file)).unwrap_or_default().trim().to_owned()
}

fn pools(view: &View) -> BTreeMap<Name, Pool> {
    view.pools.iter().map(|(name, pool)| (name.clone(), pool.kept.clone())).collect()
}

/// Publishes the status of each disk, and removes the slots of disks that are gone.
fn publish(reporter: &Reporter, node: &str, devices: &[Device], pools: &BTreeMap<Name, Pool>) {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let mut present = BTreeSet::new();
    for device in devices {
        let on_it = pools.iter().filter(|(_name, pool)| device.has(pool, &mounts));
        let status = device.status(on_it.map(|(name, _pool)| name.clone()).collect());
        // A disk with a serial number keeps its uid on another node.
        let place = if device.has_serial { "" } else { node };
        let uid = device_uid(place, &device.name);
        reporter.put(Kind::Device, uid, Some(device.name.clone()), Facet::Status, &status);
        present.insert(uid);
    }
    reporter.retain(Kind::Device, |uid| present.contains(&uid));
}

/// Queries the disks. Returns the answers, one JSON document after the other.
async fn scan(client: &Client) -> Result<String, Failure> {
    let broken = |error: io::Error| Failure::unavailable(format!("no pipe for the answer: {error}"));
    let (ours, theirs) = pipe_with(PipeFlags::CLOEXEC).map_err(|errno| broken(errno.into()))?;
    let answer = Receiver::from_owned_fd(ours).map_err(broken)?;
    let unit = Unit::new(client, TEMPLATE, INSTANCE);
    let parameters = SpawnUnitRequest { fds: vec!["answer".to_owned()], ..SpawnUnitRequest::default() };
    let said = match unit.spawn_fds(parameters, vec![theirs]).await {
        Ok(_unit) => Ok(timeout(SCAN_LIMIT, read(answer)).await),
        Err(failure) => Err(failure),
    };
    // Otherwise a unit that could not start would be reported as failed until the next scan.
    unit.remove().await?;
    let said = said?.map_err(|_elapsed| Failure::unavailable("they did not answer in time"))?;
    said.map_err(|error| Failure::unavailable(format!("their answer cannot be read: {error}")))
}

/// Reads up to the end marker.
async fn read(answer: Receiver) -> io::Result<String> {
    let (mut bytes, mut answer) = (Vec::new(), answer.take(ANSWER_BYTES_MAX));
    while !bytes.ends_with(END.as_bytes()) {
        if answer.read_buf(&mut bytes).await? == 0 {
            // An incomplete answer must not make the missing disks disappear.
            return Err(io::Error::other("it is incomplete"));
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_array_that_degrades_or_stops_is_noticed_without_a_scan() {
        let directory = tempfile::tempdir().expect("a directory");
        let blocks = directory.path();
        let array = blocks.join("md0");
        fs::create_dir_all(array.join("md")).expect("a directory");
        let mut before = attached_disks(blocks);
        for (file, value, is_stopped) in [
            ("size", "2048\n", false),
            ("md/degraded", "0\n", false),
            ("md/degraded", "1\n", false),
            ("size", "0\n", true),
        ] {
            fs::write(array.join(file), value).expect("written");
            let now = attached_disks(blocks);
            assert_ne!(now, before, "{file} {value}");
            assert_eq!(is_stopped_array(blocks, "md0"), is_stopped, "{file} {value}");
            before = now;
        }
        fs::remove_dir_all(array).expect("removed");
        assert_ne!(attached_disks(blocks), before);
        assert!(is_stopped_array(blocks, "md0"));
        assert!(!is_stopped_array(blocks, "zpool-tank"));
    }
}
