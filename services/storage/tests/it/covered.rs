//! Unused data of layers is freed below snapshots, clones and volumes. Each of them reads as before after random writes, reverts and
//! deletions.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::PermissionsExt as _,
    },
    time::{Duration, Instant},
};

use acp_base::ByteSize;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{storage::Layer, worker as api};
use acp_wire_model::{image::DiskFormat, snapshot::Label};
use rustix::fs::{FallocateFlags, fallocate};
use serde_json::{Value, json};

use crate::rig::{Rig, run, volume};

/// Size of the disks, and of the blocks whose content the model knows. A cluster has 16 blocks.
const DISK_BYTES: usize = 8 << 20;
const BLOCK_BYTES: usize = 4 << 10;

/// Time after which the worker frees the unused data that it has found below a running guest.
const LOOKED_AT_AGAIN: Duration = Duration::from_secs(6);

/// Content of a disk: one byte for each block, which is filled with it.
type Disk = Vec<u8>;

/// Pseudo-random numbers, the same in each run.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % u64::try_from(end.max(1)).expect("small")).expect("small")
    }

    fn one_of<'a, T>(&mut self, all: &'a [T]) -> Option<&'a T> {
        all.get(self.below(all.len()))
    }
}

/// A pool, and the expected content of all disks and snapshots.
struct Model {
    rig: Rig,
    volumes: BTreeMap<String, Disk>,
    /// Snapshots by volume and layer.
    snapshots: BTreeMap<(String, u32), Disk>,
    layers: u32,
}

impl Model {
    async fn start() -> Self {
        let rig = Rig::start();
        rig.create("a", Some(ByteSize(DISK_BYTES as u64))).await.expect("made");
        let volumes = BTreeMap::from([("a".to_owned(), vec![0; DISK_BYTES / BLOCK_BYTES])]);
        Self { rig, volumes, snapshots: BTreeMap::new(), layers: 0 }
    }

    /// Writes like a guest: whole and partial clusters, zeros, and discards.
    async fn write(&mut self, random: &mut Random) {
        let names: Vec<String> = self.volumes.keys().cloned().collect();
        let name = random.one_of(&names).expect("there is one");
        let blocks = DISK_BYTES / BLOCK_BYTES;
        let start = random.below(blocks);
        let end = (start + 1 + random.below(blocks / 2)).min(blocks);
        let byte = u8::try_from(1 + random.below(250)).expect("a byte");
        let range = format!("{} {}", start * BLOCK_BYTES, (end - start) * BLOCK_BYTES);
        // Above a snapshot, discarded blocks read as zeros only if whole clusters are discarded. Partial clusters keep their content.
        let (command, byte) = match random.below(6) {
            0 => (format!("write -z {range}"), 0),
            1 => (format!("write -z -u {range}"), 0),
            _ => (format!("write -P {byte} {range}"), byte),
        };
        let (layers, fds) = self.rig.open(name).await.expect("a guest has it");
        run("qemu-io", &["-d", "unmap", "-c", &command, &format!("json:{}", chain(&layers, &fds))]);
        self.volumes.get_mut(name).expect("known")[start..end].fill(byte);
    }

    async fn freeze(&mut self, random: &mut Random) {
        let names: Vec<String> = self.volumes.keys().cloned().collect();
        let name = random.one_of(&names).expect("there is one").clone();
        self.layers += 1;
        let own: Vec<_> = self.snapshots.keys().filter(|(volume, _)| *volume == name).cloned().collect();
        let onto = random.one_of(&own).filter(|_| self.layers.is_multiple_of(4)).cloned();
        let request = api::FreezeRequest {
            volume: name.clone(),
            layer: self.layers,
            onto: onto.as_ref().map(|(_, layer)| *layer),
            label: Some(Label::for_test(&format!("s{}", self.layers))),
            layers_free: 0,
            is_running: false,
            memory_bytes: None,
            until_ms: None,
        };
        if self.rig.client().call::<api::Freeze>(request).await.is_err() {
            // The chain already has the maximum length.
            return;
        }
        let present = self.volumes[&name].clone();
        if let Some(onto) = onto {
            self.volumes.insert(name.clone(), self.snapshots[&onto].clone());
        }
        self.snapshots.insert((name, self.layers), present);
    }

    async fn forget(&mut self, random: &mut Random) {
        let all: Vec<_> = self.snapshots.keys().cloned().collect();
        let Some((name, layer)) = random.one_of(&all).cloned() else { return };
        let request = api::KeepRequest { volume: name.clone(), layer, label: None, if_label: None };
        self.rig.client().call::<api::Keep>(request).await.expect("not kept any more");
        self.snapshots.remove(&(name, layer));
    }

    async fn clone(&mut self, random: &mut Random) {
        let all: Vec<_> = self.snapshots.keys().cloned().collect();
        let Some(source) = random.one_of(&all).cloned() else { return };
        let name = format!("clone{}", self.volumes.len());
        let below = volume(&format!("{}@{:08x}", source.0, source.1));
        if self.rig.create_as(&name, DiskFormat::Qcow2, None, Some(below)).await.is_ok() {
            self.volumes.insert(name, self.snapshots[&source].clone());
        }
    }

    /// Reads the content of a volume.
    async fn read(&self, name: &str) -> Disk {
        let (layers, fds) = self.rig.open(name).await.expect("a guest has it");
        let raw = self.rig.outside("raw");
        let source = format!("json:{}", chain(&layers, &fds));
        run("qemu-img", &["convert", "-O", "raw", &source, raw.to_str().expect("a path")]);
        let bytes = fs::read(raw).expect("readable");
        let block = |block: &[u8]| {
            let first = block[0];
            // A block with mixed content was never written like that.
            if block.iter().all(|byte| *byte == first) { first } else { u8::MAX }
        };
        bytes.chunks(BLOCK_BYTES).map(block).collect()
    }

    /// Reads the content of a snapshot, through a linked clone without data of its own.
    async fn read_snapshot(&self, (name, layer): &(String, u32)) -> Disk {
        let below = volume(&format!("{name}@{layer:08x}"));
        self.rig.create_as("look", DiskFormat::Qcow2, None, Some(below)).await.expect("cloned");
        let disk = self.read("look").await;
        self.rig.remove(volume("look")).await.expect("removed");
        disk
    }

    async fn check(&self, when: &str) {
        for (name, disk) in &self.volumes {
            assert!(self.read(name).await == *disk, "{when}: volume {name} reads otherwise");
        }
        for (snapshot, disk) in &self.snapshots {
            assert!(self.read_snapshot(snapshot).await == *disk, "{when}: snapshot {snapshot:?} reads otherwise");
        }
    }

    /// Counts the layers with freed data.
    fn hollow(&self) -> usize {
        let files = self.rig.files().into_iter().filter(|file| file.ends_with(".qcow2"));
        let modes = files.filter_map(|file| Some(fs::metadata(self.rig.file(&file)).ok()?.permissions().mode()));
        modes.filter(|mode| mode & 0o100 != 0).count()
    }
}

/// Describes a chain for QEMU by its descriptors. The first one has the lock for writing.
fn chain(layers: &[Layer], fds: &[OwnedFd]) -> Value {
    layers.iter().zip(fds).rev().fold(Value::Null, |below, (_layer, fd)| {
        let path = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        let file = json!({ "driver": "file", "filename": path, "locking": "off" });
        json!({ "driver": "qcow2", "file": file, "backing": below })
    })
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_replaced_layer_is_not_trimmed_with_outdated_results() {
    let (mut model, mut random) = (Model::start().await, Random(5));
    for _ in 0..3 {
        for _ in 0..3 {
            model.write(&mut random).await;
        }
        model.freeze(&mut random).await;
    }
    model.write(&mut random).await;
    let running = model.rig.open("a").await.expect("a guest has it");
    for _ in 0..3 {
        model.forget(&mut random).await;
    }
    model.rig.scan().await.expect("scans");
    // Merges rename the layers. Unused data that was found is checked again after this time.
    drop(running);
    let merged = Instant::now();
    let scan = async || {
        model.rig.scan().await.expect("scans");
        seen(merged.elapsed(), |elapsed| *elapsed > LOOKED_AT_AGAIN)
    };
    wait_for_async("the time of the next look", LOOKED_AT_AGAIN * 2, scan).await.expect("it passes");
    model.check("after the merges").await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn this_test_detects_freed_snapshot_data() {
    let (mut model, mut random) = (Model::start().await, Random(3));
    for _ in 0..4 {
        model.write(&mut random).await;
    }
    model.freeze(&mut random).await;
    model.check("before").await;
    let (name, layer) = model.snapshots.keys().next().expect("one").clone();
    let file = File::options().write(true).open(model.rig.file(&format!("volumes/{name}@{layer:08x}.qcow2")));
    let file = file.expect("there");
    // Keep the tables, which are before the first data.
    let (start, end) = ((5 * 64) << 10, file.metadata().expect("there").len());
    fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, start, end - start).expect("a hole");
    assert!(model.read_snapshot(&(name, layer)).await != model.snapshots.values().next().expect("one").clone());
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn freeing_unused_data_never_changes_volumes_or_snapshots() {
        let mut hollow = 0;
        for seed in [1, 7, 42] {
            let (mut model, mut random) = (Model::start().await, Random(seed));
            for step in 0..40 {
                match random.below(10) {
                    0..=3 => model.write(&mut random).await,
                    4..=6 => model.freeze(&mut random).await,
                    7 | 8 => model.forget(&mut random).await,
                    _ if model.volumes.len() < 4 => model.clone(&mut random).await,
                    _ => {}
                }
                model.rig.scan().await.expect("scans");
                hollow += model.hollow();
                if step % 8 == 7 {
                    model.check(&format!("seed {seed}, step {step}")).await;
                }
            }
        }
        assert!(hollow > 0, "nothing was freed, and nothing tried");
    }
}
