//! Start order: systems start with their node by ascending number. `stop_order` shuts them down in reverse.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{BootInstant, Uid};
use acp_core_system::{Input, start_order};
use acp_io_daemon::boot_now;

use super::Owner;
use crate::service::entry::Entry;

/// State of starting the systems in order.
#[derive(Debug)]
pub(super) struct StartOrderState {
    /// Time at which the last group was started.
    started: BootInstant,
}

impl Default for StartOrderState {
    fn default() -> Self {
        Self { started: boot_now() }
    }
}

impl Owner {
    /// Returns the time until the next group starts, even if the previous one is not ready.
    pub(super) fn until_next_turn(&self, now: BootInstant) -> Option<Duration> {
        if self.shutdown.is_some() {
            return Some(super::stop_order::CHECK_EVERY);
        }
        let is_waiting = self.entries.values().any(|entry| self.awaits_turn(entry));
        is_waiting.then(|| (self.turns.started + start_order::TURN_MAX).since(now))
    }

    /// Starts or ends the systems whose turn it is.
    pub(super) fn advance_start_order(&mut self) {
        self.stop_next();
        if self.shutdown.is_none() {
            for uid in self.systems_where(|entry| entry.system.is_leaving()) {
                self.drive(uid, Input::NodeStays);
            }
            self.start_next();
        }
    }

    /// Returns whether a system waits only for its turn. One that waits for a dependency does not hold up the others.
    fn awaits_turn(&self, entry: &Entry) -> bool {
        entry.system.is_queued() && self.unmet_dependency(entry).is_none()
    }

    fn start_next(&mut self) {
        // Their status shows the state of their dependencies.
        for uid in self.systems_where(|entry| entry.system.is_queued() && !entry.spec.container.depends_on.is_empty()) {
            self.publish_system(uid);
        }
        let numbers = |is_such: &dyn Fn(&Entry) -> bool| -> BTreeSet<u32> {
            self.entries.values().filter(|entry| is_such(entry)).map(|entry| entry.spec.start_order()).collect()
        };
        let waiting = numbers(&|entry| self.awaits_turn(entry));
        if waiting.is_empty() {
            return;
        }
        // The next containers often need a database that accepts connections.
        let on_their_way = numbers(&|entry| {
            let is_ready = !entry.spec.is_container() || entry.guest.is_healthy == Some(true);
            entry.system.is_starting() || (entry.system.has_guest() && !is_ready)
        });
        let now = boot_now();
        let Some(number) = start_order::to_start(&waiting, &on_their_way, now.since(self.turns.started)) else {
            return;
        };
        self.turns.started = now;
        for uid in self.systems_where(|entry| self.awaits_turn(entry) && entry.spec.start_order() == number) {
            self.drive(uid, Input::Turn);
        }
    }

    fn systems_where(&self, is_such: impl Fn(&Entry) -> bool) -> Vec<Uid> {
        self.entries.values().filter(|entry| is_such(entry)).map(|entry| entry.uid).collect()
    }
}
