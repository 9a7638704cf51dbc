//! A typical packet, and the conditions of nftables rules that it meets.

use std::net::IpAddr;

use acp_wire_model::prefix::Prefix;
use serde_json::Value;

/// First packet of a connection. A field that is `None` can have any value.
#[derive(Clone, Debug, Default)]
pub(super) struct Packet {
    /// `input`, `forward` or `output`.
    pub(super) hook: &'static str,
    pub(super) is_ipv6: bool,
    /// Link on which it arrives; empty if the node sends it.
    pub(super) input: String,
    /// Link on which it leaves; empty if it is for the node.
    pub(super) output: String,
    /// `tcp` or `udp`.
    pub(super) protocol: &'static str,
    pub(super) source: Option<IpAddr>,
    pub(super) destination: Option<IpAddr>,
    pub(super) source_port: Option<u16>,
    pub(super) destination_port: Option<u16>,
    /// Whether a port forwarding has changed its destination.
    pub(super) is_forwarded: bool,
}

/// Result of a condition. The minimum of two results is their conjunction, the maximum their disjunction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Certainty {
    No,
    Maybe,
    Yes,
}

impl From<bool> for Certainty {
    fn from(is_true: bool) -> Self {
        if is_true { Self::Yes } else { Self::No }
    }
}

/// Value of the left side of a condition.
#[derive(Clone, Copy)]
enum Field<'a> {
    Text(&'a str),
    Port(u16),
    Address(IpAddr),
    /// The field belongs to another protocol.
    Absent,
    Unknown,
}

impl Packet {
    /// Returns whether the packet meets a condition.
    pub(super) fn meets(&self, operator: &str, left: &Value, right: &Value) -> Certainty {
        match (self.field(left), operator) {
            (Field::Absent, _) => Certainty::No,
            (field, "==" | "in") => field.is_in(right),
            (field, "!=") => match field.is_in(right) {
                Certainty::Maybe => Certainty::Maybe,
                known => (known == Certainty::No).into(),
            },
            _ => Certainty::Maybe,
        }
    }

    fn field(&self, left: &Value) -> Field<'_> {
        if let Some((protocol, field)) = left["payload"]["protocol"].as_str().zip(left["payload"]["field"].as_str()) {
            return self.payload(protocol, field);
        }
        match (left["meta"]["key"].as_str(), left["ct"]["key"].as_str()) {
            (Some("iifname" | "iif"), _) => Field::Text(&self.input),
            (Some("oifname" | "oif"), _) => Field::Text(&self.output),
            (Some("l4proto"), _) => Field::Text(self.protocol),
            (Some("nfproto"), _) => Field::Text(if self.is_ipv6 { "ipv6" } else { "ipv4" }),
            (_, Some("state")) => Field::Text("new"),
            (_, Some("direction")) => Field::Text("original"),
            (_, Some("status")) => Field::Text(if self.is_forwarded { "dnat" } else { "" }),
            _ => Field::Unknown,
        }
    }

    fn payload(&self, protocol: &str, field: &str) -> Field<'_> {
        let version = if self.is_ipv6 { "ip6" } else { "ip" };
        if ![version, self.protocol, "th"].contains(&protocol) {
            return if ["ether", "vlan"].contains(&protocol) { Field::Unknown } else { Field::Absent };
        }
        let known = match field {
            "saddr" => self.source.map(Field::Address),
            "daddr" => self.destination.map(Field::Address),
            "sport" => self.source_port.map(Field::Port),
            "dport" => self.destination_port.map(Field::Port),
            "protocol" | "nexthdr" => Some(Field::Text(self.protocol)),
            _ => None,
        };
        known.unwrap_or(Field::Unknown)
    }
}

impl Field<'_> {
    fn is_in(self, right: &Value) -> Certainty {
        if let Some(all) = right.as_array().or(right["set"].as_array()) {
            return all.iter().map(|one| self.is_in(one)).max().unwrap_or(Certainty::No);
        }
        let (low, high) = right.get("range").map_or((right, right), |range| (&range[0], &range[1]));
        let address = |value: &Value| value.as_str()?.parse::<IpAddr>().ok();
        let known = match self {
            // A name that begins with `@` is a set, whose elements are not listed.
            Self::Text(text) => right
                .as_str()
                .filter(|name| !name.starts_with('@'))
                .map(|name| name.strip_suffix('*').map_or(name == text, |start| text.starts_with(start))),
            Self::Port(port) => low.as_u64().zip(high.as_u64()).map(|(low, high)| (low..=high).contains(&port.into())),
            Self::Address(own) => match right.get("prefix") {
                Some(prefix) => address(&prefix["addr"])
                    .zip(prefix["len"].as_u64().and_then(|length| u8::try_from(length).ok()))
                    .map(|(start, length)| Prefix::new(start, length).contains(own)),
                None => address(low).zip(address(high)).map(|(low, high)| (low..=high).contains(&own)),
            },
            Self::Absent | Self::Unknown => None,
        };
        known.map_or(Certainty::Maybe, Certainty::from)
    }
}
