//! Renews the leases of this node's floating systems. Pinned systems need no lease.
//!
//! **Invariant**: only one renewal is in progress at a time, so that a reply always belongs to the last request.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Failure, Uid};
use acp_core_lease::{Claims, Deadlines, LeaseEvent, Timing};
use acp_io_daemon::boot_now;
use acp_wire_api::hub::RenewSessionReply;
use tokio::sync::watch;

use super::{Message, Owner};
use crate::{
    guest::lease,
    names::{CONTAINER, QEMU, VMM, unit_name},
    port::LeaseState,
    service::entry::Entry,
};

/// Pause after a failed renewal. The election of a leader takes a second or two, and the leases expire a second or two
/// later.
const FAILED_PAUSE: Duration = Duration::from_millis(300);

/// Time for which a lease that was given up is not claimed again. A failover needs a few seconds.
const RELEASED_FOR: Duration = Duration::from_secs(30);

/// Leases of the node, and the state of their renewal.
#[derive(Debug, Default)]
pub(super) struct Leases {
    pub(super) claims: Claims,
    timing: Timing,
    /// Time of the next renewal; `None`: now.
    next: Option<BootInstant>,
    /// Time of the last request.
    sent: BootInstant,
    is_renewing: bool,
    /// Reason why the last renewal failed; empty if it succeeded.
    problem: String,
    /// Systems whose leases were given up, and the times at which they are claimed again.
    released: BTreeMap<Uid, BootInstant>,
}

impl Leases {
    /// Returns the time until the next renewal or deadline.
    pub(super) fn until_next(&self, now: BootInstant) -> Option<Duration> {
        let is_idle = self.is_renewing || self.claims.is_empty();
        let next = self.next.filter(|_| !is_idle).map(|at| at.since(now));
        let released = self.released.values().map(|until| until.since(now));
        next.into_iter().chain(self.claims.next_deadline(now)).chain(released).min()
    }

    /// Explains why the leases cannot be renewed; empty if there is no problem.
    pub(super) fn problem(&self) -> &str {
        if self.claims.is_empty() { "" } else { &self.problem }
    }
}

impl Owner {
    /// Claims the lease of a system that needs one, and releases it when the system no longer does.
    pub(super) fn claim(&mut self, uid: Uid) {
        let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.leased) else { return };
        if !entry.system.needs_lease() {
            // Tasks that still wait for the lease get no answer.
            let standing = LeaseState { deadlines: None, ..entry.lease.borrow().clone() };
            entry.lease = watch::Sender::new(standing);
            if self.leases.claims.has(uid) {
                // Send the release at once: another node may wait for the lease, and this node may be about to shut
                // down.
                self.leases.claims.release(uid);
                self.leases.next = Some(boot_now());
            }
            return;
        }
        if self.leases.claims.has(uid) || self.leases.released.contains_key(&uid) {
            return;
        }
        if !self.leases.claims.want(uid) {
            tracing::error!(system = %entry.name, "there are too many leases on this node");
        }
        self.leases.next = Some(boot_now());
    }

    /// Gives up the lease of a killed guest, whose process cannot end while its disk hangs.
    pub(super) fn release_lease(&mut self, uid: Uid) {
        self.leases.released.insert(uid, boot_now() + RELEASED_FOR);
        self.end_without_lease(uid, "the disk of its node hangs".to_owned());
        if self.leases.claims.has(uid) {
            self.leases.claims.release(uid);
            self.leases.next = Some(boot_now());
        }
    }

    /// Prepares the lease of a system that starts.
    pub(super) fn begin_leasing(&mut self, uid: Uid) {
        let deadlines = self.leases.claims.deadlines(uid, boot_now());
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let was_leased = std::mem::replace(&mut entry.leased, entry.spec.floating);
        entry.lease = watch::Sender::new(LeaseState { deadlines, reason: String::new() });
        if let Some(job) = entry.job().filter(|_| entry.leased) {
            job.step("waiting for its lease", None);
        }
        if entry.leased != was_leased {
            // After a restart, the service must know whether the running guest needs a lease.
            self.save_now(uid);
        }
    }

    /// Sends a renewal if it is due, and handles expired leases.
    pub(super) fn renew_leases(&mut self) {
        let now = boot_now();
        self.handle_due();
        while let Some(uid) = self.leases.released.iter().find_map(|(uid, until)| (*until <= now).then_some(*uid)) {
            self.leases.released.remove(&uid);
            self.claim(uid);
        }
        if self.leases.is_renewing || self.leases.claims.is_empty() || self.leases.next.is_some_and(|next| next > now) {
            return;
        }
        // The lease has moved with the system, although its migration still waits for the guest to continue there.
        let is_gone =
            |entry: &&Entry| entry.leaves.is_some() && self.objects.is_whole() && self.objects.get(entry.uid).is_none();
        self.entries.values().filter(is_gone).for_each(|entry| self.leases.claims.release(entry.uid));
        self.leases.is_renewing = true;
        let (interval, limit) = (self.leases.timing.renewal(), self.leases.timing.renewal_limit());
        (self.leases.sent, self.leases.next) = (now, Some(now + interval));
        let request = self.leases.claims.request(self.context.incarnation, now);
        let (client, inbox) = (self.client.clone(), self.inbox.clone());
        self.context.spawn("lease renewal", async move {
            let result = lease::renew(&client, request, limit).await;
            // The owner task may have ended.
            drop(inbox.send(Message::Renewed(result.map(Box::new))).await);
        });
    }

    /// Handles expired leases. This must happen before other news about a guest is processed. Otherwise a guest that
    /// was killed because of its lease would seem to have ended by itself.
    pub(super) fn handle_due(&mut self) {
        for news in self.leases.claims.due(boot_now()) {
            self.handle_news(news);
        }
    }

    pub(super) fn renewed(&mut self, result: Result<Box<RenewSessionReply>, Failure>) {
        self.leases.is_renewing = false;
        let now = boot_now();
        let taken = result.and_then(|reply| {
            let news = self.leases.claims.answered(&reply, now);
            let news = news.map_err(|error| Failure::internal(error.to_string()))?;
            self.leases.timing = Timing::of_reply(&reply).unwrap_or_default();
            let next = self.leases.sent + self.leases.timing.renewal();
            self.leases.next = self.leases.next.map(|soon| soon.min(next));
            Ok(news)
        });
        match taken {
            Ok(news) => {
                self.leases.problem.clear();
                news.into_iter().for_each(|news| self.handle_news(news));
            }
            Err(failure) => self.not_renewed(&failure, now),
        }
        self.report_health();
    }

    fn not_renewed(&mut self, failure: &Failure, now: BootInstant) {
        let problem = format!("leases cannot be renewed: {failure}");
        if self.leases.problem != problem {
            // The health reports this while it lasts. Repeated warnings would keep it degraded long afterwards.
            tracing::info!(%failure, "leases cannot be renewed");
            self.leases.problem = problem;
        }
        self.leases.next = self.leases.next.map(|next| next.min(now + FAILED_PAUSE));
        let claims = &self.leases.claims;
        let waits = |entry: &&Entry| entry.leased && claims.deadlines(entry.uid, now).is_none();
        let waiting: Vec<Uid> = self.entries.values().filter(waits).map(|entry| entry.uid).collect();
        for uid in waiting {
            self.set_lease_state(uid, None, self.leases.problem.clone());
        }
    }

    fn handle_news(&mut self, news: LeaseEvent) {
        match news {
            LeaseEvent::Extended { system, deadlines } => {
                self.set_lease_state(system, Some(deadlines), String::new());
                self.tell(system, deadlines);
                self.sync_power(system);
            }
            LeaseEvent::Refused { system, reason, deadlines } => {
                self.set_lease_state(system, None, reason);
                if let Some(deadlines) = deadlines {
                    self.tell(system, deadlines);
                }
            }
            LeaseEvent::Lost { system, term } => self.lost(system, term),
        }
    }

    /// Updates the state of a lease, for tasks that wait for it and in the system's status.
    fn set_lease_state(&mut self, uid: Uid, deadlines: Option<Deadlines>, reason: String) {
        let Some(entry) = self.entries.get(&uid) else { return };
        let standing = LeaseState { deadlines, reason };
        let is_new = entry.lease.borrow().reason != standing.reason;
        entry.lease.send_replace(standing);
        if is_new {
            self.publish_system(uid);
        }
    }

    /// Sends the deadlines to the machine monitor, if there is one. After a restart, a monitor gets them with the next
    /// renewal.
    fn tell(&self, uid: Uid, deadlines: Deadlines) {
        if !self.has_unit(VMM, uid) {
            return;
        }
        let client = self.client.clone();
        self.context.spawn("lease extension", async move {
            if let Err(failure) = lease::extend(&client, uid, deadlines).await {
                // The monitor may just be starting or ending. One that misses its lease reports that itself.
                tracing::info!(system = %uid, %failure, "cannot send the lease to a machine monitor");
            }
        });
    }

    /// Ends a guest whose lease is lost. Its machine monitor has killed it already, unless the monitor itself has
    /// failed.
    fn lost(&mut self, uid: Uid, term: u64) {
        let reason = match self.leases.problem() {
            "" => "its lease was lost: it was not renewed in time".to_owned(),
            problem => format!("its lease was lost; {problem}"),
        };
        tracing::error!(system = %uid, term, reason, "lost a lease; ending the guest");
        self.end_without_lease(uid, reason);
    }

    /// Ends a migrated guest. Its memory must not be used later, because another node may run the system meanwhile.
    pub(super) fn not_resumed(&mut self, uid: Uid, failure: &Failure) {
        let reason = format!("it could not continue after its migration: {failure}");
        self.notes.tell(uid, "", &format!("killed, because {reason}"));
        self.end_without_lease(uid, reason);
    }

    fn end_without_lease(&mut self, uid: Uid, reason: String) {
        self.set_lease_state(uid, None, reason);
        if let Some(entry) = self.entries.get_mut(&uid) {
            entry.system.lease_lost();
            entry.guest_end.cancel();
        }
        let Some(template) = [QEMU, CONTAINER].into_iter().find(|template| self.has_unit(template, uid)) else {
            return;
        };
        let client = self.client.clone();
        self.context.spawn("lease end", async move {
            if let Err(failure) = lease::end(&client, template, uid).await {
                tracing::error!(system = %uid, %failure, "cannot end a guest without a lease");
            }
        });
    }

    fn has_unit(&self, template: &str, uid: Uid) -> bool {
        self.units.as_ref().is_some_and(|units| units.contains_key(&unit_name(template, uid)))
    }
}
