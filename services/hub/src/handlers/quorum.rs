//! Handlers for the voters: their list, their number, and the leader.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Uid, sentence};
use acp_core_membership::Command;
use acp_io_daemon::{Call, PreparedCall};
use acp_io_raft::{Status, TransferError};
use acp_wire_api::{
    hub::{self as api, QuorumStatus, VoterStatus},
    plan::Plan,
};
use tokio::time::{Instant, timeout};

use super::App;
use crate::{error::rejected, local_voter::no_log, orders::not_leader, peer_request::PeerRequest, peers::AskError};

/// Maximum time to wait for the new leader after a transfer. A leader sends several messages per second.
const HEARD_MAX: Duration = Duration::from_secs(2);

/// Maximum number of leaders that one request asks for a transfer.
const TRANSFERS_MAX: u32 = 3;

pub(super) async fn get(app: Arc<App>, _call: Call<api::GetQuorum>) -> Result<QuorumStatus, Failure> {
    Ok(app.quorum())
}

pub(super) async fn transfer(app: Arc<App>, call: Call<api::Transfer>) -> Result<QuorumStatus, Failure> {
    let named = |name| app.snapshot().state.member_named(name).map_err(|rejection| rejected(&rejection));
    let to = call.request.to.as_ref().map(named).transpose()?;
    if let Some(name) = call.request.to.as_ref().filter(|_| to.is_some_and(|to| app.snapshot().is_witness(to))) {
        return Err(Failure::precondition(format!(
            "{name} is a witness, which would hand the leadership back to a server"
        )));
    }
    let deadline = call.context.deadline;
    let mut before = app.local_voter.leader(deadline).await?.elsewhere;
    let mut attempts = 1;
    while let Err(failure) = app.transfer_from(before, to, deadline).await {
        // On a busy machine, the timer of a third voter can end before the chosen one has started its election.
        let Ok(winner) = app.local_voter.leader(deadline).await.map(|leader| leader.elsewhere) else {
            return Err(failure);
        };
        let is_lost_race = failure.code == Code::Unavailable && winner != before;
        let Some(chosen) = to.filter(|_| is_lost_race && attempts < TRANSFERS_MAX) else { return Err(failure) };
        if !app.is_reached(chosen, deadline.min(Instant::now() + HEARD_MAX)).await {
            return Err(failure);
        }
        (before, attempts) = (winner, attempts + 1);
    }
    tracing::info!(actor = call.caller.actor(), to = ?to, "leadership transferred");
    app.wait_for_leader(to, before.or_else(|| app.replica.here())).await;
    Ok(app.quorum())
}

pub(super) async fn set_voters(
    app: Arc<App>,
    call: Call<api::SetVoters>,
) -> Result<PreparedCall<QuorumStatus>, Failure> {
    let command = Command::SetVoters { max_voters: call.request.voters };
    app.check_for_plan(&command, &call.context).await?;
    let plan = Plan::effect(format!("the cluster has up to {} voters", call.request.voters));
    Ok(PreparedCall::new(plan, async move {
        app.command(command, &call.caller, &call.context).await.map(|_snapshot| app.quorum())
    }))
}

impl App {
    /// Makes the leader transfer the leadership. `leader` is `None` for this hub.
    async fn transfer_from(&self, leader: Option<Uid>, to: Option<Uid>, deadline: Instant) -> Result<(), Failure> {
        match leader {
            None => self.transfer_here(to).await,
            Some(leader) if Some(leader) == to => Ok(()),
            Some(leader) => match self.local_voter.peers().ask(leader, &PeerRequest::Transfer { to }, deadline).await {
                Ok(_done) => Ok(()),
                Err(AskError::Answered(failure)) => Err(failure),
                Err(AskError::NotSent) => Err(Failure::unavailable("cannot reach the leader's hub")),
                Err(AskError::Lost(reason)) => {
                    let text = format!("the leader did not confirm the transfer: {reason}");
                    Err(Failure::unavailable(text).changed(acp_base::Change::Unknown))
                }
            },
        }
    }

    /// Transfers the leadership if this hub has it: to the given voter, or to the server that is least behind.
    pub(crate) async fn transfer_here(&self, to: Option<Uid>) -> Result<(), Failure> {
        let raft = self.local_voter.raft().ok_or_else(no_log)?;
        let here = self.replica.here().ok_or_else(no_log)?;
        if to == Some(here) {
            return Ok(());
        }
        let nearest = || {
            let status = self.local_voter.status().borrow().clone();
            let rank = |uid: &Uid| {
                let peer = status.peers.get(uid);
                let is_heard = peer.and_then(|peer| peer.heard).is_some_and(|heard| heard.elapsed() < HEARD_MAX);
                (is_heard, !self.snapshot().is_witness(*uid), peer.map_or(0, |peer| peer.matched))
            };
            status.voters.iter().copied().filter(|uid| *uid != here).max_by_key(rank)
        };
        let alone = || Failure::precondition("there is no other voter that could become the leader");
        let to = to.or_else(nearest).ok_or_else(alone)?;
        let name = || self.name_of(to).map_or_else(|| to.to_string(), |name| name.to_string());
        raft.transfer(to).await.map_err(|error| match &error {
            TransferError::NotLeader { .. } => not_leader(),
            TransferError::NotVoter(_) => Failure::precondition(format!("{} is not another voter", name())),
            TransferError::NotElected { .. } => Failure::unavailable(format!("{} was not elected", name())),
            _ => Failure::new(Code::Unavailable, sentence(&error)),
        })
    }

    /// Fails unless every other voter answers this hub.
    pub(super) async fn reach_voters(&self, deadline: Instant) -> Result<(), Failure> {
        let voters = self.local_voter.status().borrow().voters.clone();
        for voter in voters {
            if !self.is_reached(voter, deadline).await {
                return Err(Failure::unavailable(format!("cannot reach the voter {voter}")));
            }
        }
        Ok(())
    }

    /// Returns whether a voter is this hub, or answers it. A refusal is an answer too.
    async fn is_reached(&self, voter: Uid, deadline: Instant) -> bool {
        if Some(voter) == self.replica.here() {
            return true;
        }
        let answer = self.local_voter.peers().ask(voter, &PeerRequest::Time, deadline).await;
        !matches!(answer, Err(AskError::NotSent | AskError::Lost(_)))
    }

    /// Waits until this hub has received a message of the new leader. After the time limit, the last known leader is
    /// returned, although the transfer has succeeded.
    async fn wait_for_leader(&self, to: Option<Uid>, before: Option<Uid>) {
        let mut status = self.local_voter.status();
        let is_new = |status: &Status| match (status.leader, to) {
            (Some(leader), Some(to)) => leader == to,
            (leader, None) => leader.is_some() && leader != before,
            (None, Some(_)) => false,
        };
        if timeout(HEARD_MAX, status.wait_for(is_new)).await.is_err() {
            tracing::warn!("the new leader has not sent a message yet");
        }
    }

    pub(super) fn quorum(&self) -> QuorumStatus {
        let status = self.local_voter.status().borrow().clone();
        let at = *self.replica.position().borrow();
        let mut voters: Vec<_> =
            status.voters.iter().chain(&status.learners).map(|uid| self.voter(*uid, &status)).collect();
        voters.sort_by(|a, b| a.name.cmp(&b.name));
        QuorumStatus {
            node: self.context.node(),
            epoch: at.epoch_text(),
            term: status.term,
            leader: status.leader.and_then(|leader| self.name_of(leader)),
            degraded: self.degraded.reason(),
            applied: at.index,
            max_voters: self.snapshot().state.voters_wanted(),
            voters,
        }
    }

    fn voter(&self, uid: Uid, status: &Status) -> VoterStatus {
        let role = match (status.leader == Some(uid), status.voters.contains(&uid)) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        let peer = status.peers.get(&uid);
        let heard = peer.and_then(|peer| peer.heard).map(|heard| heard.elapsed().as_millis());
        VoterStatus {
            uid,
            name: self.name_of(uid).map_or_else(|| uid.to_string(), |name| name.to_string()),
            role: role.to_owned(),
            lag_entries: peer.map(|peer| status.last_index.saturating_sub(peer.matched)),
            contact_age_ms: heard.map(|heard| u64::try_from(heard).unwrap_or(u64::MAX)),
        }
    }
}
