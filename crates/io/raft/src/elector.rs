//! Decides when this node starts an election, and when it steps down as leader.
//!
//! In openraft 0.9, a voter that hears its leader does not vote for others. But a voter does not ask before it starts a
//! new term, so a voter that was disconnected would depose a healthy leader when it comes back. And a leader never
//! steps down by itself, so a leader that can send but not receive would be followed forever. This module solves both
//! problems. Openraft's own election timer is disabled.
//!
//! - **Back-off after failures** (`pace`): while elections fail repeatedly, voters wait longer for a leader, and
//!   leaders wait longer for their majority.
//! - **Pre-vote**: a voter without a leader first asks the others whether they would vote for it. It starts a new term
//!   only if a majority agrees. A node refuses if it hears a leader, is the leader, or has a longer log. A pre-vote
//!   does not change any state.
//! - **Silent leader**: a leader stops sending if it loses its majority or if its disk hangs, because it could not
//!   confirm anything. The others can then elect a new leader. The old leader starts to send again when its disk works
//!   and it wins a pre-vote, or it is deposed by the new leader.
//!
//! **Invariant**: safety depends only on openraft. Errors in this module can only cause delays.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use acp_base::Uid;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use openraft::ServerState;
use tokio::time::{Instant, sleep};

use crate::{
    frame::{Answer, RequestBody},
    links::{ContactState, Links},
    network::Network,
    options::Options,
    pace::Pace,
    store::Log,
    types::{Core, LogId},
};

/// Minimum time between two log messages about the same obstacle to an election.
const EXPLAIN_PAUSE: Duration = Duration::from_secs(30);

/// Election logic for one run of the openraft core.
pub(crate) struct Elector {
    pub(crate) core: Core,
    pub(crate) network: Network,
    pub(crate) log: Log,
    me: Uid,
    lease: Duration,
    heartbeat: Duration,
    dice: u64,
    pace: Pace,
    /// Time of the next heartbeat if this node is the leader.
    beat: Instant,
    /// Time at which this node starts an election if it has not heard a leader by then.
    deadline: Instant,
    /// Time since when this node is the leader. A new leader has not received any answers yet.
    leads_since: Option<Instant>,
    /// Time at which this node last logged why it cannot start an election.
    explained: Option<Instant>,
}

impl Elector {
    pub(crate) fn new(core: Core, network: Network, log: Log, options: &Options) -> Self {
        let me = options.node;
        let seed = me.as_u128();
        let mut elector = Self {
            core,
            network,
            log,
            me,
            lease: options.lease,
            heartbeat: options.heartbeat,
            dice: u64::try_from(seed >> 64).unwrap_or(0) ^ u64::try_from(seed & u128::from(u64::MAX)).unwrap_or(0),
            pace: Pace::new(options.lease),
            beat: Instant::now(),
            deadline: Instant::now(),
            leads_since: None,
            explained: None,
        };
        elector.deadline = Instant::now() + elector.patience(1.3);
        elector
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            if self.step().await.is_err() {
                // The core has stopped. The caller notices this too.
                return;
            }
            // The only voter has nobody to watch, and only its heartbeats are due.
            let until_beat = self.beat.saturating_duration_since(Instant::now());
            let rests = self.leads_since.is_some()
                && self.links().lock().configs.iter().flatten().all(|voter| *voter == self.me);
            sleep(if rests { until_beat } else { self.heartbeat / 4 }).await;
        }
    }

    #[expect(clippy::result_large_err, reason = "the error is that of openraft")]
    async fn step(&mut self) -> Result<(), openraft::error::Fatal<crate::types::Voter>> {
        let state = self.core.metrics().borrow().state;
        let (leads, now) = (state == ServerState::Leader, Instant::now());
        self.leads_since = if leads { self.leads_since.or(Some(now)) } else { None };
        if self.pace.observe(now, self.term(), self.is_well(leads)) && !leads {
            // Another node is a candidate, and this node may have voted for it. Give it time to win.
            self.deadline = self.deadline.max(now + self.patience(0.4));
        }
        if leads && now >= self.beat {
            self.beat = now + self.heartbeat.mul_f64(1.5);
            self.core.trigger().heartbeat().await?;
        }
        let (is_voter, is_alone) = {
            let heard = self.links().lock();
            let is_voter = !heard.learns && heard.configs.iter().any(|voters| voters.contains(&self.me));
            // While the only voter is replaced, there are two sets with one voter each, and neither is alone.
            (is_voter, is_voter && heard.configs.iter().flatten().all(|voter| *voter == self.me))
        };
        if is_alone {
            self.links().lock().silent = false;
            return if leads || state == ServerState::Candidate { Ok(()) } else { self.core.trigger().elect().await };
        }
        if !is_voter {
            self.deadline = Instant::now() + self.patience(1.3);
            return Ok(());
        }
        let (is_silent, gives_way) = {
            let heard = self.links().lock();
            (heard.silent, heard.gives_way)
        };
        if leads && (gives_way || !is_silent) {
            // A deposed leader waits as long as the other voters. It has not heard another leader while it was the
            // leader itself.
            self.deadline = Instant::now() + self.patience(1.3);
            if !gives_way {
                self.watch_lead();
            }
            return Ok(());
        }
        if !leads {
            self.links().lock().silent = false;
            self.postpone_election();
        }
        if Instant::now() < self.deadline {
            return Ok(());
        }
        self.stand(leads).await
    }

    /// Postpones the next election if this node still hears its leader.
    fn postpone_election(&mut self) {
        let heard = self.links().lock().leader;
        if let Some(heard) = heard.filter(|heard| heard.elapsed() < self.lease) {
            let least = heard + self.lease.mul_f64(1.3) * self.pace.factor();
            if self.deadline < least {
                self.deadline = heard + self.patience(1.3);
            }
        }
    }

    /// Returns whether a majority answers the leader at normal speed. Followers learn this with the next heartbeat.
    fn is_well(&self, leads: bool) -> bool {
        let heard = self.links().lock();
        let (quorum, limit) =
            if leads { (heard.majority(self.me), self.lease / 2) } else { (heard.quorum, self.lease) };
        quorum.is_some_and(|quorum| quorum.elapsed() < limit)
    }

    fn watch_lead(&mut self) {
        let last = self.links().lock().majority(self.me).max(self.leads_since);
        if last.is_none_or(|last| last.elapsed() > self.lease.mul_f64(1.5) * self.pace.factor()) {
            tracing::warn!(
                "this node is the leader, but no majority answers: it stops sending until a majority answers"
            );
        } else if self.disk_hangs() {
            tracing::warn!(
                "this node is the leader, but its disk does not respond: it stops sending until the disk works"
            );
        } else {
            return;
        }
        self.links().lock().silent = true;
        self.deadline = Instant::now() + self.spread(0.3);
    }

    /// Returns whether entries have been waiting for the disk for too long.
    fn disk_hangs(&self) -> bool {
        self.log.durable().stuck() > self.lease.mul_f64(1.5)
    }

    #[expect(clippy::result_large_err, reason = "the error is that of openraft")]
    async fn stand(&mut self, leads: bool) -> Result<(), openraft::error::Fatal<crate::types::Voter>> {
        let term = self.term();
        let wins = !(leads && self.disk_hangs()) && self.wins_poll().await;
        self.deadline = Instant::now() + if leads { self.spread(0.4) } else { self.patience(0.4) };
        // If another node has already started a new term, let it win. Another term would interrupt its election.
        if !wins || self.term() != term {
            return Ok(());
        }
        if leads {
            tracing::info!("a majority answers again: this node continues as leader");
            self.leads_since = Some(Instant::now());
            self.links().lock().silent = false;
            return Ok(());
        }
        tracing::info!("no leader found, and a majority agrees: this node starts an election");
        self.core.trigger().elect().await
    }

    /// Asks the other voters whether a majority would vote for this node.
    async fn wins_poll(&mut self) -> bool {
        let voters: BTreeSet<Uid> = self.links().lock().configs.iter().flatten().copied().collect();
        let last = self.log.last();
        let others = voters.iter().filter(|voter| **voter != self.me);
        let mut polls: FuturesUnordered<_> = others.map(|voter| self.poll(*voter, last)).collect();
        let (mut granted, mut obstacles) = (BTreeSet::from([self.me]), Vec::new());
        while let Some(answer) = polls.next().await {
            match answer {
                Ok(voter) => granted.extend([voter]),
                Err(obstacle) => obstacles.push(obstacle),
            }
            if self.links().lock().is_majority(&granted) {
                return true;
            }
        }
        drop(polls);
        if self.explained.is_none_or(|explained| explained.elapsed() > EXPLAIN_PAUSE) {
            self.explained = Some(Instant::now());
            tracing::info!(
                obstacles = obstacles.join("; "),
                "no majority would vote for this node: it starts no election"
            );
        }
        false
    }

    /// Asks a voter whether it would vote for this node. The error says why it would not.
    async fn poll(&self, voter: Uid, last: Option<LogId>) -> Result<Uid, String> {
        let asked = self.network.ask(voter, RequestBody::Poll { last }, self.lease);
        match tokio::time::timeout(self.lease, asked).await {
            Ok(Ok(Answer::Poll)) => Ok(voter),
            Ok(Ok(other)) => Err(format!("node {voter} gave an unexpected answer: {other:?}")),
            Ok(Err(unreachable)) => Err(unreachable.to_string()),
            Err(_elapsed) => Err(format!("node {voter} did not answer")),
        }
    }

    fn term(&self) -> u64 {
        self.core.metrics().borrow().current_term
    }

    /// Returns the time to wait for a leader. It is longer while elections fail.
    fn patience(&mut self, least: f64) -> Duration {
        self.spread(least) * self.pace.factor()
    }

    /// Returns a random duration between `least` and `least` + 0.8 leases, so that two voters rarely start an election
    /// at the same time.
    fn spread(&mut self, least: f64) -> Duration {
        // SplitMix64 generator, seeded with the ID of the node. Each node has its own sequence.
        self.dice = self.dice.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.dice ^ (self.dice >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let share = f64::from(u32::try_from((mixed ^ (mixed >> 31)) >> 32).unwrap_or(0)) / f64::from(u32::MAX);
        self.lease.mul_f64(least + 0.8 * share)
    }

    fn links(&self) -> &Arc<Links> {
        &self.network.links
    }
}

/// Checks whether this voter would vote for a candidate whose log ends at `last`. `own` is the end of this voter's log.
pub(crate) fn check_vote(
    leads: bool,
    heard: &ContactState,
    lease: Duration,
    own: Option<LogId>,
    last: Option<LogId>,
) -> Result<(), &'static str> {
    if leads && !heard.silent {
        Err("it is the leader")
    } else if !leads && heard.hears_leader(lease) {
        Err("it hears a leader")
    } else if last < own {
        Err("its log is longer")
    } else {
        Ok(())
    }
}
