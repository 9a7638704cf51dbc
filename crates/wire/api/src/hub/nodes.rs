//! Members: join requests, names, addresses, domains and roles.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::{AdmissionReply, Newcomer};

/// Whether a member is online.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Verdict {
    /// The member has a connection to a controller.
    Online,
    /// No controller has a connection to the member.
    #[default]
    Offline,
    /// The member is parked.
    Parked,
}

/// A member, by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NodeRequest {
    /// The node's name.
    pub name: Name,
}

/// See [`RemoveNode`](super::RemoveNode).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveNodeRequest {
    /// The node's name.
    pub name: Name,
    /// Whether to give up the systems on the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// See [`Rename`](super::Rename).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RenameRequest {
    /// The node's name.
    pub name: Name,
    /// Its new name.
    pub to: Name,
}

/// See [`Readdress`](super::Readdress).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReaddressRequest {
    /// Name of the node; absent: the calling node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// New address of its agent, as `IP` or `IP:PORT`.
    pub address: String,
}

/// Domain of members without an assigned domain.
pub const DEFAULT_DOMAIN: &str = "default";

/// See [`AssignDomain`](super::AssignDomain).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DomainRequest {
    /// The node's name.
    pub name: Name,
    /// Its new domain; `default` is the domain of nodes without an assigned one.
    pub domain: Name,
}

/// See [`RequestJoin`](super::RequestJoin).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RequestJoinRequest {
    /// The node.
    pub node: Newcomer,
    /// Time to wait for a decision, in milliseconds; at most an hour.
    pub wait_ms: u64,
}

/// State of a join request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum JoinOutcome {
    /// The request waits for an operator.
    Waiting,
    /// Approved: the node is a member.
    Admitted,
    /// The node was already a member with the same key.
    AlreadyJoined,
    /// An operator has rejected it.
    Rejected,
    /// Nobody answered in time.
    TimedOut,
    /// The cluster does not accept requests.
    Disabled,
}

/// See [`RequestJoin`](super::RequestJoin): the first reply says that the request waits, the last one contains the
/// result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct JoinAnswer {
    /// State of the request.
    pub outcome: JoinOutcome,
    /// Id of the request, for the operator who approves or rejects it.
    pub request: Uid,
    /// Present with `admitted` and `already_joined`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted: Option<AdmissionReply>,
}

/// A pending join request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PendingJoinRequest {
    /// Id of the request.
    pub request: Uid,
    /// The node's id.
    pub node: Uid,
    /// The node's name.
    pub name: Name,
    /// Address for connections to the node.
    pub address: String,
    /// The SHA-256 of its public key in hexadecimal digits. The node shows the same to its operator.
    pub fingerprint: String,
    /// Time of the request, in milliseconds since the Unix epoch.
    pub requested_ms: u64,
    /// When the request expires, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

/// See [`ListRequests`](super::ListRequests).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListRequestsReply {
    /// The requests, oldest first; at most 64.
    pub requests: Vec<PendingJoinRequest>,
}

/// Data for a node that returns to its cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct RejoinReply {
    /// The current directory.
    pub admitted: AdmissionReply,
}

/// A role: a named set of units that run on the nodes of the role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Role {
    /// The name.
    pub name: Name,
    /// Its units, for example `hypervisor`.
    pub units: Vec<Name>,
    /// Names of its members.
    pub nodes: Vec<Name>,
    /// Required roles. If no node of one of them is online, health reports a problem.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<Name>,
    /// Roles that must have an online node before the units of this role start. Roles without members are ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bootstrap: Vec<Name>,
}

/// See [`ListRoles`](super::ListRoles).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListRolesReply {
    /// The roles in the order of their names.
    pub roles: Vec<Role>,
}

/// See [`SetRole`](super::SetRole).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RoleRequest {
    /// The role.
    pub name: Name,
    /// Its new units; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<Vec<Name>>,
    /// Names of its new members; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// New required roles; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requires: Option<Vec<Name>>,
    /// New roles that must have an online node before its units start; absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<Vec<Name>>,
}
