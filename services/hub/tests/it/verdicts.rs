//! Tests of verdicts, based on sessions, failure detection reports and the hub's health check.

use std::time::Instant;

use acp_base::{Code, from_base64};
use acp_core_cdb::decode;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::hub::{
    Backup, BackupRequest, Follow, GetQuorum, KeepAlive, ListNodes, Liveness, MemberLiveness, NodeFilter, ReportRing,
    ReportRingRequest, RingState, RingStateKind, Transfer, TransferRequest,
};
use acp_wire_api::{Empty, cluster::FollowRequest, principal::PrincipalKind};
use acp_wire_model::entry::{Action, NodeVerdict};

use crate::{
    node::{LIMIT, PrincipalClient},
    world::{NODES, World},
};

fn report(world: &World, by: usize, down: Option<usize>) -> ReportRingRequest {
    let held = |other: usize| {
        let state = if down == Some(other) { RingStateKind::Down } else { RingStateKind::Alive };
        RingState { node: world.peer(other).uid, state }
    };
    let states = (0..NODES).filter(|other| *other != by).map(held).collect();
    ReportRingRequest { ring: 1, incarnation: 1, states }
}

/// Sends the failure detection reports of these nodes to their own hubs. Lost reports are repeated by the caller.
async fn all_say(world: &World, who: &[usize], down: Option<usize>) {
    for by in who {
        if let Err(failure) = world.hub(*by).call::<ReportRing>(report(world, *by, down)).await {
            assert_eq!(failure.code, Code::Unavailable, "{failure}");
        }
    }
}

async fn judged(world: &World, at: usize, of: usize) -> Option<Liveness> {
    let reply = world.hub(at).call::<ListNodes>(NodeFilter::default()).await.ok()?;
    let uid = world.peer(of).uid;
    reply.nodes.into_iter().find(|node| node.node.uid == uid)?.liveness
}

/// Waits for a verdict while the other nodes repeat their reports.
async fn until(world: &World, who: &[usize], victim: usize, down: bool, wanted: MemberLiveness) -> Liveness {
    let verdict = wait_for_async("the verdict", LIMIT, async || {
        all_say(world, who, down.then_some(victim)).await;
        let told = judged(world, who[0], victim).await;
        seen(told, |told| told.as_ref().is_some_and(|told| told.state == wanted))
    });
    verdict.await.expect("it is come to").expect("judged")
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn an_unreachable_node_is_down_until_it_returns() {
    let world = World::of_three_voters().await;
    let leader = world.leader().await;
    let (victim, other) = ((leader + 1) % NODES, (leader + 2) % NODES);
    for node in 0..NODES {
        until(&world, &[0, 1, 2], node, false, MemberLiveness::Online).await;
    }
    // The ring has no contact with the node, but the hub does. Any controller can confirm this, and any hub returns the
    // verdict.
    let told = until(&world, &[other, leader], victim, true, MemberLiveness::Isolated).await;
    assert!(told.evidence.ends_with("; it answers"), "{told:?}");
    until(&world, &[other, leader], victim, false, MemberLiveness::Online).await;

    let began = Instant::now();
    world.part(victim);
    let told = until(&world, &[other, leader], victim, true, MemberLiveness::Down).await;
    let took = began.elapsed();
    let mut names = [leader, other].map(|number| world.peer(number).name.clone());
    names.sort();
    let by = format!("; reported down by {} for ", names.join(", "));
    assert!(told.evidence.starts_with("no session for ") && told.evidence.contains(&by), "{told:?}");
    assert!(told.evidence.ends_with("; it does not answer"), "{told:?}");
    eprintln!("down after {took:?}: the doubt about the session, and what the hub takes to ask");

    world.heal();
    until(&world, &[other, leader], victim, false, MemberLiveness::Online).await;

    // Each change is in the log once and in order, with the evidence. Another leader adds nothing.
    let entries = logged(&world, leader, victim).await;
    let told: Vec<NodeVerdict> = entries.iter().map(|(standing, _evidence)| *standing).collect();
    assert!(told.windows(2).all(|pair| pair[0] != pair[1]) && told[0] == NodeVerdict::Isolated, "{entries:?}");
    let down = entries.iter().find(|(standing, _)| *standing == NodeVerdict::Down).expect("it was down");
    assert!(down.1.contains(&by) && down.1.ends_with("; it does not answer"), "{entries:?}");
    let to = TransferRequest { to: Some(crate::node::valid(&world.peer(other).name)) };
    world.hub(leader).call::<Transfer>(to).await.expect("handed over");
    until(&world, &[0, 1, 2], victim, false, MemberLiveness::Online).await;
    assert_eq!(logged(&world, other, victim).await, entries);
}

/// Returns the entries about a node in a hub's log, after the last one says that it is online.
async fn logged(world: &World, at: usize, of: usize) -> Vec<(NodeVerdict, String)> {
    let victim = world.peer(of).uid;
    let entries = wait_for_async("the entries", LIMIT, async || {
        let backup = world.hub(at).call::<Backup>(BackupRequest {}).await.map_err(|failure| failure.to_string())?;
        let epoch = world.hub(at).call::<GetQuorum>(Empty {}).await.map_err(|failure| failure.to_string())?.epoch;
        let (index, hash) = (0, "00".repeat(32));
        let from = FollowRequest { cluster: backup.cluster, epoch, index, hash, any_cluster: false };
        let mut replies = world.hub(at).stream::<Follow>(from).await.map_err(|failure| failure.to_string())?;
        let (mut read, mut applied) = (Vec::new(), 0);
        while applied < backup.index {
            let reply = replies.next().await.expect("it goes on").map_err(|failure| failure.to_string())?;
            for bytes in reply.entries.iter().map(|entry| from_base64(entry).expect("base64")) {
                let entry = decode(&bytes, applied + 1).expect("an entry");
                applied = entry.index;
                match entry.action {
                    Action::Verdict { node, state, evidence, omitted: 0 } if node == victim => {
                        read.push((state, evidence));
                    }
                    _ => {}
                }
            }
        }
        seen(read, |read| read.last().is_some_and(|(state, _)| *state == NodeVerdict::Online))
    });
    entries.await.expect("they are there")
}

#[tokio::test]
#[ignore = "needs root; run `cargo xtask test`"]
async fn reports_and_keep_alives_need_a_member() {
    let world = World::start().await;
    let stranger = world.peer(1).principal(PrincipalKind::Node);
    let init =
        acp_wire_api::hub::InitClusterRequest { cluster: crate::node::valid("prod"), node: world.peer(0).presents() };
    world.hub(0).call::<acp_wire_api::hub::InitCluster>(init).await.expect("a cluster");
    let mut acting = PrincipalClient::at(&world.socket(0), stranger).await.expect("it listens");
    let refused = acting.call::<ReportRing>(report(&world, 1, Some(0))).await.expect_err("it is no member");
    assert_eq!(refused.code, Code::PermissionDenied);
    assert_eq!(acting.call::<KeepAlive>(Empty {}).await.expect_err("either").code, Code::PermissionDenied);
    let state = RingState { node: world.peer(0).uid, state: RingStateKind::Down };
    let too_much = ReportRingRequest { ring: 1, incarnation: 1, states: vec![state; 64] };
    let refused = world.hub(0).call::<ReportRing>(too_much).await.expect_err("a ring has 64 members");
    assert_eq!(refused.code, Code::InvalidArgument);
}
