//! Performs the steps of [`next_step`]: connects and disconnects the copies, changes the role of this node, and tells the log.

use std::time::{Duration, Instant};

use acp_base::{Failure, Uid};
use acp_core_storage::mirror::{
    Connection, DiskState, MirrorFacts, MirrorRecord, MirrorRole, MirrorStep, Progress, device::DeviceState, next_step,
};
use acp_io_failpoint::point;
use acp_io_rpc::Helper;
use acp_wire_api::{
    cluster::{SetMirror, SetMirrorRequest},
    hypervisor::{KillGuest, KillGuestRequest},
};
use acp_wire_model::mirror::{CopyStatus, MirrorHealth, MirrorPhase, SystemMirror};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    DeclaredMirror,
    copy::{FAST_PACE, HANDOVER_PACE, MirrorCopy, SLOW_PACE},
    helper::{Devices, Operation},
};

/// Time limit for an entry. Guests may be waiting for it, so it is rather sent again.
const ENTRY_LIMIT: Duration = Duration::from_secs(5);

/// Time for which the previous node may still be the primary: after a migration, and after a failover.
const HANDOVER_MAX: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(2)];

/// Time after which an attempt to connect is given up. Only under `Sole` could this node start alone after a reboot.
const CONNECT_MAX: Duration = Duration::from_secs(30);

/// Time within which DRBD learns that the partner has skipped the first resync.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// First and longest pause before the next attempt.
const RETRY_MIN: Duration = Duration::from_secs(10);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// Time after which a connection counts as stable, so that the next attempt needs no pause.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Interval at which the packet filter of a waiting port is loaded again, in case an operator has flushed all rules.
const FILTER_EVERY: Duration = Duration::from_secs(60);

/// Turns for the resyncs from this node. More of them at once would only protect each system later.
static RESYNCS: Semaphore = Semaphore::const_new(2);

struct Replication<'a> {
    copy: &'a MirrorCopy,
    helper: Helper,
    progress: Progress,
    /// The connection and the version of the mirror, and the time since which both are unchanged.
    unchanged: (std::mem::Discriminant<Connection>, u64, Instant),
    /// Time since which the copies are connected.
    connected: Option<Instant>,
    /// Whether this node has given up connecting, until it goes on alone again.
    has_given_up: bool,
    /// Time before which the copies do not connect again, and the next pause.
    retry: (Instant, Duration),
    /// Whether the last attempt to connect would have kept diverged data, and only DRBD can have ended it.
    was_careful: bool,
    turn: Option<SemaphorePermit<'static>>,
}

pub(super) async fn run(copy: &MirrorCopy) {
    let mut replication = Replication {
        copy,
        helper: copy.helper("device"),
        progress: Progress::Started,
        unchanged: (std::mem::discriminant(&Connection::StandAlone), 0, Instant::now()),
        connected: None,
        has_given_up: false,
        retry: (Instant::now(), Duration::ZERO),
        was_careful: false,
        turn: None,
    };
    while let Some(declared) = copy.declared() {
        // The rules need the record from before the state of DRBD.
        let stepped = replication.step(&declared, copy.devices.state()).await;
        copy.note("replication", &stepped);
        match stepped {
            Ok(true) => copy.changed.notify_waiters(),
            Ok(false) | Err(_) if replication.awaits_handover(&declared.system.mirror) => {
                copy.pause(HANDOVER_PACE).await
            }
            Ok(false) => copy.pause(FAST_PACE).await,
            Err(_reported) => copy.pause(SLOW_PACE).await,
        }
    }
}

impl Replication<'_> {
    /// Returns whether there was something to do.
    async fn step(&mut self, declared: &DeclaredMirror, device: DeviceState) -> Result<bool, Failure> {
        let (copy, mirror) = (self.copy, &declared.system.mirror);
        let other = if mirror.owner == copy.here { mirror.partner } else { Some(mirror.owner) };
        self.observe(mirror, device);
        self.take_turn(declared);
        // What DRBD says about a former partner must not count for the new one.
        if device.connection != Connection::StandAlone && copy.devices.peer() != other {
            return self.call(Operation::Disconnect).await;
        }
        if device.connection == Connection::Connecting && self.unchanged.2.elapsed() > FILTER_EVERY {
            self.unchanged.2 = Instant::now();
            self.call(Operation::Filter).await?;
        }
        let step = match mirror.phase {
            MirrorPhase::New => return self.create(declared, device, other).await,
            _ => next_step(&self.facts(declared, device)),
        };
        copy.state.lock().is_deposed = step == MirrorStep::Depose;
        let is_taken = matches!(device.connection, Connection::Connected { is_partner_primary: true, .. });
        match step {
            MirrorStep::Wait => return Ok(false),
            MirrorStep::Disconnect
                if is_taken && self.unchanged.2.elapsed() < HANDOVER_MAX[usize::from(!mirror.is_handed_over)] =>
            {
                return Ok(false);
            }
            MirrorStep::Disconnect => self.call(Operation::Disconnect).await?,
            MirrorStep::Connect { discards } => return self.connect(mirror, device, other, discards).await,
            MirrorStep::Flush => {
                self.call(Operation::Flush).await?;
                self.progress = Progress::Flushed;
                true
            }
            MirrorStep::Propose(state) => self.propose(declared, state.phase()).await?,
            MirrorStep::Promote => self.call(Operation::Promote).await?,
            MirrorStep::GoOnAlone => {
                self.call(Operation::GoOnAlone).await?;
                (self.progress, self.has_given_up) = (Progress::Idle, false);
                self.retry = (Instant::now() + self.retry.1, (self.retry.1 * 2).clamp(RETRY_MIN, RETRY_MAX));
                true
            }
            MirrorStep::Depose => return self.depose(declared.uid, device).await,
        };
        tracing::info!(system = %declared.system.name, ?step, "performed a step of a mirror");
        Ok(point("storage.mirror.stepped").map(|()| true)?)
    }

    /// Returns whether a migration has just moved the system, and this node has not changed its role yet.
    fn awaits_handover(&self, mirror: &SystemMirror) -> bool {
        let is_new = mirror.is_handed_over && self.unchanged.2.elapsed() < HANDOVER_MAX[0];
        is_new && (mirror.owner == self.copy.here) != self.copy.devices.state().is_primary
    }

    /// Takes one of the turns for resyncs when the partner is ready for one, and keeps it until the resync has ended.
    fn take_turn(&mut self, declared: &DeclaredMirror) {
        let (copy, mirror) = (self.copy, &declared.system.mirror);
        let is_ready = |other: CopyStatus| {
            other.version == mirror.version
                && other.is_attached
                && !other.problem.contains(super::attachment::HANGS)
                && other.size_bytes >= copy.devices.file_size()
        };
        let is_due = match mirror.phase {
            MirrorPhase::Sole => Instant::now() >= self.retry.0 && copy.other_copy(declared).is_some_and(is_ready),
            MirrorPhase::Resync => self.connected.is_some() || self.unchanged.2.elapsed() < CONNECT_MAX,
            MirrorPhase::New | MirrorPhase::Both => false,
        };
        let is_paused = mirror.phase == MirrorPhase::Sole && Instant::now() < self.retry.0;
        let notice = "the connection has failed repeatedly, so the next attempt waits for up to 10 min";
        let has_long_pause = is_paused && mirror.owner == copy.here && self.retry.1 > RETRY_MIN * 4;
        copy.note("retry", &if has_long_pause { Err(Failure::unavailable(notice)) } else { Ok(()) });
        let turn = self.turn.take();
        if is_due && mirror.owner == copy.here {
            self.turn = turn.or_else(|| RESYNCS.try_acquire().ok());
        }
    }

    fn observe(&mut self, mirror: &SystemMirror, device: DeviceState) {
        let now = (std::mem::discriminant(&device.connection), mirror.version);
        if now != (self.unchanged.0, self.unchanged.1) {
            self.unchanged = (now.0, now.1, Instant::now());
        }
        self.connected = device.partner().map(|_| self.connected.unwrap_or_else(Instant::now));
        if self.connected.is_some_and(|since| since.elapsed() > STABLE_AFTER) {
            self.retry.1 = Duration::ZERO;
        }
        self.was_careful &= device.partner().is_none() && device.disk != DiskState::Diskless;
        self.has_given_up |= device.role() == MirrorRole::Alone
            && device.connection == Connection::Connecting
            && self.unchanged.2.elapsed() > CONNECT_MAX;
    }

    fn facts(&self, declared: &DeclaredMirror, device: DeviceState) -> MirrorFacts {
        let (copy, mirror) = (self.copy, &declared.system.mirror);
        // DRBD goes on by itself if the partner was known to be behind. The log has to be told as well.
        let must_tell = self.has_given_up || mirror.phase == MirrorPhase::Both;
        MirrorFacts {
            here: copy.here,
            record: MirrorRecord::of(mirror),
            disk: device.trusted_disk(mirror),
            connection: device.connection,
            role: if must_tell && device.is_primary { MirrorRole::Primary } else { device.role() },
            progress: self.progress,
            is_partner_attached: self.turn.is_some(),
        }
    }

    /// Makes two empty copies equal without copying them. The mirror has no data yet, so every step can be repeated.
    async fn create(
        &mut self,
        declared: &DeclaredMirror,
        device: DeviceState,
        other: Option<Uid>,
    ) -> Result<bool, Failure> {
        let mirror = &declared.system.mirror;
        match (device.connection, device.disk, device.partner()) {
            (Connection::StandAlone, ..) => self.connect(mirror, device, other, false).await,
            _ if mirror.owner != self.copy.here => Ok(false),
            // The partner still sends reports at the start of a connection.
            _ if self.connected.is_none_or(|since| since.elapsed() < SLOW_PACE) => Ok(false),
            (_, DiskState::Inconsistent, Some(DiskState::Inconsistent)) => self.call(Operation::SkipFirstSync).await,
            // A report of the partner can cross that step. DRBD then replicates nothing, and starts no resync.
            _ if device.lacks_resync() && self.unchanged.2.elapsed() < REPORT_MAX => Ok(false),
            // A new connection corrects the state of the partner, but does not send what was written meanwhile.
            _ if device.lacks_resync() => {
                tracing::warn!(system = %declared.system.name, ?device, "the new copies differ");
                self.call(if device.out_of_sync.0 > 0 { Operation::CopyAll } else { Operation::Disconnect }).await
            }
            _ if !device.is_in_sync() => Ok(false),
            _ if !device.is_primary => self.call(Operation::Promote).await,
            _ if self.copy.state.lock().is_formatted => self.propose(declared, MirrorPhase::Both).await,
            _ => Ok(false),
        }
    }

    async fn connect(
        &mut self,
        mirror: &SystemMirror,
        device: DeviceState,
        other: Option<Uid>,
        discards: bool,
    ) -> Result<bool, Failure> {
        let is_careful = discards && mirror.is_forced;
        // DRBD has refused the other copy. An empty bitmap proves nothing here: this copy may have got its writes from a third node.
        if is_careful && self.was_careful {
            // After a restore of the cluster, the log may name the older copy. Only an operator can choose between the two.
            let is_chosen = |other: CopyStatus| other.version == mirror.version && other.state != MirrorHealth::Blocked;
            if !self.copy.declared().and_then(|declared| self.copy.other_copy(&declared)).is_some_and(is_chosen) {
                return Err(Failure::precondition(
                    "its copy may have writes that the other one lacks; power off the node with the unwanted copy, and run: acpctl mirror promote NODE/SYSTEM",
                ));
            }
            (self.copy.state.lock().has_diverged, self.was_careful) = (true, false);
        }
        let is_ready = device.disk != DiskState::Diskless && !self.copy.state.lock().has_diverged;
        let Some(peer) = other.filter(|_| is_ready) else { return Ok(false) };
        if !Devices::has_tunnel(self.copy.here) {
            return Err(Failure::unavailable(
                "the encrypted link acpw0 is not up yet; see: acpctl service log network",
            ));
        }
        self.call(Operation::Connect { here: self.copy.here, peer, discards: discards && !is_careful }).await?;
        (self.progress, self.was_careful) = (Progress::Idle, is_careful);
        // DRBD can give up at once.
        Ok(false)
    }

    async fn propose(&mut self, declared: &DeclaredMirror, phase: MirrorPhase) -> Result<bool, Failure> {
        let (api, mirror) = (&self.copy.api, &declared.system.mirror);
        // After a failure, the entry may still be on its way, as after a restart.
        self.progress = Progress::Started;
        let request = SetMirrorRequest { system: declared.uid, version: mirror.version, phase };
        let sent = api.cluster().deadline(ENTRY_LIMIT).call::<SetMirror>(request).await;
        sent.map_err(|failure| failure.context("cannot record the state of the mirror"))?;
        let version = |view: &crate::view::View| view.mirrors.get(&mirror.uid).map(|now| now.system.mirror.version);
        let seen = api.wait_for(ENTRY_LIMIT, |view| version(view) != Some(mirror.version)).await;
        if seen.is_some_and(|view| version(&view) == Some(mirror.version + 1)) {
            self.progress = if phase == MirrorPhase::Sole { Progress::Granted } else { Progress::Idle };
        }
        Ok(true)
    }

    /// Gives up the role of the primary. Waiting writes complete when I/O resumes, so the guest must be dead by then.
    async fn depose(&mut self, system: Uid, device: DeviceState) -> Result<bool, Failure> {
        if device.is_suspended {
            self.copy
                .api
                .context
                .client
                .service("hypervisor")
                .call::<KillGuest>(KillGuestRequest { system, releases_lease: false })
                .await?;
            self.call(Operation::Disconnect).await?;
            self.call(Operation::Resume).await?;
        }
        if self.copy.devices.is_mounted() { Ok(false) } else { self.call(Operation::Demote).await }
    }

    async fn call(&mut self, operation: Operation) -> Result<bool, Failure> {
        self.was_careful &= !matches!(operation, Operation::Disconnect);
        self.copy.devices.call(&mut self.helper, operation).await.map(|()| true)
    }
}
