//! Commands that allow the packets of guests, for the program that manages a table.
//!
//! Each rule goes before the existing ones, which may drop the packets. ACP's own table still isolates the networks.

use super::{
    needs::Need,
    table::{Hook, Table},
};

/// Returns the commands that make a base chain accept a packet, and the related traffic of the same network.
pub(super) fn commands(table: &Table, hook: &Hook, need: &Need) -> Vec<String> {
    let has = |chain: &str| table.chains.contains_key(chain);
    let iptables = if table.family == "ip6" { "ip6tables" } else { "iptables" };
    if table.name == "firewalld" {
        firewalld(need)
    } else if has("ufw-user-input") || has("ufw6-user-input") {
        ufw(need)
    } else if hook.name == "forward" && has("DOCKER-USER") {
        with_iptables(&format!("{iptables} -I DOCKER-USER"), need)
    } else if table.family != "inet" && table.name == "filter" && hook.chain == hook.name.to_uppercase() {
        // These are the names that iptables uses for its tables and chains.
        with_iptables(&format!("{iptables} -I {}", hook.chain), need)
    } else {
        with_nft(&format!("nft insert rule {} {} {}", table.family, table.name, hook.chain), need)
    }
}

/// A zone applies to all ports, so the command never names all bridges: a later uplink would be trusted as well.
fn firewalld(need: &Need) -> Vec<String> {
    let (change, bridge) = ("firewall-cmd --permanent", &need.bridge);
    let zone = if need.is_physical {
        format!("{change} --add-interface={bridge} && {change} --add-forward")
    } else {
        format!("{change} --zone=trusted --change-interface={bridge}")
    };
    vec![format!("{zone} && firewall-cmd --reload")]
}

fn ufw(need: &Need) -> Vec<String> {
    let links = &need.links;
    let to_port = |port: &str| format!("ufw prepend allow in on {links} to any port {port}");
    let route = |way: &str| format!("ufw route prepend allow {way} on {links}");
    match need.packet.hook {
        "input" => vec![to_port("53"), to_port("67,547 proto udp")],
        "output" => vec![format!("ufw prepend allow out on {links}")],
        _ if need.is_physical => vec![format!("{} out on {links}", route("in"))],
        _ => vec![route("in"), route("out")],
    }
}

fn with_iptables(insert: &str, need: &Need) -> Vec<String> {
    let (from, to) = (format!("-i {}", need.links), format!("-o {}", need.links));
    let conditions = match need.packet.hook {
        "input" => vec![format!("{from} -p udp -m multiport --dports 53,67,547"), format!("{from} -p tcp --dport 53")],
        "output" => vec![to],
        _ if need.is_physical => vec![format!("{from} {to}")],
        _ => vec![from, to],
    };
    conditions.iter().map(|condition| format!("{insert} {condition} -j ACCEPT")).collect()
}

fn with_nft(insert: &str, need: &Need) -> Vec<String> {
    let [from, to] = ["iifname", "oifname"].map(|key| format!("{key} \"{}\"", need.links.replace('+', "*")));
    let conditions = match need.packet.hook {
        "input" => vec![format!("{from} udp dport {{ 53, 67, 547 }}"), format!("{from} tcp dport 53")],
        "output" => vec![to],
        _ if need.is_physical => vec![format!("{from} {to}")],
        _ => vec![from, to],
    };
    conditions.iter().map(|condition| format!("{insert} {condition} accept")).collect()
}
