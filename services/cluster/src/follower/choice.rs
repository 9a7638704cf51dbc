//! Selects the source of the log: the preferred one that answers, and one with a quorum if there is any.

use std::{collections::BTreeMap, time::Duration};

use acp_base::Failure;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    agent::ListMembers,
    cluster::{ControllerKey, FollowReply, FollowRequest},
};
use tokio::{task::JoinSet, time::Instant};

use super::OpenSource;
use crate::{
    peers::Peers,
    source::{Source, Stream, hubs, neighbours},
};

/// Time to wait for the preferred source before the next one is also tried.
const HEAD_START: Duration = Duration::from_millis(300);

/// Maximum number of neighbours tried in one round. Trying more would not help if all are silent.
const NEIGHBOURS_MAX: usize = 3;

/// Time limit for the agent to return its directory.
const DIRECTORY_MAX: Duration = Duration::from_secs(2);

/// Returns all sources in the order of preference, without the avoided ones. This node's own hub is never avoided,
/// because it is the most trusted one.
pub(super) fn all(peers: &Peers, avoided: &BTreeMap<Source, Instant>) -> Vec<Source> {
    let near = neighbours(peers).into_iter().take(NEIGHBOURS_MAX);
    hubs(peers)
        .into_iter()
        .chain(near)
        .filter(|source| *source == Source::Own || !avoided.contains_key(source))
        .collect()
}

/// Returns the first source that answers and has a quorum, or if there is none, the preferred one that answers. Hubs
/// are tried before neighbours. Each source has a head start before the next one.
pub(crate) async fn first(
    client: &Client,
    candidates: &[Source],
    request: &FollowRequest,
) -> Result<OpenSource, String> {
    let (hubs, neighbours): (Vec<&Source>, Vec<&Source>) = candidates.iter().partition(|source| source.is_hub());
    let (mut reasons, mut without_quorum) = (Vec::new(), Vec::new());
    for round in [hubs, neighbours] {
        match race(client, &round, request, &mut without_quorum).await {
            Ok(opened) => return Ok(opened),
            Err(reason) => reasons.extend(reason),
        }
    }
    // Sorts by preference, not by the time of the answer.
    let place = |opened: &OpenSource| candidates.iter().position(|source| *source == opened.source);
    without_quorum.sort_by_key(place);
    if let Some(opened) = without_quorum.into_iter().next() {
        return Ok(opened);
    }
    Err(match reasons.first() {
        Some(reason) => format!("no controller answers: {reason}"),
        None => "this node knows no controller".to_owned(),
    })
}

type Attempt = (Source, Result<(Stream, FollowReply), Failure>);

/// Tries sources until one with a quorum answers. Sources without a quorum are added to `without_quorum`.
async fn race(
    client: &Client,
    sources: &[&Source],
    request: &FollowRequest,
    without_quorum: &mut Vec<OpenSource>,
) -> Result<OpenSource, Vec<String>> {
    let mut attempts: JoinSet<Attempt> = JoinSet::new();
    let mut waiting = sources.iter();
    let mut reasons = Vec::new();
    loop {
        match waiting.next() {
            Some(source) => {
                let (source, client, request) = (Source::clone(source), client.clone(), request.clone());
                attempts.spawn(async move {
                    let opened = source.open(&client, request).await;
                    (source, opened)
                });
            }
            None if attempts.is_empty() => return Err(reasons),
            None => {}
        }
        let more = waiting.len() > 0;
        tokio::select! {
            Some(joined) = attempts.join_next() => match joined {
                Ok((source, Ok((stream, first)))) => {
                    let opened = OpenSource { source, stream, first };
                    if !opened.is_degraded() {
                        return Ok(opened);
                    }
                    without_quorum.push(opened);
                }
                Ok((source, Err(failure))) => reasons.push(format!("{source}: {}", failure.message)),
                Err(error) => reasons.push(error.to_string()),
            },
            () = tokio::time::sleep(HEAD_START), if more => {}
        }
    }
}

/// Returns the controllers in the directory that the agent has received from the control plane. The list is empty if
/// the agent does not answer.
pub(super) async fn directory_keys(client: &Client) -> Vec<ControllerKey> {
    let asked = client.own("agent").deadline(DIRECTORY_MAX).call::<ListMembers>(Empty {}).await;
    let members = asked.map(|reply| reply.nodes).unwrap_or_default();
    let controllers = members.into_iter().filter(|member| member.controller && !member.checkpoint_key.is_empty());
    controllers.map(|member| ControllerKey { uid: member.uid, name: member.name, key: member.checkpoint_key }).collect()
}
