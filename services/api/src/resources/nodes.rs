//! Nodes: the members of the cluster, as stored by this node's agent.

use std::collections::BTreeMap;

use acp_base::{Code, Failure, Name};
use acp_wire_api::{
    Empty,
    agent::{LeaveCluster, LeaveClusterRequest, ListMembers},
    cluster::{self, GetDrain, GetDrainRequest},
    hub::{
        ListNodes, Liveness, Member, NodeFilter, NodePresence, RemoveNode, RemoveNodeRequest, RoleRequest, SetRole,
        Verdict,
    },
};
use acp_wire_model::{
    Kind,
    notes::{NOTES, Notes},
};
use serde::{Deserialize as _, Serialize};
use utoipa::ToSchema;

use crate::{
    call::Call,
    derived::{Response, respond},
    limits::PRESENCE_TIMEOUT,
    operation::Operation,
    parameter,
    response::{List, NoContent, OkResponse},
};

pub(super) fn operations() -> Vec<Operation> {
    let mut all = vec![
        Operation::get("/nodes", "listNodes", "Lists the nodes of the cluster.", list).paged().calls::<ListMembers>(),
        Operation::get("/nodes/{node}", "getNode", "Returns a node.", show).calls::<ListMembers>(),
        Operation::post(
            "/nodes/{node}/leave",
            "leaveCluster",
            "Has a node leave its cluster. Its systems, networks and volumes stay on it. It keeps no schedules, users, projects \
             or stored compose files, and those of the last node are deleted.",
            leave,
        )
        .calls::<LeaveCluster>(),
        Operation::of::<SetRole, _, _, _>(set_role),
        Operation::of::<RemoveNode, _, _, _>(remove).takes(&[&parameter::GIVE_UP_SYSTEMS]),
    ];
    let about = "Returns how a node reaches the other nodes, with problems.";
    all.push(Operation::get("/domain", "getDomain", about, domain).calls::<cluster::GetDomain>().of_node());
    all.extend(drains().map(Operation::of_node));
    all
}

/// Returns the operations that show the progress of a drain, and the plan of a possible one.
fn drains() -> [Operation; 2] {
    let drain = |path, id, about, plan| {
        let asked =
            move |call: Call| async move { call.ask::<GetDrain>(GetDrainRequest { plan }).await.map(OkResponse) };
        Operation::get(path, id, about, asked).calls::<GetDrain>()
    };
    [
        drain("/drain", "getDrain", "Returns the progress of a node's drain.", false),
        drain(
            "/drain-plan",
            "planDrain",
            "Returns the target of each system for a drain of the node, without moving any.",
            true,
        ),
    ]
}

/// A member of the cluster.
#[derive(Debug, Serialize, ToSchema)]
struct Node {
    /// The member.
    #[serde(flatten)]
    #[schema(inline)]
    member: Member,
    /// Its description and tags. PATCH `/objects/node/{name}` changes them, with `notes` in the body.
    notes: Notes,
    /// Whether the node is online; absent: the control plane did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    online: Option<bool>,
    /// State according to the control plane; absent: it did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<Verdict>,
    /// Result of the leader's failure detection, with its reasons; absent: the node is parked, or there is no result
    /// yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    liveness: Option<Liveness>,
    /// How long the node has been online or offline, in milliseconds; absent: it was not online since the control plane
    /// has started.
    #[serde(skip_serializing_if = "Option::is_none")]
    for_ms: Option<u64>,
}

async fn list(call: Call) -> Result<OkResponse<List<Node>>, Failure> {
    let nodes = nodes(&call).await?;
    Ok(OkResponse(List::part(&call, nodes, |node| node.member.name.to_string())?))
}

async fn show(call: Call) -> Result<OkResponse<Node>, Failure> {
    let name: Name = call.path("node")?;
    let found = nodes(&call).await?.into_iter().find(|node| node.member.name == name);
    found
        .map(OkResponse)
        .ok_or_else(|| Failure::not_found(format!("node {name} does not exist; /v1/nodes lists all nodes")))
}

async fn set_role(call: Call, request: RoleRequest) -> Result<Response<SetRole>, Failure> {
    call.acp().nodes().check_units(request.units.as_deref().unwrap_or_default()).await?;
    respond::<SetRole>(call, request).await
}

async fn remove(call: Call, request: RemoveNodeRequest) -> Result<Response<RemoveNode>, Failure> {
    let force = call.query("force")?.unwrap_or(request.force);
    respond::<RemoveNode>(call, RemoveNodeRequest { force, ..request }).await
}

/// Makes a node leave the cluster. The node's own agent does this, so it must be reachable.
async fn leave(call: Call, LeaveClusterRequest { force }: LeaveClusterRequest) -> Result<NoContent, Failure> {
    let (name, here): (Name, _) = (call.path("node")?, call.service("agent"));
    let there = Call { client: call.client.on(Some(&name)), ..call }.service("agent");
    acp_client::leave(&there, &here, &name, force).await?;
    Ok(NoContent)
}

/// Connections of a node for datagrams.
#[derive(Debug, Serialize, ToSchema)]
struct NodeConnections {
    /// The node that answers.
    node: Name,
    /// Name of its domain: the nodes that receive each other's datagrams.
    domain: String,
    /// Reason why the node receives no datagrams, or no multicast; empty if there is no problem.
    problem: String,
    /// The other nodes, in the order of their names.
    to: Vec<NodeConnection>,
}

/// Connection to another node.
#[derive(Debug, Serialize, ToSchema)]
struct NodeConnection {
    #[serde(flatten)]
    #[schema(inline)]
    peer: cluster::DomainPeer,
    /// Problems of the connection, the most serious first.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

async fn domain(call: Call) -> Result<OkResponse<NodeConnections>, Failure> {
    let cluster::Domain { node, name, problem, mtu_bytes, peers, .. } =
        call.ask::<cluster::GetDomain>(Empty {}).await?;
    let to = peers.into_iter().map(|peer| NodeConnection { problem: acp_client::path_problem(&peer, mtu_bytes), peer });
    Ok(OkResponse(NodeConnections { node, domain: name, problem, to: to.collect() }))
}

/// Returns the members from this node's agent, with their state from the control plane if that answers.
async fn nodes(call: &Call) -> Result<Vec<Node>, Failure> {
    let acp = call.acp();
    let declared = acp.objects().list(Kind::Node, Vec::new());
    let (members, presence, declared) = tokio::join!(call.ask::<ListMembers>(Empty {}), presence(call), declared);
    let mut presence = presence?;
    // The list is useful without notes.
    let declared = declared.unwrap_or_default();
    let joined = members?.nodes.into_iter().map(|member| {
        let said = presence.remove(&member.name);
        let node = declared.iter().find(|node| node.uid == member.uid);
        Node {
            online: said.as_ref().map(|said| said.online),
            verdict: said.as_ref().map(|said| said.verdict),
            for_ms: said.as_ref().and_then(|said| said.for_ms),
            liveness: said.and_then(|said| said.liveness),
            notes: node.and_then(|node| Notes::deserialize(&node.spec[NOTES]).ok()).unwrap_or_default(),
            member,
        }
    });
    Ok(joined.collect())
}

/// Returns the online state of the members from the control plane, or nothing if it does not answer.
async fn presence(call: &Call) -> Result<BTreeMap<Name, NodePresence>, Failure> {
    let hub = call.client.service("hub").deadline(PRESENCE_TIMEOUT);
    match hub.call::<ListNodes>(NodeFilter::default()).await {
        Ok(reply) => Ok(reply.nodes.into_iter().map(|node| (node.node.name.clone(), node)).collect()),
        Err(failure) if failure.code == Code::PermissionDenied => Err(failure),
        Err(failure) => {
            tracing::debug!(%failure, "nodes are listed without their online state");
            Ok(BTreeMap::new())
        }
    }
}
