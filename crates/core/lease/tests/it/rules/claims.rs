//! Leases from the node's point of view.

use acp_core_lease::{Claims, Deadlines, LeaseEvent, TimingError};
use acp_wire_api::hub::{LeaseAnswer, RenewSessionReply};

use crate::rules::{DB, at};

fn reply(term: Option<u64>) -> RenewSessionReply {
    let answer = LeaseAnswer { system: DB, term, reason: "it may not".to_owned() };
    RenewSessionReply { ttl_ms: 6_000, pause_ms: 3_000, kill_ms: 4_500, leases: vec![answer] }
}

fn deadlines(term: u64, sent: u64) -> Deadlines {
    Deadlines { term, pause_at: at(sent + 3_000), kill_at: at(sent + 4_500) }
}

/// Creates claims that hold the lease of the system since a request sent at 0.
fn holding(term: u64) -> Claims {
    let mut claims = Claims::default();
    assert!(claims.want(DB));
    assert_eq!(claims.request(1, at(0)).wanted, [DB]);
    claims.answered(&reply(Some(term)), at(10)).expect("in order");
    claims
}

#[test]
fn lease_deadlines_start_when_the_request_was_sent() {
    let mut claims = holding(3);
    assert_eq!(claims.deadlines(DB, at(2_999)), Some(deadlines(3, 0)));
    assert_eq!(claims.deadlines(DB, at(3_000)), None, "nothing is started at the pause");
    let request = claims.request(1, at(2_000));
    assert_eq!((request.held.len(), request.held[0].term, request.wanted.len()), (1, 3, 0));
    let news = claims.answered(&reply(Some(3)), at(2_500)).expect("in order");
    assert_eq!(news, [LeaseEvent::Extended { system: DB, deadlines: deadlines(3, 2_000) }]);
}

#[test]
fn late_and_unsolicited_replies_are_ignored() {
    let mut claims = Claims::default();
    assert!(claims.want(DB));
    claims.request(1, at(0));
    assert_eq!(claims.answered(&reply(Some(3)), at(3_000)), Ok(Vec::new()));
    assert_eq!(claims.answered(&reply(Some(3)), at(100)), Ok(Vec::new()), "nothing was asked");
    assert_eq!(claims.deadlines(DB, at(100)), None);
}

#[test]
fn a_rejected_renewal_pauses_immediately_and_keeps_the_kill_deadline() {
    let mut claims = holding(3);
    claims.request(1, at(1_000));
    let news = claims.answered(&reply(None), at(1_100)).expect("in order");
    let left = Deadlines { pause_at: at(1_100), ..deadlines(3, 0) };
    assert_eq!(news, [LeaseEvent::Refused { system: DB, reason: "it may not".to_owned(), deadlines: Some(left) }]);
    assert_eq!(claims.deadlines(DB, at(1_100)), None);
    // The node continues to request the lease, and can get it again.
    assert_eq!(claims.request(1, at(2_000)).held.len(), 1);
    claims.answered(&reply(Some(4)), at(2_100)).expect("in order");
    assert_eq!(claims.deadlines(DB, at(2_100)), Some(deadlines(4, 2_000)));
}

#[test]
fn an_unrenewed_lease_is_lost_at_the_kill_deadline_and_requested_again() {
    let mut claims = holding(3);
    assert_eq!(claims.due(at(4_499)), []);
    assert_eq!(claims.next_deadline(at(4_499)), Some(std::time::Duration::from_millis(1)));
    assert_eq!(claims.due(at(4_500)), [LeaseEvent::Lost { system: DB, term: 3 }]);
    assert_eq!((claims.due(at(4_500)), claims.next_deadline(at(4_500))), (Vec::new(), None));
    assert_eq!(claims.request(1, at(6_000)).wanted, [DB]);
    assert_eq!(claims.answered(&reply(Some(3)), at(6_100)), Ok(Vec::new()), "the term is over");
    claims.request(1, at(8_000));
    assert_eq!(claims.answered(&reply(Some(4)), at(8_100)).expect("in order").len(), 1);
}

#[test]
fn a_release_is_resent_until_acknowledged() {
    let mut claims = holding(3);
    claims.release(DB);
    assert_eq!(claims.deadlines(DB, at(100)), None);
    assert_eq!(claims.request(1, at(2_000)).released.len(), 1);
    claims.answered(&reply(Some(3)), at(2_100)).expect("the leader could not order it");
    assert_eq!(claims.request(1, at(4_000)).released.len(), 1);
    claims.answered(&RenewSessionReply { leases: Vec::new(), ..reply(None) }, at(4_100)).expect("in order");
    assert!(claims.is_empty());
}

#[test]
fn a_released_lease_is_reacquired_only_with_a_new_term() {
    let mut claims = holding(3);
    claims.release(DB);
    assert!(claims.want(DB));
    assert_eq!(claims.request(1, at(2_000)).wanted, [DB]);
    assert_eq!(claims.answered(&reply(Some(3)), at(2_100)), Ok(Vec::new()), "a release of it may be on its way");
    claims.request(1, at(4_000));
    assert_eq!(claims.answered(&reply(Some(4)), at(4_100)).expect("in order").len(), 1);
}

#[test]
fn a_grant_received_after_the_release_is_released() {
    let mut claims = Claims::default();
    assert!(claims.want(DB));
    claims.request(1, at(0));
    claims.release(DB);
    assert!(claims.is_empty());
    assert_eq!(claims.answered(&reply(Some(7)), at(100)), Ok(Vec::new()));
    assert_eq!(claims.request(1, at(2_000)).released[0].term, 7);
}

#[test]
fn a_reply_with_invalid_timing_does_not_extend_the_lease() {
    let mut claims = holding(3);
    claims.request(1, at(2_000));
    let wild = RenewSessionReply { kill_ms: 60_000, ..reply(Some(3)) };
    assert!(matches!(claims.answered(&wild, at(2_100)), Err(TimingError::Proportion { .. })));
    assert_eq!(claims.due(at(4_500)).len(), 1);
}

#[test]
fn a_grant_that_gets_no_reply_does_not_delay_the_renewal_of_held_leases() {
    let (mut claims, other) = (holding(3), acp_base::Uid::from_u128(2));
    assert!(claims.want(other));
    assert_eq!(claims.request(1, at(1_000)).wanted, [other]);
    let request = claims.request(1, at(2_500));
    assert_eq!((request.held.len(), request.wanted.len()), (1, 0));
    claims.answered(&reply(Some(3)), at(2_510)).expect("in order");
    assert_eq!(claims.deadlines(DB, at(5_000)), Some(deadlines(3, 2_500)));
    assert_eq!(claims.request(1, at(3_500)).wanted, [other], "the grant is requested again");
}
