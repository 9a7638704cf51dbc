//! Imports of images, and rejection of other files.

use std::{fs, io::Write, os::unix::fs::FileExt, path::Path};

use acp_base::{ByteSize, Code};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_sparse_transfer::{PieceHeader, pass};
use acp_storage::worker::WorkerConfig;
use acp_wire_api::worker as api;
use acp_wire_model::{image::DiskFormat, system::Firmware};

use crate::rig::{LIMIT, Rig, Source, image, image_path, import_request, make_image, run};

fn sha256(path: &Path) -> String {
    run("sha256sum", &[path.to_str().expect("UTF-8")]).split(' ').next().expect("a sum").to_owned()
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn images_of_both_formats_are_stored_unchanged() {
    let rig = Rig::start();
    let qcow2 = rig.outside("a.qcow2");
    make_image(&qcow2);
    let reply =
        rig.import_checked(1, Source::File(&qcow2), Some(sha256(&qcow2).to_uppercase())).await.expect("imported");
    let info = reply.done.expect("done");
    assert_eq!((info.format, info.virtual_size_bytes), (DiskFormat::Qcow2, ByteSize::mib(4)));
    assert_eq!(info.file_bytes.bytes(), fs::metadata(&qcow2).expect("there").len());
    assert_eq!(reply.sha256.expect("a sum"), sha256(&qcow2));
    assert_eq!(sha256(&rig.file(&image_path(1, "qcow2"))), sha256(&qcow2));

    let raw = rig.outside("a.raw");
    let mut disk = vec![0; 3 << 20];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk[2 << 20] = 1;
    fs::write(&raw, disk).expect("written");
    let info = rig.import(2, Source::File(&raw)).await.expect("imported").done.expect("done");
    assert_eq!((info.format, info.virtual_size_bytes), (DiskFormat::Raw, ByteSize::mib(3)));
    assert_eq!(sha256(&rig.file(&image_path(2, "raw"))), sha256(&raw));
    assert!(info.allocated_bytes < ByteSize::mib(3), "zeros take no space: {info:?}");
    assert_eq!(rig.files(), [image_path(1, "qcow2"), image_path(2, "raw")]);
    assert!(rig.info(&image(1)).await.expect("there").reason.is_empty());
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_truncated_file_is_rejected() {
    let rig = Rig::start();
    rig.scan().await.expect("prepared");
    let (mut near, far) = std::os::unix::net::UnixStream::pair().expect("a pair");
    let mut disk = vec![1; 512];
    disk[510..].copy_from_slice(&[0x55, 0xaa]);
    for piece in [&disk[..], &[]] {
        let header = PieceHeader { holes: 0, bytes: u32::try_from(piece.len()).expect("short") };
        near.write_all(&[&header.to_bytes()[..], piece].concat()).expect("sent");
    }
    let request = api::ImportRequest { sparse_bytes: Some(ByteSize(1024)), ..import_request(1, None) };
    let failure = rig.import_as(request, vec![far.into()]).await.expect_err("half of it is missing");
    assert_eq!(failure.message, "only a part of the file has arrived");
    assert!(rig.files().is_empty());
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_uefi_only_disk_is_detected_in_both_formats() {
    let rig = Rig::start();
    let (raw, packed) = (rig.outside("uefi.raw"), rig.outside("uefi.qcow2"));
    // An MBR partition table with an EFI system partition, and without boot code.
    let mut disk = vec![0; 1 << 20];
    (disk[450], disk[510], disk[511]) = (0xef, 0x55, 0xaa);
    fs::write(&raw, disk).expect("written");
    let path = |file: &Path| file.to_str().expect("UTF-8").to_owned();
    run("qemu-img", &["convert", "-f", "raw", "-O", "qcow2", &path(&raw), &path(&packed)]);
    for (number, file) in [(1, &raw), (2, &packed)] {
        let imported = rig.import(number, Source::File(file)).await.expect("imported");
        assert_eq!(imported.firmware, Firmware::Uefi, "{}", file.display());
    }
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_installer_disc_is_detected() {
    let rig = Rig::start();
    let file = rig.outside("a.iso");
    let mut disc = vec![0; 64 << 10];
    // The image can also be started from a USB stick.
    disc[510..512].copy_from_slice(&[0x55, 0xaa]);
    disc[512..520].copy_from_slice(b"EFI PART");
    disc[32769..32774].copy_from_slice(b"CD001");
    fs::write(&file, disc).expect("written");
    assert!(rig.import(1, Source::File(&file)).await.expect("imported").iso);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn image_can_be_imported_from_a_pipe() {
    let rig = Rig::start();
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    let mut disk = vec![0; 1 << 20];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    let feeder = std::thread::spawn(move || writer.write_all(&disk));
    let request = import_request(1, None);
    let import = rig.client().stream_fds::<acp_wire_api::worker::Import>(request, vec![reader.into()]).await;
    let mut replies = import.expect("begun");
    let mut last = None;
    while let Some(reply) = replies.next().await {
        last = Some(reply.expect("imported"));
    }
    feeder.join().expect("feeds").expect("written");
    assert_eq!(last.and_then(|reply| reply.done).expect("done").virtual_size_bytes, ByteSize::mib(1));
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_file_that_is_not_an_image_is_rejected_without_traces() {
    let rig = Rig::start();
    rig.scan().await.expect("prepared");
    let file = rig.outside("source");
    let name = file.to_str().expect("UTF-8").to_owned();
    let base = rig.outside("base.qcow2").display().to_string();
    run("qemu-img", &["create", "-q", "-f", "qcow2", &base, "1M"]);
    let noise: Vec<u8> =
        (0..1_u32 << 16).map(|n| (n.wrapping_mul(2_654_435_761) >> 13).to_le_bytes()[0] | 0x80).collect();
    type Make<'a> = Box<dyn Fn() + 'a>;
    let target = &file;
    let write = |bytes: &'static [u8]| -> Make<'_> { Box::new(move || fs::write(target, bytes).expect("written")) };
    let cases: Vec<(&str, Make<'_>)> = vec![
        ("it is empty", write(b"")),
        ("it is an HTML page", write(b"<!DOCTYPE html><html>not found</html>")),
        ("the file is compressed with gzip, and is damaged or incomplete", write(&[0x1f, 0x8b, 8, 0, 0])),
        ("it is a zip archive; unpack it first", write(b"PK\x03\x04")),
        ("it is an ELF program", Box::new(|| assert!(fs::copy("/bin/true", &file).expect("copied") > 0))),
        ("is no disk image: it is not qcow2", Box::new(|| fs::write(&file, &noise).expect("written"))),
        (
            "names a backing file, \"/etc/passwd\"",
            Box::new(|| {
                run("qemu-img", &["create", "-q", "-u", "-f", "qcow2", "-b", "/etc/passwd", "-F", "raw", &name, "1M"]);
            }),
        ),
        (
            "names a backing file, \"base.qcow2\"",
            Box::new(|| {
                run("qemu-img", &["create", "-q", "-f", "qcow2", "-b", "base.qcow2", "-F", "qcow2", &name]);
            }),
        ),
        (
            "is in an external data file",
            Box::new(|| {
                let data = format!("data_file={name}.data");
                run("qemu-img", &["create", "-q", "-f", "qcow2", "-o", &data, &name, "1M"]);
            }),
        ),
        (
            "the qcow2 image is damaged or incomplete: qemu-img check reports",
            Box::new(|| {
                make_image(&file);
                fs::OpenOptions::new().write(true).open(&file).expect("there").set_len(2 << 20).expect("cut");
            }),
        ),
        (
            "the archive of the container image is damaged or incomplete",
            Box::new(|| {
                let member = rig.outside("oci-layout");
                fs::write(&member, vec![1; 1 << 20]).expect("written");
                let directory = member.parent().expect("a directory").display().to_string();
                run("tar", &["--create", "--file", &name, "--directory", &directory, "oci-layout"]);
                fs::OpenOptions::new().write(true).open(&file).expect("there").set_len(1 << 19).expect("cut");
            }),
        ),
        (
            "its qcow2 header is cut off",
            Box::new(|| {
                make_image(&file);
                fs::OpenOptions::new().write(true).open(&file).expect("there").set_len(50).expect("cut");
            }),
        ),
        (
            "its length of 1000 bytes is no multiple of 512",
            Box::new(|| {
                let mut disk = vec![0; 1000];
                disk[510..512].copy_from_slice(&[0x55, 0xaa]);
                fs::write(&file, disk).expect("written");
            }),
        ),
    ];
    for (expected, make) in cases {
        if file.exists() {
            fs::remove_file(&file).expect("removed");
        }
        make();
        let failure = rig.import(1, Source::File(&file)).await.expect_err(expected);
        assert_eq!(failure.code, Code::InvalidArgument, "{failure}");
        assert!(failure.message.contains(expected), "{failure} should contain {expected}");
        assert!(rig.files().is_empty(), "{expected}: {:?}", rig.files());
    }
}

/// Builds a disk with a GUID partition table and its backup at the end.
fn partitioned(bytes: usize) -> Vec<u8> {
    let mut disk = vec![0; bytes];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk[450] = 0xee;
    disk[512..520].copy_from_slice(b"EFI PART");
    disk[544..552].copy_from_slice(&(bytes as u64 / 512 - 1).to_le_bytes());
    disk
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_truncated_image_is_rejected_in_every_compression() {
    let rig = Rig::start();
    rig.scan().await.expect("prepared");
    let (whole, half, packed) = (rig.outside("whole.raw"), rig.outside("half.raw"), rig.outside("half.qcow2"));
    let disk = partitioned(4 << 20);
    fs::write(&whole, &disk).expect("written");
    fs::write(&half, &disk[..2 << 20]).expect("written");
    let path = |file: &Path| file.to_str().expect("UTF-8").to_owned();
    run("qemu-img", &["convert", "-f", "raw", "-O", "qcow2", &path(&half), &path(&packed)]);
    run("gzip", &["-k", &path(&half), &path(&whole)]);
    for file in [half, packed, rig.outside("half.raw.gz")] {
        let failure = rig.import(1, Source::File(&file)).await.expect_err("half of it is missing");
        let said = "a partition table in it is made for 4MiB, and it has only 2MiB; download it again";
        assert!(failure.message.ends_with(said), "{}: {failure}", file.display());
        assert!(rig.files().is_empty(), "{:?}", rig.files());
    }
    let imported = rig.import(1, Source::File(&rig.outside("whole.raw.gz"))).await.expect("whole");
    assert_eq!(imported.sha256.expect("a sum"), sha256(&whole), "it is known by what was packed");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_disk_copied_from_a_running_machine_is_refused_until_its_owner_repairs_it() {
    let rig = Rig::start();
    let file = rig.outside("a.qcow2");
    make_image(&file);
    // Simulate data that was written but not yet counted in the reference counts.
    let disk = fs::OpenOptions::new().write(true).open(&file).expect("there");
    disk.write_all_at(&[0; 8], 0x2_0000 + 2 * 6).expect("written");
    let damaged = std::process::Command::new("qemu-img").args(["check", "-q"]).arg(&file).output().expect("runs");
    assert_eq!(damaged.status.code(), Some(2), "{damaged:?}");
    let refused = rig.import(1, Source::File(&file)).await.expect_err("its data may be lost");
    assert!(refused.message.contains("qemu-img check -r all"), "{refused}");
    run("qemu-img", &["check", "-q", "-r", "all", file.to_str().expect("UTF-8")]);
    rig.import(1, Source::File(&file)).await.expect("repaired");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn archives_of_docker_save_are_accepted() {
    let rig = Rig::start();
    let (layout, archive) = (rig.outside("layout"), rig.outside("saved.tar"));
    let (layer, path) = (rig.outside("layer"), |file: &Path| file.to_str().expect("UTF-8").to_owned());
    fs::create_dir(&layer).expect("made");
    fs::write(layer.join("hello"), "hello").expect("written");
    run("umoci", &["init", "--layout", &path(&layout)]);
    run("umoci", &["new", "--image", &format!("{}:1", path(&layout))]);
    run("umoci", &["insert", "--rootless", "--image", &format!("{}:1", path(&layout)), &path(&layer), "/"]);
    let from = format!("oci:{}:1", path(&layout));
    run("skopeo", &["--insecure-policy", "copy", "-q", &from, &format!("docker-archive:{}:box:1", path(&archive))]);
    let imported = rig.import(1, Source::File(&archive)).await.expect("imported").done.expect("done");
    assert_eq!(imported.format, DiskFormat::Oci);
    let members = run("tar", &["--list", "--file", &path(&rig.file(&image_path(1, "oci")))]);
    assert!(members.starts_with("oci-layout\nindex.json\nblobs/"), "{members}");

    // Newer versions of Docker write both kinds of index. One of them lists an image with two names twice.
    run("umoci", &["tag", "--image", &format!("{}:1", path(&layout)), "latest"]);
    let read = |name: &str| serde_json::from_slice(&fs::read(layout.join(name)).expect("there")).expect("JSON");
    let blob = |of: &serde_json::Value| format!("blobs/{}", of["digest"].as_str().expect("a sum").replace(':', "/"));
    let index: serde_json::Value = read("index.json");
    let manifest: serde_json::Value = read(&blob(&index["manifests"][0]));
    let (config, layer) = (blob(&manifest["config"]), blob(&manifest["layers"][0]));
    let list = serde_json::json!([{ "Config": config, "RepoTags": ["box:1", "box:latest"], "Layers": [layer] }]);
    let pack = || run("tar", &["--create", "--file", &path(&archive), "--directory", &path(&layout), "."]);
    pack();
    let refused = rig.import(2, Source::File(&archive)).await.expect_err("nobody knows which one is meant");
    assert!(refused.message.contains("has several images; save each image to a separate file"), "{refused}");
    fs::write(layout.join("manifest.json"), list.to_string()).expect("written");
    pack();
    rig.import(2, Source::File(&archive)).await.expect("it is one image");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn wrong_checksums_and_sources_are_rejected_without_traces() {
    let rig = Rig::start();
    rig.scan().await.expect("prepared");
    let file = rig.outside("a.qcow2");
    make_image(&file);
    let wrong = rig.import_checked(1, Source::File(&file), Some("0".repeat(64))).await.expect_err("wrong");
    assert_eq!(
        wrong.message,
        format!(
            "the SHA-256 of the file is {}, not {}: the source is damaged or is another file",
            sha256(&file),
            "0".repeat(64)
        )
    );
    let no_sum = rig.import_checked(1, Source::File(&file), Some("abc".into())).await.expect_err("no sum");
    assert_eq!(no_sum.code, Code::InvalidArgument);
    let directory = rig.import(1, Source::File(Path::new("/"))).await.expect_err("a directory");
    assert!(directory.message.contains("Is a directory"), "{directory}");
    assert!(rig.files().is_empty());
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_source_without_data_times_out() {
    let rig = Rig::with(WorkerConfig { stall_limit_s: 1, ..WorkerConfig::default() }, ByteSize(0));
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let request = import_request(1, None);
    let import = rig.client().stream_fds::<acp_wire_api::worker::Import>(request, vec![reader.into()]).await;
    let mut replies = import.expect("begun");
    let failure = loop {
        match replies.next().await.expect("an answer") {
            Ok(reply) => assert!(reply.done.is_none(), "{reply:?}"),
            Err(failure) => break failure,
        }
    };
    assert_eq!(failure.message, "the source has sent no data for 1 s");
    drop(writer);
    assert!(rig.files().is_empty());
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_import_cancelled_at_the_end_leaves_nothing() {
    let rig = Rig::start();
    rig.scan().await.expect("prepared");
    let mut disk = vec![1; 4 << 20];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    let staged =
        || fs::read_dir(rig.file("staging")).expect("readable").next().and_then(|file| file.ok()?.metadata().ok());
    for _ in 0..20 {
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        let import = rig.client().stream_fds::<api::Import>(import_request(1, None), vec![reader.into()]).await;
        let import = import.expect("begun");
        let own = disk.clone();
        tokio::task::spawn_blocking(move || writer.write_all(&own)).await.expect("feeds").expect("written");
        // All data has been received. The file still has to be synced and moved into place.
        let look =
            async || seen(staged().map(|file| file.len()), |length| length.is_none_or(|length| length == 4 << 20));
        wait_for_async("the whole file", LIMIT, look).await.expect("it comes");
        drop(import);
        rig.remove(image(1)).await.expect("removed, wherever it is");
        rig.wait_files("the unfinished file to go", |files| files.iter().all(|file| file.starts_with("images"))).await;
        assert!(rig.files().is_empty(), "{:?}", rig.files());
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn an_image_is_sent_without_holes_and_resumed_after_an_interruption() {
        let (source, target) = (Rig::start(), Rig::start());
        let file = source.outside("a.raw");
        let disk = fs::File::create(&file).expect("made");
        let length = 900 << 30;
        disk.set_len(length).expect("the file system has holes");
        for (bytes, position) in [(&[0x55, 0xaa][..], 510), (b"middle", 300 << 30), (b"end", length - 512)] {
            disk.write_all_at(bytes, position).expect("written");
        }
        let sum = source.import(1, Source::File(&file)).await.expect("imported").sha256.expect("a sum");
        let (near, far) = std::os::unix::net::UnixStream::pair().expect("a pair");
        near.set_nonblocking(true).expect("set");
        let mut near = tokio::net::UnixStream::from_std(near).expect("a stream");
        let sending = async {
            let mut position = 0;
            for is_cut_off in [true, false] {
                let request = api::ReadRequest { file: image(1), offset: position };
                let (reply, stream) = source.client().upgrade::<api::Read>(request).await.expect("sent");
                assert_eq!(reply.file_bytes, ByteSize(length));
                let on_passed = |bytes| {
                    position += bytes;
                    if is_cut_off { Err(std::io::Error::other("cut off")) } else { Ok(()) }
                };
                assert_eq!(pass(stream, &mut near, LIMIT, on_passed).await.is_err(), is_cut_off);
            }
            assert_eq!(position, length);
        };
        let sparse_bytes = Some(ByteSize(length));
        let request = api::ImportRequest { sparse_bytes, sha256: Some(sum.clone()), ..import_request(1, None) };
        let ((), received) = tokio::join!(sending, target.import_as(request, vec![far.into()]));
        assert_eq!(received.expect("taken").sha256, Some(sum));
        let copy = fs::File::open(target.file(&image_path(1, "raw"))).expect("there");
        for (bytes, position) in [(&b"middle"[..], 300 << 30), (b"end", length - 512)] {
            let mut read = vec![0; bytes.len()];
            copy.read_exact_at(&mut read, position).expect("read");
            assert_eq!(read, bytes);
        }
    }

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn sparse_disks_stay_sparse_and_only_data_counts() {
        let rig = Rig::start();
        let file = rig.outside("a.raw");
        let disk = fs::File::create(&file).expect("made");
        let length = 900 << 30;
        disk.set_len(length).expect("the file system has holes");
        disk.write_all_at(&[0x55, 0xaa], 510).expect("written");
        disk.write_all_at(b"end", length - 512).expect("written");
        let reply = rig.import(1, Source::File(&file)).await.expect("there is room for its data");
        let info = reply.done.expect("done");
        assert_eq!(info.virtual_size_bytes, ByteSize(length));
        assert!(info.allocated_bytes <= ByteSize::mib(1), "{info:?}");
        let mut end = [0; 3];
        let copy = fs::File::open(rig.file(&image_path(1, "raw"))).expect("there");
        copy.read_exact_at(&mut end, length - 512).expect("read");
        assert_eq!(&end, b"end");
    }
}
