//! Behaviour of a pool whose file system is full.

use std::{
    fs::{self, File},
    process::Command,
};

use acp_base::{ByteSize, Code};
use acp_dev_wait::{seen, wait_for_async};
use acp_storage::worker::{Pool, WorkerConfig};
use acp_wire_api::worker as api;
use acp_wire_model::image::DiskFormat;
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};

use crate::{
    layers::freeze,
    rig::{LIMIT, Rig, Source, import_request, make_image, run, volume},
};

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_reserve_is_kept() {
    let rig = Rig::with(WorkerConfig::default(), ByteSize(u64::MAX));
    let file = rig.outside("a.qcow2");
    make_image(&file);
    assert_eq!(rig.scan().await.expect("scans").stats.free_bytes, 0);
    for failure in [
        rig.create("a", Some(ByteSize::mib(1))).await.expect_err("no space"),
        rig.import(1, Source::File(&file)).await.expect_err("no space"),
    ] {
        assert_eq!(failure.code, Code::ResourceExhausted);
        assert!(failure.message.starts_with("the pool has too little space: 0B are free"), "{failure}");
    }
    assert!(rig.files().is_empty());
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_usage_of_a_pool_matches_df() {
    let rig = Rig::start();
    let stats = rig.scan().await.expect("scans").stats;
    let said = run("df", &["--output=pcent,ipcent", rig.pool.path.to_str().expect("a path")]);
    let percents = said.split_whitespace().filter_map(|word| word.strip_suffix('%')?.parse::<u32>().ok());
    let largest = percents.max().expect("a percentage");
    // Other processes write to the file system too.
    assert!(stats.used_percent.abs_diff(largest) <= 1, "{stats:?}: {said}");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_image_above_the_bound_is_refused() {
    let rig = Rig::with(WorkerConfig { image_bytes_max: 1 << 20, ..WorkerConfig::default() }, ByteSize(0));
    let file = rig.outside("a.qcow2");
    make_image(&file);
    let failure = rig.import(1, Source::File(&file)).await.expect_err("too large");
    assert_eq!(failure.message, "the file is larger than 1MiB, the maximum for an import");
    assert!(rig.files().is_empty());
    let request = api::ImportRequest { file: volume("a"), ..import_request(1, None) };
    let source = File::open(&file).expect("there").into();
    rig.import_as(request, vec![source]).await.expect("a volume may be as large as its pool");
}

/// Mounts a small file system in this thread's own mount namespace. Threads that it starts for blocking work are in the same namespace.
pub(crate) fn small_file_system(directory: &std::path::Path) -> Result<(), nix::Error> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    fs::create_dir_all(directory).expect("made");
    mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some("size=8m"))
}

#[tokio::test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
async fn a_full_file_system_fails_only_the_current_operation() {
    let rig = Rig::start();
    small_file_system(&rig.pool.path).expect("root may mount a file system");
    let file = rig.outside("a.raw");
    let mut disk = vec![1; 16 << 20];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    fs::write(&file, &disk).expect("written");
    let known_length = rig.import(1, Source::File(&file)).await.expect_err("no space");
    assert_eq!(known_length.code, Code::ResourceExhausted, "{known_length}");
    assert!(known_length.message.contains(" are needed; delete volumes or images"), "{known_length}");

    let mut feeder = Command::new("cat").arg(&file).stdout(std::process::Stdio::piped()).spawn().expect("cat");
    let output = feeder.stdout.take().expect("piped");
    let request = import_request(1, None);
    let import = rig.client().stream_fds::<api::Import>(request, vec![output.into()]).await;
    let mut replies = import.expect("begun");
    let failure = loop {
        match replies.next().await.expect("an answer") {
            Ok(reply) => assert!(reply.done.is_none(), "{reply:?}"),
            Err(failure) => break failure,
        }
    };
    feeder.wait().expect("its own child");
    assert_eq!(failure.code, Code::ResourceExhausted, "{failure}");
    assert!(rig.files().is_empty(), "{:?}", rig.files());

    rig.create_as("a", DiskFormat::Raw, Some(ByteSize::mib(6)), None).await.expect("made");
    fs::write(rig.file("volumes/a.raw"), vec![1; 6 << 20]).expect("filled");
    let copied = rig.copy("a", "b").await.expect_err("no space");
    assert_eq!(copied.code, Code::ResourceExhausted, "{copied}");
    assert_eq!(rig.files(), ["volumes/a.raw"]);
    rig.scan().await.expect("the pool goes on");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn no_volume_is_added_or_enlarged_beyond_the_provisioning_limit() {
    let mut rig = Rig::start();
    rig.restart(Pool { provision_max_percent: Some(200), ..rig.pool.clone() }).await;
    let capacity_mib = rig.scan().await.expect("scans").stats.capacity_bytes >> 20;
    let percent = |percent: u64| ByteSize::mib(capacity_mib * percent / 100);
    rig.create("a", Some(percent(150))).await.expect("within the limit");
    for refused in [
        rig.create("b", Some(percent(60))).await,
        rig.create_as("b", DiskFormat::Qcow2, None, Some(volume("a"))).await,
        rig.copy("a", "b").await,
        rig.expand("a", percent(210)).await,
    ] {
        let failure = refused.expect_err("beyond the limit");
        assert!(failure.message.contains("the limit is 200%"), "{failure}");
    }
    assert_eq!(rig.files(), ["volumes/a.qcow2"]);
    rig.expand("a", percent(190)).await.expect("only the increase counts");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn reserved_space_follows_the_top_file() {
    let rig = Rig::start();
    let create = async |size| {
        let (name, format, size_bytes) = ("a".into(), DiskFormat::Qcow2, Some(size));
        let request = api::CreateRequest {
            is_restoring: false,
            name,
            format,
            size_bytes,
            backing: None,
            owner: None,
            has_files: false,
            reserve: true,
        };
        rig.client().call::<api::Create>(request).await
    };
    let wait = async |what: &str, is_done: fn(&api::ScanReply) -> bool| {
        let request = api::ScanRequest { reserved: vec!["a".parse().expect("a name")], ..Default::default() };
        let scan = async || seen(rig.client().call::<api::Scan>(request.clone()).await.expect("scans"), is_done);
        wait_for_async(what, LIMIT, scan).await.expect("the worker acts");
    };
    let huge = ByteSize::mib(15 << 20);
    assert_eq!(create(huge).await.expect_err("no space").code, Code::ResourceExhausted);
    assert!(create(ByteSize::mib(16)).await.expect("made").allocated_bytes > ByteSize::mib(16));
    rig.client().call_fds::<api::Freeze>(freeze(1, None, Some("kept")), Vec::new()).await.expect("frozen");
    wait("the space to move", |scan| scan.stats.volumes_bytes > 16 << 20 && scan.stats.snapshots_bytes < 1 << 20).await;
    rig.expand("a", ByteSize::mib(32)).await.expect("enlarged");
    wait("more space", |scan| scan.stats.volumes_bytes > 32 << 20).await;
    rig.expand("a", huge).await.expect("enlarged");
    wait("a warning", |scan| scan.warning.contains("cannot reserve")).await;
    rig.scan().await.expect("nothing is reserved any more");
    rig.open("a").await.expect("opens");
    assert!(rig.scan().await.expect("scans").stats.volumes_bytes < 2 << 20);
}
