//! Distributes the keys for datagrams. The leader creates and rotates them, other hubs get them from the leader, and
//! members get them from any hub.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use acp_base::{BootInstant, Failure, Uid};
use acp_io_daemon::{Call, boot_now};
use acp_wire_api::hub as api;
use tokio::{
    sync::{Mutex, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout_at},
};

use super::App;
use crate::{
    keys::{KeyBundle, Keys, Step},
    peer_request::{PeerReply, PeerRequest},
};

/// Maximum time that a new leader waits for the keys of the other voters' hubs: several round trips, but shorter than a
/// node waits.
const GATHER_LIMIT: Duration = Duration::from_secs(1);

/// Time limit for asking the leader. After that, this hub answers with its own keys.
const LEADER_LIMIT: Duration = Duration::from_secs(2);

/// Interval at which other hubs get the keys from the leader, so that they can continue with the same ones.
const REFRESH: Duration = Duration::from_secs(5);

/// Pause after a failed step.
const PAUSE: Duration = Duration::from_secs(1);

/// Keys that this hub knows.
#[derive(Debug)]
pub(crate) struct Keyring {
    keys: Mutex<Keys>,
    /// Changes when there are new keys, or when a member has reported its keys.
    news: watch::Sender<()>,
}

impl Default for Keyring {
    fn default() -> Self {
        Self { keys: Mutex::new(Keys::new(boot_now())), news: watch::Sender::default() }
    }
}

pub(super) async fn sync(app: Arc<App>, call: Call<api::SyncKeys>) -> Result<api::SyncKeysReply, Failure> {
    let (node, installed) = (app.member(&call.caller)?, call.request.installed);
    let deadline = call.context.deadline.min(Instant::now() + LEADER_LIMIT);
    let ask = PeerRequest::SyncKeys { node, installed };
    let failure = match app.pass_on(ask, deadline).await {
        Ok(PeerReply::Keys(kept)) => {
            app.keys.follow(&app, &kept).await;
            return Ok(kept.reply());
        }
        Ok(_other) => Failure::internal("unexpected answer from the leader's hub"),
        Err(failure) => failure,
    };
    // Members continue with the keys that they have.
    let kept = app.keys.kept(&app).await;
    if kept.keys.is_empty() { Err(failure) } else { Ok(kept.reply()) }
}

impl App {
    /// On the leader: returns the keys for a member that has reported its own. Waits until a new leader has keys.
    pub(super) async fn keys_for(&self, node: Uid, installed: Option<u32>) -> Result<KeyBundle, Failure> {
        if !self.snapshot().state.members().contains_key(&node) {
            return Err(Failure::new(
                acp_base::Code::PermissionDenied,
                format!("node {node} is not a member of the cluster"),
            ));
        }
        let deadline = Instant::now() + LEADER_LIMIT;
        let mut news = self.keys.news.subscribe();
        if let Some(installed) = installed
            && self.keys.keys.lock().await.installed(node, installed)
        {
            self.keys.news.send_replace(());
        }
        loop {
            let kept = self.keys.kept(self).await;
            if !kept.keys.is_empty() {
                return Ok(kept);
            }
            let none = || {
                Failure::unavailable("there are no keys yet: the leader is still requesting them from the other voters")
            };
            drop(timeout_at(deadline, news.changed()).await.map_err(|_late| none())?);
        }
    }
}

impl Keyring {
    /// Returns the keys of the current epoch.
    pub(super) async fn kept(&self, app: &App) -> KeyBundle {
        let mut keys = self.keys.lock().await;
        keys.enter(&app.replica.position().borrow().epoch_text(), boot_now());
        keys.kept(boot_now())
    }

    /// Stores the keys of the leader.
    async fn follow(&self, app: &App, kept: &KeyBundle) {
        if app.local_voter.leads() {
            return;
        }
        let mut keys = self.keys.lock().await;
        keys.enter(&app.replica.position().borrow().epoch_text(), boot_now());
        keys.follow(kept, boot_now());
    }
}

/// Maintains the keys until the daemon is drained.
pub(crate) async fn keep(app: Arc<App>) {
    let (mut status, mut snapshots) = (app.local_voter.status(), app.replica.snapshots());
    let mut news = app.keys.news.subscribe();
    let mut succeeded = None;
    loop {
        let leading = {
            let status = status.borrow_and_update();
            (status.is_leader().then_some(status.term), status.leader)
        };
        snapshots.borrow_and_update();
        news.borrow_and_update();
        let look = async {
            match leading {
                (Some(term), _) => app.lead_keys(&mut succeeded, term).await,
                (None, leader) => app.follow_keys(leader).await,
            }
        };
        let pause = tokio::select! {
            () = app.drain.cancelled() => return,
            pause = look => pause,
        };
        tokio::select! {
            () = app.drain.cancelled() => return,
            () = sleep(pause) => {}
            Ok(_other) = status.wait_for(|now| (now.is_leader().then_some(now.term), now.leader) != leading) => {}
            Ok(()) = snapshots.changed() => {}
            Ok(()) = news.changed(), if leading.0.is_some() => {}
        }
    }
}

impl App {
    /// Gets the keys from the leader. Returns the pause until the next time.
    async fn follow_keys(&self, leader: Option<Uid>) -> Duration {
        let Some(leader) = leader.filter(|leader| Some(*leader) != self.replica.here()) else { return REFRESH };
        match self.local_voter.peers().ask(leader, &PeerRequest::Keys, Instant::now() + LEADER_LIMIT).await {
            Ok(PeerReply::Keys(kept)) => self.keys.follow(self, &kept).await,
            other => tracing::debug!(?other, "cannot get the datagram keys from the leader"),
        }
        REFRESH
    }

    /// Executes the due steps of a leader. Returns the pause until the next one.
    async fn lead_keys(&self, succeeded: &mut Option<(String, u64)>, term: u64) -> Duration {
        let epoch = self.replica.position().borrow().epoch_text();
        if self.snapshot().directory().is_err() {
            return REFRESH;
        }
        let leadership = Some((epoch.clone(), term));
        if *succeeded != leadership {
            let others = self.kept_by_others().await;
            let mut keys = self.keys.keys.lock().await;
            keys.enter(&epoch, boot_now());
            keys.succeed(&others, boot_now());
            *succeeded = leadership;
        }
        // Decisions need the state of a majority. Otherwise a leader that has lost its connections would create its own
        // keys.
        if self.linear_here(Instant::now() + LEADER_LIMIT).await.is_err() {
            return PAUSE;
        }
        let (view, now) = (self.key_view(), boot_now());
        let mut keys = self.keys.keys.lock().await;
        match keys.step(now, &view) {
            Ok(Some(Step::Made(number, reason))) => {
                tracing::info!(number, reason, "created a new key for datagrams");
                self.keys.news.send_replace(());
            }
            Ok(Some(Step::Sealed(number))) => tracing::info!(number, "datagrams are now encrypted with the new key"),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(reason = acp_base::sentence(&error), "cannot create a key for datagrams");
                return PAUSE;
            }
        }
        left(now, keys.deadline())
    }

    fn key_view(&self) -> crate::keys::View {
        let (snapshot, last_index) = (self.snapshot(), self.local_voter.status().borrow().last_index);
        let members: BTreeSet<Uid> = snapshot.state.members().keys().copied().collect();
        let online = members.iter().copied().filter(|member| self.presence.of(*member).0).collect();
        let removed = snapshot.directory().map(|directory| directory.removed.iter().copied().collect());
        // Both values only increase, and so does their sum: the first with every election, the second with every entry.
        let index = last_index + self.replica.position().borrow().index;
        crate::keys::View { index, members, removed: removed.unwrap_or_default(), online }
    }

    async fn kept_by_others(&self) -> Vec<KeyBundle> {
        let (voters, here) = (self.local_voter.status().borrow().voters.clone(), self.replica.here());
        let deadline = Instant::now() + GATHER_LIMIT;
        let mut asking = JoinSet::new();
        for voter in voters.into_iter().filter(|voter| Some(*voter) != here) {
            let peers = self.local_voter.peers().clone();
            asking.spawn(async move { peers.ask(voter, &PeerRequest::Keys, deadline).await });
        }
        let mut kept = Vec::new();
        while let Some(answer) = asking.join_next().await {
            match answer {
                Ok(Ok(PeerReply::Keys(answer))) => kept.push(answer),
                other => tracing::debug!(?other, "cannot get the datagram keys of a voter"),
            }
        }
        kept
    }
}

fn left(now: BootInstant, deadline: BootInstant) -> Duration {
    deadline.since(now)
}
