//! Declares this node's own objects in the log of the cluster that it joins.

use std::time::Duration;

use acp_base::{Failure, Name};
use acp_core_cdb::State;
use acp_io_rpc::Client;
use acp_wire_api::hub::{Proposal, Propose, ProposeRequest};
use acp_wire_model::entry::Action;

use super::candidate::Candidate;
use crate::proposer::settled;

/// Maximum number of objects in one batch: the limit of the hub.
const BATCH_MAX: usize = 512;

/// Size in bytes as JSON at which a batch is closed, below the limit of one call.
const BATCH_BYTES: usize = 512 << 10;

/// Time limit until a batch is in the log.
const ORDER_MAX: Duration = Duration::from_secs(15);

/// Result of declaring the objects.
#[derive(Debug, Default)]
pub(super) struct DeclareOutcome {
    /// Number of objects that are in the log.
    pub(super) taken: u64,
    /// One sentence for each object that could not be declared.
    pub(super) orphans: Vec<String>,
}

/// Declares all objects of this node from `known` that the candidate does not contain yet ([`State::bring`]). If the
/// node returns to its own cluster, it declares only the objects that were removed together with the node: all others
/// that are missing there were deleted.
pub(super) async fn declare(
    candidate: &mut Candidate,
    client: &Client,
    known: &State,
    name: &Name,
    is_same: bool,
) -> Result<DeclareOutcome, Failure> {
    let mut declared = DeclareOutcome::default();
    let mut missing = Vec::new();
    let there = candidate.state();
    declared.taken =
        count(known.on_node(name).filter(|record| there.get(record.uid).is_some_and(|it| it.nodes.is_on(name))));
    // The hub checks all entries of a batch before it applies one, so the runtime state follows in later batches.
    let mut states = Vec::new();
    for action in known.bring(name, there) {
        match &action {
            Action::Update { runtime: Some(_), .. } => states.push(action),
            Action::Create { uid, kind, name, .. } if is_same && !there.has_departed(*uid) => {
                declared.orphans.push(format!("{kind} {:?} no longer exists in the cluster", name.as_str()));
            }
            _ => missing.push(action),
        }
    }
    let actor = format!("cluster@{name}");
    let mut last = 0;
    for batch in batches(&actor, missing)? {
        let entries = batch.iter().map(|(proposal, _)| proposal.clone()).collect();
        let service = candidate.service(client).deadline(ORDER_MAX);
        let reply = service.call::<Propose>(ProposeRequest { entries }).await?;
        for (outcome, (_, what)) in reply.outcomes.into_iter().zip(batch) {
            let ordered = settled(outcome);
            last = last.max(ordered.index);
            match ordered.refused {
                None => declared.taken += 1,
                Some(refusal) => declared.orphans.push(format!("{what}: {}", refusal.message)),
            }
        }
    }
    candidate.reach(last).await?;
    states.retain(|action| matches!(action, Action::Update { uid, .. } if candidate.state().get(*uid).is_some()));
    for batch in batches(&actor, states)? {
        let entries = batch.iter().map(|(proposal, _)| proposal.clone()).collect();
        let reply = candidate.service(client).deadline(ORDER_MAX).call::<Propose>(ProposeRequest { entries }).await?;
        for (ordered, (_, object)) in reply.outcomes.into_iter().map(settled).zip(batch) {
            last = last.max(ordered.index);
            if let Some(refusal) = ordered.refused {
                tracing::warn!(object, %refusal, "the cluster has not accepted the runtime state of an object");
            }
        }
    }
    candidate.reach(last).await?;
    Ok(declared)
}

fn count<T>(all: impl Iterator<Item = T>) -> u64 {
    u64::try_from(all.count()).unwrap_or(u64::MAX)
}

type Batch = Vec<(Proposal, String)>;

/// Splits the objects into batches, in their order. Each object has a description for error messages.
fn batches(actor: &str, actions: Vec<Action>) -> Result<Vec<Batch>, Failure> {
    let (mut batches, mut bytes): (Vec<Batch>, usize) = (Vec::new(), 0);
    for action in actions {
        let what = match &action {
            Action::Create { kind, name, .. } => format!("{kind} {:?}", name.as_str()),
            Action::Update { kind, uid, .. } => format!("{kind} {uid}"),
            _ => continue,
        };
        let written = |error: serde_json::Error| Failure::internal(format!("cannot encode {what}: {error}"));
        let value = serde_json::to_value(&action).map_err(written)?;
        let size = value.to_string().len();
        let is_full = batches.last().is_none_or(|batch| batch.len() >= BATCH_MAX || bytes + size > BATCH_BYTES);
        if is_full {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(batch) = batches.last_mut() {
            batch.push((Proposal { actor: actor.to_owned(), request: String::new(), action: value }, what));
        }
    }
    Ok(batches)
}
