//! Tests which run of a sender is accepted.

use super::*;
use crate::limits::SENDERS_MAX;

#[test]
fn replays_from_an_earlier_run_are_rejected_and_keep_the_current_run() {
    let (mut earlier, mut live, mut opener) = (sealer(7), sealer(8), opener());
    let recorded: Vec<_> = (0..3).map(|_| sealed(&mut earlier, b"old")).collect();
    assert!(open(&mut opener, &recorded[0]).is_ok(), "it was the live one then");
    let first = sealed(&mut live, b"new");
    assert!(open(&mut opener, &first).is_ok());
    for datagram in &recorded {
        assert_eq!(open(&mut opener, datagram), Err(Refusal::Superseded));
    }
    assert_eq!(open(&mut opener, &first), Err(Refusal::Replayed), "its window is as it was");
    assert!(open(&mut opener, &sealed(&mut live, b"new")).is_ok());
}

#[test]
fn only_one_of_two_clones_of_a_node_is_accepted() {
    let identity = Identity { cluster: CLUSTER, node: THERE };
    let mut copies = [3, 4].map(|random| Sealer::of_life(identity, RunId::of(1, random), &ring(1)).expect("a sealer"));
    let mut opener = opener();
    let mut heard = [0, 0];
    for _ in 0..5 {
        for (copy, heard) in copies.iter_mut().zip(&mut heard) {
            *heard += u32::from(open(&mut opener, &sealed(copy, b"here")).is_ok());
        }
    }
    // The first datagram of both is accepted. After that, only the one with the greater value is.
    assert_eq!(heard, [1, 5]);
    assert_eq!(refused(&opener), [(Refusal::Superseded, 4)]);
}

#[test]
fn the_sender_table_is_bounded_and_evicts_the_least_recent_sender() {
    let mut opener = opener();
    let greeting = |number: usize| sealed(&mut sealer_of(CLUSTER, Uid::from_u128(1_000 + number as u128), 1), b"hi");
    let open_at = |opener: &mut Opener, at: u64, datagram: &[u8]| {
        let arrival = Arrival { bytes: &mut datagram.to_vec(), from: FROM, path: Path::Multicast };
        opener.open(BootInstant::from_millis(at), arrival).map(drop)
    };
    for number in 0..SENDERS_MAX {
        assert_eq!(open_at(&mut opener, 10 + number as u64, &greeting(number)), Ok(()));
    }
    assert_eq!(open_at(&mut opener, 1_000_000, &greeting(SENDERS_MAX)), Ok(()));
    assert_eq!(opener.senders(), SENDERS_MAX);
    // The second sender is still known. The first one was silent for the longest time and was removed, so its old
    // datagram is accepted.
    assert_eq!(open_at(&mut opener, 1_000_001, &greeting(1)), Err(Refusal::Replayed));
    assert_eq!(open_at(&mut opener, 1_000_001, &greeting(0)), Ok(()));
}

#[test]
fn a_member_that_was_removed_is_forgotten() {
    let (mut peer, mut opener) = (sealer(1), opener());
    assert!(open(&mut opener, &sealed(&mut peer, b"here")).is_ok());
    opener.forget(THERE);
    assert_eq!(opener.senders(), 0);
}
