//! A worker with its pool in a temporary directory.

use std::{
    fs::File,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use acp_base::{ByteSize, Failure, Uid};
use acp_dev_fakes::ClusterStandIn;
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::Context;
use acp_io_rpc::ServiceClient;
use acp_storage::worker::{self, Pool, WorkerConfig};
use acp_wire_api::{storage::Layer, worker as api};
use acp_wire_model::{Kind, image::DiskFormat};
use tempfile::TempDir;

/// Time limit for all waits.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

/// A running worker, with its pool in a temporary directory.
pub(crate) struct Rig {
    directory: TempDir,
    pub(crate) context: Context,
    pub(crate) pool: Pool,
}

impl Rig {
    pub(crate) fn start() -> Self {
        Self::with(WorkerConfig::default(), ByteSize(0))
    }

    /// Starts a worker whose pool has this reserve.
    pub(crate) fn with(config: WorkerConfig, reserve_bytes: ByteSize) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let pool = Pool { reserve_bytes, ..Pool::for_test(directory.path().join("pool")) };
        Self::on(directory, config, pool)
    }

    /// Starts the worker of a node that shares this directory with others.
    pub(crate) fn sharing(path: &Path) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let pool = Pool { shared: true, ..Pool::for_test(path.to_owned()) };
        Self::on(directory, WorkerConfig::default(), pool)
    }

    fn on(directory: TempDir, config: WorkerConfig, pool: Pool) -> Self {
        let context = worker_context(directory.path(), "p");
        worker::serve(config, pool.clone(), &context).expect("serves");
        Self { directory, context, pool }
    }

    /// Starts a cluster service next to the worker.
    pub(crate) fn cluster(&self) -> ClusterStandIn {
        ClusterStandIn::start(self.directory.path(), "storage")
    }

    /// Restarts the worker.
    pub(crate) async fn restart(&mut self, pool: Pool) {
        self.context.drain.cancel();
        assert!(self.context.tasks.join(LIMIT).await, "the worker drains");
        self.context = worker_context(self.directory.path(), "p");
        self.pool = pool.clone();
        worker::serve(WorkerConfig::default(), pool, &self.context).expect("serves");
    }

    pub(crate) fn outside(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn file(&self, path: &str) -> PathBuf {
        self.pool.path.join(path)
    }

    pub(crate) fn client(&self) -> ServiceClient {
        self.context.client.instance("storage-worker", "p").deadline(LIMIT)
    }

    pub(crate) async fn scan(&self) -> Result<api::ScanReply, Failure> {
        self.client().call::<api::Scan>(api::ScanRequest::default()).await
    }

    pub(crate) async fn info(&self, file: &api::FileRef) -> Option<api::FileInfo> {
        self.scan().await.expect("scans").files.into_iter().find(|info| info.file == *file)
    }

    pub(crate) async fn create(&self, name: &str, size: Option<ByteSize>) -> Result<api::FileInfo, Failure> {
        self.create_as(name, DiskFormat::Qcow2, size, None).await
    }

    pub(crate) async fn create_as(
        &self,
        name: &str,
        format: DiskFormat,
        size_bytes: Option<ByteSize>,
        backing: Option<api::FileRef>,
    ) -> Result<api::FileInfo, Failure> {
        let request = api::CreateRequest {
            name: name.into(),
            format,
            size_bytes,
            backing,
            owner: None,
            has_files: false,
            reserve: false,
            is_restoring: false,
        };
        self.client().call::<api::Create>(request).await
    }

    pub(crate) async fn expand(&self, name: &str, size_bytes: ByteSize) -> Result<api::FileInfo, Failure> {
        self.client().call::<api::Expand>(api::ExpandRequest { name: name.into(), size_bytes, is_running: false }).await
    }

    pub(crate) async fn remove(&self, file: api::FileRef) -> Result<(), Failure> {
        self.client().call::<api::Remove>(api::FileRequest { file }).await.map(drop)
    }

    pub(crate) async fn open(&self, name: &str) -> Result<(Vec<Layer>, Vec<OwnedFd>), Failure> {
        let request = api::OpenRequest {
            file: volume(name),
            is_incoming: false,
            is_shared: false,
            created_for: None,
            owner: None,
        };
        let (reply, fds) = self.client().call_fds::<api::Open>(request, Vec::new()).await?;
        Ok((reply.layers, fds))
    }

    pub(crate) async fn copy(&self, source: &str, target: &str) -> Result<api::FileInfo, Failure> {
        let request = api::CopyRequest { source: volume(source), target: target.into() };
        let mut replies = self.client().stream::<api::Copy>(request).await?;
        let mut last = None;
        while let Some(reply) = replies.next().await {
            last = reply?.done;
        }
        Ok(last.expect("the last reply has the file"))
    }

    /// Imports an image with this number as its uid.
    pub(crate) async fn import(&self, number: u128, source: Source<'_>) -> Result<api::ImportReply, Failure> {
        self.import_checked(number, source, None).await
    }

    pub(crate) async fn import_checked(
        &self,
        number: u128,
        source: Source<'_>,
        checksum: Option<String>,
    ) -> Result<api::ImportReply, Failure> {
        let (url, layer, fds) = match source {
            Source::File(path) => (None, None, vec![File::open(path).expect("the source").into()]),
            Source::Url(url) => (Some(url), None, Vec::new()),
            Source::Layer(layer) => (None, Some(volume(layer)), Vec::new()),
        };
        self.import_as(api::ImportRequest { checksum, layer, ..import_request(number, url) }, fds).await
    }

    pub(crate) async fn import_as(
        &self,
        request: api::ImportRequest,
        fds: Vec<OwnedFd>,
    ) -> Result<api::ImportReply, Failure> {
        let mut replies = self.client().stream_fds::<api::Import>(request, fds).await?;
        let mut last = None;
        while let Some(reply) = replies.next().await {
            last = Some(reply?);
        }
        Ok(last.expect("a last reply"))
    }

    /// Waits until the names of all files in the pool satisfy the condition.
    pub(crate) async fn wait_files(&self, what: &str, is_wanted: impl Fn(&Vec<String>) -> bool) {
        wait_for_async(what, LIMIT, async || seen(self.files(), &is_wanted)).await.expect("the worker acts");
    }

    /// Lists the names of all files in the pool, without the marker file.
    pub(crate) fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        for directory in ["images", "staging", "volumes"] {
            for entry in std::fs::read_dir(self.file(directory)).expect("readable") {
                let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
                files.push(format!("{directory}/{name}"));
            }
        }
        files.sort();
        files
    }
}

/// Builds a request for an import that may also use servers inside the test.
pub(crate) fn import_request(number: u128, url: Option<String>) -> api::ImportRequest {
    api::ImportRequest {
        firmware: Vec::new(),
        registry: None,
        file: image(number),
        sparse_bytes: None,
        format: None,
        url,
        layer: None,
        allow_local: true,
        sha256: None,
        checksum: None,
        owner: None,
    }
}

/// Source of an image.
pub(crate) enum Source<'a> {
    File(&'a Path),
    Url(String),
    Layer(&'a str),
}

/// Creates the context of a worker whose socket is in `run`.
pub(crate) fn worker_context(run: &Path, pool: &str) -> Context {
    let mut context = Context::for_test("storage-worker", run, vec![api::interface()]);
    context.instance = Some(pool.to_owned());
    std::fs::create_dir_all(run.join("storage-worker")).expect("a directory for sockets");
    std::fs::create_dir_all(&context.paths.state).expect("a directory for what it notes");
    context
}

pub(crate) fn volume(name: &str) -> api::FileRef {
    api::FileRef { kind: Kind::Volume, name: name.into() }
}

pub(crate) fn image(number: u128) -> api::FileRef {
    api::FileRef { kind: Kind::Image, name: Uid::from_u128(number).to_string() }
}

/// Returns the path of an image's file, relative to the pool.
pub(crate) fn image_path(number: u128, ending: &str) -> String {
    format!("images/{}.{ending}", Uid::from_u128(number).simple())
}

/// Runs a tool and returns its output.
pub(crate) fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().expect(program);
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {arguments:?}: {text}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Creates a fully written qcow2 image of 4 MiB.
pub(crate) fn make_image(path: &Path) {
    let path = path.to_str().expect("a path in UTF-8");
    run("qemu-img", &["create", "-q", "-f", "qcow2", path, "4M"]);
    run("qemu-io", &["-f", "qcow2", "-c", "write -P 7 0 4M", path]);
}
