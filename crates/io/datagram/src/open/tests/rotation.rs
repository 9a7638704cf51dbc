//! Tests key rotation while nodes are online, late or offline.

use super::*;

/// Returns the ring after these keys were installed and activated one after the other.
fn rotated(numbers: impl IntoIterator<Item = u32>) -> KeyRing {
    let mut numbers = numbers.into_iter();
    let mut ring = ring(numbers.next().expect("one at least"));
    for number in numbers {
        ring.install(key(number)).expect("newer");
        ring.activate();
    }
    ring
}

#[test]
fn a_peer_is_accepted_one_key_rotation_behind_but_not_two() {
    let (mut peer, mut opener) = (sealer(1), opener());
    assert!(open(&mut opener, &sealed(&mut peer, b"before")).is_ok());
    opener.rekey(&rotated([1, 2]));
    assert!(open(&mut opener, &sealed(&mut peer, b"one old")).is_ok());
    opener.rekey(&rotated([1, 2, 3]));
    assert_eq!(open(&mut opener, &sealed(&mut peer, b"two old")), Err(Refusal::OlderKey));
    assert_eq!(refused(&opener), [(Refusal::OlderKey, 1)]);
    // The node comes back, receives the keys, and continues with the same run and counter.
    peer.rekey(&rotated([1, 2, 3])).expect("rekeyed");
    assert!(open(&mut opener, &sealed(&mut peer, b"here again")).is_ok());
}

#[test]
fn a_missed_rotation_is_reported_as_a_newer_key() {
    let (mut peer, mut opener) = (sealer(1), opener());
    peer.rekey(&rotated([1, 2])).expect("rekeyed");
    assert_eq!(open(&mut opener, &sealed(&mut peer, b"new key")), Err(Refusal::NewerKey));
    opener.rekey(&rotated([1, 2]));
    assert!(open(&mut opener, &sealed(&mut peer, b"new key")).is_ok());
}

#[test]
fn no_datagram_is_rejected_during_key_distribution() {
    let (mut peer, mut opener) = (sealer(1), opener());
    let mut installed = ring(1);
    installed.install(key(2)).expect("newer");
    // First the peer has the new key but still encrypts with the old one. Then this node receives the new key. Then
    // both activate it.
    peer.rekey(&installed).expect("rekeyed");
    assert!(open(&mut opener, &sealed(&mut peer, b"installed there")).is_ok());
    opener.rekey(&installed);
    assert!(open(&mut opener, &sealed(&mut peer, b"installed here")).is_ok());
    installed.activate();
    peer.rekey(&installed).expect("rekeyed");
    assert!(open(&mut opener, &sealed(&mut peer, b"activated there")).is_ok());
    assert_eq!(refused(&opener), []);
}

#[test]
fn replays_are_rejected_across_a_key_rotation() {
    let (mut peer, mut opener) = (sealer(1), opener());
    let recorded = sealed(&mut peer, b"recorded");
    assert!(open(&mut opener, &recorded).is_ok());
    opener.rekey(&rotated([1, 2]));
    assert_eq!(open(&mut opener, &recorded), Err(Refusal::Replayed));
    peer.rekey(&rotated([1, 2])).expect("rekeyed");
    assert!(open(&mut opener, &sealed(&mut peer, b"new key")).is_ok());
    assert_eq!(open(&mut opener, &recorded), Err(Refusal::Replayed));
    opener.rekey(&rotated([1, 2, 3]));
    assert_eq!(open(&mut opener, &recorded), Err(Refusal::OlderKey));
}

/// The owner of a stolen key can invent a run of a member that is newer than all real ones.
#[test]
fn a_run_forged_with_a_stolen_key_ends_when_the_key_is_retired() {
    let (mut peer, mut thief, mut opener) = (sealer(1), sealer(u64::MAX), opener());
    assert!(open(&mut opener, &sealed(&mut thief, b"invented")).is_ok());
    assert_eq!(open(&mut opener, &sealed(&mut peer, b"real")), Err(Refusal::Superseded));
    let mut ring = rotated([1, 2]);
    peer.rekey(&ring).expect("rekeyed");
    opener.rekey(&ring);
    assert_eq!(open(&mut opener, &sealed(&mut peer, b"real")), Err(Refusal::Superseded));
    ring.retire_previous();
    opener.rekey(&ring);
    assert_eq!(open(&mut opener, &sealed(&mut thief, b"invented")), Err(Refusal::OlderKey));
    assert!(open(&mut opener, &sealed(&mut peer, b"real")).is_ok());
}
