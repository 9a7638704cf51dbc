//! `acpctl node list` and `show`: the members according to the control plane or, if it does not answer, according to
//! this node.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_client::view;
use acp_wire_api::{
    Empty,
    agent::{GetStatus, ListMembers, ListMembersReply},
    cluster::Selector,
    hub::{ListNodes, ListNodesReply, Member, NodeFilter, NodePresence, Verdict},
};
use acp_wire_model::{
    Kind,
    maintenance::{Maintenance, MaintenanceStep},
    node::NodeSpec,
    notes::NOTES,
};
use serde_json::{Value, json};

use crate::{
    commands::{
        cluster::{AGENT, HUB},
        print_list,
    },
    error,
    output::{Column, Style, ago, now_ms, to_value},
    session::Session,
};

const COLUMNS: &[Column] = &[
    Column("NAME", "/name", Style::Plain),
    Column("STATE", "/status/state", Style::State),
    Column("ADDRESS", "/spec/address", Style::Plain),
    Column("CONTROLLER", "/spec/controller", Style::Plain),
    Column("ROLES", "/spec/roles", Style::Joined),
    Column("SINCE", "/status/since_ms", Style::Since),
    Column("JOINED", "/spec/joined_ms", Style::Since),
    Column("TAGS", "/spec/notes/tags", Style::Tags),
];

/// Default timeout for the control plane. After that, this node's own list is used.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) async fn list(
    session: &mut Session,
    filter: NodeFilter,
    conditions: Vec<Selector>,
    by: Option<&str>,
) -> Result<u8, Failure> {
    let mut rows = members(session, filter).await?;
    if let Some(chosen) = chosen(session, conditions).await? {
        rows.retain(|row| row["name"].as_str().is_some_and(|name| chosen.contains(name)));
    }
    print_list(session, Kind::Node, &rows, rows.clone(), COLUMNS, by)?;
    Ok(crate::DONE)
}

/// Returns the names of the nodes that meet these conditions, according to the cluster database. `None` means all nodes.
pub(super) async fn chosen(session: &Session, conditions: Vec<Selector>) -> Result<Option<BTreeSet<String>>, Failure> {
    if conditions.is_empty() {
        return Ok(None);
    }
    let nodes = session.list(Kind::Node, conditions).await?;
    Ok(Some(nodes.into_iter().map(|node| node.name).collect()))
}

pub(super) async fn show(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    let mut rows = members(session, NodeFilter::default()).await?;
    let Some(at) = rows.iter().position(|row| row["name"] == name.as_str()) else {
        return Err(Failure::not_found(format!("there is no node {name}; see: acpctl node list")));
    };
    let mut row = rows.swap_remove(at);
    // The links are those of this node. If they are not available, show the rest anyway.
    if let Ok(status) = session.call::<GetStatus>(AGENT, Empty {}).await {
        let links = status.links.iter().filter(|link| link.name == name.as_str());
        row["status"]["links"] = links.map(to_value).collect::<Result<Value, _>>()?;
    }
    // If the node has not reported its measurements yet, show the rest anyway.
    if let Ok(node) = session.acp().objects().get(Kind::Node, name.as_str()).await {
        let mut stats = view(&node)["stats"].as_object().cloned().unwrap_or_default();
        stats.retain(|field, _value| !matches!(field.as_str(), "tunnel_key" | "ingress_certificate" | "guest_access"));
        row["stats"] = stats.into();
    }
    session.out.object(&row)?;
    Ok(crate::DONE)
}

/// Returns the members as objects, and prints a note if they do not come from the control plane. Only the control plane
/// knows what the filter needs.
async fn members(session: &Session, filter: NodeFilter) -> Result<Vec<Value>, Failure> {
    let is_all = filter == NodeFilter::default();
    let failure = match from_hub(session, filter).await {
        Ok(reply) => {
            say_degraded(&reply.degraded, reply.age_ms);
            let object = |node| of_hub(node, reply.revision, reply.age_ms, now_ms());
            let mut rows: Vec<Value> = reply.nodes.iter().map(object).collect();
            add_declared(session, &mut rows).await;
            return Ok(rows);
        }
        Err(failure) => failure,
    };
    if !is_all || !matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::FailedPrecondition) {
        return Err(failure);
    }
    let known = session.call::<ListMembers>(AGENT, Empty {}).await?;
    error::say(&note(&failure, &known));
    let mut rows: Vec<Value> = known.nodes.iter().map(|node| of_agent(node, &known)).collect();
    add_declared(session, &mut rows).await;
    Ok(rows)
}

/// Adds the declared settings of the nodes: their notes and their maintenance. Errors are ignored, because the
/// list is useful without them.
async fn add_declared(session: &Session, rows: &mut [Value]) {
    let declared = session.list(Kind::Node, Vec::new()).await.unwrap_or_default();
    for row in rows {
        let node = declared.iter().find(|node| row["name"] == node.name.as_str());
        for field in [NOTES, "maintenance"] {
            if let Some(value) = node.and_then(|node| node.spec.get(field)) {
                row["spec"][field] = value.clone();
            }
        }
        if let Some(node) = node.filter(|node| !node.runtime.is_empty()) {
            row["runtime"] = serde_json::json!(node.runtime);
        }
        let maintenance = node.and_then(|node| node.spec_as::<NodeSpec>().ok()?.maintenance);
        let is_shown = |one: &Maintenance| row["status"]["state"] == "online" || one.step == MaintenanceStep::Down;
        if let Some(maintenance) = maintenance.filter(is_shown) {
            row["status"]["state"] = maintenance.state().into();
        }
    }
}

/// Prints the reason if nothing can be changed.
pub(super) fn say_degraded(degraded: &str, age_ms: u64) {
    if !degraded.is_empty() {
        let seen = match age_ms {
            // The controller has had no quorum since its start.
            u64::MAX => "it is not known who is online".to_owned(),
            // A leader without a majority answers itself.
            0 => "nodes are online if this controller reaches them".to_owned(),
            _ => format!("who is online was last seen {}", ago(age_ms)),
        };
        error::say(&format!("nothing can be changed: {degraded}; {seen}"));
    }
}

async fn from_hub(session: &Session, filter: NodeFilter) -> Result<ListNodesReply, Failure> {
    let hub = session.acp().on(None).service(HUB)?.deadline(session.timeout().unwrap_or(PATIENCE));
    hub.call::<ListNodes>(filter).await
}

/// Returns the note for a list that does not come from the control plane. Revision 0 means that the node is in no
/// cluster.
fn note(failure: &Failure, known: &ListMembersReply) -> String {
    if known.revision == 0 {
        return "this node is in no cluster; to create one: acpctl cluster init; to join one: acpctl node join ADDRESS"
            .to_owned();
    }
    let age = known.age_ms.map_or_else(|| "before its agent started".to_owned(), ago);
    format!("{failure}; this is the list of members that this node received {age}, without their states")
}

/// Returns a member as an object, with its state from the control plane.
pub(super) fn of_hub(presence: &NodePresence, revision: u64, age_ms: u64, now_ms: u64) -> Value {
    let for_ms = presence.liveness.as_ref().map(|judged| judged.for_ms).or(presence.for_ms);
    let since_ms = for_ms.map(|ms| now_ms.saturating_sub(ms));
    let reason = presence.liveness.as_ref().map(|judged| judged.evidence.as_str());
    let status = json!({ "state": state(presence), "since_ms": since_ms, "reason": reason });
    object(&presence.node, revision, status, HUB, Some(age_ms))
}

/// Returns the state of a member in one word. Only the leader's verdict can tell that a member is offline: during an
/// election, each hub knows only the members that are connected to it.
pub(super) const fn state(presence: &NodePresence) -> &'static str {
    match (presence.verdict, &presence.liveness) {
        (Verdict::Parked, _) => "parked",
        (_, Some(judged)) => judged.state.word(),
        (Verdict::Online, None) => "online",
        (Verdict::Offline, None) if presence.online => "online",
        (Verdict::Offline, None) => "unknown",
    }
}

fn of_agent(node: &Member, known: &ListMembersReply) -> Value {
    // The state of the other members is unknown. A node in no cluster is online, because it has just answered.
    let state = if known.revision == 0 { "online" } else { "unknown" };
    object(node, known.revision, json!({ "state": state, "since_ms": null, "reason": null }), AGENT, known.age_ms)
}

/// Returns a member in the common format of objects. Its version is the revision of the directory.
fn object(node: &Member, revision: u64, status: Value, reporter: &str, age_ms: Option<u64>) -> Value {
    json!({
        "kind": Kind::Node,
        "name": node.name,
        "uid": node.uid,
        "version": revision,
        "spec": {
            "address": node.address,
            "controller": node.controller,
            "fingerprint": node.fingerprint,
            // A node in no cluster has no join time.
            "joined_ms": (node.joined_ms > 0).then_some(node.joined_ms),
            "parked": node.parked,
            "roles": node.roles,
        },
        "status": status,
        "stats": null,
        "reporter": reporter,
        "age_ms": age_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offline_member_is_shown_as_unknown_without_a_leader_verdict() {
        let member = json!({
            "uid": acp_base::Uid::from_u128(2), "name": "n2", "address": "", "fingerprint": "", "controller": true, "joined_ms": 0,
        });
        let presence = |verdict: &str| -> NodePresence {
            let presence =
                json!({ "node": member, "online": verdict == "online", "verdict": verdict, "for_ms": 9_000 });
            serde_json::from_value(presence).expect("a presence")
        };
        assert_eq!(
            ["online", "parked", "offline"].map(|verdict| state(&presence(verdict))),
            ["online", "parked", "unknown"]
        );
    }
}
