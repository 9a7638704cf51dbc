//! Backups and restores of the shares of a system.

use std::collections::BTreeSet;

use acp_base::Failure;
use acp_wire_api::backup::{CreateBackup, RestoreBackup, RunScheduleHere, worker::Takeover};
use acp_wire_model::{
    Kind,
    repository::{BackupKind, share_identity},
};
use serde_json::json;

use crate::World;

/// Returns a world in which `web` writes to the share `uploads`, after a manual backup of `web`.
async fn backed_up() -> World {
    let world = World::start().await;
    world.cluster.declare(Kind::Share, "uploads", json!({}));
    world.cluster.change(Kind::System, "web", |spec| spec["shares"] = json!({"uploads": {}}));
    world.back_up().await.expect("a backup");
    world
}

async fn restore(world: &World, at: Option<&str>) -> Result<(), Failure> {
    let request = json!({"repository": "nas", "kind": "share", "system": "uploads", "at": at});
    let started = world.client().call::<RestoreBackup>(serde_json::from_value(request).expect("a request")).await?;
    world.end(started.job.expect("a job")).await
}

#[tokio::test]
async fn a_manual_backup_stores_the_shares_that_the_system_writes_to() {
    let stored = backed_up().await.fakes.stored();
    assert_eq!(Vec::from_iter(stored.iter().map(|backup| backup.state.path())), ["web", "share/uploads"]);
}

#[tokio::test]
async fn the_files_that_a_restore_replaces_can_be_restored_by_their_id() {
    let world = backed_up().await;
    world.fakes.fail(Failure::unavailable("the server is away"));
    let failure = restore(&world, None).await.expect_err("the present files cannot be kept");
    assert!(
        failure.message.starts_with("share uploads is unchanged") && world.fakes.restored().is_empty(),
        "{failure}"
    );

    restore(&world, None).await.expect("restored");
    let stored = world.fakes.stored();
    let [_web, regular, replaced] = &stored[..] else { panic!("three backups: {stored:?}") };
    assert!(replaced.state.is_before_restore && replaced.state.until_ms.is_some(), "{replaced:?}");
    restore(&world, None).await.expect("the same again");
    restore(&world, Some(&replaced.id)).await.expect("undone");
    assert_eq!(world.fakes.restored(), [regular.id.as_str(), &regular.id, &replaced.id]);
}

#[tokio::test]
async fn the_restore_of_a_system_offers_only_backups_of_shares_that_exist() {
    let world = backed_up().await;
    world.cluster.declare(Kind::Share, "later", json!({}));
    world.cluster.change(Kind::System, "web", |spec| spec["shares"]["later"] = json!({}));
    let request = serde_json::from_value(json!({"repository": "nas", "system": "web"})).expect("a request");
    let notes = world.client().call::<RestoreBackup>(request).await.expect("it begins").notes;
    let expected = [
        "share later keeps its present files; repository nas has no backup of it",
        "share uploads keeps its present files; to restore them: acpctl backup restore nas/share/uploads",
    ];
    assert_eq!(notes[notes.len() - 2..], expected);
}

#[tokio::test]
async fn a_local_share_is_backed_up_and_restored_only_on_its_node() {
    let world = backed_up().await;
    world.cluster.delete(Kind::System, "web");
    world.cluster.declare(Kind::Node, "other", json!({}));
    world.cluster.declare(Kind::System, "far", json!({"node": "other", "shares": {"uploads": {}}}));
    let request = json!({"repository": "nas", "kind": "share", "system": "uploads"});
    let created = world.client().call::<CreateBackup>(serde_json::from_value(request).expect("a request")).await;
    for result in [created.map(drop), restore(&world, None).await] {
        let failure = result.expect_err("this node has an empty directory");
        assert!(failure.message.ends_with("with --node other"), "{failure}");
    }
}

#[tokio::test]
async fn a_lost_share_gets_no_backup_until_a_restore_has_filled_it() {
    let world = backed_up().await;
    world.cluster.change(Kind::Share, "uploads", |spec| spec["notes"] = json!({"tags": {"must-exist": ""}}));
    let failure = world.back_up().await.expect_err("the share is empty");
    assert!(failure.message.contains("share uploads has lost its files"), "{failure}");
    restore(&world, None).await.expect("restored");
    world.back_up().await.expect("it has its files");
}

#[tokio::test]
async fn the_plan_refuses_a_read_only_path_with_a_remedy() {
    let world = World::start().await;
    world.cluster.declare(Kind::Share, "uploads", json!({"path": "/srv/uploads"}));
    world.cluster.change(Kind::System, "web", |spec| spec["shares"] = json!({"uploads": {"read_only": true}}));
    let request = json!({"repository": "nas", "kind": "share", "system": "uploads"});
    let created =
        world.client().call::<CreateBackup>(serde_json::from_value(request.clone()).expect("a request")).await;
    world.end(created.expect("it begins").job.expect("a job")).await.expect("a backup");
    world.cluster.change(Kind::Share, "uploads", |spec| spec["read_only"] = json!(true));
    let planned = world.client().plan::<RestoreBackup>(serde_json::from_value(request).expect("a request")).await;
    let failure = planned.expect_err("the framework would not mount it");
    assert!(failure.message.ends_with("acpctl share set uploads --read-only=no"), "{failure}");
}

/// Runs a schedule for all systems. Returns the paths of its backups.
async fn run_schedule(world: &World) -> Vec<String> {
    let spec = json!({"systems": "*", "project": "default", "backup": "nas", "keep": 1, "test_every_s": 0});
    world.cluster.declare(Kind::Schedule, "nightly", spec);
    let request = serde_json::from_value(json!({"name": "nightly"})).expect("a request");
    let run = world.client().call::<RunScheduleHere>(request).await.expect("it begins");
    world.end(run.job.expect("a job")).await.expect("it has run");
    let scheduled = world.fakes.stored().into_iter().filter(|backup| backup.state.schedule.is_some());
    BTreeSet::from_iter(scheduled.map(|backup| backup.state.path())).into_iter().collect()
}

#[tokio::test]
async fn the_node_that_a_share_has_left_neither_stores_nor_restores_its_old_files() {
    let world = backed_up().await;
    world.cluster.delete(Kind::System, "web");
    let other = world.cluster.declare(Kind::Node, "other", json!({})).uid;
    world.cluster.declare(Kind::System, "far", json!({"node": "other", "shares": {"uploads": {}}}));
    assert_eq!(run_schedule(&world).await, ["db"]);

    world.fakes.change(|backups| {
        let old = backups.iter_mut().find(|backup| backup.state.kind == BackupKind::Share).expect("its backup");
        old.statistics.data_bytes.0 = 1;
        let mut new = old.clone();
        (new.id, new.state.identity) = ("other".to_owned(), Some(share_identity(new.state.system, other)));
        backups.push(new);
    });
    let request = json!({"repository": "nas", "kind": "share", "system": "uploads", "as": "copy"});
    let started = world.client().call::<RestoreBackup>(serde_json::from_value(request).expect("a request")).await;
    world.end(started.expect("it begins").job.expect("a job")).await.expect("restored");
    assert_eq!(world.fakes.restored(), ["other"]);
}

#[tokio::test]
async fn a_node_that_is_cut_off_stores_nothing_of_a_system_that_was_taken_over() {
    let world = backed_up().await;
    let web = world.cluster.object(Kind::System, "web");
    world.fakes.add_takeover(Takeover { system: web.uid, version: web.version, node: crate::name("n2") });
    // A backup reads the repository again.
    world.end(world.begin("db").await.expect("it begins")).await.expect("a backup");
    assert_eq!(run_schedule(&world).await, ["db"]);
}
