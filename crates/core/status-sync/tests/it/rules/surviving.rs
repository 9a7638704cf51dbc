//! Slots of a dead node: survivors that have received different messages finally hold the same slots.

use acp_base::BootInstant;
use acp_core_status_sync::{
    Origin, RollingHash, Sync,
    limits::TOMBSTONES_HELD_MAX,
    wire::{Body, Delta, Digest, Item},
};

use crate::rules::harness::{HERE, OTHER, THERE, at, carry, delta, gone, held, item, message, sync};

fn give(node: &mut Sync, delta: Delta) {
    let from = if delta.relayed { OTHER } else { delta.origin.node };
    node.receive(at(0), from, &message(Body::Delta(delta))).expect("fine");
}

/// Creates two nodes with the messages that each has received of THERE before its death.
fn survivors(here: Vec<Delta>, other: Vec<Delta>) -> [Sync; 2] {
    let mut nodes = [sync(HERE), sync(OTHER)];
    here.into_iter().for_each(|delta| give(&mut nodes[0], delta));
    other.into_iter().for_each(|delta| give(&mut nodes[1], delta));
    nodes
}

fn expect_equal(nodes: &[Sync; 2], now: BootInstant, expected: &[u64]) {
    for node in nodes {
        let slots: Vec<u64> = held(node, now).into_iter().map(|(slot, _)| slot).collect();
        assert_eq!(slots, expected, "on {}", node.origin());
    }
}

/// Lets the nodes compare their slots. Afterwards, they must hold the expected slots and have nothing more to send.
fn expect_settled(mut nodes: [Sync; 2], expected: &[u64]) {
    carry(&mut nodes, 1, 30_000, |_| false);
    expect_equal(&nodes, at(30_000), expected);
    let repeats = |nodes: &[Sync; 2]| nodes.iter().map(|node| node.counters().repeats).sum::<u64>();
    let before = repeats(&nodes);
    assert!(before > 0, "they differed");
    carry(&mut nodes, 30_000, 50_000, |_| false);
    assert_eq!(repeats(&nodes), before);
}

#[test]
fn a_value_is_kept_if_its_replacement_reached_no_node() {
    // Sequence 1 was repeated as void, because 3 had replaced it. Sequence 3 was lost with its origin.
    let repeated = Delta { newest: 3, ..delta(5, 1, 2, vec![item(2, 2, "b")]) };
    let named = delta(5, 1, 2, vec![item(1, 1, "a"), item(2, 2, "b")]);
    expect_settled(survivors(vec![repeated.clone()], vec![named.clone()]), &[1, 2]);
    expect_settled(survivors(vec![named], vec![repeated]), &[1, 2]);
    // The same must work if this is the only slot.
    let (none, one) = (Delta { newest: 3, ..delta(5, 1, 1, vec![]) }, delta(5, 1, 1, vec![item(1, 1, "a")]));
    expect_settled(survivors(vec![none], vec![one]), &[1]);
}

#[test]
fn a_new_incarnation_known_only_from_a_digest_supersedes_the_old_one() {
    let said = vec![delta(5, 1, 1, vec![item(1, 1, "a")])];
    let mut nodes = survivors(said.clone(), said);
    let origin = Origin { node: THERE, incarnation: 6 };
    let digest =
        Digest { origin, newest: 4, horizon: 0, slots: RollingHash::default(), reporters: Vec::new(), status: None };
    nodes[0].receive(at(0), THERE, &message(Body::Digest(digest))).expect("fine");
    assert_eq!(held(&nodes[1], at(0)).len(), 1);
    carry(&mut nodes, 1, 30_000, |_| false);
    expect_equal(&nodes, at(30_000), &[]);
    assert!(nodes.iter().all(|node| node.origins(at(30_000)).any(|state| state.origin == origin)));
}

#[test]
fn replicas_with_equal_counts_but_different_sequences_converge() {
    let single = |sequence: u64, slot| delta(5, sequence, sequence, vec![item(sequence, slot, "v")]);
    let here = vec![single(1, 1), single(3, 3), single(6, 6)];
    let other = vec![single(1, 1), single(4, 4), single(6, 6)];
    expect_settled(survivors(here, other), &[1, 3, 4, 6]);
}

#[test]
fn a_lost_newer_value_is_repaired_by_the_next_comparison() {
    // Here, sequence 5 has replaced 1, and 4 is missing. Relayed deltas below the gap contain 1 as void, which refers
    // to the value above the gap.
    let here = vec![delta(5, 1, 3, vec![item(1, 1, "a"), item(2, 2, "b"), item(3, 3, "c")])];
    let mut nodes = survivors([here.clone(), vec![delta(5, 5, 5, vec![item(5, 1, "newest")])]].concat(), Vec::new());
    let is_upper = |body: &Body| matches!(body, Body::Delta(delta) if delta.first == 5);
    let mut lost = 0;
    carry(&mut nodes, 1, 20_000, |body| {
        let loses = is_upper(body) && lost < 2;
        lost += u64::from(loses);
        loses
    });
    assert_eq!(lost, 2);
    expect_equal(&nodes, at(20_000), &[1, 2, 3]);
    // The node that knows sequence 5 dies as well. A third node has the older values.
    let [_, other] = survivors(Vec::new(), vec![Delta { newest: 3, ..delta(5, 1, 3, here[0].items[1..].to_vec()) }]);
    let [here, _] = survivors(here, Vec::new());
    expect_settled([here, other], &[1, 2, 3]);
}

#[test]
fn a_deleted_slot_is_not_resurrected_after_its_tombstone_is_evicted() {
    let mut node = sync(HERE);
    give(&mut node, delta(5, 1, 2, vec![item(1, 1, "a"), gone(2, 1)]));
    let ends: Vec<Item> = (0..TOMBSTONES_HELD_MAX as u64).map(|number| gone(3 + number, 3 + number)).collect();
    for item in ends {
        give(&mut node, delta(5, item.sequence, item.sequence, vec![item]));
    }
    let relayed = |newest| Delta { relayed: true, newest, ..delta(5, 1, 1, vec![item(1, 1, "a")]) };
    give(&mut node, relayed(1));
    assert_eq!(held(&node, at(0)), [], "its sender has not heard of its end");
}

#[test]
fn a_void_sequence_below_the_horizon_is_deleted_permanently() {
    // Sequence 1 is void, either because of 6, which nobody has received, or because the slot was deleted. This can no
    // longer be determined.
    let joined = Delta { newest: 6, horizon: 3, ..delta(5, 1, 5, vec![item(5, 5, "e")]) };
    let was_there = delta(5, 1, 5, vec![item(1, 1, "a"), item(5, 5, "e")]);
    expect_settled(survivors(vec![joined.clone()], vec![was_there.clone()]), &[5]);
    expect_settled(survivors(vec![was_there], vec![joined]), &[5]);
}
