//! How the nodes of a domain receive each other's datagrams.

use acp_base::{Name, Uid};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::hub::RingStateKind;

/// See [`GetDomain`](super::GetDomain): the domain from the point of view of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Domain {
    /// Name of the domain.
    pub name: String,
    /// The node that replies.
    pub node: Name,
    /// Source address of its datagrams; absent: it has no sockets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why it has no sockets, no multicast socket or no key; empty if there is no problem.
    #[serde(default)]
    pub problem: String,
    /// Number of the group key that it encrypts with; absent: it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<u32>,
    /// Largest packets that its datagrams need, in bytes including the IP and UDP headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu_bytes: Option<u32>,
    /// Number of its ring, from 1.
    pub ring: u64,
    /// Slots of its own services.
    pub own_slots: u64,
    /// Slots of other nodes that it holds, including those deleted recently.
    pub remote_slots: u64,
    /// Size of their values in bytes.
    pub remote_bytes: u64,
    /// How reliable its own failure detection is, from 0 (best) to 8 (worst).
    pub health: u8,
    /// Datagrams that it has rejected since it received keys, by reason.
    pub refused: Vec<RejectedDatagrams>,
    /// Relays of the domain, according to this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub relays: Vec<Name>,
    /// Connections to other domains, if this node is a relay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<DomainLink>,
    /// The other members, by name.
    pub peers: Vec<DomainPeer>,
}

/// Connection of a relay to another domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DomainLink {
    /// Name of the other domain.
    pub domain: String,
    /// Node at the other end; absent: none responds, and they are tried in turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Duration of this state in milliseconds.
    pub for_ms: u64,
}

/// Number of datagrams rejected for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RejectedDatagrams {
    /// The reason.
    pub reason: String,
    /// Their number.
    pub count: u64,
}

/// How datagrams are sent to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum DatagramRoute {
    /// By multicast.
    Multicast,
    /// By unicast.
    Unicast,
    /// Through a relay: it is in another domain.
    Relay,
}

/// Connection to another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DomainPeer {
    /// Name of the member.
    pub node: Name,
    /// Its domain, if it is in another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Relay of this domain that forwards its status; absent: it is in this domain, or no relay has reported it yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<Name>,
    /// Address that datagrams are sent to.
    pub address: String,
    /// How datagrams are sent to it.
    pub route: DatagramRoute,
    /// Duration of this state in milliseconds.
    pub route_age_ms: u64,
    /// Whether it reports that it receives this node's multicast.
    pub receives_multicast: bool,
    /// Whether this node receives its multicast.
    pub is_multicast_received: bool,
    /// Its lost multicast probes, per thousand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multicast_loss_permille: Option<u32>,
    /// Lost unicast tests in both directions, per thousand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unicast_loss_permille: Option<u32>,
    /// Average round-trip time by unicast in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// How far its clock is ahead, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_offset_ms: Option<i64>,
    /// Largest tested packet that reaches it without fragmentation, in bytes including the IP and UDP headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu_bytes: Option<u32>,
    /// Time since its slots were last confirmed by itself or by a relay, in milliseconds; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_for_ms: Option<u64>,
    /// Whether all its known slots are here.
    pub is_synced: bool,
    /// Number of its slots that are held here.
    pub slots: u64,
    /// State of the node according to the ring; absent: no contact, or it is in another ring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring: Option<RingStateKind>,
}

/// See [`Relay`](super::Relay). The caller is a relay of another domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RelayRequest {
    /// Name of the requested domain, which is that of the called node.
    pub domain: String,
    /// Positions of the caller for each origin, at most 1,024.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<RelayPosition>,
}

/// Position for one origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RelayPosition {
    /// The node.
    pub node: Uid,
    /// Incarnation of the node.
    pub incarnation: u64,
    /// All sequences up to this one were received.
    pub contiguous: u64,
}

/// Messages of slot replication. A stream sends at least one reply every 2 seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct RelayReply {
    /// The messages in order, each in base64; at most 64.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<String>,
}

/// See [`AskRelay`](super::AskRelay).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct AskRelayRequest {
    /// A request of slot replication in base64.
    pub message: String,
}
