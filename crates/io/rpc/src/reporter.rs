//! Publishes the slots of a service.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_varlink::CallContext;
use acp_wire_api::cluster::{Publish, PublishRequest, Report};
use acp_wire_model::{Kind, object::Facet};
use serde::Serialize;
use tokio::{sync::Notify, time::timeout};

use crate::{Client, Conversation};

/// Maximum number of slots per call, as defined by the interface.
const BATCH_MAX: usize = 1000;
/// Time limit for the cluster service to accept one batch. After that, the conversation is closed.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a reporter confirms its unchanged states. It is much shorter than the age at which users and the
/// monitor consider a state outdated.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Delay before all slots are published again after the connection was lost.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Keeps the slots of a service in the cluster database up to date. A newer value replaces one that was not sent yet.
/// After a restart of the cluster service, all slots are published again. A heartbeat confirms unchanged states, so
/// that the age of a state is the time since the last report.
#[derive(Clone, Debug)]
pub struct Reporter {
    client: Client,
    incarnation: u64,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    slots: BTreeMap<(Uid, Facet), Report>,
    dirty: BTreeMap<(Uid, Facet), Kind>,
    sequence: u64,
}

impl Reporter {
    /// Creates a reporter. It sends nothing before [`Reporter::run`] is called. `incarnation` must not decrease when
    /// the service restarts.
    pub fn new(client: Client, incarnation: u64) -> Self {
        Self { client, incarnation, shared: Arc::default() }
    }

    /// Publishes one slot. `name` is required for reported kinds.
    pub fn put<T: Serialize>(&self, kind: Kind, uid: Uid, name: Option<String>, facet: Facet, value: &T) {
        let data = match serde_json::to_value(value) {
            Ok(data) => data,
            Err(error) => {
                tracing::error!(%kind, %uid, %error, "cannot encode a slot as JSON");
                return;
            }
        };
        let report = Report { kind, uid, name, facet, data: Some(data) };
        let mut state = self.shared.state.lock();
        // Always publish a measurement, even if it has the same value. The heartbeat confirms an unchanged state.
        if facet == Facet::Stats || state.slots.get(&(uid, facet)) != Some(&report) {
            state.slots.insert((uid, facet), report);
            state.dirty.insert((uid, facet), kind);
            self.shared.changed.notify_one();
        }
    }

    /// Withdraws both slots of an object.
    pub fn remove(&self, kind: Kind, uid: Uid) {
        self.withdraw(kind, uid, Facet::Status);
        self.withdraw(kind, uid, Facet::Stats);
    }

    /// Withdraws the slots of the objects of a kind that this service no longer reports.
    pub fn retain(&self, kind: Kind, is_reported: impl Fn(Uid) -> bool) {
        let state = self.shared.state.lock();
        let slots = state.slots.iter().filter(|((uid, _), report)| report.kind == kind && !is_reported(*uid));
        let gone: Vec<Uid> = slots.map(|((uid, _), _)| *uid).collect();
        drop(state);
        gone.into_iter().for_each(|uid| self.remove(kind, uid));
    }

    /// Withdraws one slot of an object.
    pub fn withdraw(&self, kind: Kind, uid: Uid, facet: Facet) {
        let mut state = self.shared.state.lock();
        if state.slots.remove(&(uid, facet)).is_some() {
            state.dirty.insert((uid, facet), kind);
            self.shared.changed.notify_one();
        }
    }

    /// Publishes slots until it is dropped.
    pub async fn run(self) {
        loop {
            match self.follow().await {
                Err(failure) if failure.code != Code::Unavailable => {
                    tracing::warn!(code = failure.code.name(), %failure, "slots refused");
                }
                Err(failure) => tracing::debug!(%failure, "publishing of slots was interrupted"),
                Ok(never) => match never {},
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow(&self) -> Result<!, Failure> {
        let mut conversation = self.client.service("cluster").conversation().await?;
        self.publish_all(&mut conversation).await?;
        let mut heartbeat = tokio::time::interval(HEARTBEAT);
        loop {
            tokio::select! {
                () = self.shared.changed.notified() => {}
                _instant = heartbeat.tick() => self.send(&mut conversation, Vec::new(), false).await?,
                () = conversation.closed() => return Err(Failure::unavailable(
                    "the cluster service closed the connection"
                )),
            }
            while let Some(reports) = self.take_dirty() {
                self.send(&mut conversation, reports, false).await?;
            }
        }
    }

    async fn publish_all(&self, conversation: &mut Conversation) -> Result<(), Failure> {
        let all: Vec<Report> = {
            let mut state = self.shared.state.lock();
            state.dirty.clear();
            state.slots.values().cloned().collect()
        };
        let mut batches = all.chunks(BATCH_MAX);
        self.send(conversation, batches.next().unwrap_or_default().to_vec(), true).await?;
        for batch in batches {
            self.send(conversation, batch.to_vec(), false).await?;
        }
        Ok(())
    }

    fn take_dirty(&self) -> Option<Vec<Report>> {
        let mut state = self.shared.state.lock();
        let mut reports = Vec::new();
        while reports.len() < BATCH_MAX
            && let Some(((uid, facet), kind)) = state.dirty.pop_first()
        {
            let withdrawn = Report { kind, uid, name: None, facet, data: None };
            reports.push(state.slots.get(&(uid, facet)).cloned().unwrap_or(withdrawn));
        }
        (!reports.is_empty()).then_some(reports)
    }

    async fn send(&self, conversation: &mut Conversation, reports: Vec<Report>, replace: bool) -> Result<(), Failure> {
        let sequence = {
            let mut state = self.shared.state.lock();
            state.sequence += 1;
            state.sequence
        };
        let request = PublishRequest { incarnation: self.incarnation, sequence, reports, replace };
        let call = conversation.call::<Publish>(&request, CallContext::default());
        match timeout(PUBLISH_TIMEOUT, call).await {
            Ok(Ok(reply)) => {
                tracing::trace!(sequence, unknown = reply.unknown.len(), "published");
                Ok(())
            }
            Ok(Err(failure)) => Err(failure),
            Err(_elapsed) => Err(Failure::unavailable("the cluster service does not accept slots")),
        }
    }
}
