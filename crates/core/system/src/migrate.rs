//! QMP steps that copy a system's disks, and the memory of a running guest, to another QEMU.
//!
//! The driver opens the connections, which the steps take as descriptors, and waits where necessary between two lists
//! of steps.
//!
//! **Invariant**: none of these steps starts the processors, on either side.

use crate::fetch;
use std::{ops::RangeInclusive, time::Duration};

use acp_base::{ByteSize, Uid};
use acp_wire_api::{
    storage::FrozenLayer,
    vmm::{BlockJob, BlockNode, Hardware, Step},
};
use serde_json::json;

use crate::{
    change::{plain, undone},
    convergence::PAUSE_USUAL,
    freeze,
};

/// Prefix of the jobs and nodes that copy disks.
pub(crate) const PREFIX: &str = "move-disk";

/// Maximum bandwidth for the memory in bytes per second. It is practically unlimited.
const RATE_MAX: u64 = 100 << 30;

/// Number of channels for the memory. Even a small guest has two, so that all migrations work in the same way.
pub const CHANNELS: RangeInclusive<u8> = 2..=8;

/// Memory of a guest for which another channel is worth its buffers.
const MEMORY_PER_CHANNEL: ByteSize = ByteSize::gib(1);

/// Size of the bitmap of a disk copy from which its units grow: 4 MiB.
const BITMAP_BITS_MAX: u64 = 32 << 20;

/// First throttling. QEMU begins with 20 %, and needs many passes until that has an effect.
const SLOWED_PERCENT_FIRST: u32 = 50;

/// Maximum throttling of a guest that changes its memory faster than it can be sent. QEMU's default is 99 %, with which
/// nobody could use the guest.
const SLOWED_PERCENT_MAX: u32 = 80;

/// Starts an NBD server in the receiving QEMU that exports these disks, by slot. Takes a listening socket.
pub fn open_disks(slots: &[u32]) -> Vec<Step> {
    serve_disks(slots.iter().map(|slot| (*slot, format!("disk{slot}"))))
}

/// The same for the disks of a container. The shim expects them under their numbers in this list.
pub fn open_container_disks(slots: &[u32]) -> Vec<Step> {
    let mut steps = serve_disks(slots.iter().enumerate().map(|(number, slot)| (*slot, number.to_string())));
    // QEMU closes removed descriptors only while it counts as running. Until then, frozen layers would keep their write locks.
    steps.push(plain("cont", json!({})));
    steps
}

fn serve_disks(names: impl Iterator<Item = (u32, String)>) -> Vec<Step> {
    let address = json!({ "type": "fd", "data": { "str": "disks" } });
    let begin = [
        Step { takes_fd: true, ..plain("getfd", json!({ "fdname": "disks" })) },
        plain("nbd-server-start", json!({ "addr": address, "max-connections": 0 })),
    ];
    let export = |(slot, name): (u32, String)| {
        let (id, node) = (format!("{PREFIX}{slot}"), format!("disk{slot}.0"));
        plain("block-export-add", json!({ "type": "nbd", "id": id, "node-name": node, "name": name, "writable": true }))
    };
    begin.into_iter().chain(names.map(export)).collect()
}

/// Stops the server of [`open_disks`]. This is necessary before the guest runs, because it needs exclusive access to
/// its disks.
pub fn close_disks() -> Vec<Step> {
    vec![plain("nbd-server-stop", json!({}))]
}

/// Starts to copy a disk, including later writes. Takes a connection to the QEMU that has exported its disk. With
/// `is_above`, the frozen layers below are not copied, because the target already has them. Returns `None` if the
/// machine has no such disk.
///
/// The mode `write-blocking` must not be used: QEMU corrupts its heap if such a job fails while the guest writes (ADR 0045).
pub fn copy_disk(slot: u32, is_above: bool, has: &Hardware) -> Option<Vec<Step>> {
    // The new volume on the target reads as zeros. For a full copy, QEMU would first write them.
    let is_alone = freeze::layers(has, slot).len() == 1 && !fetch::is_incomplete(has, slot);
    Some(copy(slot, "blockdev-mirror", freeze::top(has, slot)?, is_above || is_alone))
}

/// Starts to copy one of the frozen layers below a disk in the same way. Copies only what it adds to the layers below
/// it. A full copy of the lowest one would send its empty parts too, which takes hours for some TiB.
/// That is only needed if a backup is below the layers.
pub fn copy_layer(slot: u32, layer: &BlockNode, has: &Hardware) -> Vec<Step> {
    copy(slot, "blockdev-backup", layer, !fetch::is_incomplete(has, slot))
}

fn copy(slot: u32, how: &str, from: &BlockNode, is_above: bool) -> Vec<Step> {
    let name = format!("{PREFIX}{slot}");
    let server = json!({ "type": "fd", "str": name });
    let file = json!({ "driver": "nbd", "export": format!("disk{slot}"), "discard": "unmap", "server": server });
    // A disk that has grown since the layer was frozen is larger on the target than the layer.
    let target =
        json!({ "driver": "raw", "node-name": name, "size": from.size_bytes, "discard": "unmap", "file": file });
    let mut job = json!({
        "job-id": name, "device": from.name, "target": name, "sync": if is_above { "top" } else { "full" },
        // The jobs must not disappear by themselves, so that their result can be read later.
        "auto-dismiss": false, "on-source-error": "report", "on-target-error": "report",
    });
    if how == "blockdev-mirror" {
        job["granularity"] = json!(granularity_bytes(from.size_bytes));
    }
    vec![
        Step { takes_fd: true, ..undone("getfd", json!({ "fdname": name }), "closefd", json!({ "fdname": name })) },
        undone("blockdev-add", target, "blockdev-del", json!({ "node-name": name })),
        plain(how, job),
    ]
}

/// Returns the unit in which a disk of this size is copied. With QEMU's default of 64 KiB, each small write of the guest would take that
/// much on the target. Large disks get larger units, so that the bitmap of the job stays small.
fn granularity_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / BITMAP_BITS_MAX).next_power_of_two().clamp(4 << 10, 64 << 10)
}

/// Lists the snapshots among the layers of a disk that it does not depend on, because a revert has left them behind. QEMU does not
/// have them, so they are sent separately, in this order. Each comes with the restore point to which its changes refer: the
/// previous snapshot, which usually lies directly below it.
pub fn branches<'a>(layers: impl Iterator<Item = &'a FrozenLayer>) -> Vec<(&'a FrozenLayer, Option<Uid>)> {
    let mut snapshots: Vec<_> =
        layers.filter(|layer| layer.label.snapshot.is_some() && layer.label.replica.is_none()).collect();
    snapshots.sort_by_key(|layer| layer.label.taken_ms);
    let with_base = |(at, layer): (usize, &&'a FrozenLayer)| {
        let base = snapshots[..at].iter().rfind(|earlier| earlier.size_bytes <= layer.size_bytes);
        (*layer, base.map(|base| base.label.restore_point))
    };
    snapshots.iter().enumerate().filter(|(_at, layer)| layer.depth.is_none()).map(with_base).collect()
}

/// Returns the jobs that copy disks.
pub fn copies(jobs: &[BlockJob]) -> impl Iterator<Item = &BlockJob> {
    jobs.iter().filter(|job| job.id.starts_with(PREFIX))
}

/// Sends the rest of the data of a paused guest: completes the copies of the disks, then sends the rest of the memory
/// if it is migrated, too.
pub fn finish(jobs: &[BlockJob], has_memory: bool) -> Vec<Step> {
    // All copies are completed at the same time.
    let end = copies(jobs).map(|job| plain("block-job-cancel", json!({ "device": job.id })));
    let ended = copies(jobs).map(|job| Step { until_ended: Some(job.id.clone()), ..plain("query-jobs", json!({})) });
    let rest = plain("migrate-continue", json!({ "state": "pre-switchover" }));
    let rest = has_memory.then_some(Step { until_migrated: true, ..rest });
    end.chain(ended).chain(rest).collect()
}

/// Returns whether QEMU misses writes of the guest after the first pass over its memory. QEMU before 9.0 has this
/// defect with TCG, and guests have lost data by it. In this case, the second pass must run while the guest is paused,
/// which QEMU does if no pause is allowed at all.
pub fn misses_writes(accelerator: &str, qemu: &str) -> bool {
    accelerator == "tcg" && release(qemu).is_none_or(|(major, _minor)| major < 9)
}

/// Returns the major and minor version of QEMU. It can load the memory of a guest from the same or an older release.
pub fn release(qemu: &str) -> Option<(u32, u32)> {
    let mut numbers = qemu.split(|character: char| !character.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Returns all three numbers of a version of QEMU.
pub(crate) fn version(qemu: &str) -> Option<(u32, u32, u32)> {
    let (major, minor) = release(qemu)?;
    Some((major, minor, qemu.split(|character: char| !character.is_ascii_digit()).nth(2)?.parse().ok()?))
}

/// Returns whether this QEMU never copies the writes that a guest makes before a mirror [`has_begun`]. The guest must be paused for
/// that time. QEMU's commit `058cfca564` has caused that, and `0f51f9c342` has fixed it.
pub fn misses_early_writes(qemu: &str) -> bool {
    let is_fixed = |version| matches!(version, (10, 0, 9..) | (10, 1, 5..) | (10, 2, 2..) | (11.., _, _));
    version(qemu).is_some_and(|version| version >= (8, 2, 0) && !is_fixed(version))
}

/// Returns whether a mirror has found the data that it has to copy. From then on, it notices all writes.
pub fn has_begun(job: &BlockJob) -> bool {
    job.total_bytes > 0 || !["created", "running", "paused"].contains(&job.status.as_str())
}

/// Returns the number of connections that carry the pages of a guest at the same time. Each one keeps about one processor of both nodes
/// busy.
pub fn channels(memory: ByteSize, processors: usize) -> u8 {
    let wanted = (memory.0 / MEMORY_PER_CHANNEL.0).min(processors as u64 / 2);
    u8::try_from(wanted).unwrap_or(u8::MAX).clamp(*CHANNELS.start(), *CHANNELS.end())
}

/// Prepares to send a guest's memory. The processors are paused before the last part is sent, so that the disks can be completed first.
pub fn prepare_sending(pause: Duration, channels: u8) -> Vec<Step> {
    prepare(Some(channels), pause)
}

/// Sets the limit of the pause in which the last part of the memory is sent.
pub fn allow_pause(pause: Duration) -> Vec<Step> {
    vec![plain("migrate-set-parameters", json!({ "downtime-limit": pause.as_millis() }))]
}

/// Starts to write a guest's memory to a file, whose descriptor the steps take. The guest is paused when everything is
/// written.
pub fn save_memory(misses_writes: bool) -> Vec<Step> {
    let mut steps = prepare(None, if misses_writes { Duration::ZERO } else { PAUSE_USUAL });
    let name = json!({ "fdname": "memory" });
    steps.push(Step { takes_fd: true, ..undone("getfd", name.clone(), "closefd", name) });
    steps.push(plain("migrate", json!({ "uri": "fd:memory" })));
    steps
}

/// With `channels`, the memory goes to another QEMU, and this one pauses before the last part until it is told to continue. Every
/// parameter is set each time, because QEMU keeps the previous values.
fn prepare(channels: Option<u8>, pause: Duration) -> Vec<Step> {
    let parameters = json!({
        "max-bandwidth": RATE_MAX, "downtime-limit": pause.as_millis(), "max-cpu-throttle": SLOWED_PERCENT_MAX,
        "cpu-throttle-initial": SLOWED_PERCENT_FIRST, "multifd-channels": channels.unwrap_or(1),
    });
    let is_live = channels.is_some();
    vec![
        capabilities(&[
            ("pause-before-switchover", is_live),
            ("multifd", is_live),
            ("auto-converge", true),
            ("events", true),
        ]),
        plain("migrate-set-parameters", parameters),
    ]
}

fn capabilities(states: &[(&str, bool)]) -> Step {
    let all: Vec<_> = states.iter().map(|(name, state)| json!({ "capability": name, "state": state })).collect();
    plain("migrate-set-capabilities", json!({ "capabilities": all }))
}

/// Prepares to receive a guest's memory from another QEMU. It activates the disks only when the processors start.
pub fn prepare_receiving(channels: u8) -> Vec<Step> {
    vec![
        capabilities(&[("late-block-activate", true), ("events", true), ("multifd", true)]),
        plain("migrate-set-parameters", json!({ "multifd-channels": channels })),
    ]
}

/// Starts to load a guest's memory in the same way from a file, whose descriptor the steps take.
pub fn load_memory() -> Vec<Step> {
    vec![
        capabilities(&[("late-block-activate", true), ("events", true)]),
        Step { takes_fd: true, ..plain("getfd", json!({ "fdname": "memory" })) },
        plain("migrate-incoming", json!({ "uri": "fd:memory" })),
    ]
}

/// Waits until the guest's memory is loaded.
pub fn loaded() -> Vec<Step> {
    vec![Step { until_migrated: true, ..plain("query-migrate", json!({})) }]
}

/// Announces the new location of a guest to the network.
pub fn announce() -> Vec<Step> {
    vec![plain("announce-self", json!({ "initial": 50, "max": 550, "rounds": 5, "step": 100 }))]
}

/// Aborts all of these operations in a QEMU that keeps its guest. Its jobs show what remains.
pub fn give_up(jobs: &[BlockJob]) -> Vec<Step> {
    let end = |job: &BlockJob| plain("block-job-cancel", json!({ "device": job.id, "force": true }));
    let steps = [plain("migrate_cancel", json!({}))].into_iter().chain(copies(jobs).map(end));
    steps.map(|step| Step { may_fail: true, ..step }).collect()
}

/// Removes completed copies and their connections.
pub fn forget_copies(jobs: &[BlockJob], has: &Hardware) -> Vec<Step> {
    let dismiss = copies(jobs).map(|job| plain("job-dismiss", json!({ "id": job.id })));
    let nodes = has.nodes.iter().filter(|node| node.name.starts_with(PREFIX));
    let steps = dismiss.chain(nodes.map(|node| plain("blockdev-del", json!({ "node-name": node.name }))));
    steps.map(|step| Step { may_fail: true, ..step }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_written_disk_is_copied() {
        let node = |name: &str| BlockNode { name: name.into(), size_bytes: 1 };
        let nodes = ["disk1.0", "disk1.0.file", "disk1.-1", "disk1.-1.file", "move-disk1"].map(node).into();
        let has = Hardware { nodes, ..Hardware::default() };
        let steps = copy_disk(1, false, &has).expect("it is there");
        let [_connection, target, mirror] = &steps[..] else { panic!("{steps:?}") };
        assert_eq!(mirror.command.arguments["device"], "disk1.-1", "what was frozen is below it");
        assert_eq!(mirror.command.arguments["target"], target.command.arguments["node-name"]);
        assert_eq!(copy_disk(2, false, &has), None);
        let adds = |steps: &[Step]| steps[2].command.arguments["sync"] == "top";
        let lowest = freeze::layers(&has, 1)[1];
        assert!(!adds(&steps), "the layers below are copied with it");
        assert!(adds(&copy_disk(1, true, &has).expect("there")) && adds(&copy_layer(1, lowest, &has)));
        let mut single = Hardware { nodes: vec![node("disk1.0")], ..Hardware::default() };
        assert!(adds(&copy_disk(1, false, &single).expect("there")), "its empty parts are not sent");
        single.nodes.push(node(&fetch::node(1)));
        assert!(!adds(&copy_disk(1, false, &single).expect("there")) && !adds(&copy_layer(1, lowest, &single)));
        let job = |id: &str| BlockJob { id: id.into(), ..BlockJob::default() };
        let jobs = [job("move-disk1"), job("backup")];
        assert_eq!(finish(&jobs, false).len(), 2, "other jobs are somebody else's");
        let forgotten = forget_copies(&jobs, &has);
        let commands: Vec<&str> = forgotten.iter().map(|step| step.command.execute.as_str()).collect();
        assert_eq!(commands, ["job-dismiss", "blockdev-del"]);
        assert!(give_up(&jobs).iter().chain(&forgotten).all(|step| step.may_fail), "it may have ended already");
    }

    #[test]
    fn snapshots_that_a_revert_has_left_behind_follow_their_predecessors() {
        let layer = |number: u64, depth, size| {
            let label = acp_wire_model::snapshot::Label::for_test("s");
            let mut layer = FrozenLayer {
                pool: Uid::from_u128(1),
                volume: "web".parse().expect("a name"),
                size_bytes: ByteSize(size),
                label,
                depth,
            };
            (layer.label.restore_point, layer.label.taken_ms) = (Uid::from_u128(number.into()), number);
            layer
        };
        let mut layers =
            [layer(4, None, 8), layer(3, None, 9), layer(2, None, 8), layer(1, Some(1), 8), layer(0, None, 8)];
        let order = |layers: &[FrozenLayer]| {
            let found = branches(layers.iter()).into_iter();
            found.map(|(layer, base)| (layer.label.taken_ms, base.map(|base| base.as_u128()))).collect::<Vec<_>>()
        };
        assert_eq!(order(&layers), [(0, None), (2, Some(1)), (3, Some(2)), (4, Some(2))]);
        layers[2].label.snapshot = None;
        assert_eq!(order(&layers[..4]), [(3, Some(1)), (4, Some(1))], "the base of a backup stays behind");
    }

    #[test]
    fn channels_follow_the_guest_and_leave_half_of_the_host() {
        let counts = [(1, 64), (4, 64), (512, 64), (512, 6), (512, 1)]
            .map(|(gib, processors)| channels(ByteSize::gib(gib), processors));
        assert_eq!(counts, [2, 4, 8, 3, 2]);
    }

    #[test]
    fn only_large_disks_are_copied_in_large_units() {
        let units = [0, 128, 512, 8 << 10].map(|gib| granularity_bytes(ByteSize::gib(gib).0) >> 10);
        assert_eq!(units, [4, 4, 16, 64]);
    }

    #[test]
    fn old_emulators_miss_writes() {
        let misses =
            [("tcg", "7.2.22"), ("tcg", "10.0.2"), ("kvm", "7.2.22")].map(|(how, qemu)| misses_writes(how, qemu));
        assert_eq!(misses, [true, false, false]);
    }

    #[test]
    fn mirrors_of_some_releases_miss_early_writes() {
        for qemu in ["8.2.0", "9.2.4", "10.0.2", "10.0.8", "10.1.4", "10.2.1"] {
            assert!(misses_early_writes(qemu), "{qemu}");
        }
        for qemu in ["7.2.22", "8.1.5", "10.0.9", "10.0.13", "10.1.5", "10.2.2", "11.0.0"] {
            assert!(!misses_early_writes(qemu), "{qemu}");
        }
        let job = |status: &str, total_bytes| BlockJob { status: status.into(), total_bytes, ..BlockJob::default() };
        let jobs = [job("running", 0), job("running", 1), job("ready", 0), job("concluded", 0)];
        assert_eq!(jobs.each_ref().map(has_begun), [false, true, true, true]);
    }

    #[test]
    fn no_path_resumes_the_processors() {
        let all = [
            open_disks(&[1]),
            close_disks(),
            prepare_sending(Duration::ZERO, 2),
            save_memory(false),
            finish(&[], true),
            loaded(),
            prepare_receiving(2),
            load_memory(),
            announce(),
            give_up(&[]),
        ];
        assert!(all.iter().flatten().all(|step| step.command.execute != "cont"));
    }
}
