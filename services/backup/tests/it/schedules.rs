//! Tests of what a schedule stores and deletes.

use acp_base::Uid;
use acp_dev_fakes::LIMIT;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::backup::{RestoreBackup, worker::StoredBackup};
use acp_wire_model::{Kind, object::Facet, repository::BackupKind};
use serde_json::json;

use crate::World;

impl World {
    /// Declares a schedule of a project, which does not store the configuration. No hub responds here.
    fn schedule(&self, systems: &str) {
        let spec = json!({"systems": systems, "project": "default", "backup": "nas", "keep": 1, "test_every_s": 0});
        self.cluster.declare(Kind::Schedule, "nightly", spec);
    }

    async fn wait_for_backups(&self, is_wanted: impl Fn(&[StoredBackup]) -> bool) -> Vec<StoredBackup> {
        let look = async || seen(self.fakes.stored(), |stored| is_wanted(stored));
        wait_for_async("the backups of the schedule", LIMIT, look).await.expect("stored")
    }
}

#[tokio::test]
async fn retention_follows_a_renamed_schedule() {
    let world = World::start().await;
    world.schedule("web");
    let first = world.wait_for_backups(|stored| !stored.is_empty()).await.remove(0);
    world.cluster.rename(Kind::Schedule, "nightly", "daily");
    world.fakes.change(|backups| backups[0].state.taken_ms -= 48 * 3_600_000);
    let request = serde_json::from_value(json!({"name": "daily"})).expect("a request");
    let run = world.client().call::<acp_wire_api::backup::RunScheduleHere>(request).await.expect("it begins");
    world.end(run.job.expect("a job")).await.expect("it has run");
    let stored = world.fakes.stored();
    assert!(!stored.is_empty() && stored.iter().all(|backup| backup.id != first.id), "{stored:?}");
}

#[tokio::test]
async fn a_schedule_for_all_systems_stores_detached_volumes() {
    let world = World::start().await;
    for (uid, volume, unused_ms) in [(20, "web-root", None), (21, "spare", Some(1))] {
        let status = json!({
            "pool": "default", "volume": volume, "format": "raw", "size_bytes": 1, "allocated_bytes": 1, "node": "test",
            "system": "web", "unused_ms": unused_ms,
        });
        let object = (Kind::Volume, &*format!("default/{volume}"), Uid::from_u128(uid));
        world.cluster.publish_as("storage@test", object, Facet::Status, status);
    }
    world.schedule("*");
    let stored = world.wait_for_backups(|stored| stored.len() >= 3).await;
    let volumes = stored.iter().filter(|backup| backup.state.kind == BackupKind::Volume);
    assert_eq!(Vec::from_iter(volumes.map(|backup| backup.state.path())), ["volume/spare"]);
    let status = || world.cluster.slot(Kind::Backup, "nas/volume/spare", Facet::Status);
    let is_told = async || seen(status(), |status| status["backups"] == 1);
    wait_for_async("the backup to be reported", LIMIT, is_told).await.expect("reported");
}

#[tokio::test]
async fn a_recovery_finds_each_of_several_volumes_with_one_name() {
    let world = World::start().await;
    for (uid, pool) in [(20, "default"), (21, "bulk")] {
        let status = json!({
            "pool": pool, "volume": "spare", "format": "raw", "size_bytes": 1, "allocated_bytes": 1, "node": "test",
        });
        let object = (Kind::Volume, &*format!("{pool}/spare"), Uid::from_u128(uid));
        world.cluster.publish_as("storage@test", object, Facet::Status, status);
    }
    world.schedule("*");
    world.wait_for_backups(|stored| stored.len() >= 4).await;
    // The volumes of a lost node are unknown here.
    world.fakes.change(|backups| {
        for backup in backups.iter_mut().filter(|backup| backup.state.kind == BackupKind::Volume) {
            backup.state.system = Uid::from_u128(backup.state.system.as_u128() | 0x100);
            backup.state.identity = None;
        }
    });
    let request = serde_json::from_value(json!({"name": "nas"})).expect("a request");
    let series = world.client().call::<acp_wire_api::backup::ListSeries>(request).await.expect("listed").series;
    for lost in [0x114, 0x115].map(|uid| Uid::from_u128(uid).to_string()) {
        assert!(series.iter().any(|one| one.name.as_str() == lost), "{lost}: {series:?}");
    }
    let plan = async |pool: &str| {
        let request = json!({
            "repository": "nas", "kind": "volume", "system": Uid::from_u128(0x114), "as": "new", "pool": pool, "if_empty": true,
        });
        world.client().plan::<RestoreBackup>(serde_json::from_value(request).expect("a request")).await
    };
    assert!(plan("default").await.expect("its pool").details::<RestoreBackup>().expect("details").is_new);
    assert_eq!(plan("bulk").await.expect_err("another pool").message, "volume/spare was in pool default, not in bulk");
}
