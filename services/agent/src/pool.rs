//! Outgoing links: one for each node and class. They are opened on demand, kept open, and replaced when they are lost.
//!
//! **Invariants**: there is one attempt at a time for each link, however many callers wait, and it continues if they
//! all stop waiting. After a failed attempt, there is an increasing pause, and callers get the last error meanwhile.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Failure, Mutex, Uid};
use acp_io_daemon::Tasks;
use acp_io_node_link::{Class, Link, LinkError};
use acp_wire_api::{agent::LinkStatus, hub};
use tokio::sync::{OwnedMutexGuard, oneshot};

use crate::{
    dial::{self, DialError},
    limits::{LINK_IDLE_MAX, PAUSE_MAX, PAUSE_MIN},
    member::Member,
};

/// The outgoing links of this node.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    slots: Mutex<BTreeMap<(Uid, Class), Arc<Slot>>>,
}

#[derive(Debug, Default)]
struct Slot {
    standing: Mutex<Option<OpenLink>>,
    failed: Mutex<Option<DialBackoff>>,
    /// Held while the link is being opened.
    dialling: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Debug)]
struct OpenLink {
    link: Link,
    since: Instant,
    used: Instant,
}

/// Result of the last failed attempt.
#[derive(Clone, Debug)]
struct DialBackoff {
    error: DialError,
    pause: Duration,
    again: Instant,
}

/// A link, and whether it was just opened.
#[derive(Debug)]
pub(crate) struct PooledLink {
    pub(crate) link: Link,
    pub(crate) was_dialled: bool,
}

impl Pool {
    /// Returns the link to a member. If the last attempt has failed and the caller has another route, it gets the error
    /// immediately, and the next attempt runs in the background.
    pub(crate) async fn link(
        &self,
        member: &Arc<Member>,
        to: &hub::Member,
        class: Class,
        tasks: &Tasks,
        has_other_way: bool,
    ) -> Result<PooledLink, DialError> {
        let slot = self.slot(to.uid, class);
        if let Some(link) = slot.standing() {
            return Ok(PooledLink { link, was_dialled: false });
        }
        if has_other_way && let Some(failed) = slot.failed() {
            if failed.again <= Instant::now()
                && let Ok(permit) = Arc::clone(&slot.dialling).try_lock_owned()
            {
                // If it fails, the next caller gets the error.
                drop(slot.begin_dialling(permit, member, to, class, tasks));
            }
            return Err(failed.error);
        }
        slot.dial(member, to, class, tasks).await
    }

    /// Drops a link that no longer works.
    pub(crate) fn forget(&self, node: Uid, class: Class) {
        *self.slot(node, class).standing.lock() = None;
    }

    /// Drops the links to all nodes for which `keep` returns false.
    pub(crate) fn retain(&self, keep: impl Fn(Uid) -> bool) {
        self.slots.lock().retain(|(node, _class), _slot| keep(*node));
    }

    /// Closes idle links.
    pub(crate) fn tidy(&self) {
        for slot in self.slots.lock().values() {
            let mut standing = slot.standing.lock();
            if standing.as_ref().is_some_and(OpenLink::is_idle) {
                *standing = None;
            }
        }
    }

    /// Returns all open links.
    pub(crate) fn report(&self, name: impl Fn(Uid) -> String) -> Vec<LinkStatus> {
        let of = |(node, class): &(Uid, Class), slot: &Arc<Slot>| {
            let standing = slot.standing.lock().clone().filter(|standing| standing.link.is_open())?;
            Some(LinkStatus {
                node: *node,
                name: name(*node),
                class: dial::word(*class).to_owned(),
                is_outbound: true,
                streams: u64::try_from(standing.link.conversations()).unwrap_or(u64::MAX),
                for_ms: crate::millis(standing.since.elapsed()),
            })
        };
        self.slots.lock().iter().filter_map(|(key, slot)| of(key, slot)).collect()
    }

    fn slot(&self, node: Uid, class: Class) -> Arc<Slot> {
        Arc::clone(self.slots.lock().entry((node, class)).or_default())
    }
}

impl OpenLink {
    fn is_idle(&self) -> bool {
        !self.link.is_open() || (self.link.conversations() == 0 && self.used.elapsed() >= LINK_IDLE_MAX)
    }
}

impl Slot {
    fn standing(&self) -> Option<Link> {
        let mut standing = self.standing.lock();
        let open = standing.as_mut().filter(|standing| standing.link.is_open())?;
        open.used = Instant::now();
        Some(open.link.clone())
    }

    fn failed(&self) -> Option<DialBackoff> {
        self.failed.lock().clone()
    }

    /// Opens the link, unless another caller has done so meanwhile, or the last attempt has just failed.
    async fn dial(
        self: &Arc<Self>,
        member: &Arc<Member>,
        to: &hub::Member,
        class: Class,
        tasks: &Tasks,
    ) -> Result<PooledLink, DialError> {
        let permit = Arc::clone(&self.dialling).lock_owned().await;
        if let Some(link) = self.standing() {
            return Ok(PooledLink { link, was_dialled: false });
        }
        if let Some(failed) = self.failed().filter(|failed| failed.again > Instant::now()) {
            return Err(failed.error);
        }
        let dialled = self.begin_dialling(permit, member, to, class, tasks).await;
        dialled.unwrap_or_else(|_ended| Err(DialError::of(LinkError::Closed, to)))
    }

    /// Opens the link in a separate task. If the caller stops waiting, the result is used for the next one.
    fn begin_dialling(
        self: &Arc<Self>,
        permit: OwnedMutexGuard<()>,
        member: &Arc<Member>,
        to: &hub::Member,
        class: Class,
        tasks: &Tasks,
    ) -> oneshot::Receiver<Result<PooledLink, DialError>> {
        let (dialled, receiver) = oneshot::channel();
        let (slot, member, to, inner) = (Arc::clone(self), Arc::clone(member), to.clone(), tasks.clone());
        tasks.spawn("dial", async move {
            let found = dial::link(&member, &to, class, &inner).await;
            let found = slot.note(found);
            drop(permit);
            drop(dialled.send(found));
        });
        receiver
    }

    /// Stores the new link, or the error and the time of the next attempt.
    fn note(&self, dialled: Result<Link, DialError>) -> Result<PooledLink, DialError> {
        let mut failed = self.failed.lock();
        match dialled {
            Ok(link) => {
                *failed = None;
                let now = Instant::now();
                *self.standing.lock() = Some(OpenLink { link: link.clone(), since: now, used: now });
                Ok(PooledLink { link, was_dialled: true })
            }
            Err(error) => {
                let pause = failed.as_ref().map_or(PAUSE_MIN, |failed| (failed.pause * 2).min(PAUSE_MAX));
                *failed = Some(DialBackoff { error: error.clone(), pause, again: Instant::now() + pause });
                Err(error)
            }
        }
    }
}

/// A failure to reach a node.
impl From<DialError> for Failure {
    fn from(unreached: DialError) -> Self {
        unreached.failure
    }
}
