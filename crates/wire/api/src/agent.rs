//! `acp.agent`: cluster membership of this node, and connections to other nodes.

use crate::delegation::{JobAccess, ListDelegationsReply};
use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Empty,
    hub::{Cluster, JoinPlan, Member, Newcomer},
    principal::Principal,
};

/// Default port of agents.
pub const PORT_DEFAULT: u16 = 9932;

interface! {
    /// Cluster membership of this node, and connections to other nodes.
    "acp.agent";
    /// Returns this node's identity, cluster, certificate and connections.
    Once GetStatus(Empty) -> AgentStatus, Read, [], node => GET getAgent "/agent";
    /// Creates a new cluster with this node as its first member.
    Once InitCluster(InitClusterRequest) -> JoinReply, Admin, ["hub"], node => POST initCluster "/cluster/init";
    /// Returns the data with which this node registers at a control plane. The hub on this node needs it when it
    /// restores a cluster.
    Once Introduce(IntroduceRequest) -> Newcomer, Internal, ["hub"];
    /// Joins this node to a cluster. Its own users, sessions and API keys end, and its schedules, projects and other
    /// settings for a whole cluster are deleted.
    Once JoinCluster(JoinClusterRequest) -> JoinReply | JoinPlan, Admin, [], node => POST joinCluster "/cluster/join";
    /// Requests membership without a token, and waits until an operator of the cluster has approved or rejected it. The
    /// first reply contains the fingerprint of the cluster's authority, for comparison.
    Stream RequestJoin(RequestJoinRequest) -> RequestJoinReply, Admin, [], node;
    /// Returns this node to its cluster with a new certificate after it was removed, restored from an old disk, or away
    /// for too long. Its systems are kept.
    Once Rejoin(JoinClusterRequest) -> JoinReply, Admin, [], node;
    /// Removes this node from its cluster. Its systems, networks and volumes stay as they are.
    Once LeaveCluster(LeaveClusterRequest) -> Empty, Admin, [], node;
    /// Connects the caller to a service on this or another node. After the reply, the connection is the socket of that
    /// service. Without an API key, it has only the few permissions of this node.
    Upgrade Open(OpenRequest) -> OpenReply, Read, [], node;
    /// Returns the owner of an API key or a session token. Fails if it is not valid.
    Once Authenticate(AuthenticateRequest) -> AuthenticateReply, Internal, ["api"];
    /// Returns the current rights of a job of this node. Fails with `PermissionDenied` if it has lost them.
    Once CheckDelegation(JobAccess) -> AuthenticateReply, Internal, ["orchestrator"];
    /// Lists the delegations of all jobs that this node knows.
    Once ListDelegations(Empty) -> ListDelegationsReply, Read, [], cluster;
    /// Lists the members that this node knows, also without the control plane.
    Once ListMembers(Empty) -> ListMembersReply, Read, [], cluster;
    /// Returns this node's name and the units that its roles exclude, and again after every change. Sends nothing while
    /// the cluster does not list this node.
    Stream WatchNode(Empty) -> WatchNodeReply, Read, [], node;
    /// Turns this connection into a stream for speed tests: the given number of bytes is received, then sent.
    Upgrade Measure(MeasureRequest) -> Empty, Operate, [], node;
}

/// See [`GetStatus`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AgentStatus {
    /// This node's id.
    pub node: Uid,
    /// Its name.
    pub name: Name,
    /// Its cluster; absent if it is in none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
    /// The address for connections from other nodes, as `IP:PORT`; absent if it is in no cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// When its certificate expires, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_until_ms: Option<u64>,
    /// Revision of its copy of the directory.
    pub revision: u64,
    /// Time since the last message from the control plane, in milliseconds; absent: none since the agent started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hub_contact_age_ms: Option<u64>,
    /// File with root's API key for other nodes.
    pub root_key_path: String,
    /// Open connections to other nodes.
    pub links: Vec<LinkStatus>,
}

/// A connection to another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LinkStatus {
    /// Id of the other node.
    pub node: Uid,
    /// Name of the other node.
    pub name: String,
    /// Purpose: `control`, `calls`, `bulk`, or `reverse` if the other node has opened it.
    pub class: String,
    /// Whether this node has opened it.
    pub is_outbound: bool,
    /// Streams that use it now.
    pub streams: u64,
    /// Age of the connection in milliseconds.
    pub for_ms: u64,
}

/// See [`InitCluster`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct InitClusterRequest {
    /// The cluster's name.
    pub name: Name,
    /// The address for connections from other nodes, as `IP` or `IP:PORT`; absent: the first address of the host that
    /// is neither loopback nor link-local.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The SHA-256 of a secret that root has generated and stored, in hexadecimal digits. It becomes the API key
    /// `root@<node>`. For a caller with a key or a session, the node generates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
}

/// See [`Introduce`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct IntroduceRequest {
    /// As in [`InitClusterRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// As in [`InitClusterRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
}

/// See [`JoinCluster`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct JoinClusterRequest {
    /// Address of a member, as `IP` or `IP:PORT`; absent: one of those in the join code.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub member: String,
    /// The join code, or the token in it.
    pub token: String,
    /// New name of this node; absent: it keeps its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// As in [`InitClusterRequest`]; absent: the address that connects to the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// As in [`InitClusterRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
    /// Whether it joins as a witness, which votes but runs no systems.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

impl std::fmt::Debug for JoinClusterRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinClusterRequest").field("member", &self.member).finish_non_exhaustive()
    }
}

/// See [`RequestJoin`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RequestJoinRequest {
    /// Address of a member, as `IP` or `IP:PORT`.
    pub member: String,
    /// The expected SHA-256 of the authority's certificate in hexadecimal digits. Any other authority is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// As in [`JoinClusterRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// As in [`InitClusterRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// As in [`InitClusterRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
    /// As in [`JoinClusterRequest`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// How long to wait for an operator, in milliseconds; at most an hour.
    pub wait_ms: u64,
}

/// See [`RequestJoin`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct RequestJoinReply {
    /// State of the request.
    pub outcome: crate::hub::JoinOutcome,
    /// Id of the request, which the operator also sees.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<Uid>,
    /// The SHA-256 of the authority's certificate, in hexadecimal digits.
    pub authority: String,
    /// The SHA-256 of this node's public key in hexadecimal digits, which the operator also sees.
    pub fingerprint: String,
    /// Present with `admitted` and `already_joined`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined: Option<JoinReply>,
}

/// See [`InitCluster`] and [`JoinCluster`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinReply {
    /// The cluster.
    pub cluster: Cluster,
    /// This node in it.
    pub node: Member,
    /// Whether root's API key was registered.
    pub root_key: bool,
}

/// See [`LeaveCluster`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaveClusterRequest {
    /// Leave even if the control plane does not respond. It keeps listing the node until somebody removes it there.
    #[serde(default)]
    pub force: bool,
}

/// See [`Open`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct OpenRequest {
    /// Name of the service, for example `hypervisor`.
    pub service: String,
    /// The instance, for a service with several instances per node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Name of the node; absent: this one, or any controller for a service that only runs there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Whether any controller may answer if no node is given.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub controller: bool,
    /// Address of the caller for the audit log. Only `api` and `webapi` can set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Secret of an API key, or the token of a session. The connection gets its permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether the orchestrator may act for this caller while the connection is open. Starting a procedure needs it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_handle: bool,
    /// For the orchestrator: the handle of its caller. The connection gets the permissions of that caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf: Option<Uid>,
    /// For the orchestrator: one of its jobs. The connection gets the current permissions of the job's caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobAccess>,
    /// Whether much data will be transferred. The call then uses its own connection.
    #[serde(default)]
    pub bulk: bool,
}

impl std::fmt::Debug for OpenRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenRequest")
            .field("service", &self.service)
            .field("instance", &self.instance)
            .field("node", &self.node)
            .field("bulk", &self.bulk)
            .finish_non_exhaustive()
    }
}

/// See [`Open`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct OpenReply {
    /// Name of the node with the service.
    pub node: String,
    /// Whether the service is on this node and the caller gave no key. The caller then connects to the socket itself.
    pub local: bool,
    /// The route, in order.
    pub hops: Vec<Hop>,
    /// For a caller on another host who is no admin: the user, or the key if it has none. Limits count connections by it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Uid>,
}

/// A step of the route to a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Hop {
    /// Name of the node.
    pub node: String,
    /// The service that was reached there, for example `agent` or `hypervisor`.
    pub service: String,
    /// Type of the connection: `socket`, `link` (an existing one), `new_link` (a new one) or `relayed` (through the
    /// control plane, over the connection that the node has opened to it).
    pub transport: String,
    /// Duration in microseconds.
    pub took_us: u64,
}

/// See [`Authenticate`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct AuthenticateRequest {
    /// The key's secret.
    pub key: String,
}

impl std::fmt::Debug for AuthenticateRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthenticateRequest").finish_non_exhaustive()
    }
}

/// See [`Authenticate`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct AuthenticateReply {
    /// Owner of the key.
    pub principal: Principal,
}

/// See [`ListMembers`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListMembersReply {
    /// The members in the order of their names. In no cluster, only this node, with an empty address.
    pub nodes: Vec<Member>,
    /// Revision of the directory.
    pub revision: u64,
    /// Epoch of the directory as `<number>-<id>`; empty if the node is in no cluster.
    #[serde(default)]
    pub epoch: String,
    /// Time since the control plane has confirmed it, in milliseconds; absent: not since the agent started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
}

/// See [`WatchNode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct WatchNodeReply {
    /// This node's id.
    pub node: Uid,
    /// Its name. In no cluster, the name that it was started with.
    pub name: Name,
    /// Units that belong to roles, but to none of this node's, in the order of their names. None if the node is in no
    /// cluster.
    pub disabled_units: Vec<Name>,
    /// Units of its roles that wait for nodes of other roles, in the order of their names.
    #[serde(default)]
    pub bootstrap: Vec<Bootstrap>,
}

/// A unit that starts only when a node of another role is online. A running unit is not stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Bootstrap {
    /// The unit.
    pub unit: Name,
    /// Whether it may start.
    pub is_met: bool,
}

/// See [`Measure`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct MeasureRequest {
    /// Number of bytes that the caller sends; they are discarded. At most 1 TiB.
    pub send_bytes: u64,
    /// Number of bytes that the caller then receives.
    pub receive_bytes: u64,
}
