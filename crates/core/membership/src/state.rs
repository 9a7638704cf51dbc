//! The replicated state of the membership, and the directory derived from it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
};

use acp_base::{Name, Uid};
use acp_wire_api::{Scope, hub as api};
use serde::{Deserialize, Serialize};

use crate::{Digest, NewNode, Rejection, limits, roles};

/// The replicated state. It is empty before the cluster is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub(crate) founded: Option<ClusterIdentity>,
    pub(crate) revision: u64,
    #[serde(default)]
    pub(crate) changes: u64,
    pub(crate) members: BTreeMap<Uid, Member>,
    /// Removed nodes whose certificates may still be valid.
    pub(crate) removed: BTreeMap<Uid, RemovedNode>,
    /// IDs of nodes that were removed longer ago, the oldest first.
    pub(crate) retired: VecDeque<Uid>,
    pub(crate) tokens: BTreeMap<Uid, Token>,
    /// API keys by name.
    pub(crate) keys: BTreeMap<String, Key>,
    /// Pending join requests.
    #[serde(default)]
    pub(crate) requests: BTreeMap<Uid, Request>,
    /// Definitions of the roles.
    #[serde(default = "roles::built_in")]
    pub(crate) roles: BTreeMap<Name, roles::Role>,
    /// Desired number of voters.
    #[serde(default = "voters_wanted")]
    pub(crate) voters_wanted: u32,
    /// Delegations by the IDs of their jobs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) delegations: BTreeMap<Uid, acp_wire_api::delegation::Delegation>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            founded: None,
            revision: 0,
            changes: 0,
            members: BTreeMap::new(),
            removed: BTreeMap::new(),
            retired: VecDeque::new(),
            tokens: BTreeMap::new(),
            keys: BTreeMap::new(),
            requests: BTreeMap::new(),
            roles: roles::built_in(),
            voters_wanted: voters_wanted(),
            delegations: BTreeMap::new(),
        }
    }
}

/// Returns the default for the desired number of voters: the maximum.
const fn voters_wanted() -> u32 {
    limits::VOTERS_MAX
}

/// Identity of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// ID of the cluster.
    pub uid: Uid,
    /// Name of the cluster.
    pub name: Name,
    /// Certificate of the certificate authority: DER in hexadecimal digits.
    pub authority: String,
    /// ID of the first node.
    pub first: Uid,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Name of the node.
    pub name: Name,
    /// Address of its agent.
    pub address: SocketAddr,
    /// Fingerprint of its public key.
    pub key: Digest,
    /// Whether it runs the control plane.
    pub controller: bool,
    /// Whether it is a controller that keeps the log without a vote, so that it can take over from the only voter.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub learner: bool,
    /// Time of joining, in milliseconds since the Unix epoch.
    pub joined_ms: u64,
    /// Digest of the token that it joined with, to recognise a repeated request. `None` for the first node and for
    /// nodes whose request was approved by an operator.
    pub token: Option<Digest>,
    /// Public checkpoint key in hexadecimal digits. Empty if there is none, in particular for members that are not
    /// controllers.
    #[serde(default)]
    pub checkpoint_key: String,
    /// Whether it is parked.
    #[serde(default)]
    pub parked: bool,
    /// Its domain; `None` for [`api::DEFAULT_DOMAIN`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Name>,
    /// Roles of the member, except `controller`.
    #[serde(default = "roles::of_newcomers")]
    pub roles: BTreeSet<Name>,
}

/// A pending join request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The node.
    pub node: NewNode,
    /// Time of the request, in milliseconds since the Unix epoch.
    pub requested_ms: u64,
    /// Time when the request expires, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

/// A node that was removed or has left.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedNode {
    /// Its last name as a member.
    pub name: Name,
    /// Time when all its certificates have expired, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    /// Fingerprint of its public key, which it needs to return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Digest>,
}

/// A join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Digest of its secret.
    pub digest: Digest,
    /// Time of creation, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Time when it expires, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// Number of nodes that can still join with it.
    pub uses_left: u32,
    /// Whether the root user of a joining node gets no API key.
    pub no_root_key: bool,
}

impl Member {
    /// Whether it only votes.
    pub fn is_witness(&self) -> bool {
        self.roles.iter().any(|role| role.as_str() == api::WITNESS)
    }

    /// Returns the domain of the member.
    pub fn domain(&self) -> &str {
        self.domain.as_ref().map_or(api::DEFAULT_DOMAIN, Name::as_str)
    }
}

impl Token {
    /// Whether the token is valid.
    pub const fn counts(&self, now_ms: u64) -> bool {
        now_ms < self.expires_ms && self.uses_left > 0
    }
}

/// An API key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// ID of the key.
    pub uid: Uid,
    /// Digest of its secret.
    pub digest: Digest,
    /// Widest scope that it grants.
    pub scope: Scope,
    /// Time of creation, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Time when it expires, in milliseconds since the Unix epoch; `None` if it is valid until revoked.
    pub expires_ms: Option<u64>,
    /// The user on whom it depends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Uid>,
    /// The only projects in which it is valid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub projects: Vec<Name>,
    /// Limit on its changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<acp_wire_api::principal::KeyMode>,
    /// The session in which it was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Uid>,
    /// Time of its last recorded use, and the address of the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used: Option<(u64, Option<String>)>,
}

/// Returns the name of the API key for a node's root user. No other key has an `@` in its name.
pub fn root_key_name(node: &Name) -> String {
    format!("root@{node}")
}

impl State {
    /// Returns the identity of the cluster, if there is one.
    pub const fn founded(&self) -> Option<&ClusterIdentity> {
        self.founded.as_ref()
    }

    /// Returns the revision of the directory.
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the number of changes, including those that do not affect the directory: tokens, join requests, and the
    /// number of voters.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the members by ID.
    pub const fn members(&self) -> &BTreeMap<Uid, Member> {
        &self.members
    }

    /// Returns the controllers.
    pub fn controllers(&self) -> impl Iterator<Item = (Uid, &Member)> {
        self.members.iter().filter(|(_, member)| member.controller).map(|(uid, member)| (*uid, member))
    }

    /// Returns the ID of the member with this name.
    ///
    /// # Errors
    /// If there is none.
    pub fn member_named(&self, name: &Name) -> Result<Uid, Rejection> {
        let found = self.members.iter().find(|(_, member)| member.name == *name).map(|(uid, _)| *uid);
        found.ok_or_else(|| Rejection::NoMember { name: name.clone() })
    }

    /// Returns the desired number of voters.
    pub const fn voters_wanted(&self) -> u32 {
        self.voters_wanted
    }

    /// Returns the join requests by ID, including expired ones.
    pub const fn requests(&self) -> &BTreeMap<Uid, Request> {
        &self.requests
    }

    /// Returns the pending join requests, the oldest first.
    pub fn waiting(&self, now_ms: u64) -> Vec<api::PendingJoinRequest> {
        let mut waiting: Vec<_> = self.requests.iter().filter(|(_, request)| now_ms < request.until_ms).collect();
        waiting.sort_by_key(|(uid, request)| (request.requested_ms, **uid));
        waiting.into_iter().map(|(uid, request)| describe_request(*uid, request)).collect()
    }

    /// Records that the epoch has changed. The epoch is part of the directory, so this changes the revision.
    pub fn epoch_changed(&mut self) {
        self.directory_changed();
        self.changes += u64::from(self.founded.is_some());
    }

    /// Records that the permissions of users have changed, which are part of the directory.
    pub fn users_changed(&mut self) {
        self.changes += 1;
        self.directory_changed();
    }

    /// Revokes the API keys of a deleted user.
    pub fn revoke_keys_of(&mut self, user: Uid) {
        self.keys.retain(|_name, key| key.owner != Some(user));
    }

    /// Revokes the API keys of a user, or those that were created in a session.
    pub fn revoke_keys(&mut self, user: Option<Uid>, session: Option<Uid>) {
        self.keys.retain(|_name, key| {
            user.is_none_or(|_| key.owner != user) && session.is_none_or(|_| key.session != session)
        });
        self.users_changed();
    }

    /// Returns an API key.
    pub fn key(&self, name: &str) -> Option<&Key> {
        self.keys.get(name)
    }

    /// Increases the revision of the directory, if there is a cluster.
    pub(crate) fn directory_changed(&mut self) {
        self.revision += u64::from(self.founded.is_some());
    }

    /// Whether the node is a former member.
    pub fn is_gone(&self, node: Uid) -> bool {
        self.removed.contains_key(&node) || self.retired.contains(&node)
    }

    pub(crate) fn cluster(&self) -> Result<&ClusterIdentity, Rejection> {
        self.founded.as_ref().ok_or(Rejection::NoCluster)
    }

    pub(crate) fn has_secret(&self, digest: &Digest) -> bool {
        self.keys.values().any(|key| key.digest == *digest) || self.tokens.values().any(|token| token.digest == *digest)
    }

    /// Returns the directory, which every member has a copy of. The caller fills in the epoch and the users. `None` if there is no
    /// cluster.
    pub fn directory(&self) -> Option<api::Directory> {
        let founded = self.founded.as_ref()?;
        let mut nodes: Vec<_> = self.members.iter().map(|(uid, member)| describe(*uid, member)).collect();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Some(api::Directory {
            cluster: api::Cluster { uid: founded.uid, name: founded.name.clone() },
            revision: self.revision,
            authority: founded.authority.clone(),
            nodes,
            removed: self.removed.keys().copied().collect(),
            keys: self.keys(),
            epoch: String::new(),
            roles: self.described_roles(),
            users: api::Users::default(),
            delegations: self.delegations(),
        })
    }

    /// Returns the API keys, sorted by name. A node without a cluster can have API keys as well.
    pub fn keys(&self) -> Vec<api::Key> {
        self.keys.iter().map(|(name, key)| describe_key(name, key)).collect()
    }

    /// Returns the valid tokens, the oldest first.
    pub fn tokens(&self, now_ms: u64) -> Vec<api::Token> {
        let mut tokens: Vec<_> = self.tokens.iter().filter(|(_, token)| token.counts(now_ms)).collect();
        tokens.sort_by_key(|(uid, token)| (token.created_ms, **uid));
        tokens.into_iter().map(|(uid, token)| describe_token(*uid, token)).collect()
    }

    /// Returns the token with this ID, even if it is no longer valid.
    pub fn token(&self, uid: Uid) -> Option<api::Token> {
        self.tokens.get(&uid).map(|token| describe_token(uid, token))
    }

    /// Returns when [`Command::Prune`](crate::Command::Prune) is needed next, in milliseconds since the Unix epoch.
    pub fn next_prune_ms(&self) -> Option<u64> {
        let tokens = self.tokens.values().map(|token| token.expires_ms);
        let removed = self.removed.values().map(|removed| removed.until_ms);
        let requests = self.requests.values().map(|request| request.until_ms);
        let keys = self.keys.values().filter_map(Key::shown_until_ms);
        tokens.chain(removed).chain(requests).chain(keys).min()
    }
}

impl Key {
    /// Returns until when the key is listed.
    pub(crate) fn shown_until_ms(&self) -> Option<u64> {
        self.expires_ms.map(|expires_ms| expires_ms.saturating_add(limits::KEY_SHOWN_MS))
    }
}

fn describe(uid: Uid, member: &Member) -> api::Member {
    api::Member {
        uid,
        name: member.name.clone(),
        address: member.address.to_string(),
        fingerprint: member.key.to_string(),
        controller: member.controller,
        checkpoint_key: member.checkpoint_key.clone(),
        parked: member.parked,
        domain: member.domain.clone(),
        roles: roles::shown(member),
        joined_ms: member.joined_ms,
    }
}

fn describe_request(uid: Uid, request: &Request) -> api::PendingJoinRequest {
    api::PendingJoinRequest {
        request: uid,
        node: request.node.uid,
        name: request.node.name.clone(),
        address: request.node.address.to_string(),
        fingerprint: request.node.key.to_string(),
        requested_ms: request.requested_ms,
        until_ms: request.until_ms,
    }
}

fn describe_key(name: &str, key: &Key) -> api::Key {
    api::Key {
        uid: key.uid,
        name: name.to_owned(),
        hash: key.digest.to_string(),
        scope: key.scope,
        created_ms: key.created_ms,
        expires_ms: key.expires_ms,
        owner: key.owner,
        projects: key.projects.clone(),
        mode: key.mode,
        details: None,
    }
}

fn describe_token(uid: Uid, token: &Token) -> api::Token {
    api::Token { uid, expires_ms: token.expires_ms, uses_left: token.uses_left, no_root_key: token.no_root_key }
}
