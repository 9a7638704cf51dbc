//! Several nodes and clusters share a repository. Nothing that one of them does costs another one a backup, even if their
//! clocks differ.

use acp_base::Code;
use acp_dev_wait::wait_for_async;
use acp_wire_api::{Empty, backup::worker as api};

use crate::rig::{CHUNK, LIMIT, Rig};

async fn prune(rig: &Rig) {
    rig.client().call::<api::Prune>(Empty {}).await.expect("pruned");
}

async fn forget(rig: &Rig, backup: &api::StoredBackup) {
    rig.client().call::<api::Forget>(api::ForgetRequest { backups: vec![backup.id.clone()] }).await.expect("deleted");
}

/// The backup relies on data that only a deleted backup has used. Meanwhile, another node marks this data, or even deletes it.
async fn prune_beside(failpoint: &str, clocks: &[&'static str]) {
    let mut rig = Rig::new().await;
    let data = [rig.write(0, 3 * CHUNK)];
    let old = rig.back_up(None, &data).await.expect("a backup");
    forget(&rig, &old).await;
    let mut others = Vec::new();
    for clock in clocks {
        others.push(rig.beside(clock).await);
    }
    let work = async || {
        for other in &others {
            prune(other).await;
        }
    };
    let backup = rig.back_up_while(failpoint, &data, work).await.expect("it is complete");
    rig.compare_with_restic(&backup);
    rig.check_with_restic();
    assert_eq!(others[0].list().await, [backup]);
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_prune_during_a_backup_does_not_damage_it() {
    prune_beside("backup-worker.write.index", &["+0d"]).await;
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn lock_of_a_node_with_the_same_name_and_a_skewed_clock_is_respected() {
    let mut rig = Rig::new().await;
    let other = rig.beside("-10d").await;
    other.arm("backup-worker.prune.locked", "stop");
    let pruning = prune(&other);
    tokio::pin!(pruning);
    let is_locked = async || if other.has_fired("backup-worker.prune.locked") { Ok(()) } else { Err("it runs") };
    tokio::select! {
        () = &mut pruning => panic!("it did not stop"),
        locked = wait_for_async("the lock", LIMIT, is_locked) => locked.expect("locked"),
    }
    // A new worker removes the locks of its predecessor, but no others.
    rig.stop();
    rig.start();
    rig.open().await.expect("opened again");
    let second = rig.client().call::<api::Prune>(Empty {}).await.expect_err("only one at a time");
    assert_eq!(second.code, Code::Conflict, "{second}");
    other.resume();
    pruning.await;
    prune(&rig).await;
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_clock_that_is_wrong_by_weeks_deletes_nothing_that_a_backup_needs() {
        // The first one marks the data, and for the second one, a week has passed.
        prune_beside("backup-worker.write.index", &["-10d", "+10d"]).await;
    }

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_prune_after_the_data_was_stored_knows_the_backup() {
        prune_beside("backup-worker.backup.stored", &["+0d"]).await;
    }
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn other_nodes_see_the_last_takeover_of_each_system() {
    let rig = Rig::new().await;
    let takeover = |system, version| api::Takeover {
        system: acp_base::Uid::from_u128(system),
        version,
        node: "n2".parse().expect("a name"),
    };
    for new in [takeover(1, 3), takeover(2, 1), takeover(1, 5)] {
        rig.client().call::<api::RecordTakeover>(api::RecordTakeoverRequest { takeover: new }).await.expect("recorded");
    }
    let other = rig.beside("+0d").await;
    prune(&other).await;
    let mut replies = other.client().stream::<api::List>(api::ListRequest::default()).await.expect("listed");
    let mut listed = replies.next().await.expect("a reply").expect("a list");
    listed.takeovers.sort_by_key(|takeover| takeover.system);
    assert_eq!((listed.takeovers, listed.backups), (vec![takeover(1, 5), takeover(2, 1)], Vec::new()));
    rig.check_with_restic();
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_list_succeeds_while_another_node_replaces_snapshots() {
    let rig = Rig::new().await;
    let other = rig.beside("+0d").await;
    let replace = async {
        for version in 1..=40 {
            let takeover =
                api::Takeover { system: acp_base::Uid::from_u128(1), version, node: "n2".parse().expect("a name") };
            other
                .client()
                .call::<api::RecordTakeover>(api::RecordTakeoverRequest { takeover })
                .await
                .expect("recorded");
        }
    };
    let list = async {
        loop {
            assert_eq!(rig.list().await, []);
        }
    };
    tokio::select! {
        () = replace => {}
        () = list => {}
    }
}
