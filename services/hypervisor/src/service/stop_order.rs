//! Shuts down all guests in reverse start order: when the host shuts down, and before a planned reboot or shutdown.
//!
//! **Invariants**: each guest gets its whole stop time, from the moment of its turn. A planned shutdown cuts the power of
//! a guest only by force. Nothing of it is stored, so the guests run again if its caller or this service ends.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Uid};
use acp_core_system::{Input, start_order::stop_wait_max};
use acp_io_daemon::{boot_now, wall_now};
use acp_wire_api::{Empty, framework::DelayShutdown, hypervisor::ShutdownGuestsReply};
use acp_wire_model::system::SystemState;

use super::Owner;
use crate::service::entry::Entry;

/// Interval at which time limits are checked, and the framework is asked to wait. It waits much longer.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Time for which guests stay off after the last request for a planned shutdown. Its caller repeats it every second.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// Time limit for removing the units of a guest after its stop time.
const REMOVAL_MAX: Duration = Duration::from_secs(120);

/// Reason for which all guests are shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The host is shutting down, and cannot be held back.
    Host,
    /// A reboot or shutdown is planned, and fails if a guest does not power off.
    Planned,
    /// A reboot or shutdown is planned, and continues in any case.
    Forced,
}

/// Shutdown of all guests.
#[derive(Debug)]
pub(super) struct Shutdown {
    cause: Cause,
    since: BootInstant,
    /// Last request for a planned shutdown.
    requested: BootInstant,
    /// Last time that the framework was asked to wait.
    delayed: Option<BootInstant>,
    turns: BTreeMap<Uid, Turn>,
}

/// Turn of a system to stop.
#[derive(Clone, Copy, Debug)]
struct Turn {
    time: Duration,
    until: BootInstant,
    /// Whether its guest ran at that moment. Otherwise it gets another turn if it turns out to run.
    has_guest: bool,
}

impl Owner {
    /// Begins to shut down the guests, because the node is shutting down.
    pub(super) fn node_ends(&mut self) {
        self.begin_shutdown(Cause::Host);
    }

    /// Begins or continues a planned shutdown, and returns its progress. Gives it up if a guest cannot be shut down.
    pub(super) fn shut_down_guests(&mut self, force: bool) -> ShutdownGuestsReply {
        self.begin_shutdown(if force { Cause::Forced } else { Cause::Planned });
        let running = || self.entries.values().filter(|entry| entry.system.holds_memory());
        let reply = ShutdownGuestsReply {
            running: running().map(|entry| entry.name.clone()).collect(),
            obstacles: running().filter_map(|entry| self.obstacle(entry)).collect(),
        };
        if !reply.obstacles.is_empty() {
            self.restart_guests();
        }
        reply
    }

    /// Gives up a planned shutdown. The guests start in their order.
    pub(super) fn restart_guests(&mut self) {
        if self.shutdown.take_if(|shutdown| shutdown.cause != Cause::Host).is_some() {
            tracing::info!("the node stays up; starting its guests again");
            self.turns = super::start_order::StartOrderState::default();
        }
    }

    fn begin_shutdown(&mut self, cause: Cause) {
        let now = boot_now();
        if let Some(shutdown) = self.shutdown.as_mut().filter(|present| [cause, Cause::Host].contains(&present.cause)) {
            shutdown.requested = now;
            return;
        }
        tracing::info!(?cause, "shutting down the guests");
        self.shutdown = Some(Shutdown { cause, since: now, requested: now, delayed: None, turns: BTreeMap::new() });
        if cause != Cause::Planned {
            self.stop_departures();
        }
    }

    /// Explains why a planned shutdown cannot wait for this system any longer.
    fn obstacle(&self, entry: &Entry) -> Option<String> {
        let shutdown = self.shutdown.as_ref()?;
        let (name, now, is_planned) = (&entry.name, boot_now(), shutdown.cause == Cause::Planned);
        let is_paused = entry.report.as_ref().is_some_and(|report| report.state == SystemState::Paused);
        if is_planned && is_paused && !self.can_resume_for_shutdown(entry.uid) {
            return Some(format!(
                "system {name} is paused and cannot shut down; resume it: acpctl system resume {name}"
            ));
        }
        let turn = shutdown.turns.get(&entry.uid)?;
        let is_late =
            now >= turn.until + REMOVAL_MAX || (now >= turn.until && turn.has_guest && entry.system.has_guest());
        let seconds = turn.time.as_secs();
        match (is_planned && is_late, entry.suspending_job()) {
            (false, _) => None,
            (true, Some(_job)) => Some(format!("system {name} is still being moved; try again afterwards")),
            (true, None) => Some(format!(
                "system {name} did not power off within {seconds} s and keeps running; give it more time (acpctl system \
                 set {name} --stop-timeout TIME), or cut its power (acpctl stop {name} --force)"
            )),
        }
    }

    /// Stops the systems whose turn it is. Those whose guest does not run yet are ended at once.
    pub(super) fn stop_next(&mut self) {
        let now = boot_now();
        let Some(shutdown) = &self.shutdown else { return };
        let (cause, waited) = (shutdown.cause, now.since(shutdown.since));
        if cause != Cause::Host && now.since(shutdown.requested) > HOLD_MAX {
            return self.restart_guests();
        }
        let running = self.entries.values().filter(|entry| entry.system.holds_memory());
        let highest = running.map(|entry| entry.spec.start_order()).max();
        let due = self.entries.values().filter_map(|entry| {
            let (time, has_guest) = (self.stop_time(entry, cause), entry.system.has_guest());
            let known = shutdown.turns.get(&entry.uid).filter(|turn| turn.has_guest || !has_guest);
            let is_overdue = cause == Cause::Host && waited >= stop_wait_max(time);
            let has_turn = !has_guest || Some(entry.spec.start_order()) == highest || is_overdue;
            let turn = known.copied().unwrap_or(Turn { time, until: now + time, has_guest });
            (has_turn && (known.is_none() || entry.system.is_to_leave())).then_some((entry.uid, turn))
        });
        for (uid, turn) in due.collect::<Vec<_>>() {
            if let Some(shutdown) = &mut self.shutdown {
                shutdown.turns.insert(uid, turn);
            }
            let can_resume = self.can_resume_for_shutdown(uid);
            self.drive(uid, Input::NodeEnds { until: turn.until, force: cause != Cause::Planned, can_resume });
        }
        self.delay_host(now);
    }

    /// Returns the time that a guest has. The node's `shutdown_ms` replaces the default if its power is cut afterwards.
    fn stop_time(&self, entry: &Entry, cause: Cause) -> Duration {
        let of_node =
            self.config.shutdown_ms.filter(|_| cause != Cause::Planned && entry.spec.stop_timeout_s.is_none());
        of_node.map_or_else(|| entry.stop_time(), Duration::from_millis)
    }

    /// Keeps the framework and systemd waiting while a guest is within its stop time.
    fn delay_host(&mut self, now: BootInstant) {
        let Some(shutdown) = self.shutdown.as_mut().filter(|shutdown| shutdown.cause == Cause::Host) else { return };
        let is_running = |uid: &Uid| self.entries.get(uid).is_some_and(|entry| entry.system.holds_memory());
        let has_time = shutdown.turns.iter().any(|(uid, turn)| now < turn.until && is_running(uid));
        if has_time && shutdown.delayed.is_none_or(|last| now.since(last) >= CHECK_EVERY) {
            shutdown.delayed = Some(now);
            let framework = self.client.service("framework");
            self.context.spawn("delay of the shutdown", async move {
                if let Err(failure) = framework.call::<DelayShutdown>(Empty {}).await {
                    tracing::warn!(%failure, "cannot ask the framework to wait for the guests");
                }
            });
        }
    }

    /// Notes that a guest loses its power with its node, unless the node is configured not to wait for guests at all.
    pub(super) fn note_power_cut(&mut self, uid: Uid) {
        let turn = self.shutdown.as_ref().filter(|one| one.cause != Cause::Planned).and_then(|one| one.turns.get(&uid));
        let is_on = self.entries.get(&uid).is_some_and(|entry| entry.system.durable().is_on());
        if is_on && turn.is_some_and(|turn| !turn.time.is_zero()) {
            self.note_kill(uid, wall_now(), "its power was cut, because it did not shut down with its node".to_owned());
        }
    }
}
