//! Checks the cables of networks: whether their uplinks have a carrier.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use acp_core_network::{DesiredState, LinkKind, ObservedLink, Problem};

use crate::observe::Observation;

/// Time for which a link may have no carrier before this is reported. Network cards need some seconds to negotiate.
const AGREEMENT: Duration = Duration::from_secs(8);

/// Time since which each link has had no carrier, by its name.
#[derive(Debug, Default)]
pub(crate) struct Cables(BTreeMap<String, Instant>);

impl Cables {
    /// Returns the problems of links without a carrier.
    pub(crate) fn problems(&mut self, desired: &DesiredState, seen: &Observation) -> Vec<Problem> {
        let (now, before) = (Instant::now(), std::mem::take(&mut self.0));
        let mut problems = Vec::new();
        for bridge in desired.bridges.values() {
            let names = bridge.uplink.iter().flat_map(|uplink| uplink.split('+'));
            // A bridge of the host has no cable, and a link that is down is reported elsewhere.
            let is_cable = |link: &&ObservedLink| link.up && link.kind != LinkKind::Bridge;
            let links = names.filter_map(|name| seen.observed.link(name)).filter(is_cable);
            let (whole, cut): (Vec<_>, Vec<_>) = links.partition(|link| seen.carriers.contains(&link.index));
            for link in cut {
                let since = before.get(&link.name).copied().unwrap_or(now);
                self.0.insert(link.name.clone(), since);
                if now.duration_since(since) >= AGREEMENT {
                    let effect = match whole.as_slice() {
                        [] => "guests cannot reach anything outside this node",
                        _others => "the other links carry all traffic",
                    };
                    problems.push(Problem::Unplugged { network: bridge.uid, link: link.name.clone(), effect });
                }
            }
        }
        problems
    }
}
