//! Detects firewalls of other programs that drop packets which guests need.
//!
//! A packet must pass all tables. `needs` describes typical packets of each network, `table` follows them through the
//! chains, and `remedy` writes the commands that allow them. A packet is reported only if it is dropped on every path. A
//! condition that cannot be decided, like a mark or a named set, may or may not apply.
//!
//! Not covered: rules of `iptables-legacy`, which nft does not list, and tables of the family `bridge`.

mod needs;
mod packet;
mod remedy;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use serde_json::Value;

use self::{
    needs::Need,
    table::{Hook, Table},
};
use crate::{
    TABLE_FAMILY, TABLE_NAME,
    desired::{DesiredBridge, DesiredNetwork, DesiredState},
    diff::Problem,
    nft::commands,
    observed::ObservedState,
};

/// Tables of other programs that process IP packets, by family and name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ForeignFilters(BTreeMap<(String, String), Table>);

impl ForeignFilters {
    /// Reads the output of `nft -j list ruleset` without ACP's own table.
    pub fn of_listing(listing: &Value) -> Self {
        let mut tables = BTreeMap::new();
        for (kind, body) in commands(listing).filter_map(Value::as_object).flatten() {
            let word = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
            let (family, name) = (word("family"), word("table"));
            if !["ip", "ip6", "inet"].contains(&family.as_str()) || (&*family, &*name) == (TABLE_FAMILY, TABLE_NAME) {
                continue;
            }
            let new = || Table { family: family.clone(), name: name.clone(), ..Table::default() };
            let table = tables.entry((family.clone(), name.clone())).or_insert_with(new);
            match kind.as_str() {
                "rule" => table.chains.entry(word("chain")).or_default().push(body["expr"].clone()),
                "chain" => {
                    table.chains.entry(word("name")).or_default();
                    let hook = Hook { name: word("hook"), chain: word("name"), drops: body["policy"] == "drop" };
                    table.hooks.extend(body["hook"].is_string().then_some(hook));
                }
                _ => {}
            }
        }
        Self(tables)
    }

    /// Returns one problem for each network whose guests these tables block.
    pub fn problems(&self, desired: &DesiredState, observed: &ObservedState) -> Vec<Problem> {
        let problem = |bridge: &DesiredBridge| {
            let (mut dropped, mut places, mut commands) = (Vec::new(), Vec::new(), Vec::new());
            for need in needs::of_bridge(bridge, desired, observed) {
                for (table, hook) in self.dropping(&need) {
                    dropped.push(need.description.to_owned());
                    places.push(format!("table {} {}, chain {}", table.family, table.name, hook.chain));
                    commands.extend(remedy::commands(table, hook, &need));
                }
            }
            (!dropped.is_empty()).then(|| Problem::Filtered {
                network: bridge.uid,
                dropped: format!("the {} of guests", distinct(dropped).join(" and ")),
                places: distinct(places).join(" and "),
                remedy: distinct(commands).join(" && "),
            })
        };
        desired.bridges.values().filter_map(problem).collect()
    }

    /// Returns the networks whose guests cannot send DNS queries to this node.
    pub fn unheard(&self, desired: &DesiredState) -> BTreeSet<Uid> {
        let is_unheard = |network: &&DesiredNetwork| self.dropping(&needs::dns(network, desired)).next().is_some();
        desired.networks.values().filter(is_unheard).map(|network| network.uid).collect()
    }

    /// Returns the base chains that drop the packet.
    fn dropping(&self, need: &Need) -> impl Iterator<Item = (&Table, &Hook)> {
        let hooks = self.0.values().flat_map(|table| table.hooks.iter().map(move |hook| (table, hook)));
        hooks.filter(|(table, hook)| table.drops(hook, &need.packet))
    }
}

/// Removes repetitions, and keeps the order.
fn distinct(mut texts: Vec<String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    texts.retain(|text| seen.insert(text.clone()));
    texts
}
