//! Restore points: what a backup reads from them, and how a restore creates them.

use std::{
    io::{self, Read as _, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::Path,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Uid};
use acp_io_sparse_transfer::{ChangeHeader, TransferError, deliver};
use acp_wire_api::{
    storage::{
        ListLayers, ListLayersRequest, NameSnapshot, NameSnapshotRequest, OpenLayerReply, SetBase, SetBaseRequest,
        WriteVolumeEnd,
    },
    worker as api,
};
use acp_wire_model::{
    Kind,
    image::DiskFormat,
    snapshot::{Consistency, Label},
    volume::Extent,
};
use tokio::io::AsyncWriteExt as _;

use crate::{
    layers::{delete_snapshot, freeze, lock_as_qemu, node_with_snapshot},
    rig::{LIMIT, Rig, run, volume},
};

const DISK_BYTES: usize = 8 << 20;
const SIZE: ByteSize = ByteSize::mib(8);

/// Length of a chunk that the fake backup reads.
const CHUNK_BYTES: usize = 1 << 20;

/// Reads a whole disk over NBD, like a backup.
fn read(connection: OwnedFd) -> io::Result<Vec<u8>> {
    let mut stream = UnixStream::from(connection);
    let (mut greeting, mut export, mut reply) = ([0; 18], [0; 10], [0; 16]);
    stream.read_exact(&mut greeting)?;
    stream.write_all(b"\0\0\0\x03IHAVEOPT\0\0\0\x01\0\0\0\0")?;
    stream.read_exact(&mut export)?;
    let size = u64::from_be_bytes(*export.first_chunk().expect("it is longer"));
    let mut disk = vec![0; usize::try_from(size).expect("small")];
    for (at, chunk) in (0..).zip(disk.chunks_mut(CHUNK_BYTES)) {
        let (offset, length) = (at * CHUNK_BYTES as u64, u32::try_from(chunk.len()).expect("small"));
        let command = [0; 12];
        stream.write_all(
            &[&0x2560_9513_u32.to_be_bytes()[..], &command, &offset.to_be_bytes(), &length.to_be_bytes()].concat(),
        )?;
        stream.read_exact(&mut reply)?;
        assert_eq!(reply[4..8], [0; 4], "the disk can be read");
        stream.read_exact(chunk)?;
    }
    Ok(disk)
}

/// A write of a guest: position, length, and the byte; zero discards.
type Write = (usize, usize, u8);

/// A volume with restore points, and the expected content of each of them.
struct Disk {
    rig: Rig,
    present: Vec<u8>,
    versions: Vec<Vec<u8>>,
}

impl Disk {
    async fn with(versions: &[&[Write]]) -> Self {
        let rig = Rig::start();
        rig.create("a", Some(SIZE)).await.expect("made");
        let mut disk = Self { rig, present: vec![0; DISK_BYTES], versions: Vec::new() };
        for writes in versions {
            disk.write(writes);
            disk.freeze(None).await;
        }
        disk
    }

    fn write(&mut self, writes: &[Write]) {
        let top = self.rig.file("volumes/a.qcow2");
        for (offset, bytes, byte) in writes.iter().copied() {
            let command = match byte {
                0 => format!("write -z -u {offset} {bytes}"),
                _ => format!("write -P {byte} {offset} {bytes}"),
            };
            run("qemu-io", &["-f", "qcow2", "-d", "unmap", "-c", &command, top.to_str().expect("a path")]);
            self.present[offset..offset + bytes].fill(byte);
        }
    }

    /// Creates a restore point, and optionally reverts the volume to another one.
    async fn freeze(&mut self, onto: Option<usize>) {
        let number = self.versions.len() + 1;
        let onto_layer = onto.map(|onto| u32::try_from(onto).expect("small"));
        let request = freeze(u32::try_from(number).expect("small"), onto_layer, Some(&format!("s{number}")));
        self.rig.client().call::<api::Freeze>(request).await.expect("frozen");
        self.versions.push(self.present.clone());
        if let Some(onto) = onto {
            self.present = self.versions[onto - 1].clone();
        }
    }

    async fn open(&self, number: usize, since: Option<usize>) -> Result<(OpenLayerReply, OwnedFd), Failure> {
        let request = api::OpenLayerRequest {
            volume: "a".into(),
            restore_point: restore_point(number),
            since: since.map(restore_point),
        };
        let (reply, mut fds) = self.rig.client().call_fds::<api::OpenLayer>(request, Vec::new()).await?;
        Ok((reply, fds.pop().expect("a connection")))
    }
}

fn restore_point(number: usize) -> Uid {
    Label::for_test(&format!("s{number}")).restore_point
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_backup_reads_an_unused_volume_and_keeps_writers_out_meanwhile() {
    let mut disk = Disk::with(&[&[(0, 4096, 1)]]).await;
    disk.write(&[(5 << 20, 4096, 2)]);
    let client = disk.rig.client();
    let open = async || client.call_fds::<api::OpenUnused>(api::FileRequest { file: volume("a") }, Vec::new()).await;
    let writer = disk.rig.open("a").await.expect("it is free");
    assert!(open().await.is_err_and(|failure| failure.message.contains("in use")));
    drop(writer);
    let (reply, mut fds) = open().await.expect("it is free again");
    assert!(disk.rig.open("a").await.is_err_and(|failure| failure.message.contains("in use")));
    assert_eq!(Vec::from_iter(reply.extents.iter().map(|extent| extent.offset)), [0, 5 << 20]);
    assert!(read(fds.pop().expect("a connection")).expect("it can be read") == disk.present, "the content differs");
    let is_free = async || disk.rig.open("a").await.map(drop).map_err(|failure| failure.message);
    acp_dev_wait::wait_for_async("the lock to end", LIMIT, is_free).await.expect("the reader has gone");
}

/// Returns a part of a disk.
fn part(disk: &[u8], extent: Extent) -> &[u8] {
    &disk[usize::try_from(extent.offset).expect("small")..usize::try_from(extent.end()).expect("small")]
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_backup_reads_the_frozen_layers_with_every_change() {
    let mib = 1 << 20;
    let mut disk = Disk::with(&[
        &[(0, mib, 1), (4 * mib, 64 << 10, 2), (6 * mib, mib, 9)],
        &[(100 << 10, 8 << 10, 3), (7 * mib, mib / 2, 4)],
        &[(6 * mib, mib, 0), (3 * mib, 512, 5)],
    ])
    .await;
    disk.write(&[(2 * mib, mib, 6)]);
    disk.freeze(Some(1)).await;
    disk.write(&[(5 * mib, mib, 7)]);
    disk.freeze(None).await;
    disk.write(&[(0, 8 * mib, 8)]);
    for number in 1..=disk.versions.len() {
        let content = &disk.versions[number - 1];
        for since in (0..=disk.versions.len()).map(|since| (since > 0).then_some(since)) {
            let (reply, connection) = disk.open(number, since).await.expect("opened");
            assert!(read(connection).expect("it is served") == *content, "restore point {number} reads otherwise");
            assert_eq!(reply.size_bytes, SIZE);
            let mut rebuilt = since.map_or_else(|| vec![0; DISK_BYTES], |since| disk.versions[since - 1].clone());
            for extent in &reply.extents {
                let range =
                    usize::try_from(extent.offset).expect("small")..usize::try_from(extent.end()).expect("small");
                rebuilt[range].copy_from_slice(part(content, *extent));
                assert!(!extent.is_zero || part(content, *extent).iter().all(|byte| *byte == 0), "{extent:?}");
            }
            assert!(rebuilt == *content, "{number} since {since:?} lacks changes: {:?}", reply.extents);
        }
    }
    let (reply, _connection) = disk.open(2, Some(1)).await.expect("opened");
    let changed: u64 = reply.extents.iter().map(|extent| extent.bytes).sum();
    assert!(changed <= 1 << 20, "a small change is a small increment: {changed} bytes");
    let missing = disk.open(1, Some(77)).await.expect_err("nobody has it");
    assert_eq!(missing.code, Code::NotFound);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn only_layers_in_use_delay_their_merge() {
    let disk = Disk::with(&[&[(0, 4096, 1)], &[(4096, 4096, 2)]]).await;
    let rig = &disk.rig;
    rig.create("b", Some(SIZE)).await.expect("made");
    for layer in [1, 2] {
        let request = api::FreezeRequest { volume: "b".into(), ..freeze(layer, None, Some("kept")) };
        rig.client().call::<api::Freeze>(request).await.expect("frozen");
    }
    // This reader leaves before its handshake, like a backup that fails at its next disk.
    drop(disk.open(2, None).await.expect("opened"));
    let (_reply, connection) = disk.open(2, None).await.expect("opened");
    for name in ["a", "b"] {
        for layer in [1, 2] {
            let request = api::KeepRequest { volume: name.into(), layer, label: None, if_label: None };
            rig.client().call::<api::Keep>(request).await.expect("not kept any more");
        }
    }
    rig.wait_files("the layers of b to be merged", |files| !files.contains(&"volumes/b@00000001.qcow2".into())).await;
    let names = ["volumes/a@00000001.qcow2", "volumes/a@00000002.qcow2"];
    assert!(names.iter().all(|name| rig.files().contains(&(*name).to_owned())), "{:?}", rig.files());
    assert!(read(connection).expect("it is served") == disk.versions[1]);
    rig.wait_files("those of a to follow", |files| !files.contains(&names[0].to_owned())).await;
}

/// Sends the differences between two versions of a disk, like a restore. `lacks_end` breaks off before the end.
async fn restore(disk: &Disk, number: usize, backing: Option<usize>, lacks_end: bool) -> Result<(), Failure> {
    let (reply, _connection) = disk.open(number, backing).await?;
    let label = Label::for_test(&format!("s{number}"));
    let (layer, backing) = (u32::try_from(number + 100).expect("small"), backing.map(restore_point));
    let request = api::WriteLayerRequest {
        volume: "restored".into(),
        layer,
        label,
        has_files: false,
        backing,
        size_bytes: SIZE,
        firmware: Vec::new(),
    };
    let (_empty, stream) = disk.rig.client().upgrade::<api::WriteLayer>(request).await?;
    let content = &disk.versions[number - 1];
    let sent = deliver(stream, LIMIT, move |mut to| async move {
        let write = async {
            for extent in reply.extents {
                let bytes = if extent.is_zero { 0 } else { u32::try_from(extent.bytes).expect("small") };
                let zeros = if extent.is_zero { extent.bytes } else { 0 };
                to.write_all(&ChangeHeader { offset: extent.offset, zeros, bytes }.to_bytes()).await?;
                if !extent.is_zero {
                    to.write_all(part(content, extent)).await?;
                }
            }
            if lacks_end {
                return Err(io::Error::other("the repository is gone"));
            }
            to.write_all(&ChangeHeader::END.to_bytes()).await?;
            to.flush().await
        };
        write.await.map_err(TransferError::Sender)
    });
    let said = sent.await.map_err(|error| Failure::unavailable(error.to_string()))?;
    WriteVolumeEnd::read(&said)
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_restored_layer_is_complete_or_absent_and_can_be_cloned() {
    let mib = 1 << 20;
    let mut disk = Disk::with(&[&[(0, mib, 1), (4 * mib, mib, 2)], &[(mib / 2, mib, 3), (4 * mib, mib, 0)]]).await;
    let is_new = |files: &[String]| files.iter().any(|file| file.contains("restored") || file.starts_with("staging/"));
    restore(&disk, 1, None, true).await.expect_err("it breaks off");
    disk.rig.wait_files("nothing of it to be left", |files| !is_new(files)).await;
    restore(&disk, 2, Some(1), false).await.expect_err("the layer below was not restored");
    restore(&disk, 1, None, false).await.expect("restored");
    let again = restore(&disk, 1, None, false).await.expect_err("it is there");
    assert_eq!(again.code, Code::AlreadyExists);
    restore(&disk, 2, Some(1), false).await.expect("restored above it");
    let info = disk.rig.info(&volume("restored@00000066")).await.expect("there");
    assert_eq!((info.label, info.backing), (Some(Label::for_test("s2")), Some(volume("restored@00000065"))));
    for (clone, version) in [("one", 1), ("two", 2)] {
        let below = volume(&format!("restored@{:08x}", version + 100));
        disk.rig.create_as(clone, DiskFormat::Qcow2, None, Some(below)).await.expect("cloned");
        let raw = disk.rig.outside("raw");
        let path = |path: &Path| path.to_str().expect("a path").to_owned();
        run(
            "qemu-img",
            &["convert", "-O", "raw", &path(&disk.rig.file(&format!("volumes/{clone}.qcow2"))), &path(&raw)],
        );
        assert!(std::fs::read(raw).expect("there") == disk.versions[version - 1], "{clone} reads otherwise");
    }
    // A worker that ends in the middle leaves nothing, and its successor can do it again.
    let request = api::WriteLayerRequest {
        firmware: Vec::new(),
        volume: "later".into(),
        layer: 1,
        label: Label::for_test("s1"),
        has_files: false,
        backing: None,
        size_bytes: SIZE,
    };
    let (_empty, mut stream) = disk.rig.client().upgrade::<api::WriteLayer>(request.clone()).await.expect("begun");
    let data = vec![1; 4096];
    stream.write_all(&ChangeHeader { offset: 0, zeros: 0, bytes: 4096 }.to_bytes()).await.expect("sent");
    stream.write_all(&data).await.expect("sent");
    let (_reply, connection) = disk.open(1, None).await.expect("opened");
    let pool = disk.rig.pool.clone();
    disk.rig.restart(pool).await;
    read(connection).expect_err("the reader notices it");
    disk.rig.scan().await.expect("scans");
    assert!(!disk.rig.files().iter().any(|file| file.contains("later") || file.starts_with("staging/")));
    drop(disk.rig.client().upgrade::<api::WriteLayer>(request).await.expect("begun again"));
}

/// A restore repeats a call that has this code.
#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_restore_above_a_layer_that_is_being_merged_is_a_conflict() {
    let disk = Disk::with(&[&[(0, 4096, 1)], &[(4096, 4096, 2)]]).await;
    restore(&disk, 1, None, false).await.expect("restored");
    let merged = std::fs::File::open(disk.rig.file("volumes/restored@00000065.qcow2")).expect("it exists");
    lock_as_qemu(&merged);
    let refusal = restore(&disk, 2, Some(1), false).await.expect_err("the layer below changes");
    assert_eq!(refusal.code, Code::Conflict, "{refusal}");
    drop(merged);
    restore(&disk, 2, Some(1), false).await.expect("the merge has ended");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_frozen_raw_disk_becomes_the_lowest_layer() {
    let rig = Rig::start();
    rig.create_as("a", DiskFormat::Raw, Some(SIZE), None).await.expect("made");
    let write = |format: &str, file: &str, pattern: u8| {
        let command = format!("write -P {pattern} 0 64k");
        run("qemu-io", &["-f", format, "-c", &command, rig.file(file).to_str().expect("a path")]);
    };
    let holds = |format: &str, file: &str, pattern: u8| {
        let command = format!("read -P {pattern} 0 64k");
        let said = run("qemu-io", &["-r", "-f", format, "-c", &command, rig.file(file).to_str().expect("a path")]);
        assert!(!said.contains("verification failed"), "{file} holds no {pattern}: {said}");
    };
    write("raw", "volumes/a.raw", 1);
    rig.client().call::<api::Freeze>(freeze(1, None, Some("one"))).await.expect("frozen");
    let all = ["volumes/a.qcow2", "volumes/a@00000001.label", "volumes/a@00000001.raw"];
    assert_eq!(rig.files(), all);
    write("qcow2", "volumes/a.qcow2", 2);
    holds("raw", "volumes/a@00000001.raw", 1);

    // The worker ended before the raw file lost its first name.
    std::fs::hard_link(rig.file(all[2]), rig.file("volumes/a.raw")).expect("linked");
    assert_eq!(rig.info(&volume("a")).await.expect("there").reason, "");
    rig.wait_files("the first name to go", |files| *files == all).await;
    holds("qcow2", "volumes/a.qcow2", 2);

    rig.client().call::<api::Freeze>(freeze(2, Some(1), Some("two"))).await.expect("back");
    holds("qcow2", "volumes/a.qcow2", 1);
    for layer in [1, 2] {
        let request = api::KeepRequest { volume: "a".into(), layer, label: None, if_label: None };
        rig.client().call::<api::Keep>(request).await.expect("not kept any more");
    }
    rig.wait_files("the second layer to go", |files| files.len() == 2).await;
    let (layers, _fds) = rig.open("a").await.expect("a machine has it");
    assert_eq!(layers.iter().map(|layer| layer.format).collect::<Vec<_>>(), [DiskFormat::Qcow2, DiskFormat::Raw]);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_raw_disk_can_be_frozen_under_a_running_guest() {
    let rig = Rig::start();
    rig.create_as("a", DiskFormat::Raw, Some(SIZE), None).await.expect("made");
    let (_layers, running) = rig.open("a").await.expect("a machine has it");
    for layer in [1, 2] {
        // The guest does not switch to the new file, so the next freeze takes the first one back.
        let request = api::FreezeRequest { is_running: true, ..freeze(layer, None, None) };
        let (reply, fds) = rig.client().call_fds::<api::Freeze>(request, Vec::new()).await.expect("frozen");
        let formats: Vec<_> = reply.layers.iter().map(|layer| layer.format).collect();
        assert_eq!((formats, fds.len()), (vec![DiskFormat::Qcow2, DiskFormat::Raw], 2));
    }
    rig.scan().await.expect("scans");
    let all = ["volumes/a.qcow2", "volumes/a@00000002.raw"];
    rig.wait_files("the first layer to go", |files| *files == all).await;
    drop(running);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_full_chain_drops_a_backup_base_before_snapshots() {
    let rig = Rig::start();
    rig.create("a", Some(SIZE)).await.expect("made");
    for layer in 1..=15 {
        let label = Label::for_test(&format!("s{layer}"));
        let base = Label { snapshot: None, base_for: [Uid::from_u128(5)].into(), ..label.clone() };
        let label = Some(if layer == 3 { base } else { label });
        let request = api::FreezeRequest { label, ..freeze(layer, None, None) };
        rig.client().call::<api::Freeze>(request).await.expect("frozen");
    }
    let late = api::FreezeRequest { layers_free: 2, ..freeze(16, None, Some("late")) };
    let refused = rig.client().call::<api::Freeze>(late.clone()).await.expect_err("a schedule leaves two layers free");
    assert_eq!(refused.code, Code::ResourceExhausted);
    rig.scan().await.expect("scans");
    rig.wait_files("the base to go", |files| files.len() == 1 + 2 * 14).await;
    let late = api::FreezeRequest { layers_free: 0, ..late };
    rig.client().call::<api::Freeze>(late).await.expect("there is room for a person");
    tokio::time::timeout(Duration::from_secs(5), rig.scan()).await.expect("in time").expect("scans");
    assert_eq!(rig.files().iter().filter(|file| file.ends_with(".label")).count(), 15, "no snapshot is given up");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_restore_point_is_a_base_a_snapshot_or_both() {
    let node = node_with_snapshot().await;
    let Label { system, restore_point, .. } = Label::for_test("one");
    let list = async || {
        let reply = node.client().call::<ListLayers>(ListLayersRequest { system }).await.expect("listed");
        reply.layers.into_iter().map(|layer| layer.label).collect::<Vec<_>>()
    };
    let base = async |restore_point| {
        let request = SetBaseRequest { system, base_for: Uid::from_u128(5), restore_point };
        node.client().call::<SetBase>(request).await
    };
    let snapshots = || node.statuses(Kind::Snapshot).into_keys().collect::<Vec<_>>();
    assert_eq!(list().await, [Label::for_test("one")]);
    base(Some(Uid::from_u128(9))).await.expect_err("there is no such restore point");
    base(Some(restore_point)).await.expect("it is the base");
    delete_snapshot(&node).await.expect("deleted");
    assert_eq!(list().await.iter().map(Label::is_only_base).collect::<Vec<_>>(), [true]);
    let name = async |snapshot: &str| {
        let snapshot = snapshot.parse().expect("a name");
        let request = NameSnapshotRequest { system, restore_point, snapshot, until_ms: None };
        node.client().call::<NameSnapshot>(request).await.map(|reply| reply.snapshot.to_string())
    };
    assert_eq!(name("nas").await, Ok("nas".to_owned()));
    assert_eq!(name("other").await, Ok("nas".to_owned()), "it is a snapshot already");
    assert_eq!(snapshots(), ["web/nas"]);
    base(None).await.expect("it is no base any more");
    assert_eq!(list().await, [Label::for_test("one")].map(|label| Label { snapshot: "nas".parse().ok(), ..label }));
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_snapshot_arrives_with_all_its_memory_or_not_at_all() {
    let rig = Rig::start();
    let send = async |memory_bytes: u64| {
        let request = api::WriteLayerRequest {
            volume: "a".into(),
            layer: 1,
            label: Label { consistency: Consistency::Memory, ..Label::for_test("now") },
            has_files: false,
            backing: None,
            size_bytes: SIZE,
            firmware: Vec::new(),
        };
        let (_empty, stream) = rig.client().upgrade::<api::WriteLayer>(request).await?;
        let (length, end) = (ChangeHeader { offset: 0, zeros: memory_bytes, bytes: 0 }, ChangeHeader::END.to_bytes());
        let data = ChangeHeader { offset: 0, zeros: 0, bytes: 512 }.to_bytes();
        let all = [&length.to_bytes()[..], &data, &[7; 512], &end, &data, &[9; 512], &end].concat();
        let write = move |mut to: tokio::io::WriteHalf<_>| async move {
            to.write_all(&all).await.and(to.flush().await).map_err(TransferError::Taker)
        };
        WriteVolumeEnd::read(&deliver(stream, LIMIT, write).await.expect("the worker answers"))
    };
    send(1024).await.expect_err("half of the memory is missing");
    rig.wait_files("nothing of it to be left", Vec::is_empty).await;
    send(512).await.expect("complete");
    assert_eq!(std::fs::read(rig.file("volumes/a@00000001.memory")).expect("there"), [7; 512]);
    let layer = rig.file("volumes/a@00000001.qcow2");
    run("qemu-io", &["-f", "qcow2", "-r", "-c", "read -P 9 0 512", layer.to_str().expect("a path")]);
}
