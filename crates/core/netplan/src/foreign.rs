//! Detects firewalls of other programs that drop packets which guests need.
//!
//! A packet must pass all tables. A base chain is reported if it drops packets by default and none of its rules may
//! accept those of guests: rules for other interfaces, other ports, icmp and established connections do not count. A rule
//! that accepts packets for another reason, like an address or a mark, may apply to guests, so nothing is reported then.
//!
//! Not covered: rules of `iptables-legacy`, which nft does not list, and tables of the family `bridge`.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use serde_json::Value;

use crate::{
    BRIDGE_FILTER_SYSCTL, TABLE_FAMILY, TABLE_NAME,
    desired::{DesiredNetwork, DesiredState},
    diff::Problem,
    link::BRIDGE_PREFIX,
    nft::commands,
    observed::ObservedState,
};

/// Packets of guests to the node: a description for messages, the port over IPv4, and the port over IPv6.
type Request = (&'static str, u16, u16);
const DHCP: Request = ("the DHCP requests of guests", 67, 547);
const DNS: Request = ("the DNS requests of guests", 53, 53);

/// Tables of other programs that process IP packets, by family and name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignFilters(BTreeMap<(String, String), Table>);

#[derive(Clone, Debug, Default, PartialEq)]
struct Table {
    /// Expressions of each rule, by chain.
    chains: BTreeMap<String, Vec<Value>>,
    hooks: Vec<Hook>,
}

/// A base chain: packets enter the table here.
#[derive(Clone, Debug, PartialEq)]
struct Hook {
    name: String,
    chain: String,
    /// Whether the policy is `drop`.
    drops: bool,
}

impl ForeignFilters {
    /// Reads the output of `nft -j list ruleset` without ACP's own table.
    pub fn of_listing(listing: &Value) -> Self {
        let mut tables: BTreeMap<_, Table> = BTreeMap::new();
        for (kind, body) in commands(listing).filter_map(Value::as_object).flatten() {
            let word = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
            let family = word("family");
            if !["ip", "ip6", "inet"].contains(&family.as_str())
                || (&*family, &*word("table")) == (TABLE_FAMILY, TABLE_NAME)
            {
                continue;
            }
            let table = || (family, word("table"));
            match kind.as_str() {
                "rule" => {
                    let chains = &mut tables.entry(table()).or_default().chains;
                    chains.entry(word("chain")).or_default().push(body["expr"].clone());
                }
                "chain" if body["hook"].is_string() => {
                    let hook = Hook { name: word("hook"), chain: word("name"), drops: body["policy"] == "drop" };
                    tables.entry(table()).or_default().hooks.push(hook);
                }
                "chain" => drop(tables.entry(table()).or_default().chains.entry(word("name")).or_default()),
                _ => {}
            }
        }
        Self(tables)
    }

    /// Returns the problems that these tables cause for guests of the node's networks.
    pub fn problems(&self, desired: &DesiredState, observed: &ObservedState) -> Vec<Problem> {
        let is_bridged = observed.sysctls.get(BRIDGE_FILTER_SYSCTL).is_some_and(|value| value != "0");
        let of_network = |network: &DesiredNetwork| {
            let requests: Vec<Request> =
                network.dhcp.then_some(DHCP).into_iter().chain(desired.domain.as_ref().map(|_| DNS)).collect();
            let is_forwarded = is_bridged || network.nat && observed.uplink().is_some();
            self.of_network(network, &requests, is_forwarded)
        };
        desired.networks.values().flat_map(of_network).collect()
    }

    /// Returns the networks whose guests cannot send DNS queries to this node.
    pub fn unheard(&self, desired: &DesiredState) -> BTreeSet<Uid> {
        let is_unheard = |network: &&DesiredNetwork| !self.of_network(network, &[DNS], false).is_empty();
        desired.networks.values().filter(is_unheard).map(|network| network.uid).collect()
    }

    fn of_network(&self, network: &DesiredNetwork, requests: &[Request], is_forwarded: bool) -> Vec<Problem> {
        let has_ipv6 = network.address6.is_some();
        let tables = self.0.iter().filter(|((family, _), _)| family != "ip6" || has_ipv6);
        let hooks = tables.flat_map(|(name, table)| table.hooks.iter().map(move |hook| (name, table, hook)));
        let problem = |((family, name), table, hook): (&(String, String), &Table, &Hook)| {
            let is_zoned = name == "firewalld";
            let dropped: Vec<&str> = match hook.name.as_str() {
                "input" => {
                    let port = |request: &Request| if family == "ip6" { request.2 } else { request.1 };
                    let is_dropped = |request: &&Request| table.drops(hook, Some(port(request)), is_zoned);
                    requests.iter().filter(is_dropped).map(|request| request.0).collect()
                }
                "forward" if is_forwarded && table.drops(hook, None, is_zoned) => vec!["the traffic of guests"],
                _ => Vec::new(),
            };
            (!dropped.is_empty()).then(|| Problem::Filtered {
                network: network.uid,
                table: format!("{family} {name}"),
                chain: hook.chain.clone(),
                dropped: dropped.join(" and "),
                remedy: remedy(family, name, table, hook, has_ipv6),
            })
        };
        hooks.filter_map(problem).collect()
    }
}

/// Returns the commands that accept the guests' packets, for the program that manages the table.
fn remedy(family: &str, name: &str, table: &Table, hook: &Hook, has_ipv6: bool) -> String {
    let is_input = hook.name == "input";
    // Ports of DNS, DHCP and DHCPv6.
    let ports: &[&str] = match family {
        "ip6" => &["53", "547"],
        "inet" if has_ipv6 => &["53", "67", "547"],
        _ => &["53", "67"],
    };
    let iptables = if family == "ip6" { "ip6tables" } else { "iptables" };
    let both =
        |insert: &str| format!("{insert} -i {BRIDGE_PREFIX}+ -j ACCEPT && {insert} -o {BRIDGE_PREFIX}+ -j ACCEPT");
    if name == "firewalld" {
        let add = format!("firewall-cmd --permanent --zone=trusted --add-interface={BRIDGE_PREFIX}+");
        return format!("{add} && firewall-cmd --reload");
    }
    if !is_input && table.chains.contains_key("DOCKER-USER") {
        return both(&format!("{iptables} -I DOCKER-USER"));
    }
    if table.chains.keys().any(|chain| chain.starts_with("ufw-")) {
        let allow = |what: &str| format!("ufw {what} in on {BRIDGE_PREFIX}+");
        let ports = ports.join(",");
        return if is_input {
            format!("{} to any port {ports} proto udp", allow("allow"))
        } else {
            allow("route allow")
        };
    }
    let chain = &hook.chain;
    // These are the names that iptables uses for its tables and chains.
    if family != "inet" && name == "filter" && *chain == hook.name.to_uppercase() {
        let insert = format!("{iptables} -I {chain}");
        return if is_input {
            format!("{insert} -i {BRIDGE_PREFIX}+ -p udp -m multiport --dports {} -j ACCEPT", ports.join(","))
        } else {
            both(&insert)
        };
    }
    let rule = |key: &str| format!("nft insert rule {family} {name} {chain} {key} \"{BRIDGE_PREFIX}*\"");
    if is_input {
        format!("{} udp dport {{ {} }} accept", rule("iifname"), ports.join(", "))
    } else {
        format!("{} accept && {} accept", rule("iifname"), rule("oifname"))
    }
}

impl Table {
    /// Returns whether a base chain drops the packets of guests: those to this port of the node, or forwarded ones.
    /// firewalld accepts packets in chains for zones, so `is_zoned` means that only rules for ACP's bridges count.
    fn drops(&self, hook: &Hook, port: Option<u16>, is_zoned: bool) -> bool {
        let is_last = |rule: &Value| rule.as_array().is_some_and(|all| all.iter().all(is_dropping));
        let has_last = || self.chains.get(&hook.chain).and_then(|rules| rules.last()).is_some_and(is_last);
        let is_elsewhere = |chain: &str| self.hooks.iter().any(|other| other != hook && other.chain == chain);
        let mut rules = self.chains.iter().filter(|(chain, _)| !is_elsewhere(chain)).flat_map(|(_, rules)| rules);
        (hook.drops || has_last()) && !rules.any(|rule| may_accept(rule, port, is_zoned))
    }
}

/// Returns whether an expression is part of a rule that drops everything.
fn is_dropping(expression: &Value) -> bool {
    ["counter", "log", "drop", "reject"].iter().any(|kind| expression.get(kind).is_some())
}

fn may_accept(rule: &Value, port: Option<u16>, is_zoned: bool) -> bool {
    let text = rule.to_string();
    let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if is_zoned || has(&[BRIDGE_PREFIX]) {
        return has(&[BRIDGE_PREFIX]);
    }
    // Verdicts can also be in a named map, and packets in a queue are judged by a program.
    if !has(&["\"accept\"", "\"queue\"", "\"@"]) || has(&["ifname", "\"ct\"", "\"conntrack\"", "icmp"]) {
        return false;
    }
    let conditions = rule.as_array().into_iter().flatten().map(|expression| &expression["match"]);
    let mut ports = conditions.filter(|condition| condition["left"]["payload"]["field"] == "dport");
    ports.all(|condition| {
        let accepted = condition["right"].to_string();
        let mut numbers = accepted.split(|letter: char| !letter.is_ascii_digit());
        accepted.contains('@') || port.is_some_and(|port| numbers.any(|number| number == port.to_string()))
    })
}
