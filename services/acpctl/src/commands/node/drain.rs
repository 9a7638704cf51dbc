//! `acpctl node drain`: moves all systems of nodes to other nodes. The nodes do the work; this command starts it and
//! waits.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Failure, Name};
use acp_client::{Connection, home::CLUSTER};
use acp_wire_api::{
    cluster::{Drain, GetDrain, GetDrainRequest, RemainingSystem},
    hypervisor::ShutdownSystem,
};
use acp_wire_model::Kind;
use serde_json::{Map, json};
use tokio::time::sleep;

use super::CANNOT;
use crate::{
    args::{MethodCalls, Wait},
    commands::{in_turn, method},
    output::to_value,
    progress::Progress,
    session::Session,
};

/// Interval at which the progress is read.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Timeout for reading the progress.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Number of missing responses after which this is reported. The daemons may only be restarting.
const SILENCE_MAX: u32 = 3;

/// Options of a drain.
#[derive(Clone, Copy, Debug)]
pub(super) struct DrainOptions {
    /// Whether to shut down systems that cannot be moved.
    pub(super) stop: bool,
    pub(super) wait: Wait,
}

pub(super) async fn run(session: &mut Session, nodes: &[Name], how: DrainOptions) -> Result<u8, Failure> {
    // Check first that all nodes are online, before anything is changed.
    for node in nodes {
        ask(session, node, false).await?;
    }
    // Mark all nodes before waiting, so that none moves its systems to another one in the list.
    let mut versions = BTreeMap::new();
    for node in nodes {
        versions.insert(node, set(session, node, true).await?);
    }
    let follow = async |session: &mut Session, node: &Name| {
        conclude(session, node, versions.get(node).copied().unwrap_or_default(), how).await
    };
    in_turn(session, Kind::Node, nodes, follow).await
}

/// Reads the progress of a node's drain, or its plan.
async fn ask(session: &Session, node: &Name, plan: bool) -> Result<Drain, Failure> {
    let there = session.acp().on(Some(node));
    match there.call::<GetDrain>(CLUSTER, GetDrainRequest { plan }).await {
        Ok(drain) => Ok(drain),
        Err(failure) => Err(session.acp().systems().explain_node(node, failure).await),
    }
}

/// Waits until the node is empty, and reports the systems that remain.
async fn conclude(session: &mut Session, node: &Name, version: u64, how: DrainOptions) -> Result<u8, Failure> {
    if how.wait.no_wait {
        let text = format!("the systems of {node} are being moved; to see the progress: acpctl node drain {node}");
        session.out.done(&text, &json!({ "name": node }))?;
        return Ok(crate::DONE);
    }
    let there = session.acp().on(Some(node));
    let Drain { stays, .. } = follow(&there, node, version).await?;
    if stays.is_empty() {
        let text = format!("node {node} is drained: it has no systems, and gets no new ones");
        session.out.done(&text, &json!({ "name": node }))?;
        return Ok(crate::DONE);
    }
    if how.stop {
        let names: Vec<Name> = stays.into_iter().map(|stay| stay.system).collect();
        return method::run(session, MethodCalls::of::<ShutdownSystem>(&names, &Map::new(), how.wait)).await;
    }
    let why = sentences(&stays).join("\n  ");
    Err(Failure::precondition(format!(
        "some systems cannot leave {node}:\n  {why}\n{node} gets no new systems; to shut down those that stay: acpctl node drain {node} --stop"
    )))
}

pub(super) async fn end(session: &mut Session, node: &Name) -> Result<u8, Failure> {
    set(session, node, false).await?;
    session.out.done(
        &format!("node {node} can get systems again; those that were moved stay where they are"),
        &json!({ "name": node }),
    )?;
    Ok(crate::DONE)
}

/// Sets whether a node is drained. Returns the new version of its spec.
async fn set(session: &Session, node: &Name, is_drained: bool) -> Result<u64, Failure> {
    let object = session.get(Kind::Node, node.as_str()).await?;
    let written =
        session.acp().objects().change(Kind::Node, object.uid, json!({ "drained": is_drained }), None).await?;
    Ok(if written.spec == object.spec { object.version } else { written.index })
}

pub(super) async fn plan(session: &mut Session, node: &Name) -> Result<u8, Failure> {
    let plan = ask(session, node, true).await?;
    let going = plan.goes.iter().map(|going| format!("system {} can go to {}", going.system, going.to));
    let lines: Vec<String> = going.chain(sentences(&plan.stays)).collect();
    let text = if lines.is_empty() { format!("node {node} has no systems") } else { lines.join("\n") };
    session.out.done(&text, &to_value(&plan)?)?;
    Ok(if plan.stays.is_empty() { crate::DONE } else { CANNOT })
}

fn sentences(stays: &[RemainingSystem]) -> Vec<String> {
    stays.iter().map(|stay| format!("system {} stays: {}", stay.system, stay.why)).collect()
}

/// Waits until the node has tried to move every system. The node continues if this program is stopped.
async fn follow(there: &Connection, node: &Name, version: u64) -> Result<Drain, Failure> {
    let (progress, mut silent, there) = (Progress::new(), 0, there.timeout(ANSWER_LIMIT));
    loop {
        match there.call::<GetDrain>(CLUSTER, GetDrainRequest::default()).await {
            Ok(drain) if drain.observed >= version && drain.is_done && drain.goes.is_empty() => return Ok(drain),
            Ok(drain) => {
                silent = 0;
                let leaving: Vec<String> =
                    drain.goes.iter().map(|one| format!("{} to {}", one.system, one.to)).collect();
                progress.say(&match leaving.is_empty() {
                    true => format!("looking for nodes for the systems of {node}"),
                    false => format!("moving from {node}: {}", leaving.join(", ")),
                });
            }
            Err(failure) if silent >= SILENCE_MAX => {
                let text = format!("node {node} gets no new systems, and its systems are moved once it answers again");
                return Err(failure.context(text));
            }
            Err(_silent) => silent += 1,
        }
        sleep(LOOK_EVERY).await;
    }
}
