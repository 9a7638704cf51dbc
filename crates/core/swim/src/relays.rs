//! Selection of a domain's relays, which receive the slots of other domains.
//!
//! Nodes are sorted by a rendezvous hash of domain and node. So all nodes with the same list select the same relays,
//! and joining or leaving nodes do not change the order of the others. The caller decides which nodes count as alive.

use acp_base::Uid;

use crate::rings::{hash, seed};

/// Number of relays in a domain. With two, the loss of one has no effect; each additional one would receive all data
/// once more.
pub const RELAYS: usize = 2;

/// Sorts the nodes by their rank as relays. The first [`RELAYS`] are the relays.
pub fn ranked(domain: &str, nodes: impl IntoIterator<Item = Uid>) -> Vec<Uid> {
    // Use a different hash than the rings do, so that the relays are not all in one ring.
    let seed = !seed(domain);
    let mut ranked: Vec<Uid> = nodes.into_iter().collect();
    ranked.sort_unstable_by_key(|node| (hash(seed, *node), *node));
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_ranking_is_stable_on_removal_and_spreads_load() {
        let all = || (1..=20).map(Uid::from_u128);
        let before = ranked("west", all());
        let after = ranked("west", all().filter(|node| *node != before[0]));
        assert_eq!(before[1..], after[..]);
        let first = |domain: &str| ranked(domain, all())[0];
        let firsts: std::collections::BTreeSet<Uid> = (0..40).map(|domain| first(&format!("d{domain}"))).collect();
        assert!(firsts.len() > 10, "{firsts:?}");
    }
}
