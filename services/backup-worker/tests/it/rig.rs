//! A worker with its repository and a disk in a temporary directory.

use std::{
    fs::{self, File},
    io::Write as _,
    os::{
        fd::OwnedFd,
        unix::{fs::FileExt as _, net::UnixStream, process::ExitStatusExt as _},
    },
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
    time::Duration,
};

use acp_base::{Code, Failure, Uid};
use acp_dev_wait::{wait_for, wait_for_async};
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::backup::{BackedUpState, worker as api};
use acp_wire_model::volume::Extent;
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sched::{CloneFlags, unshare},
};
use tempfile::TempDir;

/// Time limit for all waits.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

/// Size of a chunk in the repository.
pub(crate) const CHUNK: u64 = 4 << 20;

/// Size of the disk: its last chunk is not complete.
pub(crate) const DISK: u64 = 10 * CHUNK + 512;

const KEY: &str = "the key of a test";

/// Library that changes the clock of a process.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";

/// Mounts a file system in this thread's own mount namespace, which the worker inherits.
pub(crate) fn mount_in_memory(directory: &Path, options: &str) -> Result<(), nix::Error> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    fs::create_dir_all(directory).expect("created");
    mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some(options))
}

/// A worker, its repository, and a disk.
pub(crate) struct Rig {
    pub(crate) directory: TempDir,
    pub(crate) repository: PathBuf,
    /// Location and login, if the worker reaches the repository through a server.
    pub(crate) server: Option<(String, String)>,
    worker: Option<Child>,
    nbd: Vec<Child>,
    /// Number of the last restore point.
    pub(crate) taken: u32,
    /// Id of the cluster.
    cluster: u128,
    /// Difference of its clock, for libfaketime.
    clock: &'static str,
    /// Whether the directory is a file system of its own.
    is_mounted: bool,
}

impl Drop for Rig {
    fn drop(&mut self) {
        for child in self.worker.iter_mut().chain(&mut self.nbd) {
            drop(child.kill());
            child.wait().expect("its own child");
        }
        if self.is_mounted {
            umount2(self.directory.path(), MntFlags::MNT_DETACH).expect("its own mount");
        }
    }
}

impl Rig {
    /// Starts a worker without opening the repository.
    pub(crate) fn closed() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        // Pruning depends on the free space, so the host's file system is only used if nothing can be mounted.
        let is_mounted = mount_in_memory(directory.path(), "size=2g,mode=700").is_ok();
        let repository = directory.path().join("repository");
        let mut rig = Self::at(directory, repository, 1, "+0d");
        rig.is_mounted = is_mounted;
        rig
    }

    /// Starts a worker of another cluster that shares the repository. Its node has the same name, and another time.
    pub(crate) async fn beside(&self, clock: &'static str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let rig = Self::at(directory, self.repository.clone(), 2, clock);
        rig.open().await.expect("opened");
        rig
    }

    fn at(directory: TempDir, repository: PathBuf, cluster: u128, clock: &'static str) -> Self {
        for made in ["backup-worker", "failpoints"] {
            fs::create_dir(directory.path().join(made)).expect("created");
        }
        let disk = File::create(directory.path().join("disk")).expect("a disk");
        disk.set_len(DISK).expect("long");
        let mut rig = Self {
            directory,
            repository,
            server: None,
            worker: None,
            nbd: Vec::new(),
            taken: 0,
            cluster,
            clock,
            is_mounted: false,
        };
        rig.start();
        rig
    }

    /// Starts a worker with a new repository.
    pub(crate) async fn new() -> Self {
        let rig = Self::closed();
        assert!(rig.open().await.expect("created").is_new);
        rig
    }

    /// Starts the worker again after it has ended.
    pub(crate) fn start(&mut self) {
        let at = |name: &str| self.directory.path().join(name);
        let mut command = Command::new(env!("CARGO_BIN_EXE_acp-backup-worker"));
        command.env("ACP_RUN_DIR", at("")).env("ACP_STATE_DIR", at("state")).env("ACP_CONFIG_DIR", at("etc"));
        if self.clock != "+0d" {
            command.env("LD_PRELOAD", FAKETIME).env("FAKETIME", self.clock).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        command.env("ACP_NODE", "n1").env("ACP_INSTANCE", "nas").env("ACP_LOG", "warn");
        command.env("ACP_IDENTITIES", format!("backup={}", rustix::process::getuid().as_raw()));
        self.worker = Some(command.spawn().expect("the worker starts"));
    }

    /// Ends the worker.
    pub(crate) fn stop(&mut self) {
        let mut worker = self.worker.take().expect("it runs");
        worker.kill().expect("killed");
        worker.wait().expect("its own child");
    }

    /// Continues a worker that a failpoint has stopped.
    pub(crate) fn resume(&self) {
        rustix::process::kill_process(self.worker_id(), rustix::process::Signal::CONT).expect("continued");
    }

    fn worker_id(&self) -> rustix::process::Pid {
        let id = i32::try_from(self.worker.as_ref().expect("it runs").id()).expect("a process id");
        rustix::process::Pid::from_raw(id).expect("a process id")
    }

    /// Backs up the disk. While a failpoint stops the worker, performs other work.
    pub(crate) async fn back_up_while(
        &mut self,
        failpoint: &str,
        changes: &[Extent],
        work: impl AsyncFnOnce(),
    ) -> Result<api::StoredBackup, Failure> {
        self.arm(failpoint, "stop");
        let fired = self.directory.path().join("failpoints").join(format!("{failpoint}.fired"));
        let worker = self.worker_id();
        let meanwhile = async {
            let has_fired = async || if fired.exists() { Ok(()) } else { Err("it runs") };
            wait_for_async("the worker to stop", LIMIT, has_fired).await.expect("it stops");
            work().await;
            rustix::process::kill_process(worker, rustix::process::Signal::CONT).expect("continued");
        };
        tokio::join!(self.back_up(None, changes), meanwhile).0
    }

    /// Starts a backup, and disconnects when the failpoint has stopped the worker.
    pub(crate) async fn stop_at(&mut self, failpoint: &str, changes: &[Extent]) {
        self.arm(failpoint, "stop");
        let fired = self.directory.path().join("failpoints").join(format!("{failpoint}.fired"));
        // The failpoint is recorded before the worker stops. Until then, the worker would notice the disconnection.
        let status = format!("/proc/{}/status", self.worker_id().as_raw_nonzero());
        let has_stopped = || fs::read_to_string(&status).is_ok_and(|status| status.contains("T (stopped)"));
        let look = async || if fired.exists() && has_stopped() { Ok(()) } else { Err("it runs") };
        let stopped = wait_for_async("the worker to stop", LIMIT, look);
        tokio::select! {
            done = self.back_up(None, changes) => panic!("the worker did not stop: {done:?}"),
            stopped = stopped => stopped.expect("it stops"),
        }
    }

    pub(crate) fn client(&self) -> ServiceClient {
        Client::new(self.directory.path()).instance("backup-worker", "nas").deadline(LIMIT)
    }

    pub(crate) async fn open(&self) -> Result<api::OpenReply, Failure> {
        self.open_as(KEY, true).await
    }

    pub(crate) async fn open_as(&self, key: &str, create: bool) -> Result<api::OpenReply, Failure> {
        let mut request = serde_json::json!({
            "location": self.repository, "key": key, "node": "n1", "cluster": Uid::from_u128(self.cluster), "create": create
        });
        if let Some((location, login)) = self.server.clone() {
            (request["location"], request["login"]) = (location.into(), login.into());
        }
        self.client().call::<api::Open>(serde_json::from_value(request).expect("a request")).await
    }

    /// Waits for the end of the worker.
    pub(crate) fn exit(&mut self) -> ExitStatus {
        let mut worker = self.worker.take().expect("it runs");
        wait_for("the end of the worker", LIMIT, || worker.try_wait().ok().flatten().ok_or("it runs")).expect("it ends")
    }

    /// Waits until a failpoint has killed the worker, and starts another one.
    pub(crate) async fn recover(&mut self) {
        let status = self.exit();
        assert_eq!(status.signal(), Some(9), "{status}");
        self.start();
        self.open().await.expect("opened again");
    }

    pub(crate) fn arm(&self, failpoint: &str, action: &str) {
        fs::write(self.directory.path().join("failpoints").join(failpoint), action).expect("armed");
    }

    pub(crate) fn has_fired(&self, failpoint: &str) -> bool {
        self.directory.path().join("failpoints").join(format!("{failpoint}.fired")).exists()
    }

    pub(crate) fn disk(&self) -> PathBuf {
        self.directory.path().join("disk")
    }

    /// Writes random data to the disk, and returns the change.
    pub(crate) fn write(&self, offset: u64, bytes: u64) -> Extent {
        let mut data = vec![0; usize::try_from(bytes).expect("small")];
        getrandom::fill(&mut data).expect("random data");
        let disk = File::options().write(true).open(self.disk()).expect("the disk");
        disk.write_all_at(&data, offset).expect("written");
        Extent { offset, bytes, is_zero: false }
    }

    /// Serves a disk with `qemu-nbd`, and connects to it.
    pub(crate) fn serve(&mut self, options: &[&str]) -> OwnedFd {
        let socket = self.directory.path().join(format!("nbd-{}", self.nbd.len()));
        let mut command = Command::new("qemu-nbd");
        command.args(["--read-only", "--socket"]).arg(&socket).args(options);
        self.nbd.push(command.spawn().expect("qemu-nbd"));
        let connection = wait_for("qemu-nbd to listen", LIMIT, || UnixStream::connect(&socket)).expect("it listens");
        acp_io_nbd::request_default_disk(&connection).expect("requested");
        connection.into()
    }

    /// Backs up the disk with these changes since the parent.
    pub(crate) async fn back_up(
        &mut self,
        parent: Option<&api::StoredBackup>,
        changes: &[Extent],
    ) -> Result<api::StoredBackup, Failure> {
        let disk = self.disk();
        let socket = self.serve(&["--format", "raw", disk.to_str().expect("a path")]);
        self.back_up_from(socket, parent, changes).await
    }

    /// Backs up the disk of an NBD server.
    pub(crate) async fn back_up_from(
        &mut self,
        socket: OwnedFd,
        parent: Option<&api::StoredBackup>,
        changes: &[Extent],
    ) -> Result<api::StoredBackup, Failure> {
        self.back_up_disks(vec![("root", socket)], parent, changes).await
    }

    /// Backs up several disks with the same changes, given by name and connection.
    pub(crate) async fn back_up_disks(
        &mut self,
        served: Vec<(&str, OwnedFd)>,
        parent: Option<&api::StoredBackup>,
        changes: &[Extent],
    ) -> Result<api::StoredBackup, Failure> {
        self.taken += 1;
        let (mut disks, mut fds) = (Vec::new(), Vec::new());
        for (name, socket) in served {
            let mut list = tempfile::tempfile().expect("a file");
            list.write_all(&serde_json::to_vec(changes).expect("JSON")).expect("written");
            let (name, parent) = (name.parse().expect("a name"), parent.map(|parent| parent.id.clone()));
            disks.push(api::BackupDisk { name, parent });
            fds.extend([socket, list.into()]);
        }
        let state = BackedUpState {
            kind: Default::default(),
            generation: 0,
            was_running: false,
            omitted_disks: Vec::new(),
            is_before_restore: false,
            stack_snapshot: None,
            images: Vec::new(),
            identity: None,
            cluster: Uid::from_u128(self.cluster),
            system: Uid::from_u128(2),
            system_name: "web".parse().expect("a name"),
            restore_point: Uid::from_u128(self.taken.into()),
            sequence: self.taken.into(),
            taken_ms: 1_766_448_000_000 + u64::from(self.taken) * 1_000,
            until_ms: None,
            schedule: None,
        };
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(b"{}").expect("written");
        let request =
            api::BackupRequest { parent: None, state, disks, files: vec!["system.json".parse().expect("a name")] };
        fds.push(file.into());
        let mut replies = self.client().stream_fds::<api::Backup>(request, fds).await?;
        while let Some(reply) = replies.next().await {
            let reply = reply?;
            if let Some(error) = reply.error {
                return Err(error.to_failure());
            }
            if let Some(done) = reply.done {
                return Ok(done);
            }
        }
        Err(Failure::new(Code::Unavailable, "there was no result"))
    }

    /// Lists the complete backups.
    pub(crate) async fn list(&self) -> Vec<api::StoredBackup> {
        let mut replies = self.client().stream::<api::List>(api::ListRequest::default()).await.expect("listed");
        let mut all = Vec::new();
        while let Some(reply) = replies.next().await {
            all.extend(reply.expect("a page").backups);
        }
        all
    }

    /// Prepares a call of restic for the repository.
    pub(crate) fn restic_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("restic");
        command.env("RESTIC_PASSWORD", KEY).args(["--no-cache", "-r"]).arg(&self.repository).args(arguments);
        command
    }

    /// Runs restic on the repository. Returns whether it was successful, and its output.
    pub(crate) fn restic(&self, arguments: &[&str]) -> (bool, String) {
        let output = self.restic_command(arguments).output().expect("restic; to install it: apt install restic");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    /// Checks with restic that all data can be read.
    pub(crate) fn check_with_restic(&self) {
        let (is_good, text) = self.restic(&["check", "--read-data"]);
        assert!(is_good, "{text}");
    }

    /// Restores a backup with restic and `dd` only, and compares it with the disk.
    pub(crate) fn compare_with_restic(&self, backup: &api::StoredBackup) {
        let out = tempfile::tempdir().expect("a temporary directory");
        let target = out.path().to_str().expect("a path");
        let (is_good, text) = self.restic(&["restore", &backup.id, "--path", "/web", "--target", target]);
        assert!(is_good, "{text}");
        let manual = fs::read_to_string(out.path().join("web/HOW-TO-RESTORE.txt")).expect("the manual");
        let commands = manual.lines().skip_while(|line| !line.starts_with("truncate")).collect::<Vec<_>>().join("\n");
        let script = commands.replace("out/web", "web");
        let done =
            Command::new("bash").args(["-ec", &format!("{script} 2>/dev/null")]).current_dir(out.path()).status();
        assert!(done.expect("bash").success(), "{script}");
        let restored = fs::read(out.path().join("root.raw")).expect("restored");
        assert!(restored == fs::read(self.disk()).expect("the disk"), "the restored disk differs");
    }
}
