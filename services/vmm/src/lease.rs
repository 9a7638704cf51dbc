//! Enforces the lease of the machine with a dead man's switch, a timer that pauses and then kills QEMU unless it is
//! extended.
//!
//! **Invariant**: from `pause_at` on the processors are stopped, and from `kill_at` on QEMU is gone, whatever happens
//! to other services. This holds after a restart of the vmm, which reads the deadlines from a file, and after a suspend
//! of the host, because the clock is CLOCK_BOOTTIME. If no vmm runs, the hypervisor, which has the same timer, removes
//! QEMU's unit.

mod qemu;
mod record;

use std::{io, path::Path, pin::pin, time::Duration};

use acp_base::{BootInstant, Change, Code, Failure};
use acp_core_lease::{DeadMan, DeadManAction, Deadlines, Timing};
use acp_io_daemon::boot_now;
use acp_io_linux::alarm::Alarm;
use acp_wire_api::vmm::{ExtendLeaseRequest, MachineState, MachineStatus};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tracing::{error, info, warn};

pub(crate) use self::qemu::Qemu;
use self::record::DeadlineFile;
use crate::{
    degradations::{Degradations, Part},
    service::Machine,
};

/// Length of the queue of extensions. Each caller waits for its own, and the hypervisor is the only caller.
const EXTENSIONS_MAX: usize = 8;

/// Maximum time from now until the end of a lease: the longest session.
const AHEAD_MAX: Duration = Timing::RESTING.ttl();

/// Time limit for QEMU to stop or resume the processors before it is asked again. It normally needs microseconds.
const ACT_LIMIT: Duration = Duration::from_millis(500);

/// Pause before a retry. It is short compared to the 1.5 s between pause and kill.
const AGAIN: Duration = Duration::from_millis(50);

/// Run states of QEMU while the memory is migrated to another node, and afterwards.
const LEAVING: [&str; 2] = ["finish-migrate", "postmigrate"];

const PAUSED: &str = "paused: its lease was not renewed in time; it continues when the lease is renewed";
const KILLED: &str = "its lease has ended: the guest was killed";

#[derive(Debug)]
struct Extension {
    deadlines: Deadlines,
    reply: oneshot::Sender<Result<(), Failure>>,
}

/// Handle for the request handlers.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    extensions: mpsc::Sender<Extension>,
    due: watch::Receiver<DeadManAction>,
}

impl Lease {
    /// Sets new deadlines. They survive a restart of the vmm, but not of the host.
    pub(crate) async fn extend(&self, request: ExtendLeaseRequest) -> Result<(), Failure> {
        let deadlines = read(request)?;
        let (reply, answer) = oneshot::channel();
        let ended = || Failure::unavailable("the vmm is stopping").changed(Change::Unknown);
        self.extensions.send(Extension { deadlines, reply }).await.map_err(|_unsent| ended())?;
        answer.await.map_err(|_dropped| ended())?
    }

    /// Waits until the lease allows the processors to run.
    pub(crate) async fn until_run(&self) {
        // The channel closes only when the process ends.
        drop(self.due.clone().wait_for(|due| *due == DeadManAction::Run).await);
    }

    /// Returns an error if the lease does not allow the processors to run.
    pub(crate) fn may_run(&self) -> Result<(), Failure> {
        let due = *self.due.borrow();
        match due {
            DeadManAction::Run => Ok(()),
            DeadManAction::Pause | DeadManAction::Kill => {
                Err(Failure::precondition("its lease was not renewed in time: it may not run"))
            }
        }
    }
}

fn read(request: ExtendLeaseRequest) -> Result<Deadlines, Failure> {
    let ExtendLeaseRequest { term, pause_at_ms, kill_at_ms } = request;
    if pause_at_ms > kill_at_ms {
        return Err(Failure::invalid(format!("pause_at_ms: {pause_at_ms} is after kill_at_ms, {kill_at_ms}")));
    }
    let at = |millis: u64| BootInstant::from_nanos(millis.saturating_mul(1_000_000));
    let deadlines = Deadlines { term, pause_at: at(pause_at_ms), kill_at: at(kill_at_ms) };
    if deadlines.kill_at.since(boot_now()) > AHEAD_MAX {
        let most = AHEAD_MAX.as_secs();
        return Err(Failure::invalid(format!("kill_at_ms: {kill_at_ms} is more than {most} s ahead")));
    }
    Ok(deadlines)
}

/// Task that owns the timer.
#[derive(Debug)]
pub(crate) struct LeaseEnforcer {
    timer: DeadMan,
    /// Whether the timer has paused the processors, as opposed to a user.
    has_paused: bool,
    /// Whether the machine has accepted `quit`.
    has_quit: bool,
    /// When QEMU last executed a command. Its reported state follows a moment later.
    acted: BootInstant,
    alarm: Alarm,
    qemu: Qemu,
    keep: DeadlineFile,
    extensions: mpsc::Receiver<Extension>,
    machine: Machine,
    status: watch::Receiver<MachineStatus>,
    due: watch::Sender<DeadManAction>,
    degradations: Degradations,
}

impl LeaseEnforcer {
    /// Creates the timer of this instance, with the deadlines that an earlier vmm process has stored. It does nothing
    /// before [`Self::run`].
    pub(crate) fn open(
        run: &Path,
        instance: &str,
        machine: &Machine,
        degradations: Degradations,
    ) -> io::Result<(Self, Lease)> {
        let qemu = Qemu::new(run, instance);
        let keep = DeadlineFile::new(run, instance);
        let kept = keep.load(&qemu);
        let (timer, has_paused) = kept.map_or_else(Default::default, |(deadlines, has_paused)| {
            info!(term = deadlines.term, "continuing with the stored lease");
            (DeadMan::resumed(deadlines), has_paused)
        });
        let (sender, extensions) = mpsc::channel(EXTENSIONS_MAX);
        let due = watch::Sender::new({ timer }.due(boot_now()));
        let lease = Lease { extensions: sender, due: due.subscribe() };
        let status = machine.watch();
        let alarm = Alarm::new()?;
        let machine = machine.clone();
        let acted = BootInstant::default();
        Ok((
            Self {
                timer,
                has_paused,
                has_quit: false,
                acted,
                alarm,
                qemu,
                keep,
                extensions,
                machine,
                status,
                due,
                degradations,
            },
            lease,
        ))
    }

    /// Enforces the lease. Never returns.
    pub(crate) async fn run(mut self) {
        loop {
            // These have arrived while QEMU was busy with a command.
            while let Ok(extension) = self.extensions.try_recv() {
                self.take(extension);
            }
            let checked = boot_now();
            let due = self.timer.due(checked);
            self.due.send_replace(due);
            let is_done = match due {
                DeadManAction::Run => self.let_run().await,
                DeadManAction::Pause => self.pause().await,
                DeadManAction::Kill => self.kill().await,
            };
            self.set_alarm(checked, is_done);
            tokio::select! {
                Some(extension) = self.extensions.recv() => self.take(extension),
                rung = self.alarm.rings() => if let Err(error) = rung {
                    error!(%error, "the timer of the lease failed");
                    tokio::time::sleep(AGAIN).await;
                },
                // The sender belongs to this process, so the channel stays open.
                Ok(()) = self.status.changed() => {}
            }
        }
    }

    /// Sets the alarm to the first deadline after the last check. If that deadline has passed meanwhile, the alarm rings at once.
    fn set_alarm(&self, checked: BootInstant, is_done: bool) {
        let next = self.timer.next_deadline(checked).map(|after| checked + after);
        let again = (!is_done).then(|| boot_now() + AGAIN);
        if let Err(error) = self.alarm.set(next.into_iter().chain(again).min()) {
            error!(%error, "cannot set the timer of the lease");
        }
    }

    fn take(&mut self, extension: Extension) {
        let Extension { deadlines, reply } = extension;
        let taken = self.timer.extend(deadlines).map_err(|old| Failure::new(Code::Conflict, old.to_string()));
        if taken.is_ok() {
            self.save();
        }
        // The caller may have disconnected.
        drop(reply.send(taken));
    }

    fn save(&self) {
        let Some(deadlines) = self.timer.deadlines() else { return };
        let saved = self.keep.save(&self.qemu, deadlines, self.has_paused);
        if let Err(error) = &saved {
            warn!(%error, "cannot store the lease");
        }
        let reason = saved.err().map(|error| format!("the lease would not outlive this process: {error}"));
        self.degradations.set(Part::Lease, reason);
    }

    fn state(&self) -> MachineState {
        self.status.borrow().state
    }

    /// Resumes the processors if the timer has paused them. Returns whether this is complete.
    async fn let_run(&mut self) -> bool {
        match self.state() {
            _ if !self.has_paused => return true,
            // The reported state may still be `Running` just after a stop. If the machine does run, `cont` has no
            // effect.
            MachineState::Paused | MachineState::Running => {}
            MachineState::Connecting | MachineState::Prelaunch => return true,
            MachineState::Shutdown | MachineState::Gone => return self.paused(false),
        }
        // After a migration of the memory, the hypervisor decides whether the machine continues, not the lease.
        match self.status_in_time().await {
            Some(status) if LEAVING.contains(&status.run_state.as_str()) => return true,
            Some(_stands) => {}
            None => return false,
        }
        info!("the lease was renewed: resuming the processors");
        self.act("cont").await && self.paused(false)
    }

    /// Asks QEMU for its state, and takes extensions meanwhile. Returns `None` as soon as the machine may not run any more.
    async fn status_in_time(&mut self) -> Option<MachineStatus> {
        let machine = self.machine.clone();
        let (mut asked, mut answer) = (pin!(machine.ask()), None);
        loop {
            let checked = boot_now();
            if self.timer.due(checked) != DeadManAction::Run {
                return None;
            } else if answer.is_some() {
                return answer;
            }
            self.set_alarm(checked, true);
            tokio::select! {
                biased;
                Some(extension) = self.extensions.recv() => self.take(extension),
                rung = self.alarm.rings() => rung.ok()?,
                status = &mut asked => answer = Some(status.ok()?),
            }
        }
    }

    async fn pause(&mut self) -> bool {
        if self.state() != MachineState::Running {
            return true;
        }
        if boot_now().since(self.acted) < AGAIN {
            return false;
        }
        warn!("the lease was not renewed in time: stopping the processors");
        let is_done = self.act("stop").await;
        if is_done {
            self.acted = boot_now();
        }
        // Set this even if QEMU did not answer in time: it may still stop a moment later, and then a renewal must
        // resume it.
        self.paused(true);
        is_done
    }

    fn paused(&mut self, has_paused: bool) -> bool {
        self.has_paused = has_paused;
        self.machine.set_reason(if has_paused { PAUSED } else { "" });
        self.save();
        true
    }

    async fn act(&self, command: &str) -> bool {
        match timeout(ACT_LIMIT, self.machine.execute(command)).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                warn!(command, error = %Failure::from(error), "QEMU failed to execute a command of the lease");
                false
            }
            Err(_elapsed) => {
                warn!(command, "QEMU did not answer in time");
                false
            }
        }
    }

    /// Kills QEMU with a signal, which works even if it hangs. If its process is unknown, it is told to quit.
    async fn kill(&mut self) -> bool {
        // A container's program is dead by then. More requests would only delay the cleanup after it.
        if self.state() == MachineState::Gone || self.has_quit {
            return true;
        }
        if self.status.borrow().reason != KILLED {
            error!("the lease has ended: killing the guest");
            self.machine.set_reason(KILLED);
        }
        match self.qemu.kill() {
            Ok(true) => {}
            Ok(false) => self.has_quit = self.act("quit").await,
            Err(error) => {
                error!(%error, "cannot kill QEMU");
                self.act("quit").await;
            }
        }
        false
    }
}
