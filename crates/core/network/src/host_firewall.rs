//! The firewall of the host (ADR 0047): rules that let the traffic of guests pass ufw, firewalld, Docker and others.
//!
//! ACP does not interpret the rules of other programs. A probe with packets finds the [`Traffic`] that they drop.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use acp_wire_model::mirror::{MIRRORS_MAX, PORT_BASE};

use crate::{BRIDGE_PREFIX, OVERLAY_PORT, TABLE_NAME, TUNNEL_LINK, nft::commands, tunnel_address};

/// Ports of the node that guests may use: DNS, DHCP, DHCPv6 and the ingress. ACP's own table closes those that are not offered.
const GUEST_PORTS: [(&str, &str); 2] = [("udp", "53,67,547"), ("tcp", "53,80,443")];

/// Comment by which the package finds its rules when it is removed.
const MARK: &str = "ACP";

/// Traffic that guests need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Traffic {
    /// DHCP between a guest and its node.
    Dhcp,
    /// DNS queries to the node.
    Dns,
    /// TCP between two ports of one of ACP's bridges.
    Bridged,
    /// The same in this bridge of the host.
    HostBridge(String),
    /// TCP from a guest to the outside.
    Routed,
    /// TCP from the outside to a forwarded port.
    Forwarded,
}

impl Traffic {
    /// Returns its name for messages.
    pub fn describe(&self) -> String {
        match self {
            Self::Dhcp => "DHCP".to_owned(),
            Self::Dns => "DNS".to_owned(),
            Self::Bridged => "traffic between guests".to_owned(),
            Self::HostBridge(bridge) => format!("traffic within {bridge}"),
            Self::Routed => "traffic to the outside".to_owned(),
            Self::Forwarded => "forwarded ports".to_owned(),
        }
    }
}

/// A firewall with which ACP registers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Firewall {
    /// ufw.
    Ufw,
    /// firewalld.
    Firewalld,
    /// Docker's chain `DOCKER-USER`, with the program for its IP version: `iptables` or `ip6tables`.
    Docker(&'static str),
}

impl Firewall {
    /// Returns the shell commands that let the traffic of guests pass. They can be repeated. The names of the host's bridges
    /// must be valid names of links.
    pub fn allow_guests(&self, host_bridges: &[String]) -> Vec<String> {
        let ours = format!("{BRIDGE_PREFIX}+");
        match self {
            Self::Ufw => {
                let ports = GUEST_PORTS.map(|(protocol, ports)| {
                    format!("prepend allow in on {ours} to any port {ports} proto {protocol}")
                });
                // The rules of the operator for routed packets come first.
                let routes =
                    ["prepend allow out", "route allow in", "route allow out"].map(|rule| format!("{rule} on {ours}"));
                let bridged = host_bridges.iter().map(|bridge| format!("route allow in on {bridge} out on {bridge}"));
                ports
                    .into_iter()
                    .chain(routes)
                    .chain(bridged)
                    .map(|rule| format!("ufw {rule} comment {MARK}"))
                    .collect()
            }
            Self::Firewalld => {
                let ports = GUEST_PORTS.iter().flat_map(|(protocol, ports)| {
                    ports.split(',').map(move |port| format!(" --add-port={port}/{protocol}"))
                });
                let change = "firewall-cmd --permanent";
                let mut lines = vec![
                    format!("({change} --path-zone=acp || {change} --new-zone=acp)"),
                    format!("{change} --zone=acp --set-target=ACCEPT"),
                    // firewall-cmd takes one kind of option at a time.
                    format!("{change} --zone=acp --add-interface={ours}"),
                    format!("{change} --zone=acp --add-protocol=icmp --add-protocol=ipv6-icmp"),
                    format!("{change} --zone=acp{}", ports.collect::<String>()),
                    format!("{change} --zone=acp --add-rich-rule='rule priority=32767 reject'"),
                ];
                // Frames pass within a zone only between the interfaces that it lists.
                lines.extend(host_bridges.iter().flat_map(|bridge| {
                    let zone = format!(
                        "--zone=$(firewall-cmd --get-zone-of-interface={bridge} || firewall-cmd --get-default-zone)"
                    );
                    [format!("{change} {zone} --add-interface={bridge}"), format!("{change} {zone} --add-forward")]
                }));
                lines.push("firewall-cmd --reload".to_owned());
                lines
            }
            Self::Docker(program) => {
                let rules = forward_rules(host_bridges)
                    .into_iter()
                    .map(|links| format!("DOCKER-USER {links} -m comment --comment {MARK} -j ACCEPT"));
                rules.map(|rule| format!("({program} -C {rule} || {program} -I {rule})")).collect()
            }
        }
    }

    /// Returns the shell commands that open these ports, like `9932/tcp`, and VRRP on all cards of the host, and the ports of mirrors
    /// inside the tunnel.
    pub fn open(&self, ports: &[String]) -> Vec<String> {
        let (first, last, nodes) =
            (PORT_BASE + 1, PORT_BASE + MIRRORS_MAX, tunnel_address(acp_base::Uid::from_u128(0)));
        match self {
            // ufw 0.36.2 is the first version that knows VRRP. Before, only a rule in `before.rules` can allow it.
            Self::Ufw => ports
                .iter()
                .map(|port| format!("ufw allow {port} comment {MARK}"))
                .chain([
                    format!("(ufw allow in on {TUNNEL_LINK} to any port {first}:{last} proto tcp comment {MARK})"),
                    format!("(ufw allow proto vrrp from any comment {MARK} || true)"),
                ])
                .collect(),
            Self::Firewalld => {
                let options: String = ports.iter().map(|port| format!(" --add-port={port}")).collect();
                let mirrors =
                    format!("rule family=ipv6 source address={nodes}/64 port port={first}-{last} protocol=tcp accept");
                let zones = "$( (firewall-cmd --get-default-zone; firewall-cmd --get-active-zones) | grep -o '^[^ ]*' | grep -vxE 'acp|docker|libvirt' | sort -u)";
                let each = |scope: &str| {
                    format!(
                        "for zone in {zones}; do firewall-cmd {scope}--zone=$zone{options} && firewall-cmd {scope}--zone=$zone --add-protocol=vrrp && firewall-cmd {scope}--zone=$zone --add-rich-rule='{mirrors}' || exit; done"
                    )
                };
                vec![each("--permanent "), each("")]
            }
            Self::Docker(_) => Vec::new(),
        }
    }
}

/// Returns the ports that other nodes and browsers need.
pub fn cluster_ports(cluster: u16, tunnel: u16, web: u16) -> Vec<String> {
    vec![
        format!("{cluster}/tcp"),
        format!("{cluster}/udp"),
        format!("{OVERLAY_PORT}/udp"),
        format!("{tunnel}/udp"),
        format!("{web}/tcp"),
    ]
}

fn forward_rules(host_bridges: &[String]) -> Vec<String> {
    let ours = ["-i", "-o"].map(|option| format!("{option} {BRIDGE_PREFIX}+"));
    ours.into_iter().chain(host_bridges.iter().map(|bridge| format!("-i {bridge} -o {bridge}"))).collect()
}

/// Returns the chains and rules of other programs in the output of `nft -j list ruleset`.
fn foreign(listing: &Value) -> impl Iterator<Item = &Value> {
    let objects = commands(listing).filter_map(|object| object.get("chain").or(object.get("rule")));
    objects.filter(|object| object["table"].as_str().is_some_and(|table| !table.starts_with(TABLE_NAME)))
}

/// Returns a number that changes with the rules of other programs, or `None` if there are none.
pub fn fingerprint(listing: &Value) -> Option<u64> {
    let parts = foreign(listing).flat_map(|object| {
        let expressions =
            object["expr"].as_array().into_iter().flatten().filter(|expression| expression.get("counter").is_none());
        [&object["handle"], &object["policy"]].into_iter().chain(expressions)
    });
    let text: String = parts.map(Value::to_string).collect();
    (!text.is_empty()).then(|| acp_base::fnv1a(text.bytes()))
}

/// Returns the commands that let the blocked traffic pass all base chains of other programs. They last until the next boot.
pub fn other_rules(listing: &Value, blocked: &[Traffic], host_bridges: &[String]) -> Vec<String> {
    let is_local = |traffic: &Traffic| matches!(traffic, Traffic::Dhcp | Traffic::Dns);
    let mut lines = Vec::new();
    for chain in foreign(listing).filter(|chain| chain["type"] == "filter" && chain["table"] != "firewalld") {
        let [family, table, name, hook] =
            ["family", "table", "name", "hook"].map(|key| chain[key].as_str().unwrap_or_default());
        let rules = match hook {
            "input" if blocked.iter().any(is_local) => GUEST_PORTS
                .map(|(protocol, ports)| format!("-i {BRIDGE_PREFIX}+ -p {protocol} -m multiport --dports {ports}"))
                .into(),
            "output" if blocked.iter().any(is_local) => vec![format!("-o {BRIDGE_PREFIX}+")],
            "forward" if !blocked.iter().all(is_local) => forward_rules(host_bridges),
            _ => Vec::new(),
        };
        lines.extend(rules.iter().map(|rule| match family {
            // These are the names that iptables uses.
            "ip" | "ip6" if name == hook.to_uppercase() => {
                format!("{family}tables -t {table} -I {name} {rule} -j ACCEPT")
            }
            _ => format!("nft 'insert rule {family} {table} {name} {} accept'", in_nft_syntax(rule)),
        }));
    }
    lines
}

fn in_nft_syntax(rule: &str) -> String {
    let words: Vec<&str> = rule.split(' ').collect();
    let condition = |pair: &[&str]| match *pair {
        ["-i", link] => Some(format!("iifname \"{}\"", link.replace('+', "*"))),
        ["-o", link] => Some(format!("oifname \"{}\"", link.replace('+', "*"))),
        ["-p", protocol] => Some(protocol.to_owned()),
        ["--dports", ports] => Some(format!("dport {{ {ports} }}")),
        _ => None,
    };
    words.chunks(2).filter_map(condition).collect::<Vec<_>>().join(" ")
}
