//! `acpctl node drain`: moves all systems of nodes to other nodes. The nodes do the work; this command starts it and
//! waits.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Code, Failure, Name, listed};
use acp_client::{Connection, home::CLUSTER};
use acp_wire_api::cluster::{
    Drain, DrainNode, DrainNodeRequest, GetDrain, GetDrainRequest, RemainingSystem, UndrainNode, UndrainNodeRequest,
};
use acp_wire_model::{
    Kind,
    maintenance::{Maintenance, MaintenanceState, MaintenanceStep},
    node::NodeSpec,
};
use serde_json::json;
use tokio::time::sleep;

use super::{CANNOT, done, reboot::Watcher};
use crate::{args::Wait, commands::in_turn, output::to_value, progress::Progress, session::Session};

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
        let request = DrainNodeRequest { node: node.clone(), stop: how.stop };
        versions.insert(node, session.service(CLUSTER)?.of_controller().call::<DrainNode>(request).await?.version);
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
        Err(failure) => Err(explain(session, node, failure).await),
    }
}

/// Explains why a node does not answer. During a reboot or shutdown that is expected, so nothing has to be repaired.
pub(super) async fn explain(session: &Session, node: &Name, failure: Failure) -> Failure {
    let spec = session.get(Kind::Node, node.as_str()).await.ok().and_then(|node| node.spec_as::<NodeSpec>().ok());
    match spec.and_then(|spec| spec.maintenance).filter(|maintenance| maintenance.step == MaintenanceStep::Down) {
        Some(Maintenance { action, by, .. }) => Failure::precondition(format!(
            "node {node} does not answer: the {} that {by} has started is in progress; see: acpctl node show {node}",
            action.word()
        )),
        None => session.acp().systems().explain_node(node, failure).await,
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
    let Drain { unmovable, .. } = follow(&there, node, version).await?;
    if unmovable.is_empty() {
        let text = format!("node {node} is drained: it has no systems, and gets no new ones");
        session.out.done(&text, &json!({ "name": node }))?;
        return Ok(crate::DONE);
    }
    let reason = |unmovable: &[RemainingSystem]| sentences(unmovable).join("\n  ");
    if !how.stop {
        return Err(Failure::precondition(format!(
            "some systems cannot leave {node}:\n  {}\n{node} gets no new systems; to shut down those that stay: acpctl node drain {node} --stop",
            reason(&unmovable)
        )));
    }
    let (running, off): (Vec<_>, Vec<_>) = unmovable.into_iter().partition(|stay| stay.is_on);
    if !running.is_empty() {
        return Err(Failure::precondition(format!(
            "some systems can neither leave {node} nor were they shut down:\n  {}\nto power one off at once: acpctl stop NAME --force",
            reason(&running)
        )));
    }
    let off = listed(&off.iter().map(|stay| &stay.system).collect::<Vec<_>>(), usize::MAX);
    done(session, node, &format!("is drained; these systems stay there and are off: {off}"))
}

/// Ends a drain, or cancels a reboot or shutdown. Waits for the systems if the node answers.
pub(super) async fn end(session: &mut Session, node: &Name) -> Result<u8, Failure> {
    let before = MaintenanceState::of(&session.get(Kind::Node, node.as_str()).await?).unwrap_or_default();
    let request = UndrainNodeRequest { node: node.clone() };
    let version = session.service(CLUSTER)?.of_controller().call::<UndrainNode>(request).await?.version;
    let what = match before.maintenance {
        None if before.maintenance_failure.is_some() => {
            "is not in maintenance; its last failure is dismissed".to_owned()
        }
        None => "is not in maintenance".to_owned(),
        Some(ended) if ended.is_going_down() => {
            format!("can get systems again: its {} is cancelled", ended.action.word())
        }
        Some(ended) if ended.stopped.is_empty() => {
            "can get systems again; those that were moved stay where they are".to_owned()
        }
        Some(_ended) if ask(session, node, false).await.is_err() => {
            "does not answer; the systems that the drain has shut down start when it is back".to_owned()
        }
        Some(_ended) => {
            Watcher::new(session, node, version).ended().await?;
            "can get systems again; those that the drain has shut down run again".to_owned()
        }
    };
    done(session, node, &what)
}

pub(super) async fn plan(session: &mut Session, node: &Name) -> Result<u8, Failure> {
    let plan = ask(session, node, true).await?;
    let going = plan.migrations.iter().map(|going| format!("system {} can go to {}", going.system, going.to));
    let lines: Vec<String> = going.chain(sentences(&plan.unmovable)).collect();
    let text = if lines.is_empty() { format!("node {node} has no systems") } else { lines.join("\n") };
    session.out.done(&text, &to_value(&plan)?)?;
    Ok(if plan.unmovable.is_empty() { crate::DONE } else { CANNOT })
}

fn sentences(stays: &[RemainingSystem]) -> Vec<String> {
    stays.iter().map(ToString::to_string).collect()
}

/// Describes the migrations that are in progress.
pub(super) fn moving(node: &Name, drain: &Drain) -> String {
    let leaving: Vec<String> = drain.migrations.iter().map(|one| format!("{} to {}", one.system, one.to)).collect();
    match leaving.is_empty() {
        true => format!("preparing the systems of {node}"),
        false => format!("moving from {node}: {}", leaving.join(", ")),
    }
}

/// Returns whether somebody has ended the drain that began with this version of the node's spec.
async fn has_ended(there: &Connection, node: &Name, version: u64) -> bool {
    let Ok(object) = there.objects().get(Kind::Node, node.as_str()).await else { return false };
    let is_draining = |spec: NodeSpec| spec.is_drained() && !spec.is_going_down();
    object.version >= version && !object.spec_as().is_ok_and(is_draining)
}

/// Waits until the node has tried to move every system. The node continues if this program is stopped.
async fn follow(there: &Connection, node: &Name, version: u64) -> Result<Drain, Failure> {
    let (progress, mut silent, there) = (Progress::new(), 0, there.timeout(ANSWER_LIMIT));
    loop {
        match there.call::<GetDrain>(CLUSTER, GetDrainRequest::default()).await {
            Ok(drain) if drain.observed >= version && drain.migrations.is_empty() => return Ok(drain),
            Ok(drain) => {
                silent = 0;
                progress.say(&moving(node, &drain));
                if has_ended(&there, node, version).await {
                    let text =
                        format!("the drain of {node} was ended before all systems had left; see: acpctl event list");
                    return Err(Failure::new(Code::Cancelled, text));
                }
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
