//! Drives the verdicts on the leader: passes on all reports and changes, asks nodes whether they are alive, and
//! publishes each change.

use std::{
    sync::{Arc, MutexGuard},
    time::Duration,
};

use acp_base::{BootInstant, Mutex, Uid};
use acp_core_swim::{Effect, Facts, Verdict, timing::CONFIRMATION};
use acp_io_daemon::boot_now;
use acp_wire_api::{
    Empty,
    daemon::GetHealth,
    hub::{Liveness, ReportRingRequest},
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use super::{App, announce::logged_as};
use crate::{
    announce::{Announcements, DueAnnouncement},
    metrics,
    verdicts::{LeaderFacts, Table, evidence, standing},
};

/// Maximum time between two checks if nothing happens.
const PERIOD: Duration = Duration::from_secs(60);

/// Verdicts of this hub while it leads.
#[derive(Debug, Default)]
pub(crate) struct VerdictTracker {
    table: Mutex<Option<Table>>,
    /// Changes that are written to the log.
    announcements: Mutex<Announcements>,
    /// Notified when a report may have effects.
    news: Notify,
}

impl VerdictTracker {
    /// Returns the leader's verdict on a node. `None` on other hubs.
    pub(super) fn of(&self, node: Uid, called: impl Fn(Uid) -> String) -> Option<Liveness> {
        self.table.lock().as_ref()?.judgement(boot_now(), node, called)
    }

    /// Processes the failure detection report of a node.
    pub(super) fn report(&self, by: Uid, report: &ReportRingRequest) {
        self.with_table(|table, now| table.report(now, by, report));
    }

    fn with_table(&self, what: impl FnOnce(&mut Table, BootInstant)) {
        if let Some(table) = &mut *self.table.lock() {
            what(table, boot_now());
            self.news.notify_one();
        }
    }

    /// Returns whether this hub leads and has heard enough for verdicts.
    pub(super) fn can_judge(&self, now: BootInstant) -> bool {
        self.table.lock().as_ref().is_some_and(|table| !table.is_learning(now))
    }

    pub(super) fn announcements(&self) -> MutexGuard<'_, Announcements> {
        self.announcements.lock()
    }

    /// Records whether these changes were written to the log.
    pub(super) fn ordered(&self, due: &[DueAnnouncement], is_done: bool) {
        self.announcements().ordered(boot_now(), due, is_done);
        self.news.notify_one();
    }
}

/// Maintains the verdicts while this hub leads, until the daemon is drained.
pub(crate) async fn judge(app: Arc<App>) {
    let (mut status, mut snapshots) = (app.local_voter.status(), app.replica.snapshots());
    let (mut presence, mut degraded) = (app.presence.news(), app.degraded.watch());
    // Reports concern only a few nodes. All nodes are checked only if something else has changed, or if a check is due.
    let (mut term, mut is_due) = (None, true);
    loop {
        if is_due {
            term = {
                let status = status.borrow_and_update();
                status.is_leader().then_some(status.term)
            };
            snapshots.borrow_and_update();
            presence.borrow_and_update();
            degraded.borrow_and_update();
        }
        let (effects, pause) = app.judge(term, is_due);
        for effect in effects {
            app.carry_out(effect);
        }
        let pause = app.announce().map_or(pause, |at| pause.min(at.since(boot_now())));
        let is_other = |now: &acp_io_raft::Status| now.is_leader().then_some(now.term) != term;
        is_due = tokio::select! {
            () = app.drain.cancelled() => return,
            () = sleep(pause) => true,
            () = app.verdicts.news.notified() => false,
            Ok(_other) = status.wait_for(is_other) => true,
            Ok(()) = snapshots.changed() => true,
            Ok(()) = presence.changed(), if term.is_some() => true,
            Ok(()) = degraded.changed() => true,
        };
    }
}

impl App {
    /// Updates all facts if that is due. Returns the resulting actions, and the time until the next check.
    fn judge(&self, term: Option<u64>, is_due: bool) -> (Vec<Effect>, Duration) {
        let mut held = self.verdicts.table.lock();
        let Some(term) = term else {
            *held = None;
            return (Vec::new(), PERIOD);
        };
        if held.as_ref().is_none_or(|table| table.term != term) {
            *held = Some(Table::new(boot_now(), term));
            *self.verdicts.announcements() = Announcements::default();
        }
        let Some(table) = held.as_mut() else { return (Vec::new(), PERIOD) };
        if is_due {
            let snapshot = self.snapshot();
            let members = snapshot.state.members().iter().filter(|(_, member)| !member.parked);
            let members = members.map(|(uid, member)| (*uid, member.domain().to_owned())).collect();
            let (sightings, lapses) = self.presence.sightings();
            let quorum = self.degraded.reason().is_empty();
            table.see(boot_now(), &LeaderFacts { members: &members, sightings: &sightings, lapses, quorum });
        }
        let now = boot_now();
        (table.take(), table.deadline(now).map_or(PERIOD, |due| due.since(now)))
    }

    fn carry_out(self: &Arc<Self>, effect: Effect) {
        match effect {
            Effect::Confirm(node) => {
                let app = Arc::clone(self);
                self.tasks.spawn("confirm", async move {
                    let answered = app.lives(node).await;
                    app.verdicts.with_table(|table, now| table.confirmed(now, node, answered));
                });
            }
            Effect::Changed { node, from, to, evidence } => self.changed(node, from, to, &evidence),
        }
    }

    /// Returns whether the node's agent answers in time.
    async fn lives(&self, node: Uid) -> bool {
        let Some(name) = self.name_of(node) else { return false };
        let agent = self.founding.client.on(Some(&name)).service("agent").deadline(CONFIRMATION);
        match timeout(CONFIRMATION, agent.call::<GetHealth>(Empty {})).await {
            Ok(Ok(_health)) => true,
            Ok(Err(reason)) => {
                tracing::debug!(node = %name, %reason, "a node does not answer a health check");
                false
            }
            Err(_late) => false,
        }
    }

    fn changed(&self, node: Uid, from: Option<Verdict>, to: Verdict, facts: &Facts) {
        if !self.verdicts.can_judge(boot_now()) {
            return;
        }
        let (was, is) = (from.map(standing), standing(to));
        metrics::judged(is.word());
        if let Some(standing) = logged_as(is) {
            let logged = self.replica.read(|state| state.verdict(node));
            self.verdicts.announcements().changed(node, standing, logged);
        }
        let name = self.called(node);
        let reason = evidence(&to, &facts.sentence(|other| self.called(other)));
        tracing::info!(
            node = name,
            was = was.map(|was| was.word()),
            verdict = is.word(),
            reason,
            "the verdict on a node has changed"
        );
    }

    /// Returns the name of a member, or its id if it has none.
    pub(super) fn called(&self, node: Uid) -> String {
        self.name_of(node).map_or_else(|| node.to_string(), |name| name.to_string())
    }
}
