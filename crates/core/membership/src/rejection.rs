//! Rejected commands.

use std::net::SocketAddr;

use acp_base::{Code, Name, Uid};

use crate::limits::{
    KEYS_MAX, MEMBERS_MAX, NODES_MAX, REQUESTS_MAX, ROLE_UNITS_MAX, ROLES_MAX, SYSTEMS_MAX, TOKENS_MAX,
};

/// Reason for rejecting a command. The cause is always on the caller's side, and nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// This node does not belong to a cluster.
    #[error("this node is in no cluster: create one, or ask a node that is in a cluster")]
    NoCluster,
    /// This node already belongs to another cluster.
    #[error("the cluster {name} has already been created on this node")]
    Founded {
        /// Name of that cluster.
        name: Name,
    },
    /// There is no token with this secret.
    #[error("the token is unknown: it was revoked, has expired, or belongs to another cluster; ask for a new token")]
    TokenUnknown,
    /// The token has expired.
    #[error("the token has expired: ask for a new token")]
    TokenExpired,
    /// The token has no uses left.
    #[error("the token has been used for its maximum number of nodes: ask for a new token")]
    TokenUsedUp,
    /// Other nodes cannot connect to this address.
    #[error("other nodes cannot connect to this node at {address}: give one of its own addresses, with a port")]
    Address {
        /// The address.
        address: SocketAddr,
    },
    /// Another member has this name.
    #[error(
        "there is already a member named {name}: choose another name (acpctl node join ADDRESS --as NAME), or remove \
         that member first"
    )]
    NameTaken {
        /// The name.
        name: Name,
    },
    /// Another member has this address.
    #[error(
        "member {by} already has the address {address}: give this node another address, or remove that member first"
    )]
    AddressTaken {
        /// The address.
        address: SocketAddr,
        /// Name of the other member.
        by: Name,
    },
    /// A member has the same ID but a different key.
    #[error(
        "member {name} already has the ID {uid} of this node, with another key: this node is a copy of {name}, or has \
         lost its key; remove {name} first"
    )]
    IdTaken {
        /// The ID.
        uid: Uid,
        /// Name of the member.
        name: Name,
    },
    /// Another member has the same public key.
    #[error("member {by} has the same private key, so this node is a copy of it; give this node its own key")]
    KeyTaken {
        /// Name of the other member.
        by: Name,
    },
    /// The node is a member with a different name or address.
    #[error(
        "this node is already a member, as {name} at {address}: join with the same name and address, or remove {name} \
         first"
    )]
    JoinedAs {
        /// Its name as a member.
        name: Name,
        /// Its address as a member.
        address: SocketAddr,
    },
    /// The node was removed or has left.
    #[error(
        "node {uid} was removed or has left the cluster; to return with its ID, it needs a token or must send a join \
         request"
    )]
    Gone {
        /// ID of the node.
        uid: Uid,
    },
    /// The node has a different key than it had as a member.
    #[error(
        "node {uid} had another key when it was a member, and its old certificates may still be valid: rejoin with \
         the old key, or 8 days after the node has left"
    )]
    OtherKey {
        /// ID of the node.
        uid: Uid,
    },
    /// The cluster already has a system with the name of one that the node brings.
    #[error("the cluster and node {node} both have a system {name}: rename or delete one of them first")]
    SystemTaken {
        /// Name of the system.
        name: Name,
        /// Name of the joining node.
        node: Name,
    },
    /// The node brings too many systems.
    #[error("node {node} has more than {SYSTEMS_MAX} systems, the maximum for a node that joins")]
    SystemsMany {
        /// Name of the node.
        node: Name,
    },
    /// There are too many pending join requests.
    #[error(
        "there are already {REQUESTS_MAX} pending join requests, the maximum: answer some, or let this node join with \
         a token"
    )]
    RequestsFull,
    /// There is no pending join request with this ID.
    #[error("there is no pending join request {uid}: it was answered or has expired; let the node send another one")]
    NoRequest {
        /// The ID.
        uid: Uid,
    },
    /// The number of voters is not valid.
    #[error("a cluster cannot have {given} voters: use 1, 3 or 5")]
    Voters {
        /// The given number.
        given: u32,
    },
    /// The text is not a valid checkpoint key.
    #[error("a checkpoint key must have 64 hexadecimal digits, with a to f in lower case")]
    CheckpointKey,
    /// This role cannot be assigned: the cluster selects the controllers, depending on the number of voters.
    #[error("the control plane assigns the role {name} itself: set the number of voters instead")]
    RoleGiven {
        /// Name of the role.
        name: Name,
    },
    /// A member cannot become a witness, and a witness cannot become a server.
    #[error("a node becomes a witness or a server when it joins; to change that, run on it: acpctl node leave")]
    WitnessRole,
    /// A witness cannot get other roles.
    #[error("{name} is a witness, which only votes")]
    Witness {
        /// Name of the node.
        name: Name,
    },
    /// A node with systems cannot become a witness.
    #[error("a witness runs no systems, but this node has {system}; delete its systems, or join without --witness")]
    WitnessWithSystem {
        /// One of the systems.
        system: Name,
    },
    /// The witness would fail together with the node that runs it.
    #[error(
        "this machine is the system {system} of the cluster, so it would fail together with its server; put the witness on a third \
         machine"
    )]
    WitnessIsGuest {
        /// Name of the system.
        system: Name,
    },
    /// The cluster is limited to one voter.
    #[error(
        "a witness would have no vote, because the cluster is limited to one voter; first run there: acpctl cluster voters 3"
    )]
    WitnessWithoutVote,
    /// A cluster with a witness cannot be limited to one voter.
    #[error("with one voter, the witness {name} would have no vote; remove it first: acpctl node remove {name}")]
    WitnessNeedsVote {
        /// Name of the witness.
        name: Name,
    },
    /// There are too many roles.
    #[error("there are already {ROLES_MAX} roles, the maximum: empty one that is not needed first")]
    RolesFull,
    /// The role requires itself.
    #[error("the role {name} cannot need itself: give the roles of other nodes")]
    RoleOfItself {
        /// Name of the role.
        name: Name,
    },
    /// The role has too many units or required roles.
    #[error("the role {name} would have more than {ROLE_UNITS_MAX} units or needed roles, the maximum")]
    UnitsMany {
        /// Name of the role.
        name: Name,
    },
    /// There are too many members.
    #[error("the cluster already has {MEMBERS_MAX} members, the maximum")]
    MembersFull,
    /// There are too many members and removed nodes.
    #[error(
        "there are {NODES_MAX} current and recent members, the maximum: wait until the certificates of removed nodes \
         have expired"
    )]
    NodesFull,
    /// There is no member with this name.
    #[error("there is no member named {name}")]
    NoMember {
        /// The name.
        name: Name,
    },
    /// There is no member with this ID.
    #[error("node {uid} is not a member")]
    NoMemberOfId {
        /// The ID.
        uid: Uid,
    },
    /// The last controller cannot be removed, because it signs certificates and decides on membership.
    #[error(
        "{name} is the only controller with a vote: without it, nothing in the cluster can be changed; park \
         {name} first, and another node takes its place"
    )]
    LastController {
        /// Name of the controller.
        name: Name,
    },
    /// The last node that is not parked cannot be parked, because it has to run the control plane.
    #[error("every other node is parked or gone: only {name} can run the control plane")]
    LastUnparked {
        /// Name of the node.
        name: Name,
    },
    /// A number is out of range.
    #[error("{what}: {given} is not between 1 and {max}")]
    Range {
        /// Name of the parameter.
        what: &'static str,
        /// The given number.
        given: u64,
        /// The maximum.
        max: u64,
    },
    /// There are too many tokens.
    #[error("there are already {TOKENS_MAX} tokens, the maximum: revoke some")]
    TokensFull,
    /// There is no token with this ID.
    #[error("there is no token {uid}: it has expired, or never existed")]
    NoToken {
        /// The ID.
        uid: Uid,
    },
    /// There is already an API key with this name.
    #[error("there is already an API key {name}: revoke it first, or choose another name")]
    KeyNameTaken {
        /// The name.
        name: Name,
    },
    /// Another API key or token has the same secret.
    #[error("another key or token has the same secret: generate a new one")]
    SecretTaken,
    /// The ID is already in use.
    #[error("the ID {uid} is already in use: generate a new one")]
    UidTaken {
        /// The ID.
        uid: Uid,
    },
    /// Another procedure works on one of the objects.
    #[error("job {job} ({procedure}) is working on this object; to wait for it: acpctl job watch {job}")]
    ObjectBusy {
        /// ID of the other job.
        job: Uid,
        /// Its verb.
        procedure: String,
    },
    /// There are too many delegations, or they have too many objects.
    #[error(
        "the cluster runs the maximum number of procedures, or on the maximum number of objects: wait for some of them"
    )]
    DelegationsFull,
    /// There are too many API keys.
    #[error("there are already {KEYS_MAX} API keys, the maximum: revoke some")]
    KeysFull,
    /// A user has too many API keys.
    #[error("the user already has {} API keys, the maximum: revoke some", crate::limits::USER_KEYS_MAX)]
    UserKeysFull,
    /// API keys cannot have the scope `internal`: only daemons may call methods of this scope.
    #[error("an API key cannot have the scope internal: the widest scope is admin")]
    ScopeInternal,
    /// There is no API key with this name.
    #[error("there is no API key {name:?}")]
    NoKey {
        /// The name.
        name: String,
    },
}

impl Rejection {
    /// Returns the error code for the caller.
    pub const fn code(&self) -> Code {
        match self {
            Self::NoCluster
            | Self::LastController { .. }
            | Self::LastUnparked { .. }
            | Self::Gone { .. }
            | Self::WitnessRole
            | Self::Witness { .. }
            | Self::WitnessWithSystem { .. }
            | Self::WitnessIsGuest { .. }
            | Self::WitnessWithoutVote
            | Self::WitnessNeedsVote { .. }
            | Self::OtherKey { .. } => Code::FailedPrecondition,
            Self::TokenUnknown | Self::TokenExpired | Self::TokenUsedUp => Code::PermissionDenied,
            Self::Address { .. }
            | Self::Range { .. }
            | Self::ScopeInternal
            | Self::Voters { .. }
            | Self::CheckpointKey
            | Self::RoleGiven { .. }
            | Self::RoleOfItself { .. } => Code::InvalidArgument,
            Self::Founded { .. }
            | Self::NameTaken { .. }
            | Self::AddressTaken { .. }
            | Self::IdTaken { .. }
            | Self::KeyTaken { .. }
            | Self::JoinedAs { .. }
            | Self::SystemTaken { .. }
            | Self::KeyNameTaken { .. }
            | Self::SecretTaken
            | Self::UidTaken { .. } => Code::AlreadyExists,
            Self::ObjectBusy { .. } => Code::Conflict,
            Self::MembersFull
            | Self::DelegationsFull
            | Self::NodesFull
            | Self::TokensFull
            | Self::KeysFull
            | Self::UserKeysFull
            | Self::RequestsFull
            | Self::RolesFull
            | Self::UnitsMany { .. }
            | Self::SystemsMany { .. } => Code::ResourceExhausted,
            Self::NoMember { .. }
            | Self::NoMemberOfId { .. }
            | Self::NoToken { .. }
            | Self::NoRequest { .. }
            | Self::NoKey { .. } => Code::NotFound,
        }
    }
}
