//! The leader's table of sessions.

use std::time::Duration;

use acp_base::{BootInstant, Code, Failure, Uid};
use acp_core_lease::{Fact, FailoverPause, LEASES_MAX, RenewError, Renewal, Sessions, Timing};
use acp_wire_api::hub::{HeldLease, LeaseAnswer, RenewSessionRequest};
use acp_wire_model::entry::LeaseAct;

use crate::rules::{DB, N1, N2, at};

const BEGAN: BootInstant = at(100_000);

fn table() -> Sessions {
    Sessions::new_leader(BEGAN, Timing::DEFAULT)
}

fn held(term: u64) -> RenewSessionRequest {
    RenewSessionRequest { held: vec![HeldLease { system: DB, term }], ..nothing() }
}

fn wanted() -> RenewSessionRequest {
    RenewSessionRequest { wanted: vec![DB], ..nothing() }
}

fn released(term: u64) -> RenewSessionRequest {
    RenewSessionRequest { released: vec![HeldLease { system: DB, term }], ..nothing() }
}

fn nothing() -> RenewSessionRequest {
    RenewSessionRequest {
        incarnation: 1,
        held: Vec::new(),
        wanted: Vec::new(),
        unrenewed: Vec::new(),
        released: Vec::new(),
    }
}

fn of(holder: Uid, term: u64) -> Option<Fact> {
    Some(Fact { holder: Some(holder), term })
}

fn free(term: u64) -> Option<Fact> {
    Some(Fact { holder: None, term })
}

fn renew(table: &mut Sessions, request: &RenewSessionRequest, now: BootInstant, fact: Option<Fact>) -> Renewal {
    table.renew(N1, request, now, |_system| fact).expect("in order")
}

fn answer(renewal: &Renewal, fact: Option<Fact>) -> LeaseAnswer {
    let reply = renewal.reply(|_system| fact, |_node| "n2".to_owned());
    assert_eq!((reply.ttl_ms, reply.pause_ms, reply.kill_ms), (6_000, 3_000, 4_500));
    reply.leases.into_iter().next().expect("an answer")
}

#[test]
fn a_held_lease_is_renewed_without_a_log_entry() {
    let mut table = table();
    let renewal = renew(&mut table, &held(3), at(101_000), of(N1, 3));
    assert!(renewal.acts().is_empty());
    assert_eq!(answer(&renewal, of(N1, 3)).term, Some(3));
}

#[test]
fn a_free_lease_is_granted_once_the_grant_is_committed() {
    let mut table = table();
    for request in [wanted(), held(2)] {
        let renewal = renew(&mut table, &request, at(101_000), free(2));
        assert_eq!(renewal.acts(), [(DB, LeaseAct::Grant { node: N1 })]);
        assert_eq!(answer(&renewal, of(N1, 3)).term, Some(3));
        let refused = answer(&renewal, free(2));
        assert!(refused.term.is_none() && refused.reason.contains("try again"), "{refused:?}");
    }
}

#[test]
fn a_lease_held_by_another_node_is_refused_with_the_holder_name() {
    let mut table = table();
    for request in [wanted(), held(2)] {
        let renewal = renew(&mut table, &request, at(101_000), of(N2, 4));
        assert!(renewal.acts().is_empty());
        assert_eq!(answer(&renewal, of(N2, 4)).reason, "node n2 has its lease");
    }
    // Two nodes request the lease at the same time, and the log grants it to the other one.
    let renewal = renew(&mut table, &wanted(), at(101_000), free(2));
    assert_eq!(answer(&renewal, of(N2, 3)).term, None);
}

#[test]
fn requesting_a_held_lease_again_gets_a_new_term() {
    let mut table = table();
    let renewal = renew(&mut table, &wanted(), at(101_000), of(N1, 3));
    assert_eq!(renewal.acts(), [(DB, LeaseAct::Grant { node: N1 })], "a release of term 3 may be on its way");
    assert_eq!(answer(&renewal, of(N1, 3)).term, None);
    assert_eq!(answer(&renewal, of(N1, 4)).term, Some(4));
}

#[test]
fn a_release_is_logged_and_the_lease_is_reported_until_it_commits() {
    let mut table = table();
    let renewal = renew(&mut table, &released(3), at(101_000), of(N1, 3));
    assert_eq!(renewal.acts(), [(DB, LeaseAct::Release { node: N1, term: 3 })]);
    assert_eq!(answer(&renewal, of(N1, 3)).term, Some(3), "it was not ordered");
    assert!(renewal.reply(|_system| free(3), |_node| String::new()).leases.is_empty());
    let late = renew(&mut table, &released(2), at(101_000), of(N1, 3));
    assert!(late.acts().is_empty(), "of an earlier term");
}

#[test]
fn a_new_leader_revokes_nothing_before_a_full_ttl() {
    let mut table = table();
    assert!(table.expired(at(105_999), [(DB, of(N1, 3).expect("a fact"))]).is_empty());
    let revoked = table.expired(at(106_000), [(DB, of(N1, 3).expect("a fact"))]);
    assert_eq!(revoked, [(DB, LeaseAct::Revoke { node: N1, term: 3 })]);
}

#[test]
fn a_lease_expires_one_ttl_after_its_last_renewal() {
    let mut table = table();
    let fact = of(N1, 3).expect("a fact");
    renew(&mut table, &held(3), at(120_000), of(N1, 3));
    // The session is renewed, but the request no longer names the lease.
    renew(&mut table, &nothing(), at(124_000), of(N1, 3));
    assert!(table.expired(at(125_999), [(DB, fact)]).is_empty());
    assert_eq!(table.expired(at(126_000), [(DB, fact)]).len(), 1);
}

#[test]
fn a_transferred_lease_gets_a_full_ttl_before_its_first_renewal() {
    let mut table = table();
    renew(&mut table, &held(3), at(120_000), of(N1, 3));
    assert!(table.expired(at(120_100), [(DB, of(N1, 3).expect("a fact"))]).is_empty());
    let moved = of(N2, 4).expect("a fact");
    assert!(table.expired(at(120_300), [(DB, moved)]).is_empty());
    assert!(table.expired(at(126_299), [(DB, moved)]).is_empty());
    assert_eq!(table.expired(at(126_300), [(DB, moved)]), [(DB, LeaseAct::Revoke { node: N2, term: 4 })]);
    assert_eq!(table.expired(at(126_500), [(DB, moved)]).len(), 1, "it does not begin anew");
}

#[test]
fn a_lease_being_revoked_is_not_renewed() {
    let mut table = table();
    let fact = of(N1, 3).expect("a fact");
    assert_eq!(table.expired(at(110_000), [(DB, fact)]).len(), 1);
    for request in [held(3), wanted()] {
        let renewal = renew(&mut table, &request, at(110_100), of(N1, 3));
        assert!(renewal.acts().is_empty());
        assert_eq!(answer(&renewal, of(N1, 3)).term, None);
    }
    assert_eq!(table.expired(at(110_200), [(DB, fact)]).len(), 1, "again until it stands");
    assert!(table.expired(at(110_300), [(DB, free(3).expect("a fact"))]).is_empty());
    let renewal = renew(&mut table, &held(3), at(110_400), free(3));
    assert_eq!(answer(&renewal, of(N1, 4)).term, Some(4), "once it stands it is granted anew");
}

#[test]
fn an_out_of_order_renewal_does_not_shorten_the_lease() {
    let mut table = table();
    renew(&mut table, &held(3), at(121_000), of(N1, 3));
    renew(&mut table, &held(3), at(120_000), of(N1, 3));
    let fact = of(N1, 3).expect("a fact");
    assert!(table.expired(at(126_999), [(DB, fact)]).is_empty());
    assert_eq!(table.expired(at(127_000), [(DB, fact)]).len(), 1);
}

#[test]
fn a_stale_incarnation_is_rejected() {
    let mut table = table();
    let later = RenewSessionRequest { incarnation: 2, ..nothing() };
    assert!(table.renew(N1, &later, BEGAN, |_system| None).is_ok());
    let refused = table.renew(N1, &nothing(), BEGAN, |_system| None).expect_err("an earlier life");
    assert_eq!(refused, RenewError::Overtaken { given: 1, known: 2 });
}

#[test]
fn after_recovery_only_previous_holders_get_leases_for_one_ttl() {
    let mut table = table().withholding();
    let renewal = renew(&mut table, &wanted(), at(105_999), free(2));
    assert!(renewal.acts().is_empty());
    assert!(answer(&renewal, free(2)).reason.contains("has just restarted"));
    assert_eq!(renew(&mut table, &held(5), at(105_999), free(2)).acts().len(), 1, "who has it was the last");
    assert_eq!(renew(&mut table, &wanted(), at(106_000), free(2)).acts().len(), 1);
}

#[test]
fn a_request_with_too_many_leases_is_rejected() {
    let many = RenewSessionRequest { wanted: vec![DB; LEASES_MAX + 1], ..nothing() };
    let refused = table().renew(N1, &many, BEGAN, |_system| None).expect_err("too many");
    assert_eq!(Failure::from(refused).code, Code::InvalidArgument);
}

#[test]
fn a_lease_held_during_a_failover_pause_expires_only_after_a_new_grant() {
    let (mut table, later) = (table(), BEGAN + Duration::from_secs(60));
    let fact = |term| Fact { holder: Some(N1), term };
    table.set_failover_pause(FailoverPause { is_on: true, floor: 0 });
    assert_eq!(table.expired(later, [(DB, fact(3))]), [], "nothing is taken back meanwhile");
    let reply =
        renew(&mut table, &held(3), later, of(N1, 3)).resting().reply(|_system| of(N1, 3), |_node| String::new());
    assert_eq!(Timing::of_reply(&reply), Ok(Timing::RESTING));

    table.set_failover_pause(FailoverPause { is_on: false, floor: 3 });
    let much_later = later + Duration::from_secs(86_400);
    assert_eq!(table.expired(much_later, [(DB, fact(3))]), [], "its guest may run on");
    let resting = RenewSessionRequest { unrenewed: vec![DB], ..held(3) };
    assert_eq!(renew(&mut table, &resting, much_later, of(N1, 3)).acts(), [], "first it hears that it counts again");
    let renewal = renew(&mut table, &held(3), much_later, of(N1, 3));
    assert_eq!(renewal.acts(), [(DB, LeaseAct::Grant { node: N1 })], "then it gets one that can be taken back");
    assert_eq!(table.expired(much_later + Duration::from_secs(9), [(DB, fact(4))]).len(), 1);
}

#[test]
fn a_lease_regranted_after_a_failover_pause_expires_only_once_confirmed() {
    let (mut table, later) = (table(), BEGAN + Duration::from_secs(60));
    let fact = |term| Fact { holder: Some(N1), term };
    table.set_failover_pause(FailoverPause { is_on: false, floor: 3 });
    assert_eq!(renew(&mut table, &wanted(), later, of(N1, 3)).acts(), [(DB, LeaseAct::Grant { node: N1 })]);
    let much_later = later + Duration::from_secs(86_400);
    assert_eq!(table.expired(much_later, [(DB, fact(4))]), [], "the answer was lost, and its guest may run on");
    assert_eq!(renew(&mut table, &held(4), much_later, of(N1, 4)).acts(), []);
    assert_eq!(table.expired(much_later + Duration::from_secs(9), [(DB, fact(4))]).len(), 1);
}
