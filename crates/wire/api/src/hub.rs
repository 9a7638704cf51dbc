//! `acp.hub`: control plane: the cluster log, members and permissions.

mod accounts;
mod datagrams;
mod keys;
mod node_watch;
mod nodes;
mod quorum;
mod rings;
mod session;
mod site;

pub use accounts::{
    AccessList, ChangeAccountRequest, ListAccountsReply, ListAccountsRequest, Permission, SecretReply, UserAccess,
    UserAccount, Users,
};
use acp_base::{Name, Uid};
pub use datagrams::{SyncKey, SyncKeysReply, SyncKeysRequest};
pub use keys::{
    CreateKeyReply, CreateKeyRequest, KEY_USE_PERIOD_MS, Key, KeyDetails, KeyRequest, KeyUse, ListKeysReply,
};
pub use node_watch::{NodeChange, NodeEvent, NodeFilter, NodePresence, WatchNodesReply};
pub use nodes::{
    DEFAULT_DOMAIN, DomainRequest, JoinAnswer, JoinOutcome, ListRequestsReply, ListRolesReply, NodeRequest,
    PendingJoinRequest, ReaddressRequest, RejoinReply, RemoveNodeRequest, RenameRequest, RequestJoinRequest, Role,
    RoleRequest, Verdict,
};
pub use quorum::{
    Backup as BackupReply, BackupRequest, BootstrapReply, BootstrapRequest, PrepareReply, PrepareRequest, Proposal,
    ProposalResult, ProposeReply, ProposeRequest, QuorumStatus, RaftRequest, ReadIndexReply, RecoverRequest,
    RestoreRequest, TransferRequest, UpgradePlan, VoterStatus, VotersRequest,
};
pub use rings::{Liveness, MemberLiveness, ReportRingRequest, RingState, RingStateKind};
use serde::{Deserialize, Serialize};
pub use session::{HeldLease, LeaseAnswer, RenewSessionReply, RenewSessionRequest};
pub use site::{ExportKitRequest, RestoreSiteReply, RestoreSiteRequest, SealedConfiguration};
use zlink::introspect::Type;

use crate::{
    Empty,
    delegation::{DelegateRequest, Delegation, JobAccess},
    jobs::JobRequest,
    principal::SessionClaims,
};

interface! {
    /// Control plane: the cluster log, members and permissions. It runs on the controllers. Calls from any node are
    /// sent to one of them, and changes are forwarded to the leader.
    "acp.hub";
    /// Returns the cluster's name, the state of its control plane, and how many nodes are online.
    Once GetStatus(Empty) -> HubStatus, Read, ["node"], cluster => GET getCluster "/cluster";
    /// Starts a log with this node as its only voter, either empty or with the given state. Fails if there is a log.
    Once Bootstrap(BootstrapRequest) -> BootstrapReply, Internal, ["cluster"];
    /// Deletes this hub's copy of the log and the authority's private key, because the node has changed or left its
    /// cluster.
    Once Retire(Empty) -> Empty, Internal, ["cluster"];
    /// Commits entries to the log, in one or several batches, and returns the result of each. Nodes can propose entries
    /// for their own objects only, controllers those that they have authorised.
    Once Propose(ProposeRequest) -> ProposeReply, Internal, ["cluster", "node"];
    /// Returns an index that includes all changes that were confirmed before this call. A read at this index is
    /// linearizable.
    Once ReadIndex(Empty) -> ReadIndexReply, Internal, ["cluster", "node"];
    /// Sends entries, or a snapshot and then entries, starting at the replica's position, then new ones.
    Stream Follow(crate::cluster::FollowRequest) -> crate::cluster::FollowReply, Internal, ["cluster", "node"];
    /// Prepares this hub as a voter: it receives the authority's private key and returns its public checkpoint key.
    /// Only the leader calls this.
    Once Prepare(PrepareRequest) -> PrepareReply, Internal, ["hub", "node"];
    /// Turns this connection into a Raft connection between voters. Each frame starts with its length (4 bytes, big
    /// endian). For controllers only.
    Upgrade Raft(RaftRequest) -> Empty, Internal, ["hub", "node"];
    /// Returns the voters, the leader, and the position of each.
    Once GetQuorum(Empty) -> QuorumStatus, Read, ["node"], cluster => GET getQuorum "/quorum";
    /// Transfers the leadership to another voter.
    Once Transfer(TransferRequest) -> QuorumStatus, Admin, ["cluster"], cluster => POST transferLeadership "/quorum/transfer" "hub transfer";
    /// Sets the maximum number of voters: 1, 3 or 5.
    Once SetVoters(VotersRequest) -> QuorumStatus | Empty, Admin, [], cluster => POST setVoters "/quorum/voters" "cluster voters";
    /// Returns the feature level, and whether it can be raised.
    Once GetFeatureLevel(Empty) -> UpgradePlan, Read, [], cluster;
    /// Raises the cluster's feature level to the newest one of the hub that replies. Fails if a member has an older
    /// version. Older versions cannot be used afterwards.
    Once Upgrade(Empty) -> UpgradePlan | UpgradePlan, Admin, [], cluster;
    /// Starts a new epoch with this node as the only voter, after the majority was lost for good. Changes that only the
    /// lost voters had are lost.
    Once Recover(RecoverRequest) -> QuorumStatus, Admin, ["cluster"], cluster;
    /// Returns a backup with which this cluster can be restored elsewhere, including the authority's private key.
    Once Backup(BackupRequest) -> BackupReply, Admin, [], cluster;
    /// Restores a backup in a new epoch, on a node without a cluster, or on the only voter of the backup's cluster.
    Once Restore(RestoreRequest) -> QuorumStatus, Admin, [], cluster;
    /// Returns the kit of a repository, with which a new host can recover the site.
    Once ExportKit(ExportKitRequest) -> crate::backup::Kit, Admin, [], repository name => POST exportKit "/repositories/{repository}/kit" "repository kit";
    /// Returns a backup of the state that is encrypted with the site key.
    Once SealConfiguration(Empty) -> SealedConfiguration, Internal, ["backup", "node"];
    /// Restores the configuration of a lost site from a repository, on a host without systems. The old nodes are revoked, and keep
    /// their systems until the orchestrator recovers them. Does nothing if this host has that configuration.
    Once RestoreSite(RestoreSiteRequest) -> RestoreSiteReply | RestoreSiteReply, Admin, [], cluster
        => POST restoreSite "/site/restore";
    /// Renews the calling node's session and its leases. Called by each node's hypervisor. The leader keeps this in
    /// memory.
    Once RenewSession(RenewSessionRequest) -> RenewSessionReply, Internal, ["hypervisor", "node"];
    /// Returns the keys that encrypt datagrams between members, and registers which of them the calling node has.
    /// Called by each node's cluster service every few seconds. The leader keeps the keys in memory.
    Once SyncKeys(SyncKeysRequest) -> SyncKeysReply, Internal, ["cluster", "node"];
    /// Reports the result of the calling node's failure detection for its ring: at each change, and every few seconds.
    Once ReportRing(ReportRingRequest) -> Empty, Internal, ["cluster", "node"];
    /// Heartbeat of the calling node, sent at least twice per second to the hub of its session.
    Once KeepAlive(Empty) -> Empty, Internal, ["agent", "node"];
    /// Requests membership without a token. The first reply confirms the request, the last one contains the operator's
    /// decision.
    Stream RequestJoin(RequestJoinRequest) -> JoinAnswer, Internal, ["joining_node"];
    /// Lists pending join requests.
    Once ListRequests(Empty) -> ListRequestsReply, Admin, [], cluster => GET listRequests "/requests" "node requests";
    /// Approves a join request.
    Once Approve(TokenRequest) -> Empty | Empty, Admin, [], request uid => POST approveRequest "/requests/{uid}/approve" "node approve";
    /// Rejects a join request.
    Once Reject(TokenRequest) -> Empty | Empty, Admin, [], request uid => POST rejectRequest "/requests/{uid}/reject" "node reject";
    /// Renames a node, also in all references to it.
    Once Rename(RenameRequest) -> Empty | Empty, Admin, [], node name => POST renameNode "/nodes/{node}/rename" "node rename";
    /// Sets the address for connections to a member. The node itself may also call this.
    Once Readdress(ReaddressRequest) -> Empty | Empty, Admin, ["agent", "node"], node name => POST readdressNode "/nodes/{node}/readdress" "node readdress";
    /// Assigns a member to a domain: the nodes that receive each other's datagrams. Status of other domains is received
    /// through relays.
    Once AssignDomain(DomainRequest) -> Empty | Empty, Admin, [], node name => POST assignDomain "/nodes/{node}/domain" "domain assign";
    /// Marks a member as away on purpose. It is not a voter, and nothing waits for it.
    Once Park(NodeRequest) -> Empty | Empty, Admin, [], node name => POST parkNode "/nodes/{node}/park" "node park";
    /// Marks a parked member as active again.
    Once Unpark(NodeRequest) -> Empty | Empty, Admin, [], node name => POST unparkNode "/nodes/{node}/unpark" "node unpark";
    /// Lists the roles.
    Once ListRoles(Empty) -> ListRolesReply, Read, [], cluster => GET listRoles "/roles" "role list";
    /// Sets the units and the nodes of a role.
    Once SetRole(RoleRequest) -> Empty | Empty, Admin, [], role name => POST setRole "/roles/{name}" "role set";
    /// Creates a new cluster with this node as its first member. Fails if there is one.
    Once InitCluster(InitClusterRequest) -> AdmissionReply, Internal, ["agent"];
    /// Admits a node with a join token. A repeated call with the same key gets the same answer.
    Once Join(JoinRequest) -> AdmissionReply, Internal, ["joining_node"];
    /// Returns what [`Join`] would do. Changes nothing.
    Once PlanJoin(JoinRequest) -> JoinPlan, Internal, ["joining_node"];
    /// Renews a member's certificate, for the key that it joined with.
    Once RenewCertificate(RenewCertificateRequest) -> RenewCertificateReply, Internal, ["agent", "node", "renewal"];
    /// Sends the directory, then each new version. A member is online while it has this watch.
    Stream WatchDirectory(WatchDirectoryRequest) -> WatchDirectoryReply, Internal, ["agent", "node"];
    /// Removes the calling node from the cluster. The last controller cannot leave while there are other members. When
    /// the last member leaves, the cluster ends.
    Once Leave(Empty) -> Empty, Internal, ["agent", "node"];
    /// Lists the members that match the filter, and whether they are online.
    Once ListNodes(NodeFilter) -> ListNodesReply, Read, ["node"], cluster;
    /// Sends the members that match the filter, then all changes. A slow client gets the newest state, not every change
    /// in between.
    Stream WatchNodes(NodeFilter) -> WatchNodesReply, Read, ["node"], cluster;
    /// Removes a member from the cluster. All nodes then reject its certificate and the key of its root user. A
    /// node with systems is refused without `force`.
    Once RemoveNode(RemoveNodeRequest) -> Empty | Empty, Admin, [], node name => DELETE removeNode "/nodes/{node}" "--yes node remove";
    /// Creates a join token.
    Once CreateToken(CreateTokenRequest) -> CreateTokenReply, Admin, [], cluster => POST createToken "/tokens" "node token create";
    /// Lists the valid join tokens, without their secrets.
    Once ListTokens(Empty) -> ListTokensReply, Admin, [], cluster => GET listTokens "/tokens" "node token list";
    /// Revokes a join token.
    Once RevokeToken(TokenRequest) -> Empty | Empty, Admin, [], token uid => DELETE revokeToken "/tokens/{uid}" "node token revoke";
    /// Creates an API key. Only this reply contains its secret. Needs the scope admin, or the session of a user who has
    /// the scope of the key.
    Once CreateKey(CreateKeyRequest) -> CreateKeyReply, Send, [], key name => POST createKey "/keys" "key create";
    /// Lists the API keys, without their secrets. Admins see all keys, other users their own.
    Once ListKeys(Empty) -> ListKeysReply, Send, [], cluster => GET listKeys "/keys" "key list";
    /// Revokes an API key. Each node rejects it as soon as it learns about this. Admins can revoke all keys, other users
    /// their own.
    Once RevokeKey(KeyRequest) -> Empty | Empty, Send, [], key name => DELETE revokeKey "/keys/{key}" "key revoke";
    /// Gives an API key a new secret and a new lifetime of the same length. The old secret works for another day.
    Once RotateKey(KeyRequest) -> CreateKeyReply, Send, [], key name => POST rotateKey "/keys/{key}/rotate" "key rotate";
    /// Records that an API key was used, unless that was done within the last hour.
    Once RecordKeyUse(KeyUse) -> Empty, Internal, ["agent", "node"];
    /// Returns the API keys and the permissions of users, also on a node without a cluster.
    Once GetAccessList(Empty) -> AccessList, Internal, ["agent", "auth"];
    /// Lets a job act with the rights of this caller. Only the orchestrator can call it, with the handle of its caller.
    Once Delegate(DelegateRequest) -> JobAccess | Empty, Write, [], cluster;
    /// Ends the delegation of a job. An orchestrator can end those of its own node.
    Once EndDelegation(JobRequest) -> Empty, Admin, ["orchestrator", "node"], cluster;
    /// Lists users with their accounts, from this hub's copy of the log. Needs no quorum.
    Once ListAccounts(ListAccountsRequest) -> ListAccountsReply, Internal, ["auth"];
    /// Changes the account of a user.
    Once ChangeAccount(ChangeAccountRequest) -> Empty, Internal, ["auth"];
    /// Signs the token of a session with the authority's key. Needs no quorum.
    Once SignSession(SessionClaims) -> SecretReply, Internal, ["auth"];
    /// Returns the key that encrypts credentials. It is derived from the authority's key.
    Once GetCredentialKey(Empty) -> SecretReply, Internal, ["auth"];
}

/// See [`GetStatus`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HubStatus {
    /// The cluster; absent if none was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Cluster>,
    /// Revision of the directory, which increases with every change.
    pub revision: u64,
    /// Number of members.
    pub nodes: u64,
    /// Number of online members.
    pub online: u64,
    /// Why nothing can be changed at the moment, as a sentence; empty if changes are possible.
    #[serde(default)]
    pub degraded: String,
    /// Name of the leader; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<Name>,
    /// Number of voters.
    #[serde(default)]
    pub voters: u64,
}

/// Id and name of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Cluster {
    /// Its id, part of every certificate.
    pub uid: Uid,
    /// Its name.
    pub name: Name,
}

/// Directory of the cluster, which every member has a copy of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Directory {
    /// The cluster.
    pub cluster: Cluster,
    /// Increases with every change.
    pub revision: u64,
    /// The authority's certificate, DER in hexadecimal digits.
    pub authority: String,
    /// The members in the order of their names; at most 1,000.
    pub nodes: Vec<Member>,
    /// Removed nodes whose certificates may not have expired yet.
    pub removed: Vec<Uid>,
    /// The API keys in the order of their names; at most 1,000.
    pub keys: Vec<Key>,
    /// Epoch as `<number>-<id>`.
    #[serde(default)]
    pub epoch: String,
    /// The roles in the order of their names.
    #[serde(default)]
    pub roles: Vec<Role>,
    /// Permissions of the users.
    #[serde(default)]
    pub users: Users,
    /// Delegations of running jobs; at most 1,000.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delegations: Vec<Delegation>,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Member {
    /// Its id, which its certificate names.
    pub uid: Uid,
    /// Its unique name.
    pub name: Name,
    /// Address of its agent, as `IP:PORT`.
    pub address: String,
    /// The SHA-256 of its public key in hexadecimal digits. Its certificate is renewed for this key only.
    pub fingerprint: String,
    /// Whether it is a controller.
    pub controller: bool,
    /// Its public key for checkpoints, Ed25519 in hexadecimal digits; empty if it is not a controller.
    #[serde(default)]
    pub checkpoint_key: String,
    /// Whether it is parked, that is, away on purpose.
    #[serde(default)]
    pub parked: bool,
    /// Its domain; absent: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Name>,
    /// Its roles, in the order of their names.
    #[serde(default)]
    pub roles: Vec<Name>,
    /// When it joined, in milliseconds since the Unix epoch.
    pub joined_ms: u64,
}

/// See [`InitCluster`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct InitClusterRequest {
    /// The cluster's name.
    pub cluster: Name,
    /// This node.
    pub node: Newcomer,
}

/// A node that registers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Newcomer {
    /// Its permanent id.
    pub uid: Uid,
    /// Its name.
    pub name: Name,
    /// Address of its agent, as `IP:PORT`.
    pub address: String,
    /// Certificate signing request for its key, PKCS #10 in DER in hexadecimal digits.
    pub signing_request: String,
    /// The SHA-256 of a secret that the node's root has generated, in hexadecimal digits. It becomes the key
    /// `root@<name>` with the scope admin, unless the token forbids it. Absent: no key is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key_hash: Option<String>,
    /// Names of its systems, which must be free in the cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub systems: Vec<Name>,
    /// Present if it joins as a witness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<NewWitness>,
}

/// A node that joins only to vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct NewWitness {
    /// MAC addresses of its host in lower case, at most 64. They show whether it is a guest of this cluster.
    pub macs: Vec<String>,
}

impl NewWitness {
    /// Maximum number of MAC addresses.
    pub const MACS_MAX: usize = 64;
}

/// Role of a witness.
pub const WITNESS: &str = "witness";

impl Member {
    /// Whether it only votes.
    pub fn is_witness(&self) -> bool {
        self.roles.iter().any(|role| role.as_str() == WITNESS)
    }
}

/// See [`InitCluster`] and [`Join`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct AdmissionReply {
    /// The node's certificate, DER in hexadecimal digits.
    pub certificate: String,
    /// The current directory.
    pub directory: Directory,
}

/// See [`Join`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// Secret part of the token.
    pub token: String,
    /// The node.
    pub node: Newcomer,
}

impl std::fmt::Debug for JoinRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinRequest").field("node", &self.node).finish_non_exhaustive()
    }
}

/// See [`PlanJoin`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinPlan {
    /// The cluster.
    pub cluster: Cluster,
    /// Number of members.
    pub nodes: u64,
    /// Obstacles, as sentences; empty: the node can join.
    pub obstacles: Vec<String>,
    /// Error code of the first obstacle, as in `acp.error`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Whether root of the node would get a key with the scope admin.
    pub root_key: bool,
    /// Time of the cluster, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// See [`RenewCertificate`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RenewCertificateRequest {
    /// Certificate signing request for its key, PKCS #10 in DER in hexadecimal digits.
    pub signing_request: String,
}

/// See [`RenewCertificate`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct RenewCertificateReply {
    /// The certificate, DER in hexadecimal digits.
    pub certificate: String,
}

/// See [`WatchDirectory`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct WatchDirectoryRequest {
    /// Revision that the caller already has. It is not sent again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<u64>,
    /// Epoch of the caller's directory. If it differs from the current one, the directory is always sent.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub epoch: String,
}

/// See [`WatchDirectory`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct WatchDirectoryReply {
    /// The directory; absent if nothing has changed. Such a reply is sent at least every 2 seconds as a heartbeat.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Directory>,
    /// Why this hub cannot change anything at the moment, as in [`HubStatus`]. The caller then looks for another hub.
    /// Empty if changes are possible.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub degraded: String,
}

/// See [`ListNodes`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListNodesReply {
    /// Revision of the directory.
    pub revision: u64,
    /// The matching members in the order of their names.
    pub nodes: Vec<NodePresence>,
    /// Age of the information about which members are online, in milliseconds; 0 from the leader.
    #[serde(default)]
    pub age_ms: u64,
    /// Why nothing can be changed at the moment; empty if changes are possible.
    #[serde(default)]
    pub degraded: String,
}

/// See [`CreateToken`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateTokenRequest {
    /// Lifetime in milliseconds; absent: an hour. At most 30 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_ms: Option<u64>,
    /// Number of nodes that can join with it; absent: one. At most 1,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// Whether root of a joining node gets no key with the scope admin.
    #[serde(default)]
    pub no_root_key: bool,
}

/// See [`CreateToken`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CreateTokenReply {
    /// The token without its secret.
    pub token: Token,
    /// The complete token: `acpt.<authority's fingerprint>.<secret>`, both in hexadecimal digits.
    pub secret: String,
    /// The token with addresses of members: `acpj/<address>,<address>/<token>`.
    #[serde(default)]
    pub join_code: String,
}

impl std::fmt::Debug for CreateTokenReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateTokenReply").field("token", &self.token).finish_non_exhaustive()
    }
}

/// A join token without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Token {
    /// Its id.
    pub uid: Uid,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// Number of nodes that can still join with it.
    pub uses_left: u32,
    /// Whether root of a joining node gets no key with the scope admin.
    pub no_root_key: bool,
}

/// See [`ListTokens`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListTokensReply {
    /// The tokens, oldest first.
    pub tokens: Vec<Token>,
}

/// See [`RevokeToken`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// The token's id.
    pub uid: Uid,
}
