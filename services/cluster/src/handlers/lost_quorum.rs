//! Makes this node the only voter, so that a system can continue although its node has taken the quorum with it.
//!
//! **Invariant**: nothing changes unless the caller has confirmed that all other voters are off, and none of them answers.

use std::time::Duration;

use acp_base::{Change, Failure, Name, listed};
use acp_core_cdb::State;
use acp_io_client::{Client, until};
use acp_wire_api::{
    Empty,
    daemon::GetHealth,
    hub::{Recover, RecoverRequest},
};
use acp_wire_model::{Kind, entry::NodeStanding};
use tokio::time::Instant;

use super::App;

/// Time for which a node that is said to be off gets to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Time limit for starting the new epoch, and again for noticing in it that the other node is down.
const RECOVER_MAX: Duration = Duration::from_secs(30);

/// Pause between two checks of the new epoch.
const CHECK_PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of names in a sentence: all other voters, and the system's node.
const NAMES_MAX: usize = 5;

/// Starts a new epoch on this node, and waits until its log says that `source` is down and `target` is online. Returns
/// `no_quorum` with the reason if this node's hub cannot start one.
pub(super) async fn take_over(
    app: &App,
    (source, target): (&Name, &Name),
    powered_off: &[Name],
    no_quorum: Failure,
) -> Result<(), Failure> {
    let client = &app.maintainer.client;
    let hub = client.own("hub").deadline(RECOVER_MAX);
    let plan = hub.call::<Recover>(RecoverRequest { plan: true }).await;
    let plan = plan.map_err(|refusal| no_quorum.context(format!("cannot take over here: {}", refusal.message)))?;
    let here = app.here();
    let voters = plan.voters.iter().filter(|voter| voter.role != "learner");
    let mut lost: Vec<Name> = voters.filter_map(|voter| voter.name.parse().ok()).filter(|name| *name != here).collect();
    if !lost.contains(source) {
        lost.push(source.clone());
    }
    if lost.contains(target) || lost.contains(&here) {
        return Err(Failure::precondition(format!("there is no quorum; to take over, run the command on {target}")));
    }
    for node in &lost {
        check_silent(client, node).await?;
    }
    if !lost.iter().all(|node| powered_off.contains(node)) {
        let lost = listed(&lost, NAMES_MAX);
        return Err(Failure::precondition(format!(
            "there is no quorum without {lost}; to take over on {here}, power off {lost}, and confirm that (powered_off)"
        )));
    }
    let epoch = hub.call::<Recover>(RecoverRequest { plan: false }).await?.epoch;
    let check = || {
        let (epoch, source, target) = (epoch.clone(), source.clone(), target.clone());
        async move { app.database.look(move |state| check_ready(state, &epoch, &source, &target)).await? }
    };
    let ready = until(Instant::now() + RECOVER_MAX, CHECK_PAUSE, "the new epoch", check).await;
    let partial = format!("{here} is the only voter now, but the system has not moved; repeat the command");
    ready.map_err(|failure| failure.context(partial).changed(Change::Partial))
}

/// Fails if the agent of a node answers.
async fn check_silent(client: &Client, node: &Name) -> Result<(), Failure> {
    match client.on(Some(node)).service("agent").deadline(ANSWER_MAX).call::<GetHealth>(Empty {}).await {
        Ok(_health) => Err(Failure::precondition(format!(
            "node {node} still answers, so its systems may be running: power it off first, or restore the quorum; see: \
             acpctl cluster status"
        ))),
        Err(_silent) => Ok(()),
    }
}

fn check_ready(state: &State, epoch: &str, source: &Name, target: &Name) -> Result<(), Failure> {
    let standing = |name: &Name| state.find(Kind::Node, name.as_str()).map(|node| state.verdict(node.uid));
    let missing = if state.epoch().is_none_or(|own| own.to_string() != epoch) {
        format!("the cluster service has not entered epoch {epoch}")
    } else if matches!(standing(source), Some(NodeStanding::Online | NodeStanding::Isolated)) {
        format!("node {source} is still listed as online")
    } else if standing(target) != Some(NodeStanding::Online) {
        format!("node {target} is not online")
    } else {
        return Ok(());
    };
    Err(Failure::unavailable(missing))
}
