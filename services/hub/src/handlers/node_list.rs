//! Handlers that list and watch the nodes with their status.
//!
//! Only the leader knows which nodes are online. Other hubs ask it, once for all callers.

use std::{sync::Arc, time::Duration};

use acp_base::Failure;
use acp_core_membership::Filter;
use acp_io_daemon::{Call, Sink, every};
use acp_wire_api::hub as api;
use tokio::time::Instant;

use super::App;
use crate::{
    node_watch::{NodeSnapshot, verdict},
    peer_request::{PeerReply, PeerRequest},
    snapshot::Snapshot,
};

/// Time limit for asking the leader. After that, this hub returns its own view.
pub(super) const LIST_LIMIT: Duration = Duration::from_secs(1);

/// The same limit for a watch, which asks again soon.
const WATCH_LIMIT: Duration = Duration::from_millis(500);

/// Interval at which a watch checks which nodes are online. Changes in the log are sent immediately.
const PERIOD: Duration = Duration::from_millis(500);

/// Silence after which a heartbeat is due. The interface promises 2 s. This value allows for the next check and the
/// leader's answer.
const HEARTBEAT: Duration = Duration::from_millis(900);

pub(super) async fn list(app: Arc<App>, call: Call<api::ListNodes>) -> Result<api::ListNodesReply, Failure> {
    let snapshot = app.snapshot();
    let mut reply = app.look(&snapshot, LIST_LIMIT).await?;
    if call.request != api::NodeFilter::default() {
        let directory = snapshot.directory()?;
        let filter = checked(call.request, directory)?;
        reply.nodes.retain(|node| filter.holds(node, directory));
    }
    Ok(reply)
}

/// Sends all nodes, then the changes, until the caller disconnects. While the caller does not read, nothing is checked
/// or queued, so a slow reader gets the newest state.
pub(super) async fn watch(
    app: Arc<App>,
    call: Call<api::WatchNodes>,
    sink: Sink<api::WatchNodes>,
) -> Result<api::WatchNodesReply, Failure> {
    let mut snapshots = app.replica.snapshots();
    let filter = checked(call.request, snapshots.borrow().directory()?)?;
    let mut told = NodeSnapshot::new(filter);
    let mut period = every(PERIOD);
    let mut said = Instant::now();
    loop {
        let snapshot = Arc::clone(&snapshots.borrow_and_update());
        let directory = snapshot.directory()?;
        let seen = app.node_view.newest(directory.revision, app.look(&snapshot, WATCH_LIMIT)).await?;
        let reply = told.next(&seen, directory, Instant::now());
        if reply.current || !reply.events.is_empty() || said.elapsed() >= HEARTBEAT {
            sink.send(reply).await?;
            said = Instant::now();
        }
        tokio::select! {
            changed = snapshots.changed() => changed.map_err(|_gone| Failure::unavailable("the hub is stopping"))?,
            _tick = period.tick() => {}
        }
    }
}

fn checked(asked: api::NodeFilter, directory: &api::Directory) -> Result<Filter, Failure> {
    Filter::new(asked, directory).map_err(|error| Failure::new(error.code(), error.to_string()))
}

impl App {
    /// Returns all members as the leader sees them. If the leader does not answer in time, returns this hub's view.
    pub(super) async fn look(&self, snapshot: &Snapshot, limit: Duration) -> Result<api::ListNodesReply, Failure> {
        let leader = self.local_voter.status().borrow().leader;
        if let Some(leader) = leader.filter(|leader| Some(*leader) != self.replica.here()) {
            let asked = self.local_voter.peers().ask(leader, &PeerRequest::Nodes, Instant::now() + limit).await;
            if let Ok(PeerReply::Nodes(reply)) = asked {
                return Ok(reply);
            }
        }
        self.nodes(snapshot)
    }

    /// Returns the members as this hub sees them. Only the leader knows about every watch.
    pub(super) fn nodes(&self, snapshot: &Snapshot) -> Result<api::ListNodesReply, Failure> {
        let directory = snapshot.directory()?;
        let nodes = directory.nodes.iter().map(|node| {
            let (online, for_ms) = self.presence.of(node.uid);
            let liveness = self.verdicts.of(node.uid, |uid| self.called(uid)).filter(|_| !node.parked);
            api::NodePresence { node: node.clone(), online, verdict: verdict(node.parked, online), liveness, for_ms }
        });
        let age_ms = if self.local_voter.leads() { 0 } else { self.unheard_ms() };
        Ok(api::ListNodesReply {
            revision: directory.revision,
            nodes: nodes.collect(),
            age_ms,
            degraded: self.degraded.reason(),
        })
    }

    /// Returns the time since the last contact with a majority, in milliseconds.
    fn unheard_ms(&self) -> u64 {
        let heard = self.local_voter.status().borrow().quorum_heard;
        heard.map_or(u64::MAX, |heard| u64::try_from(heard.elapsed().as_millis()).unwrap_or(u64::MAX)).max(1)
    }
}
