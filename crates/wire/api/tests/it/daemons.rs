//! Tests the list of daemons.

use std::collections::BTreeSet;

use acp_wire_api::daemons::{DAEMONS, find};
use acp_wire_model::Kind;

#[test]
fn daemons_are_listed_after_their_dependencies_and_have_unique_user_ids() {
    let (mut nouns, mut users) = (BTreeSet::new(), BTreeSet::from([1, 6, 7, 14]));
    for daemon in DAEMONS {
        let needs = daemon.requires.iter().chain(daemon.after);
        needs.for_each(|needed| assert!(nouns.contains(needed), "{} stands above {needed}", daemon.noun));
        assert!(nouns.insert(daemon.noun), "{} appears twice", daemon.noun);
        assert!(users.insert(daemon.user) && daemon.user < 1_000, "{} has no number of its own", daemon.noun);
    }
}

#[test]
fn every_daemon_that_owns_a_kind_may_report_objects() {
    for owner in Kind::ALL.iter().filter_map(|kind| kind.owner()) {
        assert!(find(owner).is_none_or(|daemon| daemon.has_objects), "{owner} owns a kind and may not report it");
    }
}
