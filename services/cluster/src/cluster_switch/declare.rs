//! Declares this node's own objects in the log of the cluster that it joins.
//!
//! **Invariant**: if the cluster refuses an object, the node keeps its old log, which has the only copy of it.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Code, Failure, Name, Uid, listed};
use acp_core_cdb::{State, View};
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{
    Empty,
    daemon::GetHealth,
    hub::{Proposal, Propose, ProposeRequest},
};
use acp_wire_model::{Kind, entry::Action, format::Format};

use super::candidate::Candidate;
use crate::proposer::settled;

/// Maximum number of objects in one batch: the limit of the hub.
const BATCH_MAX: usize = 512;

/// Size in bytes as JSON at which a batch is closed, below the limit of one call.
const BATCH_BYTES: usize = 512 << 10;

/// Time limit until a batch is in the log.
const ORDER_MAX: Duration = Duration::from_secs(15);

/// Maximum number of refused objects that an error names.
const NAMED_MAX: usize = 10;

/// Result of declaring the objects.
#[derive(Debug, Default)]
pub(super) struct DeclareOutcome {
    /// Number of objects that are in the log.
    pub(super) taken: u64,
    /// One sentence for each object that the node's own cluster has deleted meanwhile.
    pub(super) orphans: Vec<String>,
}

/// A node with the objects of its old log.
#[derive(Debug)]
pub(super) struct Arrival<'a> {
    pub(super) node: Uid,
    pub(super) name: &'a Name,
    pub(super) known: &'a State,
    /// Its pools and volumes with their slots.
    pub(super) storage: &'a [View],
    /// Whether it returns to its own cluster.
    pub(super) is_same: bool,
}

impl Arrival<'_> {
    /// Returns the pools that have volumes, and those that the storage service has not reported yet. A witness has
    /// stopped that service.
    fn filled_pools(&self, is_witness: bool) -> BTreeSet<Uid> {
        let of_kind = |kind| self.storage.iter().filter(move |view| view.kind == kind);
        let used: BTreeSet<&str> =
            of_kind(Kind::Volume).filter_map(|volume| Some(volume.name.split_once('/')?.0)).collect();
        let is_filled = |pool: &&View| used.contains(&*pool.name) || (pool.status().is_none() && !is_witness);
        of_kind(Kind::Pool).filter(is_filled).map(|pool| pool.uid).collect()
    }

    /// Fails if something would be lost with these refusals. Nothing is lost if the cluster has the object and refuses to
    /// add this node to it, or has a newer runtime state.
    fn check<'a>(&self, refused: impl IntoIterator<Item = (&'a Action, String)>) -> Result<(), Failure> {
        let (mut lost, mut seen) = (Vec::new(), BTreeSet::new());
        for (action, reason) in refused {
            let (uid, is_loss) = match action {
                Action::Create { uid, .. } => (*uid, true),
                Action::Update { uid, runtime, .. } => (*uid, runtime.is_some() && !self.is_same),
                _ => continue,
            };
            let object = self.known.get(uid).map_or_else(|| uid.to_string(), |it| format!("{} {}", it.kind, it.name));
            if !is_loss {
                tracing::warn!(object, reason, "the cluster has not accepted a change of an object");
            } else if seen.insert(uid) {
                lost.push(format!("{object} ({reason})"));
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        let place = if self.is_same { "in the cluster" } else { "on this node or in the cluster" };
        let text = format!(
            "the cluster refuses objects of this node: {}; resolve these conflicts {place}",
            listed(&lost, NAMED_MAX)
        );
        Err(Failure::new(Code::AlreadyExists, text))
    }
}

/// Declares all objects of the node that the candidate does not contain yet ([`State::bring`]). If the node returns to its
/// own cluster, it declares only the objects that were removed together with the node: all others that are missing there
/// were deleted.
///
/// Fails with `AlreadyExists` if the cluster refuses an object. The rules are tried first, so that usually nothing is
/// declared then.
pub(super) async fn declare(
    candidate: &mut Candidate,
    client: &Client,
    arrival: &Arrival<'_>,
) -> Result<DeclareOutcome, Failure> {
    let Arrival { node, name, known, is_same, .. } = *arrival;
    let mut declared = DeclareOutcome::default();
    let mut missing = Vec::new();
    let there = candidate.state();
    declared.taken =
        count(known.on_node(name).filter(|record| there.get(record.uid).is_some_and(|it| it.nodes.is_on(name))));
    // The hub checks all entries of a batch before it applies one, so the runtime state follows in later batches.
    let mut states = Vec::new();
    let filled_pools = arrival.filled_pools(there.get(node).is_some_and(|node| node.runtime.is_witness));
    for action in known.bring(name, &filled_pools, there) {
        match &action {
            Action::Update { runtime: Some(_), .. } => states.push(action),
            Action::Create { uid, kind, name, .. } if is_same && !there.has_departed(*uid) => {
                declared.orphans.push(format!("{kind} {:?} no longer exists in the cluster", name.as_str()));
            }
            _ => missing.push(action),
        }
    }
    let refused = there.refused(node, missing.iter().chain(&states));
    arrival.check(refused.into_iter().map(|(action, refusal)| (action, refusal.message)))?;
    if Format::of_level(there.feature_level()) < Format::Three && !there.is_controller(node) {
        check_stacks(candidate.service(client), &missing).await?;
    }
    declared.taken += propose(candidate, client, arrival, &missing).await?;
    states.retain(|action| matches!(action, Action::Update { uid, .. } if candidate.state().get(*uid).is_some()));
    propose(candidate, client, arrival, &states).await?;
    Ok(declared)
}

/// Fails if the actions create stacks and the hub has format 2, which accepts stacks only from controllers.
async fn check_stacks(hub: ServiceClient, actions: &[Action]) -> Result<(), Failure> {
    let mut stacks = Vec::new();
    for action in actions {
        if let Action::Create { kind: Kind::Stack, name, .. } = action {
            stacks.push(format!("stack {name}"));
        }
    }
    if stacks.is_empty() {
        return Ok(());
    }
    let health = hub.call::<GetHealth>(Empty {}).await?;
    if Format::of_level(health.feature_level) >= Format::Three {
        return Ok(());
    }
    let text = format!(
        "controller {} runs an earlier version of ACP, which does not accept {} from this node; upgrade the controllers",
        health.node,
        listed(&stacks, NAMED_MAX)
    );
    // The agent ends the membership only after this code.
    Err(Failure::new(Code::AlreadyExists, text))
}

/// Proposes actions, and follows the log to the last one. Returns the number of those that were accepted.
async fn propose(
    candidate: &mut Candidate,
    client: &Client,
    arrival: &Arrival<'_>,
    actions: &[Action],
) -> Result<u64, Failure> {
    let mut outcomes = Vec::new();
    for entries in batches(&format!("cluster@{}", arrival.name), actions)? {
        let reply = candidate.service(client).deadline(ORDER_MAX).call::<Propose>(ProposeRequest { entries }).await?;
        outcomes.extend(reply.outcomes.into_iter().map(settled));
    }
    let last = outcomes.iter().map(|ordered| ordered.index).max().unwrap_or_default();
    let accepted = count(outcomes.iter().filter(|ordered| ordered.refused.is_none()));
    arrival
        .check(actions.iter().zip(outcomes).filter_map(|(action, ordered)| Some((action, ordered.refused?.message))))?;
    candidate.reach(last).await?;
    Ok(accepted)
}

fn count<T>(all: impl Iterator<Item = T>) -> u64 {
    u64::try_from(all.count()).unwrap_or(u64::MAX)
}

/// Splits the actions into batches, in their order.
fn batches(actor: &str, actions: &[Action]) -> Result<Vec<Vec<Proposal>>, Failure> {
    let (mut batches, mut bytes): (Vec<Vec<Proposal>>, usize) = (Vec::new(), 0);
    for action in actions {
        let written = |error: serde_json::Error| Failure::internal(format!("cannot encode an object: {error}"));
        let value = serde_json::to_value(action).map_err(written)?;
        let size = value.to_string().len();
        let is_full = batches.last().is_none_or(|batch| batch.len() >= BATCH_MAX || bytes + size > BATCH_BYTES);
        if is_full {
            batches.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(batch) = batches.last_mut() {
            batch.push(Proposal { actor: actor.to_owned(), request: String::new(), action: value });
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::UnixListener,
    };

    use super::*;

    /// Checks a stack against a hub that reports this feature level.
    async fn check_with_level(level: u32) -> Result<(), Failure> {
        let run = tempfile::tempdir().expect("a directory");
        let listener = UnixListener::bind(run.path().join("hub.sock")).expect("a free socket");
        let answer = async {
            let mut stream = BufReader::new(listener.accept().await.expect("a connection").0);
            stream.read_until(0, &mut Vec::new()).await.expect("a call");
            let reply = json!({"parameters": {
                "service": "hub", "version": "", "node": "n1", "pid": 1, "uptime_ms": 1, "ready": true, "reason": "",
                "connections": 1, "calls": 1, "feature_level": level,
            }});
            stream.write_all(format!("{reply}\0").as_bytes()).await.expect("sent");
            stream
        };
        let name = "shop".parse().expect("a name");
        let actions = [Action::Create { kind: Kind::Stack, name, uid: Uid::from_u128(1), spec: json!({}) }];
        let (checked, _stream) = tokio::join!(check_stacks(Client::new(run.path()).own("hub"), &actions), answer);
        checked
    }

    #[tokio::test]
    async fn a_stack_is_not_offered_to_a_hub_of_format_2() {
        check_with_level(3).await.expect("this version accepts it");
        let refusal = check_with_level(1).await.expect_err("it would be denied");
        assert_eq!(refusal.code, Code::AlreadyExists);
        assert!(refusal.message.ends_with("stack shop from this node; upgrade the controllers"), "{refusal}");
    }
}
