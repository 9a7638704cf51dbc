//! Claims and releases the leases of this node's floating systems, and ends the guests that have lost theirs. Pinned
//! systems need no lease.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{BootInstant, Failure, Uid};
use acp_core_lease::{Deadlines, LeaseEvent};
use acp_io_daemon::{Context, boot_now};
use acp_io_rpc::Mirror;
use tokio::sync::watch;

use super::{
    Owner,
    lease_renewal::{Changes, Renewal},
};
use crate::{
    guest::lease,
    names::{CONTAINER, QEMU, unit_name},
    port::LeaseState,
    service::entry::Entry,
};

/// Time for which a lease that was given up is not claimed again. A failover needs a few seconds.
const RELEASED_FOR: Duration = Duration::from_secs(30);

/// Leases of the node.
#[derive(Debug)]
pub(super) struct Leases {
    pub(super) renewal: Arc<Renewal>,
    /// Systems whose leases were given up, and the times at which they are claimed again.
    released: BTreeMap<Uid, BootInstant>,
}

impl Leases {
    pub(super) fn start(context: &Context) -> Self {
        Self { renewal: Renewal::start(context), released: BTreeMap::new() }
    }

    /// Returns the time until the next deadline.
    pub(super) fn until_next(&self, now: BootInstant) -> Option<Duration> {
        self.released.values().map(|until| until.since(now)).chain(self.renewal.next_deadline(now)).min()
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
            return self.leases.renewal.release(uid);
        }
        if self.leases.renewal.has(uid) || self.leases.released.contains_key(&uid) || has_left(entry, &self.objects) {
            return;
        }
        if !self.leases.renewal.want(uid) {
            tracing::error!(system = %entry.name, "there are too many leases on this node");
        }
    }

    /// Gives up the lease of a killed guest, whose process cannot end while its disk hangs.
    pub(super) fn release_lease(&mut self, uid: Uid) {
        self.leases.released.insert(uid, boot_now() + RELEASED_FOR);
        self.end_without_lease(uid, "the disk of its node hangs".to_owned());
        self.leases.renewal.release(uid);
    }

    /// Prepares the lease of a system that starts.
    pub(super) fn begin_leasing(&mut self, uid: Uid) {
        let deadlines = self.leases.renewal.deadlines(uid);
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

    /// Handles the results of renewals and the deadlines that have passed.
    pub(super) fn check_leases(&mut self) {
        let now = boot_now();
        self.handle_due();
        while let Some(uid) = self.leases.released.iter().find_map(|(uid, until)| (*until <= now).then_some(*uid)) {
            self.leases.released.remove(&uid);
            self.claim(uid);
        }
        for entry in self.entries.values().filter(|entry| has_left(entry, &self.objects)) {
            self.leases.renewal.release(entry.uid);
        }
    }

    /// Handles expired leases, and then the results of renewals. This must happen before other news about a guest is
    /// processed. Otherwise a guest that was killed because of its lease would seem to have ended by itself.
    pub(super) fn handle_due(&mut self) {
        let Changes { lost, answers, has_tried } = self.leases.renewal.take_changes();
        for (uid, term) in lost {
            self.lost(uid, term);
        }
        for (uid, answer) in answers {
            if let LeaseEvent::Refused { reason, .. } = answer {
                self.set_lease_state(uid, None, reason);
            } else {
                self.set_lease_state(uid, self.leases.renewal.deadlines(uid), String::new());
                self.sync_power(uid);
            }
        }
        if has_tried {
            self.explain_waiting();
            self.report_health();
        }
    }

    /// Tells the systems without a lease why the last renewal has failed, if it has.
    fn explain_waiting(&mut self) {
        let problem = self.leases.renewal.problem();
        let waits =
            |entry: &&Entry| !problem.is_empty() && entry.leased && self.leases.renewal.deadlines(entry.uid).is_none();
        let waiting: Vec<Uid> = self.entries.values().filter(waits).map(|entry| entry.uid).collect();
        for uid in waiting {
            self.set_lease_state(uid, None, problem.clone());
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

    /// Ends a guest whose lease is lost. Its machine monitor has killed it already, unless the monitor itself has
    /// failed.
    fn lost(&mut self, uid: Uid, term: u64) {
        let reason = match self.leases.renewal.problem().as_str() {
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

    pub(super) fn has_unit(&self, template: &str, uid: Uid) -> bool {
        self.units.as_ref().is_some_and(|units| units.contains_key(&unit_name(template, uid)))
    }
}

/// Whether the lease has moved with the system, although its migration still waits for the guest to continue there.
fn has_left(entry: &Entry, objects: &Mirror) -> bool {
    entry.leaves.is_some() && objects.is_whole() && objects.get(entry.uid).is_none()
}
