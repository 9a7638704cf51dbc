//! Answers the requests of other voters.

use std::time::Duration;

use acp_base::Uid;
use openraft::{
    ServerState,
    error::{InstallSnapshotError, RaftError},
    raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest},
};

use crate::{
    elector::check_vote,
    frame::{Answer, Piece, Request, RequestBody, decode, encode},
    links::Links,
    store::{Log, Store},
    types::{Core, LogId, Types, Voter},
};

/// Maximum size of a received snapshot, in bytes. It is kept in memory until it is complete.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;

/// State of a running node that is needed to answer requests.
#[derive(Clone)]
pub(crate) struct RunningCore {
    pub(crate) core: Core,
    pub(crate) log: Log,
    pub(crate) store: Store,
    pub(crate) links: std::sync::Arc<Links>,
    pub(crate) lease: Duration,
}

/// Answers a message, even if it is invalid.
pub(crate) async fn serve(desk: Option<RunningCore>, from: Uid, frame: &[u8]) -> Vec<u8> {
    let answer = match desk {
        Some(desk) => desk.answer(from, frame).await.unwrap_or_else(Answer::Refused),
        None => Answer::Refused("its log is not open".into()),
    };
    encode(&answer).unwrap_or_else(|error| {
        tracing::error!(error, "cannot encode the answer to a voter");
        Vec::new()
    })
}

impl RunningCore {
    async fn answer(&self, from: Uid, frame: &[u8]) -> Result<Answer, String> {
        let Request { group, body } = decode(frame)?;
        self.check_group(from, group, &body).await?;
        match body {
            RequestBody::Append { entries, quorum_age_ms, .. } => self.append(from, entries, quorum_age_ms).await,
            RequestBody::Vote(request) => self.vote(from, request).await,
            RequestBody::Snapshot { piece, .. } => self.snapshot(piece).await,
            RequestBody::Poll { last } => self.poll(last),
            RequestBody::Stand => {
                self.check_gives_way(from)?;
                tracing::info!(%from, "the leader transfers its leadership: this node starts an election");
                self.core.trigger().elect().await.map_err(|error| error.to_string())?;
                Ok(Answer::Stand)
            }
        }
    }

    /// Checks the group of the sender. A node without a group joins the group of a leader that addresses it as a
    /// learner. It must not join as a voter: a voter that has lost its log no longer knows its votes and the entries
    /// that it has confirmed.
    ///
    /// A learner answers polls only to its leader. The leader may have made it a voter and lost its majority before it
    /// could tell: it then sends nothing until enough voters grant its poll.
    async fn check_group(&self, from: Uid, group: Uid, body: &RequestBody) -> Result<(), String> {
        let own = self.links.lock().group;
        let (RequestBody::Append { learner, .. } | RequestBody::Snapshot { learner, .. }) = body else {
            let is_leaders_poll = matches!(body, RequestBody::Poll { .. })
                && self.core.metrics().borrow().current_leader == Some(Voter(from));
            if self.links.lock().learns && !is_leaders_poll {
                return Err("it is a learner and cannot vote".into());
            }
            return if own == Some(group) { Ok(()) } else { Err(format!("it does not belong to group {group}")) };
        };
        match own {
            Some(own) if own == group => self.check_learned(*learner).await,
            Some(own) => Err(format!("it belongs to group {own}")),
            None if *learner => {
                self.store.run(move |disk| disk.adopt(group)).await.map_err(|error| error.to_string())?;
                {
                    let mut heard = self.links.lock();
                    (heard.group, heard.learns) = (Some(group), true);
                }
                tracing::info!(%group, "this node has joined a group as a learner");
                Ok(())
            }
            None => Err("it has no log and cannot be a voter: remove it from the voters first".into()),
        }
    }

    /// Makes this node a voter as soon as a leader addresses it as a voter.
    async fn check_learned(&self, learner: bool) -> Result<(), String> {
        if !learner && self.links.lock().learns {
            self.store.run(super::store::Disk::has_learned).await.map_err(|error| error.to_string())?;
            self.links.lock().learns = false;
        }
        Ok(())
    }

    async fn append(
        &self,
        from: Uid,
        entries: AppendEntriesRequest<Types>,
        quorum_age_ms: Option<u64>,
    ) -> Result<Answer, String> {
        check_leader(from, entries.vote.leader_id().voted_for())?;
        let answer = self.core.append_entries(entries).await.map_err(|error| error.to_string())?;
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.links.lock().heard_leader(quorum_age_ms);
        }
        Ok(Answer::Append(answer))
    }

    async fn vote(&self, from: Uid, request: VoteRequest<Voter>) -> Result<Answer, String> {
        check_leader(from, request.vote.leader_id().voted_for())?;
        self.core.vote(request).await.map(Answer::Vote).map_err(|error| error.to_string())
    }

    async fn snapshot(&self, piece: Piece) -> Result<Answer, String> {
        let Piece { vote, meta, offset, data, done } = piece;
        let end = u64::try_from(data.len()).unwrap_or(u64::MAX).saturating_add(offset);
        if end > SNAPSHOT_BYTES_MAX {
            return Err(format!("the snapshot is larger than {SNAPSHOT_BYTES_MAX} bytes, the maximum"));
        }
        match self.core.install_snapshot(InstallSnapshotRequest { vote, meta, offset, data, done }).await {
            Ok(answer) => Ok(Answer::Snapshot(answer.vote)),
            Err(RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch))) => {
                Ok(Answer::Mismatch(mismatch))
            }
            Err(RaftError::Fatal(error)) => Err(error.to_string()),
        }
    }

    /// Rejects a request to start an election that is late or does not come from the leader, because it would depose a
    /// healthy leader. If no leader is known, the request is harmless.
    fn check_gives_way(&self, from: Uid) -> Result<(), String> {
        let leader = self.core.metrics().borrow().current_leader;
        match leader {
            Some(Voter(leader)) if leader != from => {
                Err(format!("node {from} is not the leader and cannot transfer the leadership"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn poll(&self, last: Option<LogId>) -> Result<Answer, String> {
        let leads = self.core.metrics().borrow().state == ServerState::Leader;
        check_vote(leads, &self.links.lock(), self.lease, self.log.last(), last)?;
        Ok(Answer::Poll)
    }
}

/// Checks that a node does not send requests in the name of another node.
fn check_leader(from: Uid, named: Option<Voter>) -> Result<(), String> {
    match named {
        Some(Voter(named)) if named == from => Ok(()),
        _ => Err(format!("node {from} sent a message in the name of another node")),
    }
}
