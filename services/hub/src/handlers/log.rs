//! Handlers that append entries and return the position of the log.

use std::sync::Arc;

use acp_base::{Code, Failure, Uid, sentence};
use acp_core_cdb::limits::{ENTRY_BYTES_MAX, TEXT_BYTES_MAX};
use acp_io_daemon::{Call, Caller};
use acp_io_raft::ReadError;
use acp_wire_api::hub as api;
use acp_wire_model::entry::Action;
use tokio::time::Instant;

use super::App;
use crate::{
    local_voter::no_log,
    orders::{BYTES_MAX, Draft, ENTRIES_MAX, not_leader},
    peer_request::{PeerReply, PeerRequest, proposed},
    peers::AskError,
};

/// Source of the proposals.
enum Proposer {
    /// A controller. It forwards proposals whose permissions it has checked.
    Controller { uid: Uid },
    /// Another member. It can only propose for itself.
    Member { uid: Uid, name: String },
}

pub(super) async fn propose(app: Arc<App>, call: Call<api::Propose>) -> Result<api::ProposeReply, Failure> {
    app.local_voter.has_begun()?;
    let proposer = app.proposer(&call.caller)?;
    let sizes: Vec<usize> = call.request.entries.iter().map(|entry| entry.action.to_string().len()).collect();
    if sizes.len() > ENTRIES_MAX || sizes.iter().sum::<usize>() > BYTES_MAX {
        return Err(Failure::invalid(format!(
            "entries: at most {ENTRIES_MAX} entries with {BYTES_MAX} bytes in total are allowed"
        )));
    }
    let entries = call.request.entries.into_iter().zip(sizes);
    let read: Vec<_> = entries.map(|(entry, bytes)| app.draft(entry, bytes, &proposer)).collect();
    let drafts: Vec<Draft> = read.iter().filter_map(|read| read.as_ref().ok().cloned()).collect();
    let is_ours = call.caller.principal().is_none();
    if is_ours {
        // This node's replica receives these entries as soon as they are applied, before the call returns.
        app.replica.expect(app.replica.position().borrow().index + 1);
    }
    let decisions =
        if drafts.is_empty() { Vec::new() } else { app.orders.order(drafts, call.context.deadline).await? };
    if let Some(last) = decisions.last().filter(|_| is_ours) {
        app.replica.expect(last.index);
    }
    let mut decisions = decisions.into_iter();
    let outcomes = read.into_iter().map(|read| match read {
        Ok(_draft) => {
            decisions.next().map(proposed).ok_or_else(|| Failure::internal("the result of an entry is missing"))
        }
        Err(refused) => Ok(refused),
    });
    Ok(api::ProposeReply { outcomes: outcomes.collect::<Result<_, _>>()? })
}

pub(super) async fn read_index(app: Arc<App>, call: Call<api::ReadIndex>) -> Result<api::ReadIndexReply, Failure> {
    let index = app.linear(call.context.deadline).await?;
    if call.caller.principal().is_none() {
        app.replica.expect(index);
    }
    Ok(api::ReadIndexReply { index })
}

impl App {
    fn proposer(&self, caller: &Caller) -> Result<Proposer, Failure> {
        if caller.principal().is_none() {
            return Ok(Proposer::Controller { uid: self.replica.here().ok_or_else(no_log)? });
        }
        let snapshot = self.snapshot();
        let denied =
            || Failure::new(Code::PermissionDenied, format!("{} is not a member of the cluster", caller.actor()));
        let uid = caller.node().ok_or_else(denied)?;
        let member = snapshot.state.members().get(&uid).ok_or_else(denied)?;
        if member.controller {
            return Ok(Proposer::Controller { uid });
        }
        Ok(Proposer::Member { uid, name: member.name.to_string() })
    }

    /// Converts a proposal to a log entry, or returns why it is rejected.
    fn draft(&self, entry: api::Proposal, bytes: usize, proposer: &Proposer) -> Result<Draft, api::ProposalResult> {
        let refused = |code: Code, text: String| api::ProposalResult {
            index: 0,
            code: Some(code.name().to_owned()),
            refused: Some(text),
        };
        let api::Proposal { actor, request, action } = entry;
        if bytes > ENTRY_BYTES_MAX {
            return Err(refused(Code::InvalidArgument, format!("an entry can have at most {ENTRY_BYTES_MAX} bytes")));
        }
        for (field, text) in [("actor", &actor), ("request", &request)] {
            if text.len() > TEXT_BYTES_MAX {
                let text = format!("{field} has {} bytes; the limit is {TEXT_BYTES_MAX}", text.len());
                return Err(refused(Code::InvalidArgument, text));
            }
        }
        let action: Action = serde_json::from_value(action)
            .map_err(|error| refused(Code::InvalidArgument, format!("action: {error}")))?;
        if matches!(action, Action::Genesis { .. } | Action::EndEpoch { .. }) {
            return Err(refused(
                Code::PermissionDenied,
                "only the control plane can start a log or an epoch".to_owned(),
            ));
        }
        let (uid, actor) = match proposer {
            Proposer::Controller { uid } => (*uid, actor),
            Proposer::Member { uid, name } => (*uid, qualified_actor(actor, name)),
        };
        let allowed = self.replica.read(|state| state.may_propose(uid, &action));
        allowed.map_err(|refusal| refused(refusal.code, refusal.message))?;
        Ok(Draft::of_size(actor, request, action, bytes))
    }

    /// Returns an index that includes all writes confirmed before this call.
    pub(crate) async fn linear(&self, deadline: Instant) -> Result<u64, Failure> {
        loop {
            let answered = match self.orders.leader(deadline).await?.elsewhere {
                None => self.linear_here(deadline).await,
                Some(to) => match self.local_voter.peers().ask(to, &PeerRequest::ReadIndex, deadline).await {
                    Ok(PeerReply::Index(index)) => Ok(index),
                    Ok(_other) => Err(Failure::internal("unexpected answer from the leader's hub")),
                    Err(AskError::NotSent | AskError::Lost(_)) => Err(not_leader()),
                    Err(AskError::Answered(failure)) => Err(failure),
                },
            };
            match answered {
                Err(failure) if failure.code == Code::Conflict => self.orders.pause(deadline).await?,
                answered => return answered,
            }
        }
    }

    /// Does the same if this hub leads.
    pub(crate) async fn linear_here(&self, deadline: Instant) -> Result<u64, Failure> {
        let raft = self.local_voter.raft().ok_or_else(no_log)?;
        let applied = async {
            let index = raft.read_index().await?;
            raft.wait_applied(index, deadline.saturating_duration_since(Instant::now())).await
        };
        applied.await.map_err(|error| read_failure(&error))?;
        Ok(self.replica.position().borrow().index)
    }

    /// Has a majority confirm that this hub leads. The applied state may still lack confirmed entries.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), Failure> {
        let raft = self.local_voter.raft().ok_or_else(no_log)?;
        raft.confirm_leadership().await.map_err(|error| read_failure(&error))
    }
}

fn read_failure(error: &ReadError) -> Failure {
    if matches!(error, ReadError::NotLeader { .. }) { not_leader() } else { Failure::unavailable(sentence(error)) }
}

/// Appends the node to the actor, because only this member confirms who the actor is.
fn qualified_actor(actor: String, node: &str) -> String {
    if actor.rsplit_once('@').is_some_and(|(_, said)| said == node) { actor } else { format!("{actor}@{node}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actor_is_qualified_with_the_vouching_node() {
        assert_eq!(qualified_actor("root".to_owned(), "n4"), "root@n4");
        assert_eq!(qualified_actor("storage@n4".to_owned(), "n4"), "storage@n4");
        assert_eq!(qualified_actor("root@n1".to_owned(), "n4"), "root@n1@n4");
    }
}
