//! Adds and removes voters according to the policy. This is a reconciler of the leader: it checks every second, and
//! executes one step at a time.

mod lost_log;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{Failure, Name, Uid, sentence};
use acp_core_membership::{
    Command,
    voters::{AWAY_MAX_MS, Candidate, Step, View, plan},
};
use acp_io_daemon::Reconciler as Schedule;
use acp_io_pki::Authority;
use acp_io_raft::{Former, Raft, Status};
use acp_io_rpc::Client;
use acp_wire_api::hub::{Prepare, PrepareRequest};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::lost_log::LostLogs;
use crate::{
    error::pki_failure,
    handlers::membership,
    local_voter::{LocalVoter, blocking, no_log},
    log::Replica,
    orders::Orders,
    peer_request::PeerRequest,
    presence::Presence,
    snapshot::Snapshot,
};

/// Interval of the checks.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// Pause after a step. By then, its effects are visible.
const STEP_PAUSE: Duration = Duration::from_millis(100);

/// Time limit for a step. A learner receives the whole state.
const STEP_LIMIT: Duration = Duration::from_secs(60);

/// Time limit for preparing a hub.
const PREPARE_LIMIT: Duration = Duration::from_secs(10);

/// Maximum time since the last contact with a voter that is online.
const UNHEARD_MAX: Duration = Duration::from_secs(3);

/// Minimum time for which a dismissed hub still receives the log, because the confirmation of its last entries comes
/// with the next message.
const HEARING_MIN: Duration = Duration::from_secs(3);

/// Maximum time for that, if the hub is online but slow.
const HEARING_MAX: Duration = Duration::from_secs(15);

/// Time for which a failing step is retried, every second. A hub that is starting, or still has to leave another log,
/// is soon ready, and no other member has to replace it.
const PATIENCE: Duration = Duration::from_secs(10);

/// Time for which a member is skipped after that, so that another one can become a voter.
const PASSED_OVER: Duration = Duration::from_secs(30);

/// Time for which a witness leads before each attempt to hand over. The previous leader may be about to go down.
const HANDOVER_PAUSE: Duration = Duration::from_secs(15);

/// Adds and removes voters.
#[derive(Debug)]
pub(crate) struct Reconciler {
    local_voter: Arc<LocalVoter>,
    orders: Orders,
    replica: Replica,
    presence: Presence,
    client: Client,
    /// Time since which this hub leads. Voters without any contact since then have been silent at least that long.
    leads_since: Option<Instant>,
    /// Time at which this witness has last tried to hand over.
    handover_tried: Option<Instant>,
    /// Time at which this leader has last seen each voter offline.
    last_missed: BTreeMap<Uid, Instant>,
    /// Members that could not become voters.
    failed: BTreeMap<Uid, FailingMember>,
    /// Voters that have lost their log.
    lost_logs: LostLogs,
    /// Former controllers that receive the log until they have the entry about their dismissal.
    dismissed: BTreeMap<Uid, Dismissal>,
}

/// A member with which all steps fail.
#[derive(Clone, Copy, Debug)]
struct FailingMember {
    /// Start of the first failed step.
    since: Instant,
    /// Time of the last failure.
    last: Instant,
}

impl FailingMember {
    fn is_passed_over(self) -> bool {
        self.last.duration_since(self.since) >= PATIENCE
    }
}

/// Dismissal of a controller.
#[derive(Clone, Copy, Debug)]
struct Dismissal {
    since: Instant,
    /// Last index of the log at that time.
    index: u64,
}

impl Reconciler {
    pub(crate) fn new(
        local_voter: Arc<LocalVoter>,
        orders: Orders,
        replica: Replica,
        presence: Presence,
        client: Client,
    ) -> Self {
        let (failed, lost_logs, dismissed) = (BTreeMap::new(), LostLogs::default(), BTreeMap::new());
        Self {
            local_voter,
            orders,
            replica,
            presence,
            client,
            leads_since: None,
            handover_tried: None,
            last_missed: BTreeMap::new(),
            failed,
            lost_logs,
            dismissed,
        }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(mut self, mut schedule: Schedule, drain: CancellationToken) {
        while schedule.due().await {
            let Some(done) = drain.run_until_cancelled(timeout(STEP_LIMIT, self.look())).await else { return };
            let done = done.unwrap_or_else(|_late| Err(Failure::unavailable("changing the voters takes too long")));
            let has_changed = done.as_ref().is_ok_and(|has_changed| *has_changed);
            schedule.done(done);
            if has_changed {
                schedule.within(STEP_PAUSE);
            }
        }
    }

    /// Executes a step if one is due. Returns whether it did.
    async fn look(&mut self) -> Result<bool, Failure> {
        let snapshot = self.replica.snapshot();
        let status = self.local_voter.status().borrow().clone();
        self.local_voter.peers().keep(|peer| snapshot.is_controller(peer) || status.learners.contains(&peer));
        self.connect_to_voters(&status);
        self.presence.keep(&snapshot.state);
        self.dismissed.retain(|uid, _| status.is_leader() && status.learners.contains(uid));
        let Some(here) = self.replica.here().filter(|_| status.is_leader()) else {
            self.leads_since = None;
            return Ok(false);
        };
        self.leads_since.get_or_insert_with(Instant::now);
        if snapshot.state.founded().is_none() {
            return Ok(false);
        }
        self.failed.retain(|_, failed| failed.last.elapsed() < PASSED_OVER);
        let unheard = self.unheard(here, &status, &snapshot);
        self.lost_logs.ask(&self.client, &unheard).await;
        let view = self.view(here, &status, &snapshot);
        self.last_missed.retain(|uid, _time| view.voters.contains(uid));
        let missed = view.members.iter().filter(|(_uid, member)| !member.online);
        self.last_missed.extend(missed.map(|(uid, _member)| (*uid, Instant::now())));
        if let Some(server) = view.better_leader(|uid| self.last_missed.get(&uid).copied())
            && self.hand_over(server).await?
        {
            return Ok(true);
        }
        let step = plan(&view);
        let concerned = match &step {
            Step::Nothing => return Ok(false),
            Step::Dismiss(uid) if self.awaits_confirmation(*uid, &status) => return Ok(false),
            Step::Prepare(uid) | Step::AddLearner(uid) | Step::Dismiss(uid) => Some(*uid),
            Step::SetLearner(..) | Step::SetVoters(_) => None,
        };
        let begun = Instant::now();
        match self.take(step.clone(), &snapshot, &status).await {
            Ok(()) => {
                tracing::info!(?step, "changing the voters");
                concerned.map(|uid| self.failed.remove(&uid));
                Ok(true)
            }
            Err(failure) => {
                tracing::warn!(?step, reason = %failure, "cannot change the voters");
                if let Some(uid) = concerned {
                    let failed = self.failed.entry(uid).or_insert(FailingMember { since: begun, last: begun });
                    failed.last = Instant::now();
                }
                Err(failure)
            }
        }
    }

    /// Hands the leadership of this witness to a server, if that is due. Returns whether it did.
    async fn hand_over(&mut self, server: Uid) -> Result<bool, Failure> {
        if self.leading().min(self.handover_tried.map_or(Duration::MAX, |tried| tried.elapsed())) < HANDOVER_PAUSE {
            return Ok(false);
        }
        self.handover_tried = Some(Instant::now());
        // If the servers have lost each other, only this hub can renew the leases of both.
        if self.local_voter.peers().ask(server, &PeerRequest::Reach, Instant::now() + UNHEARD_MAX).await.is_err() {
            return Ok(false);
        }
        tracing::info!(%server, "this node is a witness: handing the leadership to a server");
        let handed = self.local_voter.raft().ok_or_else(no_log)?.transfer(server).await;
        handed.map(|()| true).map_err(|error| Failure::unavailable(sentence(&error)))
    }

    /// Opens the connections to all other voters. In an election, a voter asks all others at once and has no time to
    /// connect.
    fn connect_to_voters(&self, status: &Status) {
        let Some(here) = self.replica.here().filter(|here| status.voters.contains(here)) else { return };
        status.voters.iter().filter(|voter| **voter != here).for_each(|voter| self.local_voter.peers().open(*voter));
    }

    fn view(&self, here: Uid, status: &Status, snapshot: &Snapshot) -> View {
        // A voter is always a controller, unless it has left and joined again since the last check. In that case, it
        // has no log any more.
        let is_newcomer = |uid: &Uid| *uid != here && snapshot.state.members().get(uid).is_some_and(|m| !m.controller);
        let newcomers: BTreeSet<Uid> = status.voters.iter().copied().filter(is_newcomer).collect();
        let candidate = |uid: Uid, member: &acp_core_membership::Member| {
            let (online, for_ms) = self.online(uid, status);
            let is_able =
                !newcomers.contains(&uid) && !self.failed.get(&uid).is_some_and(|failed| failed.is_passed_over());
            Candidate {
                parked: member.parked,
                online: (online && is_able) || uid == here,
                for_ms,
                prepared: member.controller && !member.checkpoint_key.is_empty(),
            }
        };
        let members = snapshot.state.members().iter().map(|(uid, member)| (*uid, candidate(*uid, member)));
        let matched = |uid: &Uid| status.peers.get(uid).map_or(0, |peer| peer.matched);
        let learners = status.learners.iter().map(|uid| (*uid, status.last_index.saturating_sub(matched(uid))));
        View {
            wanted: snapshot.state.voters_wanted(),
            leader: here,
            members: members.collect(),
            voters: status.voters.clone(),
            lost_logs: self.lost_logs.found().union(&newcomers).copied().collect(),
            learners: learners.collect(),
            permanent_learners: permanent_learners(snapshot).collect(),
            witnesses: snapshot.state.members().keys().copied().filter(|uid| snapshot.is_witness(*uid)).collect(),
        }
    }

    /// Returns the other voters and the permanent learner if they have had no contact for a long time although their
    /// nodes are online.
    fn unheard(&self, here: Uid, status: &Status, snapshot: &Snapshot) -> BTreeMap<Uid, Name> {
        let is_unheard = |uid: &Uid| {
            let silence = last_heard(*uid, status).map_or_else(|| self.leading(), |heard| heard.elapsed());
            *uid != here && millis(silence) >= AWAY_MAX_MS && self.presence.of(*uid).0
        };
        let members = snapshot.state.members();
        let named = |uid: Uid| members.get(&uid).map(|member| (uid, member.name.clone()));
        let learners = permanent_learners(snapshot).filter(|uid| status.learners.contains(uid));
        status.voters.iter().copied().chain(learners).filter(is_unheard).filter_map(named).collect()
    }

    /// Returns whether a member is online, and for how many milliseconds it has been in that state. A voter is online
    /// if it answers Raft messages, whatever else runs on its node.
    fn online(&self, uid: Uid, status: &Status) -> (bool, u64) {
        if status.voters.contains(&uid) {
            let heard = last_heard(uid, status);
            let silence = heard.map_or_else(|| self.leading(), |heard| heard.elapsed());
            return (heard.is_some() && silence < UNHEARD_MAX, millis(silence));
        }
        let (online, for_ms) = self.presence.of(uid);
        (online, for_ms.unwrap_or_else(|| millis(self.leading())))
    }

    /// Returns how long this hub has been the leader.
    fn leading(&self) -> Duration {
        self.leads_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    async fn take(&mut self, step: Step, snapshot: &Snapshot, status: &Status) -> Result<(), Failure> {
        let raft = self.local_voter.raft().ok_or_else(no_log)?;
        let unchanged = |error| Failure::unavailable(sentence(&error));
        match step {
            Step::Nothing => Ok(()),
            Step::Prepare(uid) => {
                let checkpoint_key = Some(self.prepare(uid, snapshot).await?);
                self.order(&Command::SetController { node: uid, checkpoint_key }).await
            }
            Step::AddLearner(uid) => {
                // A hub that was prepared by an earlier leader may have lost its data since, and its key with it.
                let key = self.prepare(uid, snapshot).await?;
                if snapshot.state.members().get(&uid).is_none_or(|member| member.checkpoint_key != key) {
                    self.order(&Command::SetController { node: uid, checkpoint_key: Some(key) }).await?;
                }
                // If the member leaves meanwhile, it will never have the log. The next check handles that.
                let mut members = self.replica.snapshots();
                tokio::select! {
                    added = raft.add_learner(uid) => added.map_err(unchanged),
                    _left = members.wait_for(|now| !now.is_controller(uid)) => Ok(()),
                }
            }
            Step::SetLearner(node, is_learner) => self.order(&Command::SetLearner { node, is_learner }).await,
            Step::SetVoters(voters) => self.set_voters(voters, snapshot, status).await,
            Step::Dismiss(uid) => self.dismiss(uid, status).await,
        }
    }

    /// Transfers the authority to a member. Returns its checkpoint key.
    async fn prepare(&self, uid: Uid, snapshot: &Snapshot) -> Result<String, Failure> {
        let gone = || Failure::not_found("the node is no longer a member");
        let name = &snapshot.state.members().get(&uid).ok_or_else(gone)?.name;
        let directory = self.local_voter.directory();
        let authority = blocking(move || Authority::export(&directory)).await?;
        let authority = authority.map_err(|error| pki_failure(&error))?;
        let at = *self.replica.position().borrow();
        let request = PrepareRequest {
            cluster: at.cluster.ok_or_else(no_log)?,
            epoch: at.epoch_text(),
            group: self.local_voter.status().borrow().group.ok_or_else(no_log)?,
            node: uid,
            authority: authority.ok_or_else(|| Failure::precondition("this node does not have the authority's key"))?,
        };
        let hub = self.client.on(Some(name)).service("hub").deadline(PREPARE_LIMIT);
        hub.call::<Prepare>(request).await.map(|reply| reply.checkpoint_key)
    }

    /// Changes the set of voters. Former voters that are online continue to receive the log until they know about the
    /// change. Failed ones do not, because they may return without their log.
    async fn set_voters(&self, voters: BTreeSet<Uid>, snapshot: &Snapshot, status: &Status) -> Result<(), Failure> {
        let raft = self.local_voter.raft().ok_or_else(no_log)?;
        let unchanged = |error| Failure::unavailable(sentence(&error));
        // The leader itself may be among the removed voters.
        let is_online = |uid: Uid| self.replica.here() == Some(uid) || self.online(uid, status).0;
        let is_there = |uid: &Uid| snapshot.is_controller(*uid) && is_online(*uid);
        let (there, lost): (BTreeSet<Uid>, BTreeSet<Uid>) =
            status.voters.difference(&voters).copied().partition(is_there);
        if !lost.is_empty() {
            raft.set_voters(voters.union(&there).copied().collect(), Former::Gone).await.map_err(unchanged)?;
        }
        if lost.is_empty() || !there.is_empty() {
            raft.set_voters(voters, Former::Learner).await.map_err(unchanged)?;
        }
        Ok(())
    }

    /// Returns whether a dismissed hub is online and still has to receive the entry about its dismissal, or its
    /// confirmation. After that, it deletes its log by itself.
    fn awaits_confirmation(&self, uid: Uid, status: &Status) -> bool {
        let Some(Dismissal { since, index }) = self.dismissed.get(&uid) else { return false };
        let peer = status.peers.get(&uid);
        let is_there = peer.and_then(|peer| peer.heard).is_some_and(|heard| heard.elapsed() < UNHEARD_MAX);
        let has_it = peer.is_some_and(|peer| peer.matched >= *index);
        since.elapsed() < if is_there && !has_it { HEARING_MAX } else { HEARING_MIN }
    }

    /// Removes the controller role from a member. As soon as the member knows this, it no longer receives the log.
    async fn dismiss(&mut self, uid: Uid, status: &Status) -> Result<(), Failure> {
        if self.replica.snapshot().is_controller(uid) {
            self.order(&Command::SetController { node: uid, checkpoint_key: None }).await?;
            let index = self.local_voter.raft().map_or(0, Raft::applied);
            self.dismissed.insert(uid, Dismissal { since: Instant::now(), index });
            return Ok(());
        }
        if status.learners.contains(&uid) {
            let raft = self.local_voter.raft().ok_or_else(no_log)?;
            let removed = raft.remove_learners(BTreeSet::from([uid])).await;
            removed.map_err(|error| Failure::unavailable(sentence(&error)))?;
        }
        Ok(())
    }

    async fn order(&self, command: &Command) -> Result<(), Failure> {
        let draft = membership("hub", "", command)?;
        self.orders.order_one(draft, Instant::now() + PREPARE_LIMIT).await.map(drop)
    }
}

fn permanent_learners(snapshot: &Snapshot) -> impl Iterator<Item = Uid> {
    snapshot.state.controllers().filter(|(_, member)| member.learner).map(|(uid, _)| uid)
}

/// Returns when another hub last answered a Raft message.
fn last_heard(uid: Uid, status: &Status) -> Option<Instant> {
    status.peers.get(&uid)?.heard
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
