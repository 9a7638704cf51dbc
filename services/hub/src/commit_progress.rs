//! Tracks how far the voters have applied the log, and signs the positions (checkpoints) up to which other nodes may
//! receive it.
//!
//! **Invariant**: other nodes receive only entries that a majority of the voters has applied with the same hash. A
//! voter with a different hash is reported and not counted.

mod checkpoint_verify;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{Mutex, Uid, WallTime, to_hex};
use acp_core_cdb::{Hash, checkpoint_message};
use acp_io_daemon::{every, wall_now};
use acp_io_pki::CheckpointKey;
use acp_io_raft::{Role, Status};
use acp_wire_api::cluster::Checkpoint;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::checkpoint_verify::verify_checkpoint;
use crate::{
    clocks::Clocks,
    local_voter::LocalVoter,
    log::{Position, Replica},
    peers::Kind,
    presence::Presence,
};

/// Maximum interval between two reports of a voter.
const REPORT_PERIOD: Duration = Duration::from_millis(250);

/// Minimum pause between two reports or checkpoints. After a longer pause, the next one is sent immediately, because
/// writes through nodes that do not vote wait for it. Each costs a signature, and messages from and to each voter.
const PAUSE: Duration = Duration::from_millis(2);

/// Report of a voter to the leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Last applied index.
    pub(crate) index: u64,
    /// Hash of the chain at that index.
    pub(crate) hash: [u8; 32],
    /// Members that watch the directory at this voter's hub.
    pub(crate) watchers: Vec<Uid>,
    /// Time in milliseconds since the last keep-alive of each node that sends them here.
    #[serde(default)]
    pub(crate) silent_ms: BTreeMap<Uid, u64>,
    /// Time of the voter's clock.
    #[serde(default)]
    pub(crate) time: Option<WallTime>,
}

/// The voters and their leader.
#[derive(Debug, Default, PartialEq, Eq)]
struct Quorum {
    leader: Option<Uid>,
    is_led_here: bool,
    voters: BTreeSet<Uid>,
    learners: BTreeSet<Uid>,
}

impl Quorum {
    /// Waits until the voters or the leader change. Cancel-safe.
    async fn wait_for_change(&mut self, status: &mut watch::Receiver<Status>) {
        let is_another = |now: &Status| {
            (now.leader, now.is_leader()) != (self.leader, self.is_led_here)
                || (&now.voters, &now.learners) != (&self.voters, &self.learners)
        };
        let now = status.wait_for(is_another).await.ok().map(|now| Self {
            leader: now.leader,
            is_led_here: now.is_leader(),
            voters: now.voters.clone(),
            learners: now.learners.clone(),
        });
        match now {
            Some(now) => *self = now,
            // The local voter and this task both end when the daemon is drained, so this is never reached earlier.
            None => std::future::pending().await,
        }
    }
}

/// Progress of the voters. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct CommitProgress {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    replica: Replica,
    local_voter: Arc<LocalVoter>,
    presence: Presence,
    clocks: Clocks,
    key: Arc<CheckpointKey>,
    /// On the leader: positions that the other voters have applied.
    applied: Mutex<BTreeMap<Uid, (u64, Hash)>>,
    /// Voters with a different state.
    strayed: Mutex<BTreeSet<Uid>>,
    checkpoint: watch::Sender<Option<Checkpoint>>,
    /// Changes with every report.
    reported: watch::Sender<u64>,
}

impl CommitProgress {
    pub(crate) fn new(
        replica: Replica,
        local_voter: Arc<LocalVoter>,
        presence: Presence,
        clocks: Clocks,
        key: Arc<CheckpointKey>,
    ) -> Self {
        let shared = Shared {
            replica,
            local_voter,
            presence,
            clocks,
            key,
            applied: Mutex::default(),
            strayed: Mutex::default(),
            checkpoint: watch::Sender::default(),
            reported: watch::Sender::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the newest checkpoint, and each newer one.
    pub(crate) fn checkpoint(&self) -> watch::Receiver<Option<Checkpoint>> {
        self.shared.checkpoint.subscribe()
    }

    /// Returns the voters whose state differs from the leader's.
    pub(crate) fn strayed(&self) -> BTreeSet<Uid> {
        self.shared.strayed.lock().clone()
    }

    /// Signs a position that is not after the newest checkpoint.
    pub(crate) fn vouch(&self, index: u64, hash: Hash) -> Option<Checkpoint> {
        self.sign(&self.shared.replica.position().borrow(), index, hash)
    }

    /// Processes the report of a voter.
    pub(crate) fn report(&self, from: Uid, report: Report) {
        self.shared.applied.lock().insert(from, (report.index, Hash::from_bytes(report.hash)));
        self.shared.presence.reported(from, &report.watchers, &report.silent_ms);
        if let Some(time) = report.time {
            self.shared.clocks.record_clock(from, time);
        }
        self.shared.reported.send_modify(|count| *count += 1);
    }

    /// Processes the checkpoint of another controller.
    pub(crate) fn receive_checkpoint(&self, checkpoint: Checkpoint) {
        let (at, snapshot) = (*self.shared.replica.position().borrow(), self.shared.replica.snapshot());
        let ours = self.shared.replica.hash_at(checkpoint.index);
        if let Err(reason) = verify_checkpoint(&checkpoint, &at, &snapshot.state, ours) {
            // A new learner gets checkpoints before it has the entries with which it could verify them.
            if checkpoint.index > at.index
                && matches!(self.shared.local_voter.status().borrow().role, Role::Learner | Role::Unfounded)
            {
                return;
            }
            return tracing::warn!(signer = %checkpoint.signer, index = checkpoint.index, reason, "rejected a checkpoint");
        }
        let is_newer = |held: &Option<Checkpoint>| {
            held.as_ref().is_none_or(|held| held.epoch != checkpoint.epoch || held.index < checkpoint.index)
        };
        self.shared.checkpoint.send_if_modified(|held| {
            let take = is_newer(held);
            if take {
                *held = Some(checkpoint.clone());
            }
            take
        });
    }

    /// Reports, counts and signs until the daemon is drained. If there are nodes without a vote, it does so immediately
    /// after every change, because they wait for it. If all nodes are voters, they follow their own hubs, and the
    /// regular interval is enough.
    pub(crate) async fn run(self, drain: CancellationToken) {
        let (mut position, mut reported) = (self.shared.replica.position(), self.shared.reported.subscribe());
        let mut status = self.shared.local_voter.status();
        let mut period = every(REPORT_PERIOD);
        let (mut is_due, mut said, mut quorum) = (true, Instant::now(), Quorum::default());
        loop {
            if self.step(&quorum, is_due) {
                said = Instant::now();
            }
            let is_waited_for = self.is_waited_for(&quorum);
            is_due = tokio::select! {
                () = drain.cancelled() => return,
                _changed = position.changed(), if is_waited_for => false,
                _changed = reported.changed(), if is_waited_for => false,
                () = quorum.wait_for_change(&mut status) => true,
                _tick = period.tick() => true,
            };
            if !is_due {
                sleep_until(said + PAUSE).await;
            }
            position.mark_unchanged();
            reported.mark_unchanged();
        }
    }

    /// Returns whether there are nodes without a vote, which receive the log only up to the newest checkpoint.
    fn is_waited_for(&self, quorum: &Quorum) -> bool {
        let snapshot = self.shared.replica.snapshot();
        snapshot.state.members().keys().any(|member| !quorum.voters.contains(member))
    }

    /// Sends or counts the current position if it is new or the interval is over. Returns whether it did.
    fn step(&self, quorum: &Quorum, is_due: bool) -> bool {
        let at = *self.shared.replica.position().borrow();
        let Some(here) = self.shared.replica.here().filter(|_| at.cluster.is_some()) else { return false };
        self.shared.clocks.applied(at.time);
        match quorum.leader {
            leader if quorum.is_led_here || leader == Some(here) => self.count(here, &at, quorum, is_due),
            Some(leader) => {
                let watchers = self.shared.presence.watchers();
                let (hash, silent_ms) = (at.hash.bytes(), self.shared.presence.silent_ms());
                let report = Report { index: at.index, hash, watchers, silent_ms, time: Some(wall_now()) };
                // Field names are included so that older versions can ignore unknown fields.
                let body = rmp_serde::to_vec_named(&report).expect("numbers and ids can be written");
                self.shared.local_voter.peers().notify(leader, Kind::Report, body);
                true
            }
            None => false,
        }
    }

    /// On the leader: signs the position that a majority has applied, and sends it to the voters and learners.
    /// Returns whether it did.
    fn count(&self, here: Uid, at: &Position, quorum: &Quorum, is_due: bool) -> bool {
        let Some((index, hash)) = self.majority(here, at, &quorum.voters) else { return false };
        let is_known = |held: &Option<Checkpoint>| {
            held.as_ref().is_some_and(|held| held.epoch == at.epoch_text() && held.index >= index)
        };
        let is_new = !is_known(&self.shared.checkpoint.borrow());
        if is_new {
            let Some(checkpoint) = self.sign(at, index, hash) else { return false };
            self.shared.checkpoint.send_replace(Some(checkpoint));
        }
        if !is_new && !is_due {
            return false;
        }
        let Some(checkpoint) = self.shared.checkpoint.borrow().clone() else { return false };
        let body = serde_json::to_vec(&checkpoint).expect("texts and numbers can be written");
        for hub in quorum.voters.union(&quorum.learners).filter(|hub| **hub != here) {
            self.shared.local_voter.peers().notify(*hub, Kind::Checkpoint, body.clone());
        }
        true
    }

    fn majority(&self, here: Uid, at: &Position, voters: &BTreeSet<Uid>) -> Option<(u64, Hash)> {
        let mut applied = self.shared.applied.lock();
        applied.retain(|uid, _| voters.contains(uid));
        let strayed: BTreeSet<Uid> = applied
            .iter()
            .filter(|(_, (index, hash))| self.shared.replica.hash_at(*index).is_some_and(|ours| ours != *hash))
            .map(|(uid, _)| *uid)
            .collect();
        let counted = applied.iter().filter(|(uid, _)| !strayed.contains(uid)).map(|(_, (index, _))| *index);
        let own = voters.contains(&here).then_some(at.index);
        let mut indices: Vec<u64> = counted.chain(own).map(|index| index.min(at.index)).collect();
        indices.sort_unstable_by(|a, b| b.cmp(a));
        let index = *indices.get(voters.len() / 2)?;
        drop(applied);
        self.set_strayed(strayed);
        self.shared.replica.hash_at(index).map(|hash| (index, hash))
    }

    fn set_strayed(&self, strayed: BTreeSet<Uid>) {
        let mut known = self.shared.strayed.lock();
        for voter in strayed.difference(&known) {
            tracing::error!(%voter, "the state of a voter differs although it has applied the same log; it is not counted");
        }
        *known = strayed;
    }

    fn sign(&self, at: &Position, index: u64, hash: Hash) -> Option<Checkpoint> {
        let unsigned = Checkpoint {
            cluster: at.cluster?,
            epoch: at.epoch_text(),
            index,
            hash: to_hex(&hash.bytes()),
            signer: self.shared.replica.here()?,
            signature: String::new(),
        };
        match self.shared.key.sign(&message(&unsigned)) {
            Ok(signature) => Some(Checkpoint { signature, ..unsigned }),
            Err(error) => {
                tracing::error!(reason = acp_base::sentence(&error), "cannot sign a checkpoint");
                None
            }
        }
    }
}

/// Returns the bytes that are signed.
fn message(checkpoint: &Checkpoint) -> Vec<u8> {
    checkpoint_message(checkpoint)
}
