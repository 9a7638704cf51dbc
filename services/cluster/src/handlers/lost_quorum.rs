//! Prepares the log for a system that continues from a replica or a backup: records that its node is down, and makes this
//! node the only voter if the quorum was lost with that node.
//!
//! **Invariant**: nothing changes unless the caller has confirmed that all other voters are off, and none of them answers.

use std::time::Duration;

use acp_base::{Change, Code, Failure, Name, listed};
use acp_core_cdb::State;
use acp_io_daemon::Call;
use acp_io_rpc::until;
use acp_wire_api::{
    Empty, Method,
    daemon::GetHealth,
    hub::{ListNodes, NodeFilter, Recover, RecoverRequest},
};
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
};
use tokio::time::Instant;

use super::App;

/// Time for which a node that is said to be off gets to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Time limit for starting the new epoch, and again for entering it.
const RECOVER_MAX: Duration = Duration::from_secs(30);

/// Pause between two checks of the new epoch.
const CHECK_PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of names in a sentence: all other voters, and the system's node.
const NAMES_MAX: usize = 5;

/// Waits until this node has all confirmed changes. Returns the reason if there is no quorum.
pub(super) async fn catch_up(app: &App) -> Result<Option<Failure>, Failure> {
    match app.hubs.read_index().await {
        Ok(index) => app.reach(Some(index)).await.map(|()| None),
        Err(no_quorum) => Ok(Some(no_quorum)),
    }
}

/// Records that a node is down, if the caller has confirmed it, the leader does not hear it, and it does not answer. A
/// leader that has never heard the node, as after a power cut, cannot tell that by itself.
pub(super) async fn record_down<M: Method>(app: &App, call: &Call<M>, name: &Name) -> Result<(), Failure> {
    let wanted = name.clone();
    let online = app.database.look(move |state| {
        let node = state.find(Kind::Node, wanted.as_str())?.uid;
        (state.verdict(node) == NodeVerdict::Online).then_some(node)
    });
    let Some(node) = online.await? else { return Ok(()) };
    let offline = app.hubs.ask::<ListNodes>(NodeFilter { online: Some(false), ..NodeFilter::default() }).await?.nodes;
    if !offline.iter().any(|one| one.node.uid == node) || check_silent(app, name).await.is_err() {
        return Ok(());
    }
    let evidence = "it does not answer, and an operator has confirmed that it is off".to_owned();
    let verdict = Action::Verdict { node, state: NodeVerdict::Down, evidence, omitted: 0 };
    let by = (app.actor(&call.caller, &call.context), call.context.id.clone());
    let outcome = crate::failover::order(&app.proposals, &app.database, by, &verdict).await?;
    // After a conflict, the leader has recorded the same.
    outcome.refused.filter(|refusal| refusal.code != Code::Conflict).map_or(Ok(()), Err)
}

/// Starts a new epoch on this node, and waits until its log says that `target` is online. Returns `no_quorum` with the
/// reason if this node's hub cannot start one.
pub(super) async fn take_over(
    app: &App,
    (source, target): (&Name, &Name),
    powered_off: &[Name],
    no_quorum: Failure,
) -> Result<(), Failure> {
    let hub = app.maintainer.client.own("hub").deadline(RECOVER_MAX);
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
        check_silent(app, node).await?;
    }
    if !lost.iter().all(|node| powered_off.contains(node)) {
        let lost = listed(&lost, NAMES_MAX);
        return Err(Failure::precondition(format!(
            "there is no quorum without {lost}; to take over on {here}, power off {lost}, and confirm that, or run: \
             acpctl hub recover"
        )));
    }
    let epoch = hub.call::<Recover>(RecoverRequest { plan: false }).await?.epoch;
    let check = || {
        let (epoch, target) = (epoch.clone(), target.clone());
        async move { app.database.look(move |state| check_ready(state, &epoch, &target)).await? }
    };
    let ready = until(Instant::now() + RECOVER_MAX, CHECK_PAUSE, "the new epoch", check).await;
    let partial = format!("{here} is the only voter now, but the system has not moved; repeat the command");
    ready.map_err(|failure| failure.context(partial).changed(Change::Partial))
}

/// Fails if the agent of a node answers, or if a mirror of this node is still connected to it.
pub(super) async fn check_silent(app: &App, node: &Name) -> Result<(), Failure> {
    let agent = app.maintainer.client.on(Some(node)).service("agent").deadline(ANSWER_MAX);
    let sign = match agent.call::<GetHealth>(Empty {}).await {
        Ok(_health) => "still answers".to_owned(),
        Err(_silent) => match app.connected_mirror(node).await? {
            Some(system) => format!("still answers through the mirror of {system}"),
            None => return Ok(()),
        },
    };
    Err(Failure::precondition(format!(
        "node {node} {sign}, so its systems may be running: power it off first, or restore the quorum; see: acpctl cluster status"
    )))
}

fn check_ready(state: &State, epoch: &str, target: &Name) -> Result<(), Failure> {
    let standing = |name: &Name| state.find(Kind::Node, name.as_str()).map(|node| state.verdict(node.uid));
    let missing = if state.epoch().is_none_or(|own| own.to_string() != epoch) {
        format!("the cluster service has not entered epoch {epoch}")
    } else if standing(target) != Some(NodeVerdict::Online) {
        format!("node {target} is not online")
    } else {
        return Ok(());
    };
    Err(Failure::unavailable(missing))
}
