//! Live snapshots: makes a running guest write to new layers on top of its disks, all from the same moment on.
//!
//! The crate `acp-core-system` decides on the steps, and the hypervisor stores the snapshot.
//!
//! **Invariant**: whatever fails or crashes, the guest continues: its processors run, and its file systems accept
//! writes. For this, a note on disk records each operation before it begins, and a restarted vmm reads it.

use std::{
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acp_base::{Change, Code, Failure};
use acp_io_daemon::{Context, Tasks};
use acp_wire_api::vmm::{ApplyRequest, MachineState, SwitchDisksReply, SwitchDisksRequest};
use acp_wire_model::snapshot::Consistency;
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, MutexGuard, oneshot},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    agent::Agent,
    hardware,
    lease::{Lease, Qemu},
    service::Machine,
};

/// Interval of polling while the memory is written.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Time without progress after which writing the memory of a guest, or a flush of its disks, fails.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Number of passes over memory that the guest has changed meanwhile. Then the guest is paused for the rest, so the
/// file is at most this many times as large as its memory.
const PASSES_MAX: u64 = 4;

/// Status message if nothing can set the guest's clock after a pause.
const BEHIND: &str = "its clock is behind by as long as it was paused: set it in the guest, or install qemu-guest-agent there, which does so";

/// Run states of QEMU for a guest that is paused because its memory was written.
const STANDING: [&str; 2] = ["postmigrate", "paused"];

/// Handles of everything that a snapshot needs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DiskSwitcher {
    machine: Machine,
    lease: Lease,
    agent: Agent,
    tasks: Tasks,
    /// Cancels the operations at shutdown. The next start of the vmm cleans up.
    drain: CancellationToken,
    /// Held while memory is written, so that nothing else pauses or resumes the guest.
    standing: Arc<Mutex<()>>,
    memory: OperationMarker,
    files: OperationMarker,
}

impl DiskSwitcher {
    pub(crate) fn new(context: &Context, instance: &str, machine: &Machine, lease: &Lease, agent: &Agent) -> Self {
        let note = |name: &str| OperationMarker::new(&context.paths.state.join(name), &context.paths.run, instance);
        Self {
            machine: machine.clone().waiting(STALL_MAX),
            lease: lease.clone(),
            agent: agent.clone(),
            tasks: context.tasks.clone(),
            drain: context.drain.clone(),
            standing: Arc::default(),
            memory: note("memory-begun"),
            files: note("files-begun"),
        }
    }

    /// Asks the guest agent to set the clock, in the background. If there is no agent, the machine's status says so.
    pub(crate) async fn set_clock(&self) {
        match self.agent.listens().await {
            Ok(()) => self.machine.set_clock_reason(""),
            // A container uses the clock of its node.
            Err(failure) if failure.code == Code::Unimplemented => return,
            Err(_no_agent) => return self.machine.set_clock_reason(BEHIND),
        }
        let (machine, agent) = (self.machine.clone(), self.agent.clone());
        self.tasks.spawn("clock", async move {
            match agent.set_clock().await {
                Ok(()) => info!("set the guest's clock"),
                Err(failure) => {
                    warn!(%failure, "cannot set the guest's clock");
                    machine.set_clock_reason(BEHIND);
                }
            }
        });
    }

    /// Waits until no memory is being written.
    pub(crate) async fn idle(&self) -> MutexGuard<'_, ()> {
        self.standing.lock().await
    }

    /// Resumes a guest that was paused, or whose file systems were frozen, when an earlier vmm process ended.
    pub(crate) async fn recover(self) {
        if self.memory.was_begun() {
            let _standing = self.standing.lock().await;
            warn!("resuming the guest: an earlier vmm process ended while it wrote the guest's memory");
            self.resume_guest().await;
        }
        if self.files.was_begun() {
            warn!("thawing the guest's file systems: an earlier vmm process ended while they were frozen");
            self.agent.thaw().await;
        }
        self.memory.end();
        self.files.end();
    }

    /// Takes a snapshot. The operation completes even if the caller disconnects.
    pub(crate) async fn switch(
        self,
        request: SwitchDisksRequest,
        fds: Vec<OwnedFd>,
    ) -> Result<SwitchDisksReply, Failure> {
        let (reply, answer) = oneshot::channel();
        let (tasks, drain) = (self.tasks.clone(), self.drain.clone());
        let work = async move {
            match request.memory.is_empty() {
                true => self.with_files(request, fds, reply).await,
                false => self.with_memory(request, fds, reply).await,
            }
        };
        tasks.spawn("switch of disks", async move {
            tokio::select! {
                () = drain.cancelled() => {}
                () = work => {}
            }
        });
        let ended = |_dropped| Failure::unavailable("the vmm is stopping").changed(Change::Unknown);
        answer.await.map_err(ended)?.map(|consistency| SwitchDisksReply { consistency })
    }

    /// Pauses a guest, and writes the files of a container to its disks. It continues when `released` is cancelled, unless
    /// it was paused before.
    pub(crate) async fn quiesce(self, released: CancellationToken) -> Result<(), Failure> {
        let (reply, answer) = oneshot::channel();
        let (tasks, drain) = (self.tasks.clone(), self.drain.clone());
        tasks.spawn("pause of a guest", async move {
            tokio::select! {
                () = drain.cancelled() => {}
                () = self.hold_still(released, reply) => {}
            }
        });
        answer.await.map_err(|_dropped| Failure::unavailable("the vmm is stopping"))?
    }

    async fn hold_still(&self, released: CancellationToken, reply: oneshot::Sender<Result<(), Failure>>) {
        let _standing = self.standing.lock().await;
        let runs = self.machine.watch().borrow().state == MachineState::Running;
        let paused = async {
            if runs {
                self.memory.begin()?;
                // Most of the data is written while the container still runs.
                self.sync().await?;
                self.machine.execute("stop").await?;
            }
            self.sync().await
        };
        // The caller may have disconnected.
        drop(reply.send(paused.await));
        released.cancelled().await;
        if runs {
            self.resume_guest().await;
            self.memory.end();
        }
    }

    /// Writes the files of a container to its disks. QEMU lacks the command: it flushes its disks when it stops.
    async fn sync(&self) -> Result<(), Failure> {
        match self.machine.execute("sync").await.map_err(Failure::from) {
            Err(failure) if failure.code == Code::Unimplemented => Ok(()),
            synced => synced,
        }
    }

    /// Switches the disks. The guest agent freezes the file systems meanwhile, if there is an agent and it answers in
    /// time.
    async fn with_files(&self, request: SwitchDisksRequest, fds: Vec<OwnedFd>, reply: Reply) {
        if let Err(failure) = self.files.begin() {
            return drop(reply.send(Err(failure)));
        }
        // The agent of a paused guest does not answer.
        let runs = self.machine.watch().borrow().state == MachineState::Running;
        let is_still = runs && self.agent.freeze().await;
        let switched = hardware::apply(self.machine.clone(), ApplyRequest { steps: request.disks }, fds).await;
        let consistency = if is_still { Consistency::Files } else { Consistency::Crash };
        // Answer before the thaw: the caller does not need to wait for a slow agent. It may have disconnected.
        drop(reply.send(switched.map(|_done| consistency)));
        if runs {
            self.agent.thaw().await;
        }
        self.files.end();
    }

    async fn with_memory(&self, request: SwitchDisksRequest, mut fds: Vec<OwnedFd>, reply: Reply) {
        let _standing = self.standing.lock().await;
        if let Err(failure) = self.memory.begin() {
            return drop(reply.send(Err(failure)));
        }
        let own = request.memory.iter().filter(|step| step.takes_fd).count();
        let rest = fds.split_off(own.min(fds.len()));
        let apply = |steps, fds| hardware::apply(self.machine.clone(), ApplyRequest { steps }, fds);
        let closes = request.disks.iter().filter(|step| step.command.execute == "remove-fd").cloned().collect();
        let switched = async {
            apply(request.memory, fds).await?;
            self.wait_until_written().await?;
            apply(request.disks, rest).await
        };
        let switched = switched.await;
        self.resume_guest().await;
        // QEMU 7.2 closes no descriptor while its guest is paused.
        if switched.is_ok() {
            drop(apply(closes, Vec::new()).await);
        }
        self.memory.end();
        // The caller may have disconnected.
        drop(reply.send(switched.map(|_done| Consistency::Memory)));
    }

    async fn wait_until_written(&self) -> Result<(), Failure> {
        let (mut advanced, mut written, mut is_stopped) = (Instant::now(), None, false);
        loop {
            let migration = self.machine.run("query-migrate", Value::Null, None).await?;
            if std::mem::replace(&mut written, migration["ram"]["transferred"].as_u64()) != written {
                advanced = Instant::now();
            }
            let reason = migration["error-desc"].as_str().unwrap_or("QEMU does not say why");
            match migration["status"].as_str().unwrap_or_default() {
                "completed" => return Ok(()),
                "failed" | "cancelled" => {
                    return Err(Failure::unavailable(format!("its memory cannot be written: {reason}")));
                }
                _ if advanced.elapsed() >= STALL_MAX => {
                    let text = format!(
                        "its memory cannot be written: the pool has accepted nothing for {} s",
                        STALL_MAX.as_secs()
                    );
                    return Err(Failure::new(Code::DeadlineExceeded, text));
                }
                _ => {}
            }
            if !is_stopped && migration["ram"]["dirty-sync-count"].as_u64() > Some(PASSES_MAX) {
                info!("the guest changes its memory faster than it can be written: pausing the guest for the rest");
                self.machine.execute("stop").await?;
                is_stopped = true;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Resumes the guest as soon as its lease allows it. Gives up when QEMU has ended.
    async fn resume_guest(&self) {
        // QEMU refuses this if there is no migration.
        drop(self.machine.run("migrate_cancel", json!({}), None).await);
        loop {
            self.lease.until_run().await;
            match self.machine.ask().await {
                Ok(status) if status.run_state == "finish-migrate" || status.state == MachineState::Connecting => {}
                Ok(status) if STANDING.contains(&status.run_state.as_str()) => {
                    if let Err(error) = self.machine.execute("cont").await {
                        warn!(error = %Failure::from(error), "cannot resume the guest yet");
                    }
                }
                Ok(_runs_or_ended) => return,
                Err(failure) => info!(%failure, "cannot read the guest's state from QEMU"),
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

type Reply = oneshot::Sender<Result<Consistency, Failure>>;

/// Note on disk that an operation has begun with the current QEMU process and has not ended.
#[derive(Clone, Debug)]
struct OperationMarker {
    path: PathBuf,
    qemu: Arc<Qemu>,
    /// Number of operations in progress.
    begun: Arc<AtomicUsize>,
}

impl OperationMarker {
    fn new(path: &Path, run: &Path, instance: &str) -> Self {
        Self { path: path.to_owned(), qemu: Arc::new(Qemu::new(run, instance)), begun: Arc::default() }
    }

    /// Returns a text that identifies the QEMU process.
    fn text(&self) -> String {
        let started = self.qemu.started();
        started.map(|started| format!("{} {} {}\n", started.boot, started.pid, started.start)).unwrap_or_default()
    }

    fn begin(&self) -> Result<(), Failure> {
        self.begun.fetch_add(1, Ordering::Relaxed);
        fs::write(&self.path, self.text()).map_err(|error| {
            self.end();
            Failure::unavailable(format!("{} cannot be written: {error}", self.path.display()))
        })
    }

    fn was_begun(&self) -> bool {
        fs::read_to_string(&self.path).is_ok_and(|text| text == self.text())
    }

    /// Ends an operation. The last one deletes the note.
    fn end(&self) {
        let left = self.begun.try_update(Ordering::Relaxed, Ordering::Relaxed, |begun| begun.checked_sub(1));
        if left.is_ok_and(|before| before > 1) {
            return;
        }
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(path = %self.path.display(), %error, "cannot delete the note of a completed operation");
        }
    }
}
