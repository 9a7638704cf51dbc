//! Tests interruptions of multicast between some nodes, in one or both directions, permanent and temporary.

use super::{
    super::{
        Input, Mode, ModeChangeReason,
        limits::{HOLD_MAX, HOLD_MIN},
    },
    world::{Change, Millis, World, uid},
};
use crate::path::Path::{self, Multicast, Unicast};

/// Guaranteed time after which peers that multicast does not reach receive unicast.
const FALL_BACK_MILLIS: Millis = 5_000;

/// Returns nodes that all use multicast.
fn settled(count: usize, seed: u64) -> World {
    let mut world = World::new(count, seed);
    world.run(6_000);
    assert_eq!(world.ways(Mode::Unicast), [], "multicast works everywhere");
    world.changes.clear();
    world
}

#[test]
fn a_healthy_network_switches_to_multicast_and_stays_there() {
    let mut world = settled(5, 1);
    world.run(120_000);
    assert_eq!(world.changes, []);
}

/// Interrupted paths between nodes 0 and 1, and the senders that must switch to unicast because of them.
type Cut = (&'static [(Path, usize, usize)], &'static [(usize, usize)]);

const CUTS: [Cut; 5] = [
    (&[(Multicast, 0, 1)], &[(0, 1)]),
    (&[(Multicast, 0, 1), (Multicast, 1, 0)], &[(0, 1), (1, 0)]),
    // Node 0 cannot tell node 1 that it hears it. So node 1 switches to unicast too, which only costs an additional
    // message.
    (&[(Multicast, 0, 1), (Unicast, 0, 1)], &[(0, 1), (1, 0)]),
    (&[(Multicast, 0, 1), (Unicast, 1, 0)], &[(0, 1)]),
    (&[(Multicast, 0, 1), (Multicast, 1, 0), (Unicast, 0, 1), (Unicast, 1, 0)], &[(0, 1), (1, 0)]),
];

#[test]
fn every_cut_falls_back_in_time_on_affected_paths_only_and_recovers() {
    for (cut, expected) in CUTS {
        for phase in 0..8 {
            let mut world = settled(3, phase);
            world.run(phase * 57);
            world.cut.extend(cut);
            world.run(FALL_BACK_MILLIS);
            assert_eq!(world.ways(Mode::Unicast), expected, "{cut:?} at phase {phase}");
            world.run(60_000);
            assert_eq!(world.changes.len(), expected.len(), "{cut:?} at phase {phase}: {:?}", world.changes);
            world.cut.clear();
            let hold = u64::try_from(HOLD_MIN.as_millis()).expect("short");
            world.run(hold - 100);
            assert_eq!(world.ways(Mode::Unicast), expected, "{cut:?} at phase {phase}: too soon");
            world.run(3_000);
            assert_eq!(world.ways(Mode::Unicast), [], "{cut:?} at phase {phase}: it works again");
        }
    }
}

/// Slowest case: the peer first still confirms multicast, and then none of its messages arrive any more.
#[test]
fn fallback_is_timely_when_a_peer_goes_silent_after_confirming() {
    for silence in (0..5_000).step_by(100) {
        let mut world = settled(2, silence);
        world.cut.insert((Multicast, 0, 1));
        world.run(silence);
        world.cut.extend([(Multicast, 1, 0), (Unicast, 1, 0)]);
        world.run(FALL_BACK_MILLIS - silence);
        assert_eq!(world.mode(0, 1), Mode::Unicast, "silent after {silence} ms");
    }
}

#[test]
fn flapping_multicast_is_dampened_and_a_long_cut_always_falls_back() {
    const MINUTES: Millis = 10;
    for period in [300, 700, 1_500, 3_000, 6_000, 12_000, 30_000] {
        let mut world = settled(2, period);
        let end = world.now + MINUTES * 60_000;
        while world.now < end {
            world.cut.insert((Multicast, 0, 1));
            world.run(period);
            if period >= FALL_BACK_MILLIS {
                assert_eq!(world.mode(0, 1), Mode::Unicast, "cut for {period} ms");
            }
            world.cut.clear();
            world.run(period);
        }
        assert!(world.changes.iter().all(|change| change.way == (0, 1)), "the other way was never cut");
        // The hold times are 5, 10, 20 and 40 s, and then one minute.
        let falls = world.changes.iter().filter(|change| change.mode == Mode::Unicast).count();
        let most =
            4 + usize::try_from(MINUTES * 60_000 / u64::try_from(HOLD_MAX.as_millis()).expect("short")).expect("few");
        assert!(falls <= most, "{falls} falls in {MINUTES} minutes with a period of {period} ms");
    }
}

#[test]
fn only_the_node_that_cannot_send_multicast_falls_back() {
    let mut world = settled(12, 3);
    world.cut.extend((1..12).map(|to| (Multicast, 0, to)));
    world.run(FALL_BACK_MILLIS);
    let alone: Vec<_> = (1..12).map(|to| (0, to)).collect();
    assert_eq!(world.ways(Mode::Unicast), alone);
    world.run(60_000);
    assert_eq!(world.ways(Mode::Unicast), alone);
    assert!(world.changes.iter().all(|change| change.reason == ModeChangeReason::Denied), "{:?}", world.changes);
}

#[test]
fn a_network_without_multicast_stays_on_unicast() {
    let mut world = World::new(6, 4);
    let all = (0..6).flat_map(|from| (0..6).map(move |to| (Multicast, from, to)));
    world.cut.extend(all);
    world.run(60_000);
    assert_eq!(world.changes, []);
    assert_eq!(world.ways(Mode::Multicast), []);
}

#[test]
fn packet_loss_alone_rarely_causes_a_fallback() {
    // There are 20 paths in five minutes. At 10 % loss, five successive losses happen about once in ten minutes.
    for (loss_permille, falls_max) in [(10, 0), (100, 3)] {
        let mut world = settled(5, 5);
        world.loss_permille = loss_permille;
        world.run(300_000);
        let falls = world.changes.iter().filter(|change| change.mode == Mode::Unicast).count();
        assert!(falls <= falls_max, "{falls} falls at {loss_permille} permille: {:?}", world.changes);
    }
}

#[test]
fn a_paused_node_does_not_fall_back_after_resuming() {
    let mut world = settled(3, 6);
    world.frozen.insert(0);
    world.run(20_000);
    // For the other nodes, the paused node is silent.
    let fell = |change: &Change| change.way.1 == 0 && change.mode == Mode::Unicast;
    assert!(world.changes.len() == 2 && world.changes.iter().all(fell), "{:?}", world.changes);
    world.frozen.clear();
    world.run(60_000);
    assert!(world.changes.iter().all(|change| change.way.1 == 0), "{:?}", world.changes);
    assert_eq!(world.ways(Mode::Unicast), []);
}

#[test]
fn probes_confirm_only_between_nodes_with_the_same_member_list() {
    let mut world = settled(3, 7);
    // Echoes confirm multicast too. Without them, and with another list of members on node 2, there are no
    // confirmations.
    world.give(2, Input::Members(&[uid(0), uid(1), uid(2), uid(77)]));
    world.run(30_000);
    assert_eq!(world.changes, [], "echoes confirm");
    world.cut.extend((0..3).flat_map(|from| (0..3).map(move |to| (Unicast, from, to))));
    world.run(FALL_BACK_MILLIS);
    assert_eq!(world.ways(Mode::Unicast), [(0, 2), (1, 2), (2, 0), (2, 1)]);
    assert!(world.changes.iter().all(|change| change.reason == ModeChangeReason::Unconfirmed), "{:?}", world.changes);
}

#[test]
fn other_multicast_traffic_counts_as_a_received_probe() {
    let mut world = settled(2, 8);
    world.cut.insert((Multicast, 0, 1));
    for _ in 0..30 {
        world.run(1_000);
        world.give(1, Input::Heard(uid(0)));
    }
    assert_eq!(world.changes, []);
    world.run(FALL_BACK_MILLIS);
    assert_eq!(world.ways(Mode::Unicast), [(0, 1)]);
}
