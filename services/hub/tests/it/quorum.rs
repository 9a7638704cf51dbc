//! Tests with three hubs that share a log.

use std::time::{Duration, Instant};

use acp_base::{Change, Code, Party, to_base64};
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Empty, Scope,
    hub::{self as api, BackupRequest, CreateKeyRequest, RecoverRequest, TransferRequest},
    principal::PrincipalKind,
};

use crate::{
    node::{LIMIT, PrincipalClient, valid},
    world::World,
};

/// Time limit for a hub to end. The framework waits twice as long.
const END_LIMIT: Duration = Duration::from_secs(5);

async fn write(world: &World, at: usize, name: &str) -> Result<(), acp_base::Failure> {
    let request = CreateKeyRequest {
        name: valid(name),
        scope: Scope::Read,
        lifetime_ms: None,
        user: None,
        projects: Vec::new(),
        mode: None,
    };
    world.hub(at).call::<api::CreateKey>(request).await.map(drop)
}

/// Writes just after the leader has failed. If the result of the last request is unknown, it is repeated.
async fn write_until_known(world: &World, at: usize, name: &str) {
    let written = wait_for_async("the next leader to take it", LIMIT, async || match write(world, at, name).await {
        Err(failure) if failure.changed == Change::Unknown => Err(failure),
        Err(failure) if failure.code == Code::AlreadyExists => Ok(()),
        settled => {
            settled.expect("it waits for the next leader");
            Ok(())
        }
    });
    written.await.expect("there is a leader");
}

async fn keys(world: &World, at: usize) -> Vec<String> {
    let keys = world.hub(at).call::<api::ListKeys>(Empty {}).await.expect("there is a cluster").keys;
    keys.into_iter().map(|key| key.name).collect()
}

/// Returns the index and hash of a hub's state.
async fn stand(world: &World, at: usize) -> (u64, String) {
    let backup = world.hub(at).call::<api::Backup>(BackupRequest {}).await.expect("a backup");
    (backup.index, backup.hash)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn acknowledged_entries_survive_a_lost_leader() {
    let mut world = World::of_three_voters().await;
    let leader = world.leader().await;
    assert_eq!(leader, 0, "who has made the cluster");
    for (at, name) in ["k0", "k1", "k2"].into_iter().enumerate() {
        write(&world, at, name).await.expect("followers pass it on");
    }
    for at in 0..3 {
        // The hub that wrote them returns the keys immediately, and the others soon after.
        let all = async || seen(keys(&world, at).await, |keys| *keys == ["k0", "k1", "k2"]);
        wait_for_async("the keys", LIMIT, all).await.expect("they are seen everywhere");
    }
    let directory = std::fs::read_dir(world.socket(1).with_file_name("hub")).expect("its state");
    let files: Vec<_> = directory.map(|file| file.expect("readable").file_name()).collect();
    assert!(files.iter().any(|file| file == "authority.key"), "a voter can sign: {files:?}");

    world.kill(leader);
    let killed = Instant::now();
    write_until_known(&world, 1, "k3").await;
    assert!(killed.elapsed() < LIMIT / 2, "{:?}", killed.elapsed());
    assert_eq!(keys(&world, 1).await, ["k0", "k1", "k2", "k3"]);

    world.start_hub(leader);
    let caught_up = wait_for_async("the old leader to catch up", LIMIT, async || {
        seen(keys(&world, leader).await, |keys| keys.len() == 4)
    });
    caught_up.await.expect("it follows");
    let at_one_index = async || seen((stand(&world, leader).await, stand(&world, 1).await), |(a, b)| a.0 == b.0);
    let (first, second) = wait_for_async("both to apply the same entries", LIMIT, at_one_index).await.expect("they do");
    assert_eq!(first, second, "the same entries make the same state");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_node_that_left_during_its_promotion_can_vote_again() {
    let mut world = World::of_one_node().await;
    world.kill(2);
    let deaf = world.start_deaf_hub(2);
    world.join(1).await;
    world.admit(2).await;
    let learns = wait_for_async("it to be sent the log", LIMIT, async || {
        let status = world.hub(0).call::<api::GetQuorum>(Empty {}).await.map_err(|failure| failure.to_string())?;
        let is_sent = status.voters.iter().any(|voter| voter.name == "n3" && voter.role == "learner");
        if is_sent { Ok(()) } else { Err(format!("{status:?}")) }
    });
    learns.await.expect("it is to be the third voter");
    world
        .hub(0)
        .call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n3"), force: false })
        .await
        .expect("it goes");
    deaf.drain.cancel();
    world.start_hub(2);
    world.join(2).await;
    world.voters(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn leadership_is_transferred_on_request_and_on_shutdown() {
    let world = World::of_three_voters().await;
    let to = |name: &str| TransferRequest { to: Some(valid(name)) };
    let handed = world.hub(2).call::<api::Transfer>(to("n2")).await.expect("asked anywhere");
    assert_eq!(handed.leader, Some(valid("n2")), "whoever was asked has heard of it");
    assert_eq!(world.leader().await, 1);
    let failure = world.hub(1).call::<api::Transfer>(to("n9")).await.expect_err("nobody of that name");
    assert_eq!(failure.code, Code::NotFound);
    write(&world, 0, "k").await.expect("the new leader orders");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_voter_that_was_just_started_can_be_asked_to_lead() {
    let mut world = World::of_three_voters().await;
    for _time in 0..3 {
        world.kill(1);
        world.start_hub(1);
        let back = wait_for_async("it to follow again", LIMIT, async || {
            let status = world.hub(1).call::<api::GetQuorum>(Empty {}).await.map_err(|failure| failure.to_string())?;
            let follows = status.degraded.is_empty() && status.leader == Some(valid("n1"));
            if follows { Ok(()) } else { Err(format!("{status:?}")) }
        });
        back.await.expect("it follows");
        for to in ["n2", "n1"] {
            let asked = world.hub(0).call::<api::Transfer>(TransferRequest { to: Some(valid(to)) }).await;
            assert_eq!(asked.expect("it is elected at once").leader, Some(valid(to)));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_stopping_leader_hands_over() {
    let mut world = World::of_three_voters().await;
    let told = Instant::now();
    world.tell_to_end(0);
    world.ended(0).await;
    assert!(told.elapsed() < END_LIMIT, "{:?}", told.elapsed());
    let led = wait_for_async("another leader", LIMIT, async || {
        let status = world.hub(1).call::<api::GetQuorum>(Empty {}).await.expect("a status");
        let is_other = status.leader.as_ref().is_some_and(|leader| leader.as_str() != "n1");
        if is_other { Ok(()) } else { Err(format!("{status:?}")) }
    });
    led.await.expect("another one leads");
    assert!(told.elapsed() < END_LIMIT, "{:?}", told.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_leader_stops_quickly_without_a_successor() {
    let mut world = World::of_three_voters().await;
    world.kill(1);
    world.kill(2);
    // Sends a write that no majority can confirm.
    let hub = world.hub(0).deadline(LIMIT);
    let request = CreateKeyRequest {
        name: valid("lost"),
        scope: Scope::Read,
        lifetime_ms: None,
        user: None,
        projects: Vec::new(),
        mode: None,
    };
    let writing = async move { hub.call::<api::CreateKey>(request).await.map(drop) };
    let told = Instant::now();
    world.tell_to_end(0);
    // The writer waits for a hub until its deadline, whether one exists or not.
    let ending = async {
        world.ended(0).await;
        told.elapsed()
    };
    let (written, took) = tokio::join!(writing, ending);
    assert!(took < END_LIMIT, "{took:?}");
    written.expect_err("nobody has confirmed it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn all_hubs_can_stop_at_the_same_time() {
    let mut world = World::of_three_voters().await;
    let told = Instant::now();
    (0..3).for_each(|number| world.tell_to_end(number));
    for number in 0..3 {
        world.ended(number).await;
    }
    assert!(told.elapsed() < END_LIMIT, "{:?}", told.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn a_disconnected_leader_acknowledges_nothing() {
    let world = World::of_three_voters().await;
    world.part(0);
    let mut lost = world.hub(0).deadline(Duration::from_secs(15));
    let request = CreateKeyRequest {
        name: valid("lost"),
        scope: Scope::Read,
        lifetime_ms: None,
        user: None,
        projects: Vec::new(),
        mode: None,
    };
    let failure = lost.call::<api::CreateKey>(request).await.expect_err("nobody confirms it");
    assert_ne!(failure.changed, Change::Partial, "{failure}");
    write(&world, 1, "kept").await.expect("the majority goes on");
    let degraded = wait_for_async("the lost one to say so", LIMIT, async || {
        let status = world.hub(0).call::<api::GetQuorum>(Empty {}).await.expect("a status");
        seen(status.degraded, |degraded| !degraded.is_empty())
    });
    degraded.await.expect("it knows");
    let asked = Instant::now();
    let refused = write(&world, 0, "late").await.expect_err("nobody can take it");
    assert_eq!(
        (refused.code, refused.changed, refused.responsible),
        (Code::Unavailable, Change::None, Party::Operator)
    );
    assert!(refused.message.contains("nothing was changed") && asked.elapsed() < LIMIT / 2, "{refused}");
    lost = world.hub(0).deadline(Duration::from_secs(2));
    let read = lost.call::<api::ReadIndex>(Empty {}).await.expect_err("it may not know the newest");
    assert!(matches!(read.code, Code::Unavailable | Code::DeadlineExceeded), "{read}");
    world.heal();
    let healed = wait_for_async("one truth", LIMIT, async || seen(keys(&world, 0).await, |keys| *keys == ["kept"]));
    healed.await.expect("it follows, and its own entry is void");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn other_nodes_rejoin_the_new_epoch_of_a_survivor() {
    let mut world = World::of_three_voters().await;
    write(&world, 0, "before").await.expect("it is ordered");
    let plan = |plan| RecoverRequest { plan };
    let failure = world.hub(1).call::<api::Recover>(plan(true)).await.expect_err("nothing is lost");
    assert_eq!(failure.code, Code::FailedPrecondition);
    let (lost, kept) = ([0, 2], 1);
    // Two of three hubs have confirmed the write. The survivor may not be one of them.
    let survives = wait_for_async("the survivor to have it", LIMIT, async || {
        seen(keys(&world, kept).await, |keys| *keys == ["before"])
    });
    survives.await.expect("it follows");
    for number in lost {
        world.kill(number);
    }
    let said = wait_for_async("the loss to be seen", LIMIT, async || {
        let planned = world.hub(kept).call::<api::Recover>(plan(true)).await;
        seen(planned.map(|status| status.degraded), Result::is_ok)
    });
    let said = said.await.expect("a plan").expect("a plan");
    assert!(said.contains("n1, n3 have acknowledged"), "{said}");
    let before = world.hub(kept).call::<api::GetQuorum>(Empty {}).await.expect("a status");
    let status = world.hub(kept).call::<api::Recover>(plan(false)).await.expect("recovered");
    assert!(before.epoch.starts_with("1-") && status.epoch.starts_with("2-"), "{} {}", before.epoch, status.epoch);
    write(&world, kept, "after").await.expect("it orders alone");
    let directory = world.hub(kept).call::<api::ListNodes>(api::NodeFilter::default()).await.expect("a list").nodes;
    let controllers: Vec<_> = directory.iter().map(|node| node.node.controller).collect();
    assert_eq!(controllers, [false, true, false]);

    for number in lost {
        world.start_hub(number);
    }
    world.voters(3).await;
    let all = wait_for_async("one truth", LIMIT, async || {
        let told = [keys(&world, 0).await, keys(&world, 1).await, keys(&world, 2).await];
        seen(told, |told| told.iter().all(|keys| *keys == ["after", "before"]))
    });
    all.await.expect("they are of the new epoch");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn foreign_voters_are_rejected_and_pages_are_signed() {
    let world = World::of_three_voters().await;
    let at = world.hub(1).call::<api::GetQuorum>(Empty {}).await.expect("a status");
    let (index, _hash) = stand(&world, 1).await;
    let cluster = world.hub(1).call::<api::GetStatus>(Empty {}).await.expect("a status").cluster.expect("one").uid;
    let acting = async || {
        let principal = world.peer(2).principal(PrincipalKind::Node);
        PrincipalClient::at(&world.socket(1), principal).await.expect("it listens")
    };
    for (other_cluster, epoch) in
        [(true, at.epoch.clone()), (false, "1-00000000".to_owned()), (false, "0-x".to_owned())]
    {
        let cluster = if other_cluster { world.peer(0).uid } else { cluster };
        let refused = acting().await.upgrade::<api::Raft>(&api::RaftRequest { cluster, epoch }).await;
        assert_eq!(refused.map(drop).expect_err("it is of something else").code, Code::PermissionDenied);
    }
    write(&world, 0, "k").await.expect("it is ordered");
    let principal = world.peer(2).principal(PrincipalKind::Node);
    let follower = PrincipalClient::at(&world.socket(1), principal).await.expect("it listens");
    let request = acp_wire_api::cluster::FollowRequest {
        cluster,
        epoch: "1-x".to_owned(),
        index: 0,
        hash: "00".repeat(32),
        any_cluster: false,
    };
    let mut follower = follower.stream::<api::Follow>(&request).await;
    let mut entries = 0;
    while entries < index + 1 {
        let (reply, _continues) = follower.next::<api::Follow>().await.expect("it goes on");
        entries += u64::try_from(reply.entries.len()).expect("few");
        let Some(checkpoint) = reply.checkpoint else { continue };
        assert!(checkpoint.index <= reply.head, "{checkpoint:?} beyond {}", reply.head);
        let keys = world.hub(1).call::<api::ListNodes>(api::NodeFilter::default()).await.expect("a list").nodes;
        let signer = keys.iter().find(|node| node.node.uid == checkpoint.signer).expect("a member");
        let message = acp_core_cdb::checkpoint_message(&checkpoint);
        let is_signed = acp_io_pki::is_signed_by(&signer.node.checkpoint_key, &message, &checkpoint.signature);
        assert!(is_signed, "{}", to_base64(&message));
    }
}
