//! The daemon with real workers and fake peers.

mod copies;
mod formats;
mod interruptions;
mod left_snapshots;
mod restores;
mod shares;

use std::{
    fs::{self, File},
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use acp_base::{ByteSize, Code, Failure, Uid};
use acp_dev_fakes::{ClusterStandIn, name};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::{Context, Daemon};
use acp_io_rpc::ServiceClient;
use acp_storage::{Config, Storage};
use acp_wire_api::{Empty, jobs, storage as api};
use acp_wire_model::{
    Kind,
    job::{Job, JobState},
};
use tempfile::TempDir;

use crate::{
    download,
    fakes::{Framework, Statuses},
    rig::{LIMIT, make_image, run},
};

pub(crate) struct Node {
    directory: TempDir,
    pub(crate) cluster: ClusterStandIn,
    framework: Framework,
    storage: Context,
}

impl Node {
    pub(crate) fn start() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let cluster = ClusterStandIn::start(directory.path(), Storage::NOUN);
        let framework = Framework::start(directory.path());
        let storage = start_storage(&directory);
        Self { directory, cluster, framework, storage }
    }

    /// Starts a node with a pool `default` that is ready.
    async fn with_pool() -> Self {
        let node = Self::start();
        node.create_pool("default", None).await.expect("made");
        node
    }

    /// Restarts the daemon.
    async fn restart(&mut self) {
        self.storage.drain.cancel();
        assert!(self.storage.tasks.join(LIMIT).await, "the daemon drains");
        self.storage = start_storage(&self.directory);
    }

    pub(crate) fn client(&self) -> ServiceClient {
        self.storage.client.service("storage").deadline(LIMIT)
    }

    fn pool_file(&self, path: &str) -> PathBuf {
        self.directory.path().join("state/storage/pools").join(self.uid("default").to_string()).join(path)
    }

    fn uid(&self, pool: &str) -> Uid {
        self.cluster.object(Kind::Pool, pool).uid
    }

    /// Declares a pool and waits until the daemon has scanned it. Returns the reason if it cannot be used.
    async fn create_pool(&self, pool: &str, path: Option<String>) -> Result<(), String> {
        self.cluster.declare(Kind::Pool, pool, serde_json::json!({ "source": path }));
        let statuses = self.wait_statuses(Kind::Pool, |statuses| statuses.contains_key(pool)).await;
        let reason = statuses[pool]["reason"].as_str().unwrap_or_default();
        if reason.is_empty() { Ok(()) } else { Err(reason.to_owned()) }
    }

    pub(crate) async fn create_volume(&self, volume: &str, image: Option<&str>) -> Result<api::VolumeReply, Failure> {
        let request = api::CreateVolumeRequest {
            pool: name("default"),
            volume: name(volume),
            size_bytes: Some(ByteSize::mib(8)),
            image: image.map(name),
            snapshot: None,
            format: None,
            system: None,
            has_files: false,
            reserve: false,
        };
        self.client().call::<api::CreateVolume>(request).await
    }

    pub(crate) async fn delete_volume(&self, volume: &str, if_exists: bool) -> Result<(), Failure> {
        let request = api::DeleteVolumeRequest {
            purge: true,
            pool: name("default"),
            volume: name(volume),
            if_exists,
            only_check: false,
            if_uploaded_for: None,
            from_image: None,
        };
        self.client().call::<api::DeleteVolume>(request).await.map(drop)
    }

    async fn import(&self, image: &str, url: Option<String>) -> Result<Uid, Failure> {
        let fds: Vec<OwnedFd> = match url {
            Some(_) => Vec::new(),
            None => vec![File::open(self.source()).expect("there").into()],
        };
        self.import_fds(image, url, fds).await
    }

    async fn import_fds(&self, image: &str, url: Option<String>, fds: Vec<OwnedFd>) -> Result<Uid, Failure> {
        let (pool, source, checksum) = (None, None, None);
        let request =
            api::ImportImageRequest { name: name(image), pool, url, volume: None, source, checksum, allow_local: true };
        let (started, _) = self.client().call_fds::<api::ImportImage>(request, fds).await?;
        Ok(started.job.expect("a job"))
    }

    fn source(&self) -> PathBuf {
        let source = self.directory.path().join("source.qcow2");
        if !source.exists() {
            make_image(&source);
        }
        source
    }

    async fn delete_image(&self, image: &str) -> Result<(), Failure> {
        self.client().call::<api::DeleteImage>(api::ImageRequest { name: name(image) }).await.map(drop)
    }

    async fn end_of(&self, id: Uid) -> Job {
        let look = async || {
            let reply = self.client().call::<jobs::Get>(jobs::JobRequest { id }).await;
            seen(reply, |reply| reply.as_ref().is_ok_and(|reply| reply.job.state.is_final()))
        };
        let reply = wait_for_async("the job's end", LIMIT, look).await.expect("it ends");
        reply.expect("it is known").job
    }

    /// Waits until the published statuses of a kind satisfy the condition, and returns them.
    async fn wait_statuses(&self, kind: Kind, is_wanted: impl Fn(&Statuses) -> bool) -> Statuses {
        let look = async || seen(self.statuses(kind), &is_wanted);
        wait_for_async(&format!("every {kind} as published"), LIMIT, look).await.expect("it comes to be as wanted")
    }

    /// Waits until this number of files is in staging.
    async fn wait_staged(&self, count: usize) {
        let staged = || fs::read_dir(self.pool_file("staging")).expect("readable").count();
        let look = async || seen(staged(), |staged| *staged == count);
        wait_for_async("the files in staging", LIMIT, look).await.expect("they come and go");
    }

    pub(crate) async fn pool_state(&self, pool: &str, state: &str) -> String {
        let statuses = self
            .wait_statuses(Kind::Pool, |statuses| statuses.get(pool).is_some_and(|status| status["state"] == state))
            .await;
        statuses[pool]["reason"].as_str().unwrap_or_default().to_owned()
    }
}

fn start_storage(directory: &TempDir) -> Context {
    let context = Context::for_test("storage", directory.path(), Storage::INTERFACES());
    let config = Config { scan_limit_s: 5, retry_pause_s: 1, ..Config::default() };
    acp_storage::start(config, &context).expect("starts");
    context
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_pool_is_ready_or_reports_a_reason() {
    let node = Node::start();
    node.create_pool("default", None).await.expect("made");
    assert!(node.pool_file(".acp-pool").exists());
    fs::write(node.directory.path().join("file"), "x").expect("written");
    let below_a_file = node.directory.path().join("file/pool").display().to_string();
    node.create_pool("bad", Some(below_a_file)).await.expect_err("cannot be made");
    let inside = node.pool_file("images").display().to_string();
    let reason = node.create_pool("inner", Some(inside)).await.expect_err("inside another");
    assert!(reason.contains("overlaps with that of pool default"), "{reason}");
    fs::remove_file(node.directory.path().join("file")).expect("mended");
    node.pool_state("bad", "ready").await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_renamed_pool_keeps_its_content() {
    let node = Node::with_pool().await;
    node.create_volume("a", None).await.expect("made");
    let file = node.pool_file("volumes/a.qcow2");
    node.cluster.rename(Kind::Pool, "default", "default-test");
    node.wait_statuses(Kind::Volume, |statuses| statuses.keys().eq(["default-test/a"])).await;
    assert_eq!(node.framework.spawned(node.uid("default-test")), 1, "its worker goes on");
    node.create_pool("default", None).await.expect("the name is free");
    assert!(file.exists() && !node.pool_file("volumes/a.qcow2").exists(), "each has a directory of its own");
    let there = node.directory.path().join("there").display().to_string();
    node.cluster.declare(Kind::Pool, "fast", serde_json::json!({ "at": { "test": { "source": there } } }));
    node.pool_state("fast", "ready").await;
    node.cluster.rename(Kind::Node, "test", "renamed");
    let version = node.cluster.object(Kind::Pool, "fast").version;
    let pools = node.wait_statuses(Kind::Pool, |pools| pools["fast"]["observed"] == version).await;
    assert_eq!(pools["fast"]["path"], there.as_str(), "its node has another name, too");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn volumes_are_published_when_created_and_deleted() {
    let node = Node::with_pool().await;
    node.create_volume("a", None).await.expect("made");
    let published = node.wait_statuses(Kind::Volume, |statuses| statuses.contains_key("default/a")).await;
    assert_eq!(published["default/a"]["size_bytes"], 8 << 20);
    assert_eq!(node.create_volume("a", None).await.expect("found").size_bytes, ByteSize::mib(8));
    let unknown = node.delete_volume("b", false).await.expect_err("none");
    assert_eq!(unknown.code, Code::NotFound);
    node.delete_volume("b", true).await.expect("its absence is no error");
    let disk = serde_json::json!({ "pool": "default", "volume": "a", "size_bytes": 8 << 20 });
    let spec = serde_json::json!({ "node": "test", "cpus": 1, "memory_bytes": 64 << 20, "disks": { "root": disk } });
    node.cluster.declare(Kind::System, "web", spec);
    let used = node.delete_volume("a", false).await.expect_err("used");
    assert_eq!(
        used.message,
        "volume default/a is a disk of system web: detach it first with --unset disk.NAME, or delete the system"
    );
    node.create_volume("b", None).await.expect("made");
    node.delete_volume("b", false).await.expect("unused");
    node.wait_statuses(Kind::Volume, |statuses| statuses.keys().eq(["default/a"])).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_volume_is_opened_cloned_and_enlarged() {
    let node = Node::with_pool().await;
    node.create_volume("a", None).await.expect("made");
    let clone = |target: &str, linked| api::CloneVolumeRequest {
        pool: name("default"),
        volume: name("a"),
        target: name(target),
        linked,
    };
    let started = node.client().call::<api::CloneVolume>(clone("full", false)).await.expect("started");
    assert_eq!(node.end_of(started.job.expect("a job")).await.state, JobState::Succeeded);
    let started = node.client().call::<api::CloneVolume>(clone("linked", true)).await.expect("made");
    assert_eq!(started.job, None);
    let again = node.client().call::<api::CloneVolume>(clone("full", false)).await.expect_err("exists");
    assert_eq!(again.code, Code::AlreadyExists);
    let open = |volume: &str| {
        let request = api::OpenVolumeRequest {
            pool: name("default"),
            volume: name(volume),
            is_incoming: false,
            created_for: None,
            owner: None,
        };
        let client = node.client();
        async move { client.call_fds::<api::OpenVolume>(request, Vec::new()).await }
    };
    let (reply, fds) = open("linked").await.expect("opened");
    assert_eq!((reply.layers.len(), fds.len()), (2, 2));
    assert_eq!(open("a").await.expect_err("lies below").code, Code::FailedPrecondition);
    let size_bytes = ByteSize::mib(16);
    let expand = api::ExpandVolumeRequest { pool: name("default"), volume: name("full"), size_bytes };
    assert_eq!(node.client().call::<api::ExpandVolume>(expand).await.expect("grown").size_bytes, size_bytes);
    let is_said =
        |statuses: &Statuses| statuses.get("default/linked").is_some_and(|status| status["backing"]["name"] == "a");
    node.wait_statuses(Kind::Volume, is_said).await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_image_is_imported_used_and_deleted() {
    let node = Node::with_pool().await;
    let job = node.import("debian", None).await.expect("started");
    let job = node.end_of(job).await;
    assert_eq!((job.state, job.verb.as_str()), (JobState::Succeeded, "image-import"));
    let image = node.cluster.object(Kind::Image, "debian");
    assert_eq!((&image.spec["format"], &image.spec["virtual_size_bytes"]), (&"qcow2".into(), &(4 << 20).into()));
    let is_present = |statuses: &Statuses| statuses.get("debian").is_some_and(|status| status["present"] == true);
    node.wait_statuses(Kind::Image, is_present).await;
    assert_eq!(node.import("debian", None).await.expect_err("exists").code, Code::AlreadyExists);
    node.create_volume("disk", Some("debian")).await.expect("made");
    let used = node.delete_image("debian").await.expect_err("used");
    assert_eq!(used.message, "the image debian is the base of default/disk: delete it first");
    node.delete_volume("disk", false).await.expect("deleted");
    // The deletion is a repetition: the first one was committed, but its answer was lost.
    let cluster = node.cluster.clone();
    node.cluster.intercept(move |label| {
        if label == "Delete" {
            cluster.delete(Kind::Image, "debian");
        }
        std::future::ready(Ok(()))
    });
    node.delete_image("debian").await.expect("deleted, also if an earlier call has done half of it");
    assert_eq!(node.cluster.names(Kind::Image), Vec::<String>::new());
    assert_eq!(fs::read_dir(node.pool_file("images")).expect("readable").count(), 0);
    assert_eq!(node.delete_image("debian").await.expect_err("none").code, Code::NotFound);
    assert_eq!(node.create_volume("x", Some("debian")).await.expect_err("none").code, Code::NotFound);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_image_of_the_catalogue_is_found_by_its_name_and_opened_for_a_drive() {
    let node = Node::with_pool().await;
    let disc = node.directory.path().join("disc.iso");
    let mut bytes = vec![0; 1 << 20];
    bytes[32_769..][..5].copy_from_slice(b"CD001");
    fs::write(&disc, &bytes).expect("written");
    let sum = run("sha512sum", &[&disc.display().to_string()]);
    let digits = sum.split(' ').next().expect("digits");
    let list = format!("{}  house-1.iso\n{digits}  house-2.iso\n", "0".repeat(128));
    let port = download::server(move |path| match path {
        "/SHA512SUMS" => download::ok(list.as_bytes()),
        "/house-2.iso" => download::ok(&bytes),
        other => panic!("nobody asks for {other}"),
    })
    .await;
    let refused = node.import_fds("house", None, Vec::new()).await.expect_err("nobody knows it");
    assert!(refused.code == Code::NotFound && refused.message.contains("the catalogue contains"), "{refused}");
    let at = format!("http://127.0.0.1:{port}");
    let entry =
        format!("[house]\nurl = \"{at}/house-*.iso\"\nchecksum = \"{at}/SHA512SUMS\"\ntemplate = {{ cpus = 2 }}\n");
    fs::create_dir_all(&node.storage.paths.config).expect("a directory");
    fs::write(node.storage.paths.config.join("images.toml"), entry).expect("written");
    let known = node.client().call::<api::ReadCatalogue>(Empty {}).await.expect("answered").images;
    assert!(known.iter().any(|image| image.name == name("house")), "{known:?}");
    let job = node.import_fds("house", None, Vec::new()).await.expect("started");
    let job = node.end_of(job).await;
    assert_eq!(job.state, JobState::Succeeded, "{job:?}");
    let spec = node.cluster.object(Kind::Image, "house").spec;
    assert_eq!((&spec["format"], &spec["template"]["cpus"]), (&"iso".into(), &2.into()));
    assert_eq!(spec["source"], format!("{at}/house-2.iso"), "the newest of them");
    let request = api::ImageRequest { name: name("house") };
    let (reply, fds) = node.client().call_fds::<api::OpenImage>(request, Vec::new()).await.expect("opened");
    assert_eq!((reply.layers[0].writable, fds.len()), (false, 1));
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_file_of_a_deleted_image_is_removed_as_soon_as_possible() {
    let node = Node::with_pool().await;
    let image = Uid::from_u128(7);
    let file = node.pool_file(&format!("images/{}.qcow2", image.simple()));
    let plan = node.directory.path().join("state/storage/removals").join(image.to_string());
    let job = node.import("debian", None).await.expect("started");
    assert_eq!(node.end_of(job).await.state, JobState::Succeeded);
    node.wait_statuses(Kind::Image, |statuses| statuses.contains_key("debian")).await;
    // Another node deletes the last copy that it knows.
    node.cluster.delete(Kind::Image, "debian");
    make_image(&file);
    // An interrupted deletion leaves this record if the worker was not running.
    fs::write(&plan, "default").expect("written");
    let count = |directory: PathBuf| fs::read_dir(directory).expect("readable").count();
    let left = || (count(node.pool_file("images")), count(node.directory.path().join("state/storage/removals")));
    let look = async || seen(left(), |left| *left == (0, 0));
    wait_for_async("the end of files and plans", LIMIT, look).await.expect("without a restart");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_failed_import_creates_no_object_and_no_file() {
    let node = Node::with_pool().await;
    let garbage = node.directory.path().join("garbage");
    fs::write(&garbage, "not an image").expect("written");
    let id = node.import_fds("bad", None, vec![File::open(&garbage).expect("there").into()]).await.expect("started");
    let job = node.end_of(id).await;
    assert_eq!(job.state, JobState::Failed);
    let message = job.error.expect("a reason").message;
    assert_eq!(
        message,
        "pool default: the file is no disk image that can be used: it is a text; choose the disk image itself"
    );
    for (url, fds) in [(Some("http://h/x"), 1), (None, 2), (Some("ftp://h/x"), 0)] {
        let fds = (0..fds).map(|_| File::open(&garbage).expect("there").into()).collect();
        let refused = node.import_fds("bad", url.map(str::to_owned), fds).await.expect_err("refused");
        assert_eq!(refused.code, Code::InvalidArgument, "{refused}");
    }
    assert_eq!(node.cluster.names(Kind::Image), Vec::<String>::new());
    assert_eq!(fs::read_dir(node.pool_file("images")).expect("readable").count(), 0);
    assert_eq!(fs::read_dir(node.pool_file("staging")).expect("readable").count(), 0);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_hung_worker_fails_its_pool_and_is_replaced() {
    let node = Node::with_pool().await;
    node.create_pool("other", None).await.expect("made");
    node.create_volume("a", None).await.expect("made");
    node.framework.hang(node.uid("default"));
    let client = node.client();
    let request = api::CreateVolumeRequest {
        pool: name("other"),
        volume: name("b"),
        size_bytes: Some(ByteSize::mib(1)),
        image: None,
        snapshot: None,
        format: None,
        system: None,
        has_files: false,
        reserve: false,
    };
    let volume = api::OpenVolumeRequest {
        pool: name("default"),
        volume: name("a"),
        is_incoming: false,
        created_for: None,
        owner: None,
    };
    let hung = client.clone().deadline(std::time::Duration::from_secs(1));
    let (hung, other) =
        tokio::join!(hung.call_fds::<api::OpenVolume>(volume, Vec::new()), client.call::<api::CreateVolume>(request));
    other.expect("the other pool goes on");
    assert_eq!(hung.expect_err("hangs").code, Code::DeadlineExceeded);
    // The caller gave up before the daemon's own deadline. This alone requests a scan of the pool.
    let reason = node.pool_state("default", "failed").await;
    assert!(reason.starts_with("its worker did not answer within 5 s"), "{reason}");
    assert_eq!(node.statuses(Kind::Pool)["other"]["state"], "ready");
    node.pool_state("default", "ready").await;
    assert_eq!(node.framework.spawned(node.uid("default")), 2);
    assert_eq!(node.framework.spawned(node.uid("other")), 1);
    assert_eq!(node.create_volume("a", None).await.expect("found again").size_bytes, ByteSize::mib(8));
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn an_interrupted_download_is_resumed() {
    let mut node = Node::with_pool().await;
    let body = fs::read(node.source()).expect("there");
    let asked = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&asked);
    let (hold, held) = std::sync::mpsc::channel::<()>();
    let held = acp_base::Mutex::new(held);
    let port = download::server(move |_path| {
        if count.fetch_add(1, Ordering::SeqCst) == 0 {
            // The first request is not answered before the restart of the daemon.
            assert!(held.lock().recv().is_err(), "the other end is dropped");
        }
        download::ok(&body)
    })
    .await;
    let id = node.import("far", Some(format!("http://127.0.0.1:{port}/image"))).await.expect("started");
    let look = async || seen(asked.load(Ordering::SeqCst), |count| *count > 0);
    wait_for_async("the request", LIMIT, look).await.expect("the image is asked for");
    node.restart().await;
    drop(hold);
    let job = node.end_of(id).await;
    assert_eq!(job.state, JobState::Succeeded, "{job:?}");
    assert!(node.cluster.find(Kind::Image, "far").is_some());
    assert_eq!(fs::read_dir(node.pool_file("staging")).expect("readable").count(), 0);
    assert_eq!(fs::read_dir(node.pool_file("images")).expect("readable").count(), 1);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_restarted_daemon_finds_everything_again() {
    let mut node = Node::with_pool().await;
    node.create_volume("a", None).await.expect("made");
    node.wait_statuses(Kind::Volume, |statuses| statuses.contains_key("default/a")).await;
    node.restart().await;
    assert_eq!(node.create_volume("a", None).await.expect("found").size_bytes, ByteSize::mib(8));
    node.pool_state("default", "ready").await;
    assert_eq!(node.framework.spawned(node.uid("default")), 1, "the worker went on");
    assert_eq!(node.statuses(Kind::Volume).len(), 1);
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn a_removed_pool_is_forgotten() {
    let node = Node::with_pool().await;
    node.cluster.declare(Kind::Node, "elsewhere", serde_json::json!({}));
    let spec = serde_json::json!({ "nodes": ["elsewhere"] });
    node.cluster.declare(Kind::Pool, "far", spec);
    node.create_volume("a", None).await.expect("made");
    let far = api::OpenVolumeRequest {
        pool: name("far"),
        volume: name("a"),
        is_incoming: false,
        created_for: None,
        owner: None,
    };
    let failure = node.client().call_fds::<api::OpenVolume>(far, Vec::new()).await.expect_err("another node's");
    assert_eq!(failure.message, "there is no pool far on node test; to create it: acpctl pool create far");
    node.cluster.delete(Kind::Pool, "default");
    node.wait_statuses(Kind::Pool, Statuses::is_empty).await;
    node.wait_statuses(Kind::Volume, Statuses::is_empty).await;
    assert_eq!(node.create_volume("a", None).await.expect_err("no pool").code, Code::NotFound);
}
