//! Handlers for the status of the hub, and for nodes that leave or are removed.

use std::sync::Arc;

use acp_base::{Failure, Name, listed};
use acp_core_cdb::{Spec, State};
use acp_core_membership::Command;
use acp_io_daemon::{Call, PreparedCall};
use acp_wire_api::{Empty, hub as api, plan::Plan};
use acp_wire_model::{Kind, entry::NodeVerdict};

use super::{App, node_list::LIST_LIMIT};

/// Maximum number of systems named when they prevent the removal of a node.
const NAMED_MAX: usize = 8;

pub(super) async fn status(app: Arc<App>, _call: Call<api::GetStatus>) -> Result<api::HubStatus, Failure> {
    let snapshot = app.snapshot();
    let count = |number: usize| u64::try_from(number).unwrap_or(u64::MAX);
    let (leader, voters) = {
        let status = app.local_voter.status();
        let status = status.borrow();
        (status.leader, status.voters.len())
    };
    // A hub without a cluster cannot ask others.
    let online = match app.look(&snapshot, LIST_LIMIT).await {
        Ok(seen) => seen.nodes.iter().filter(|node| node.online).count(),
        Err(_none) => app.presence.online(),
    };
    Ok(api::HubStatus {
        cluster: snapshot.directory().ok().map(|directory| directory.cluster.clone()),
        revision: snapshot.state.revision(),
        nodes: count(snapshot.state.members().len()),
        online: count(online),
        degraded: app.degraded.reason(),
        leader: leader.and_then(|leader| app.name_of(leader)),
        voters: count(voters),
    })
}

pub(super) async fn remove(app: Arc<App>, call: Call<api::RemoveNode>) -> Result<PreparedCall<Empty>, Failure> {
    let api::RemoveNodeRequest { name, force } = call.request;
    let command = Command::Remove { name: name.clone() };
    app.local_voter.has_begun()?;
    // A system may have come or gone a moment ago. Without a quorum, the obstacle says more than this error.
    let newest = app.newest(&call.context).await;
    let (own, obstacle) = app.replica.read(|state| {
        (only_on(state, &name), keeps(state, &name).or_else(|| state.stranded_by_removal(&name).filter(|_| !force)))
    });
    let mut effects = vec![format!("the certificate of node {name} is revoked on all nodes")];
    effects.extend(
        own.iter()
            .map(|(kind, name)| format!("{kind} {name} is removed from the cluster too; running guests continue")),
    );
    if app.snapshot().state.members().values().any(|member| member.name == name && member.controller && !member.learner)
    {
        effects.push("another member becomes a voter instead, if there is one".to_owned());
    }
    let plan = Plan { effects, ..Plan::default() }.with_obstacles(obstacle);
    let plan = plan.check(|all| Failure::precondition(format!("cannot remove node {name}: {}", all.join("; "))))?;
    newest?;
    app.check_for_plan(&command, &call.context).await?;
    Ok(PreparedCall::new(plan, async move {
        app.command(command, &call.caller, &call.context).await?;
        if !own.is_empty() {
            // The only place that still names the disks of a failed node, for whoever repairs it later.
            let objects: Vec<String> = own.iter().map(|(kind, name)| format!("{kind} {name}")).collect();
            tracing::info!(node = %name, objects = objects.join(", "), "objects removed with their node");
        }
        Ok(Empty {})
    }))
}

/// Returns the objects that exist only on this node.
fn only_on(state: &State, node: &Name) -> Vec<(Kind, String)> {
    let own = state.on_node(node).filter(|record| record.nodes.is_only(node));
    let name = |record: &acp_core_cdb::Record| match record.is_deleted() {
        true => format!("{} (in the recycle bin)", record.known_name()),
        false => record.name.to_string(),
    };
    let volumes = state.trash().into_iter().filter(|entry| entry.volume.is_some() && entry.node.as_ref() == Some(node));
    let volumes = volumes.map(|entry| (Kind::Volume, format!("{} (in the recycle bin)", entry.name)));
    own.map(|record| (record.kind, name(record))).chain(volumes).collect()
}

/// Returns why a failed node cannot be removed yet: its floating systems, which other nodes can run, would be removed
/// with it.
fn keeps(state: &State, name: &Name) -> Option<String> {
    let node = state.find(Kind::Node, name.as_str())?.uid;
    if matches!(state.verdict(node), NodeVerdict::Online | NodeVerdict::Isolated) {
        // The systems continue to run there.
        return None;
    }
    let floating = state.objects(Kind::System).filter(|record| {
        let Spec::System(spec) = &record.spec else { return false };
        spec.floating && spec.node == *name
    });
    let systems: Vec<&str> = floating.map(|record| record.name.as_str()).collect();
    if systems.is_empty() {
        return None;
    }
    let listed = listed(&systems, NAMED_MAX);
    let is_held = state.leases().values().any(|lease| lease.holder == Some(node));
    let vouch =
        if is_held { format!("confirm that the node is off (acpctl ha vouch {name}), and ") } else { String::new() };
    Some(format!(
        "{listed} would be removed with it, although other nodes can run them: {vouch}assign each system to another \
         node first: acpctl system set NAME --on NODE"
    ))
}

pub(super) async fn leave(app: Arc<App>, call: Call<api::Leave>) -> Result<Empty, Failure> {
    let snapshot = app.snapshot();
    let node = App::calling_node(&snapshot, &call.caller)?;
    // When the last member leaves, the cluster and its log end. Nobody would read the entry.
    if snapshot.state.members().keys().eq([&node]) {
        return Ok(Empty {});
    }
    app.command(Command::Leave { node }, &call.caller, &call.context).await.map(|_snapshot| Empty {})
}

impl App {
    pub(super) fn name_of(&self, uid: acp_base::Uid) -> Option<Name> {
        let snapshot = self.snapshot();
        let member = snapshot.state.members().get(&uid).map(|member| member.name.clone());
        member.or_else(|| (self.replica.here() == Some(uid)).then(|| self.context.node()))
    }
}
