//! Follows a packet through the chains of a table.

use std::collections::BTreeMap;

use serde_json::Value;

use super::packet::{Certainty, Packet};
use crate::link::BRIDGE_PREFIX;

/// Maximum depth of jumps, as in the kernel (`NFT_JUMP_STACK_SIZE`).
const DEPTH_MAX: usize = 16;

/// Statements that end a rule.
const VERDICTS: [&str; 7] = ["accept", "queue", "drop", "reject", "return", "jump", "goto"];

/// A table of another program.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Table {
    pub(super) family: String,
    pub(super) name: String,
    /// Expressions of each rule, by chain.
    pub(super) chains: BTreeMap<String, Vec<Value>>,
    pub(super) hooks: Vec<Hook>,
}

/// A base chain: packets enter the table here.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Hook {
    pub(super) name: String,
    pub(super) chain: String,
    /// Whether the policy is `drop`.
    pub(super) drops: bool,
}

/// Ways in which a packet may leave a chain without being dropped.
#[derive(Clone, Copy, Default)]
struct Exits {
    may_accept: bool,
    may_return: bool,
}

/// Path of one packet through one table.
struct Walk<'a> {
    table: &'a Table,
    packet: &'a Packet,
    /// Results by chain, so that no chain is read twice.
    known: BTreeMap<&'a str, Exits>,
}

impl Table {
    /// Returns whether a base chain drops the packet on every path.
    pub(super) fn drops(&self, hook: &Hook, packet: &Packet) -> bool {
        if hook.name != packet.hook || self.family == if packet.is_ipv6 { "ip" } else { "ip6" } {
            return false;
        }
        let exits = Walk { table: self, packet, known: BTreeMap::new() }.chain(&hook.chain, 0);
        !exits.may_accept && (hook.drops || !exits.may_return)
    }
}

impl<'a> Walk<'a> {
    fn chain(&mut self, name: &'a str, depth: usize) -> Exits {
        if let Some(exits) = self.known.get(name) {
            return *exits;
        }
        if depth > DEPTH_MAX {
            return Exits { may_accept: true, may_return: true };
        }
        let (mut exits, table, packet) = (Exits::default(), self.table, self.packet);
        let rules = table.chains.get(name).into_iter().flatten().filter_map(Value::as_array);
        let mut branches = rules.flat_map(|rule| branches(name, rule, packet));
        let reaches_end = branches.all(|(certainty, verdict)| {
            certainty == Certainty::No || self.follow(verdict, depth, &mut exits) || certainty == Certainty::Maybe
        });
        exits.may_return |= reaches_end;
        self.known.insert(name, exits);
        exits
    }

    /// Adds the exits of a verdict. Returns whether the packet may continue with the next rule.
    fn follow(&mut self, verdict: &'a Value, depth: usize, exits: &mut Exits) -> bool {
        let has = |word: &str| verdict.get(word).is_some();
        if let Some(target) = verdict["jump"]["target"].as_str().or(verdict["goto"]["target"].as_str()) {
            let inner = self.chain(target, depth + 1);
            exits.may_accept |= inner.may_accept;
            exits.may_return |= inner.may_return && has("goto");
            return inner.may_return && has("jump");
        }
        // The packets of a queue are judged by a program, and the verdicts of a named map are not listed.
        exits.may_accept |= has("accept") || has("queue") || has("vmap") || verdict["xt"]["name"] == "NFQUEUE";
        exits.may_return |= has("return");
        has("continue")
    }
}

/// Returns the verdicts of a rule, and whether each one applies to the packet.
fn branches<'a>(chain: &str, rule: &'a [Value], packet: &Packet) -> Vec<(Certainty, &'a Value)> {
    let mut certainty = Certainty::Yes;
    for expression in rule {
        let has = |words: &[&str]| words.iter().any(|word| expression.get(word).is_some());
        let (map, extension) = (&expression["vmap"], &expression["xt"]);
        if let Some(entries) = map["data"]["set"].as_array() {
            let branch = |entry: &'a Value| (certainty.min(packet.meets("==", &map["key"], &entry[0])), &entry[1]);
            return entries.iter().map(branch).collect();
        }
        if has(&VERDICTS) || has(&["vmap"]) || extension["name"] == "REJECT" || extension["name"] == "NFQUEUE" {
            return vec![(certainty, expression)];
        }
        certainty = certainty.min(match expression.get("match") {
            Some(it) => packet.meets(it["op"].as_str().unwrap_or_default(), &it["left"], &it["right"]),
            None if extension["type"] == "match" => meets_extension(&extension["name"], chain, rule, packet),
            None if has(&["counter", "log"]) || extension["type"] == "target" => Certainty::Yes,
            None => Certainty::Maybe,
        });
    }
    Vec::new()
}

/// Judges a match of iptables by its usual purpose, because nft lists it without its options.
fn meets_extension(name: &Value, chain: &str, rule: &[Value], packet: &Packet) -> Certainty {
    let has = |word: &str| rule.iter().any(|expression| expression.get(word).is_some());
    let names_bridge =
        |condition: &Value| condition["match"]["right"].as_str().is_some_and(|link| link.starts_with(BRIDGE_PREFIX));
    match name.as_str().unwrap_or_default() {
        "comment" => Certainty::Yes,
        // Without another condition, such a rule accepts established connections.
        "conntrack" | "state" if has("accept") && !has("match") => Certainty::No,
        "physdev" if packet.input != packet.output => Certainty::No,
        // ufw writes a list of ports for each application of the host.
        "multiport" if chain.starts_with("ufw") && packet.hook != "forward" && !rule.iter().any(names_bridge) => {
            Certainty::No
        }
        _ => Certainty::Maybe,
    }
}
