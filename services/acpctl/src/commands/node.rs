//! `acpctl node`: manages the members of the cluster.

mod balance;
mod drain;
mod join;
mod join_request;
mod links;
mod members;
mod reboot;
mod watch;

use acp_base::{Code, Failure, Name, listed};
use acp_wire_api::{
    Empty,
    agent::{GetStatus, ListMembers},
    hub::{NodeFilter, NodeRequest, Park, RemoveNode, RemoveNodeRequest},
    plan::Plan,
};
use acp_wire_model::{Kind, maintenance::MaintenanceAction, merge, notes::NOTES};
use serde_json::{Value, json};

use self::drain::DrainOptions;
use super::{
    cluster::{AGENT, HUB, is_root_here},
    conditions_on, declare, in_turn,
};
use crate::{
    args::{KindCommand, NodeListArgs, NodeOrTag, NodeVerb, Verb, Wait},
    output::to_value,
    root_key,
    session::Session,
    settled::wait_until,
};

/// Exit status of a plan that cannot be carried out, the same as that of the operation itself.
const CANNOT: u8 = Code::FailedPrecondition.exit_status();

/// The objects that a node does not keep when it leaves, and the worst consequence.
const OF_THE_CLUSTER: &str =
    "schedules, users, keys, tokens, roles, projects, registries, issuers, alarm rules and windows";
const NO_BACKUPS: &str = "nothing backs up its systems until you create a schedule there";

pub(super) async fn run(session: &mut Session, verb: NodeVerb) -> Result<u8, Failure> {
    match verb {
        NodeVerb::List(arguments) => list(session, *arguments).await,
        NodeVerb::Show(nodes) => in_turn(session, Kind::Node, &nodes.names, members::show).await,
        NodeVerb::Join(arguments) => join::run(session, arguments).await,
        NodeVerb::Rejoin(arguments) => join::again(session, arguments).await,
        NodeVerb::Leave { force } => leave(session, force).await,
        NodeVerb::Remove { nodes, force, plan: false } => remove(session, &nodes.names, force).await,
        NodeVerb::Remove { nodes, force, plan: true } => {
            let plan = async |session: &mut Session, name: &Name| plan_remove(session, name, force).await;
            in_turn(session, Kind::Node, &nodes.names, plan).await
        }
        NodeVerb::Drain { nodes, plan: true, .. } => in_turn(session, Kind::Node, &nodes.names, drain::plan).await,
        NodeVerb::Drain { nodes, stop, wait, .. } => {
            drain::run(session, &nodes.names, DrainOptions { stop, wait }).await
        }
        NodeVerb::Undrain(nodes) => in_turn(session, Kind::Node, &nodes.names, drain::end).await,
        NodeVerb::Reboot(how) => reboot::run(session, MaintenanceAction::Reboot, how).await,
        NodeVerb::Shutdown(how) => reboot::run(session, MaintenanceAction::Shutdown, how).await,
        NodeVerb::Link(verb) => links::run(session, verb).await,
        NodeVerb::Firewall(verb) => links::open_firewall(session, verb).await,
        NodeVerb::Balance { apply, disks } => balance::run(session, apply, disks).await,
        NodeVerb::Set { words, overcommit, migration_address, migration_rate, mut notes } => {
            let fields = [
                ("overcommit_percent", json!(overcommit)),
                ("migration_address", json!(migration_address)),
                ("migration_rate_bytes", json!(migration_rate)),
            ];
            for (field, value) in fields.into_iter().filter(|(_field, value)| !value.is_null()) {
                notes.0[field] = value;
            }
            set(session, words, notes.0).await
        }
        NodeVerb::Park { nodes, drain, stop } => {
            if drain {
                let drained = drain::run(session, &nodes.names, DrainOptions { stop, wait: Wait::default() }).await?;
                if drained != crate::DONE {
                    return Ok(drained);
                }
            }
            in_turn(session, Kind::Node, &nodes.names, park).await
        }
    }
}

/// Removes this node from its cluster. Also deletes root's key, so that it is never used in the next cluster.
async fn leave(session: &mut Session, force: bool) -> Result<u8, Failure> {
    let status = session.call::<GetStatus>(AGENT, Empty {}).await?;
    let Some(cluster) = status.cluster else {
        return Err(Failure::precondition(format!("node {} is in no cluster", status.name)));
    };
    let nodes = session.call::<ListMembers>(AGENT, Empty {}).await?.nodes;
    let loss = match nodes.len() {
        1 => format!(", which ends with it, and delete its {OF_THE_CLUSTER}"),
        _ => format!(", and leave it without the stored compose files, {OF_THE_CLUSTER}"),
    };
    session.confirm(&format!("take node {} out of cluster {}{loss}; {NO_BACKUPS}", status.name, cluster.name))?;
    let left = session.acp().nodes().leave(&status.name, force).await;
    left.map_err(|failure| hint(failure, force))?;
    if is_root_here(session) {
        root_key::forget(status.root_key_path.as_ref())?;
    }
    let fields = json!({ "name": status.name, "cluster": cluster });
    session.out.done(&format!("node {} has left cluster {}", status.name, cluster.name), &fields)?;
    Ok(crate::DONE)
}

/// Adds a hint about `--force`, without which a node cannot leave while the control plane does not answer.
fn hint(mut failure: Failure, force: bool) -> Failure {
    if !force && matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) {
        failure.message.push_str("; to leave without the control plane, give --force, and later remove the node on another one: acpctl node remove NODE");
    }
    failure
}

async fn remove(session: &mut Session, names: &[Name], force: bool) -> Result<u8, Failure> {
    let all = listed(names, usize::MAX);
    let request = |name: &Name| RemoveNodeRequest { name: name.clone(), force };
    let mut effects = Vec::new();
    for name in names {
        effects.extend(session.service(HUB)?.plan::<RemoveNode>(request(name)).await?.effects);
    }
    session.confirm(&format!(
        "remove node {all} from the cluster, and revoke the key of its root user; {}",
        listed(&effects, usize::MAX)
    ))?;
    let remove = async |session: &mut Session, name: &Name| {
        session.call::<RemoveNode>(HUB, request(name)).await?;
        done(session, name, "is removed")
    };
    in_turn(session, Kind::Node, names, remove).await
}

async fn plan_remove(session: &mut Session, name: &Name, force: bool) -> Result<u8, Failure> {
    let request = RemoveNodeRequest { name: name.clone(), force };
    let plan = session.service(HUB)?.plan_with_obstacles::<RemoveNode>(request).await?;
    session.out.done(render(name, &plan).trim_end(), &to_value(&plan)?)?;
    Ok(if plan.obstacles.is_empty() { crate::DONE } else { CANNOT })
}

/// Renders the plan of a removal, with the obstacles first.
fn render(name: &Name, plan: &Plan) -> String {
    let obstacles = plan.obstacles.iter().map(|obstacle| format!("cannot remove {name}: {obstacle}\n"));
    let effects = plan.effects.iter().map(|effect| format!("{effect}\n"));
    let text: String = obstacles.chain(effects).collect();
    if text.is_empty() { format!("node {name} would be removed, and nothing else would change\n") } else { text }
}

async fn list(session: &mut Session, arguments: NodeListArgs) -> Result<u8, Failure> {
    let NodeListArgs { online, controller, parked, role, service, conditions, by, follow } = arguments;
    let filter = NodeFilter { online, controller, parked, role, service };
    let conditions = conditions_on(Kind::Node, &conditions)?;
    if follow {
        watch::follow(session, filter, conditions).await
    } else {
        members::list(session, filter, conditions, by.as_deref()).await
    }
}

async fn set(session: &mut Session, words: Vec<NodeOrTag>, mut patch: Value) -> Result<u8, Failure> {
    let mut names = Vec::new();
    for word in words {
        match word {
            NodeOrTag::Node(name) => names.push(name),
            NodeOrTag::Tag(tag) => merge(&mut patch, &json!({ NOTES: { "tags": tag } })),
        }
    }
    if names.is_empty() || patch == json!({}) {
        return Err(Failure::invalid("give a node and a tag, like: acpctl node set n1 zone=a"));
    }
    let verb = Verb::Set { names, patch, is_waiting: false };
    declare::run(session, KindCommand { kind: Kind::Node, verb }).await
}

async fn park(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    session.call::<Park>(HUB, NodeRequest { name: name.clone() }).await?;
    let what = if has_successor(session, name).await {
        format!("is parked and can be switched off; when it is back: acpctl node unpark {name}")
    } else {
        "is parked, but still a controller: leave it on until another node has taken over, as `acpctl node list` shows"
            .to_owned()
    };
    done(session, name, &what)
}

/// Waits until a parked node is no longer a controller. There may be no leader for a moment.
async fn has_successor(session: &Session, name: &Name) -> bool {
    wait_until(async || {
        let listed = session.acp().nodes().presence(NodeFilter::default()).await;
        let node = listed.iter().flat_map(|reply| &reply.nodes).find(|node| node.node.name == *name);
        node.is_some_and(|node| !node.node.controller)
    })
    .await
}

fn done(session: &mut Session, name: &Name, what: &str) -> Result<u8, Failure> {
    session.out.done(&format!("node {name} {what}"), &json!({ "name": name }))?;
    Ok(crate::DONE)
}
