//! A firewall: rules for the traffic of guests.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    peer::Peer,
    ports::Ports,
    resource::{Home, Named, NoStats, Resource},
};

/// Spec of a firewall.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FirewallSpec {
    /// The nodes of the firewall. Default: every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// Rules for allowed and dropped traffic. Without a matching rule, guests can send everything, and receive only
    /// responses. If several rules match, the most specific one applies: the smaller peer network, then fewer
    /// ports, then one with a protocol, then one that drops.
    #[serde(default)]
    pub rules: Named<Rule>,
}

/// Rule of a firewall.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// Direction: `in` for traffic to the guests, `out` for traffic that they send. Default: `in`.
    #[serde(default, skip_serializing_if = "Direction::is_in")]
    pub direction: Direction,
    /// Action for matching packets. Default: `accept`.
    #[serde(default, skip_serializing_if = "Action::is_accept")]
    pub action: Action,
    /// Protocol. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// Destination ports, like `443` or `80,8000-8100`. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "Ports::from_text_or_number")]
    pub port: Option<Ports>,
    /// The other side: a subnet such as `192.168.1.0/24`, an address, or the name of a firewall for all its guests.
    /// Default: everybody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<Peer>,
}

/// Direction of packets from the guest's point of view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Direction {
    /// To the guest.
    #[default]
    In,
    /// From the guest.
    Out,
}

impl Direction {
    /// Whether packets go to the guest.
    pub fn is_in(&self) -> bool {
        *self == Self::In
    }
}

/// Action for matching packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Action {
    /// Allow.
    #[default]
    Accept,
    /// Drop without a response.
    Drop,
}

impl Action {
    /// Whether the packet is allowed.
    pub fn is_accept(&self) -> bool {
        *self == Self::Accept
    }
}

/// Network protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// ICMP of IPv4 and IPv6, for example `ping`.
    Icmp,
}

impl FirewallSpec {
    /// Returns the rules of one direction in the order of evaluation, the most specific one first.
    pub fn ordered(&self, direction: Direction) -> Vec<&Rule> {
        let mut rules: Vec<&Rule> = self.rules.0.values().filter(|rule| rule.direction == direction).collect();
        rules.sort_by_key(|rule| {
            let width = rule.peer.as_ref().map_or(u8::MAX, Peer::width);
            (width, rule.port.as_ref().map_or(u32::MAX, Ports::count), rule.protocol.is_none(), rule.action.is_accept())
        });
        rules
    }
}

/// Status of a firewall on a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FirewallStatus {
    /// Why it is not in effect, or not for all traffic, as a sentence; empty if it is.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
    /// Number of network interfaces on this node that use it.
    pub nics: u32,
    /// The traffic that it applies to.
    #[serde(default)]
    pub applies_to: Reach,
}

/// Traffic that a firewall applies to on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Reach {
    /// All traffic.
    #[default]
    All,
    /// Only traffic from and to other networks. The kernel of the node lacks `nf_conntrack_bridge`, so guests of the
    /// same network can always reach each other.
    OtherNetworks,
}

impl Resource for FirewallSpec {
    const KIND: Kind = Kind::Firewall;
    const OWNER: &'static str = "network";
    const OPEN_FIELDS: &'static str = "nodes rules";
    type Status = FirewallStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("RULES", "/spec/rules"),
        ("NICS", "/status/nics"),
        ("APPLIES TO", "/status/applies_to"),
        ("NODES", "/spec/nodes"),
        ("REASON", "/status/reason"),
    ];

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        for rule in self.rules.0.values_mut() {
            if let Some(Peer::Guests(firewall)) = &mut rule.peer {
                each(Kind::Firewall, firewall);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_rule_is_ordered_first() {
        let spec = r#"{"rules": {
            "all": {"action": "drop"}, "https": {"protocol": "tcp", "port": 443}, "tcp": {"protocol": "tcp"},
            "bad": {"action": "drop", "peer": "10.6.6.6"}, "site": {"peer": "10.0.0.0/8"}, "web": {"peer": "web", "port": 80, "protocol": "tcp"},
            "out": {"direction": "out", "action": "drop"}, "low": {"action": "drop", "protocol": "tcp", "port": "1-1023"}
        }}"#;
        let spec: FirewallSpec = serde_json::from_str(spec).expect("a spec");
        let name = |rule: &&Rule| spec.rules.0.iter().find(|(_, known)| known == rule).map(|(name, _)| name.as_str());
        let names = |direction| spec.ordered(direction).iter().filter_map(name).collect::<Vec<_>>();
        assert_eq!(names(Direction::In), ["web", "bad", "site", "https", "low", "tcp", "all"]);
        assert_eq!(names(Direction::Out), ["out"]);
    }
}
