//! Tests the events of a watch of nodes.

use std::collections::BTreeMap;

use acp_base::Uid;
use acp_wire_api::hub::{Liveness, Member, MemberLiveness, NodeChange, NodeEvent, NodePresence, Verdict};

fn seen(number: u128, online: bool) -> (Uid, NodePresence) {
    let node = Member {
        uid: Uid::from_u128(number),
        name: format!("n{number}").parse().expect("a name"),
        address: String::new(),
        fingerprint: String::new(),
        controller: false,
        checkpoint_key: String::new(),
        parked: false,
        domain: None,
        roles: Vec::new(),
        joined_ms: 0,
    };
    let verdict = if online { Verdict::Online } else { Verdict::Offline };
    (node.uid, NodePresence { node, online, verdict, liveness: None, for_ms: Some(1) })
}

#[test]
fn only_real_changes_produce_node_events() {
    let before = BTreeMap::from([seen(1, true), seen(2, true), seen(3, false), seen(4, true)]);
    let mut now = BTreeMap::from([seen(1, true), seen(3, true), seen(4, false), seen(5, false)]);
    now.entry(Uid::from_u128(1)).and_modify(|node| node.for_ms = Some(99));
    now.entry(Uid::from_u128(4)).and_modify(|node| node.node.parked = true);
    let events = NodeEvent::between(&before, &now);
    let told: Vec<_> = events.iter().map(|event| (event.node.node.name.as_str(), event.change)).collect();
    let expected = [
        ("n2", NodeChange::Removed),
        ("n3", NodeChange::Online),
        ("n4", NodeChange::Offline),
        ("n4", NodeChange::Changed),
        ("n5", NodeChange::Added),
    ];
    assert_eq!(told, expected);
    assert_eq!(NodeEvent::between(&now, &now), []);
    let judged = |state, for_ms| Some(Liveness { state, for_ms, evidence: for_ms.to_string() });
    let isolated = BTreeMap::from(
        [seen(1, true)]
            .map(|(uid, node)| (uid, NodePresence { liveness: judged(MemberLiveness::Isolated, 1), ..node })),
    );
    let before = BTreeMap::from([seen(1, true)]);
    assert_eq!(NodeEvent::between(&before, &isolated)[0].change, NodeChange::Changed);
    let later = isolated
        .clone()
        .into_iter()
        .map(|(uid, node)| (uid, NodePresence { liveness: judged(MemberLiveness::Isolated, 2), ..node }));
    assert_eq!(NodeEvent::between(&isolated, &later.collect()), [], "for how long is no change");
    let learned = before
        .clone()
        .into_iter()
        .map(|(uid, node)| (uid, NodePresence { liveness: judged(MemberLiveness::Online, 1), ..node }));
    assert_eq!(NodeEvent::between(&before, &learned.collect()), [], "nor that it is certain now");
}
