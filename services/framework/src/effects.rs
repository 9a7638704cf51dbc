//! Executes the actions of the state machines as tasks: starting and watching processes, and cleaning up after them.

use std::{os::fd::AsFd as _, path::PathBuf, sync::Arc, time::Duration};

use acp_base::sentence;
use acp_io_daemon::every;
use acp_io_failpoint::point;
use acp_io_linux::cgroup::{Group, Limits};
use acp_io_supervised_process::{
    Notification, NotifySocket, Process, SpawnError, SpawnedUnit,
    record::{ExitRecord, StartRecord},
    spawn, wait_for_end, wait_for_record,
};
use acp_wire_model::unit::UnitExit;
use tokio::{sync::mpsc, time::Instant};

use crate::{catalog::UnitName, error::StartError, prepare::PreparedProcess};

/// Time limit for killed processes to end. The kernel needs 1 or 2 s to free the memory of a large guest.
const LEFTOVERS_LIMIT: Duration = Duration::from_secs(20);

/// Interval at which the remaining processes of a group are killed until it is empty. Each check reads a few files.
const LEFTOVERS_POLL: Duration = Duration::from_millis(5);

/// Time limit for a shim to end after its unit. It waits half a second for output.
const SHIM_LIMIT: Duration = Duration::from_secs(2);

/// Change of a process. `generation` identifies the process among those of its unit.
#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) unit: UnitName,
    pub(crate) generation: u64,
    pub(crate) what: EventKind,
}

#[derive(Debug)]
pub(crate) enum EventKind {
    /// The process runs. If it has ended meanwhile, the next event reports this.
    Spawned(Option<Arc<Process>>),
    /// The process could not be started, for this reason.
    SpawnFailed(String),
    /// The shim has ended, but the process continues.
    ShimLost,
    /// The process and all others of the unit have ended.
    Ended {
        exit: UnitExit,
        /// PID of the process, if its shim has recorded it.
        pid: Option<u32>,
    },
}

/// Data of a task for the process that it handles.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) unit: UnitName,
    pub(crate) generation: u64,
    pub(crate) group: Group,
    pub(crate) records: PathBuf,
    pub(crate) events: mpsc::Sender<Event>,
}

impl Job {
    async fn send_event(&self, what: EventKind) {
        let event = Event { unit: self.unit.clone(), generation: self.generation, what };
        if self.events.send(event).await.is_err() {
            tracing::debug!(unit = %self.unit, "dropped an event because the framework is stopping");
        }
    }

    /// Starts the process and watches it until it ends.
    pub(crate) async fn start(
        self,
        shim: PathBuf,
        environment: Vec<(String, String)>,
        limits: Limits,
        prepared: PreparedProcess,
    ) {
        match self.try_start(&shim, &environment, &limits, &prepared).await {
            Ok(SpawnedUnit { main, shim }) => {
                drop(prepared);
                let main = Arc::new(main);
                self.send_event(EventKind::Spawned(Some(Arc::clone(&main)))).await;
                self.watch(main, Some(shim)).await;
            }
            Err(StartError::Spawn(SpawnError::Ended(ended))) => {
                self.send_event(EventKind::Spawned(None)).await;
                self.finish(ended).await;
            }
            Err(error) => {
                self.clear().await;
                self.send_event(EventKind::SpawnFailed(sentence(&error))).await;
            }
        }
    }

    async fn try_start(
        &self,
        shim: &std::path::Path,
        environment: &[(String, String)],
        limits: &Limits,
        prepared: &PreparedProcess,
    ) -> Result<SpawnedUnit, StartError> {
        // These are the remains of an earlier process that ended while no framework was running.
        let left = self.clear().await;
        if left > 0 {
            return Err(StartError::Leftovers(left));
        }
        self.group.create()?;
        self.group.limit(limits)?;
        point("framework.start.group-made")?;
        let descriptors: Vec<_> = prepared.descriptors.iter().map(|fd| fd.as_fd()).collect();
        Ok(spawn(shim, environment, &prepared.launch, &descriptors).await?)
    }

    /// Watches a running process until it ends.
    pub(crate) async fn watch(self, main: Arc<Process>, shim: Option<Process>) {
        if let Some(shim) = &shim {
            tokio::select! {
                biased;
                () = main.ended() => {}
                () = shim.ended() => {
                    shim.reap();
                    // Both may have ended at the same time.
                    if !main.has_ended() {
                        self.send_event(EventKind::ShimLost).await;
                    }
                }
            }
        }
        let ended = wait_for_end(&main, shim.as_ref(), &self.records).await;
        self.finish(ended).await;
        if let Some(shim) = shim
            && tokio::time::timeout(SHIM_LIMIT, shim.ended()).await.is_ok()
        {
            shim.reap();
        }
    }

    /// Determines how a process ended that no framework was watching, and cleans up. `None` means that it left no
    /// record.
    pub(crate) async fn conclude(self, started: Option<StartRecord>, shim: Option<Process>) {
        let ended = match &started {
            Some(started) => wait_for_record(started.pid, started.start, shim.as_ref(), &self.records).await,
            None => None,
        };
        self.finish(ended).await;
    }

    /// Cleans up after a process that has ended, then reports how it ended.
    async fn finish(&self, ended: Option<ExitRecord>) {
        let killed_for_memory = self.group.oom_kills() > 0;
        self.clear().await;
        let pid = ended.map(|ended| ended.pid);
        let exit = match ended {
            Some(ExitRecord { status, signal, .. }) => {
                // The kernel uses SIGKILL when it kills a process because of missing memory.
                UnitExit { status, signal, out_of_memory: killed_for_memory && signal == Some(9), lost: false }
            }
            None => UnitExit { status: None, signal: None, out_of_memory: killed_for_memory, lost: true },
        };
        self.send_event(EventKind::Ended { exit, pid }).await;
    }

    /// Kills all processes in the group and removes it. Returns the number of processes that do not end.
    async fn clear(&self) -> usize {
        let deadline = Instant::now() + LEFTOVERS_LIMIT;
        loop {
            let left = self.group.processes().len();
            if left == 0 {
                break;
            }
            if Instant::now() >= deadline {
                tracing::error!(unit = %self.unit, left, "killed processes have not ended");
                return left;
            }
            self.group.kill();
            tokio::time::sleep(LEFTOVERS_POLL).await;
        }
        // Each process gets a new group, so that the counters refer to it only. The old group stays busy for a moment.
        while let Err(error) = self.remove_group() {
            if Instant::now() >= deadline {
                tracing::warn!(unit = %self.unit, error = sentence(&error), "cannot remove a control group");
                break;
            }
            tokio::time::sleep(LEFTOVERS_POLL).await;
        }
        0
    }

    fn remove_group(&self) -> Result<(), StartError> {
        self.group.remove()?;
        Ok(point("framework.stop.group-removed")?)
    }
}

/// Interval at which the existence of the socket is checked. It is much shorter than every watchdog timeout.
const REACHABLE_INTERVAL: Duration = Duration::from_secs(1);

/// Forwards the notifications of units until the receiver is dropped. If the socket was deleted, it is created again.
/// Otherwise all units would count as silent and be killed.
pub(crate) async fn listen(mut socket: NotifySocket, path: PathBuf, said: mpsc::Sender<Notification>) {
    let mut look = every(REACHABLE_INTERVAL);
    loop {
        let received = tokio::select! {
            received = socket.receive() => received,
            () = said.closed() => return,
            _instant = look.tick() => {
                if !path.exists() {
                    tracing::warn!(path = %path.display(), "the notification socket of the units was deleted; creating it again");
                    match NotifySocket::bind(&path) {
                        Ok(anew) => socket = anew,
                        Err(error) => tracing::error!(%error, "cannot create the notification socket of the units; retrying"),
                    }
                }
                continue;
            }
        };
        match received {
            Ok(notification) => {
                if said.send(notification).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                tracing::error!(%error, "cannot read the notifications of units");
                return;
            }
        }
    }
}
