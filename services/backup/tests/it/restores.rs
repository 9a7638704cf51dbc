//! A restore does what its plan lists.

use acp_base::{ByteSize, Failure};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    backup::{DiskAction, RestoreBackup, RestoreBackupRequest, RestorePlan},
    storage::FrozenLayer,
};
use acp_wire_model::{Kind, object::Facet, pool::PoolStats};
use serde_json::{Value, json};

use crate::{World, name};

impl World {
    /// Starts a world in which `web` has a second disk with these further fields, and a backup.
    async fn with_data_disk(mut disk: Value) -> Self {
        let world = Self::start().await;
        disk["size_bytes"] = json!(1 << 20);
        world.cluster.change(Kind::System, "web", |spec| spec["disks"]["data"] = disk);
        world.back_up().await.expect("a backup");
        world
    }

    async fn plan_restore(&self, request: &RestoreBackupRequest) -> Result<RestorePlan, Failure> {
        self.client().plan::<RestoreBackup>(request.clone()).await?.details::<RestoreBackup>()
    }

    /// Restores `web`. Returns the layers to which it was reverted.
    async fn restore_web(&self, request: &RestoreBackupRequest) -> Result<Vec<FrozenLayer>, Failure> {
        self.end(self.client().call::<RestoreBackup>(request.clone()).await?.job.expect("a job")).await?;
        Ok(self.fakes.with_restores(|restores| std::mem::take(&mut restores.reverted)))
    }
}

fn newest() -> RestoreBackupRequest {
    RestoreBackupRequest::new(name("nas"), name("web"))
}

fn volumes(layers: &[FrozenLayer]) -> Vec<&str> {
    layers.iter().map(|layer| layer.volume.as_str()).collect()
}

fn actions(plan: &RestorePlan) -> Vec<(&str, DiskAction)> {
    plan.disks.iter().map(|disk| (disk.disk.as_str(), disk.action)).collect()
}

#[tokio::test]
async fn a_disk_without_backups_keeps_its_data() {
    let world = World::with_data_disk(json!({"backup": false})).await;
    let plan = world.plan_restore(&newest()).await.expect("a plan");
    assert_eq!(actions(&plan), [("data", DiskAction::Keep), ("root", DiskAction::Restore)]);
    assert_eq!(volumes(&world.restore_web(&newest()).await.expect("restored")), ["web-root"]);
}

#[tokio::test]
async fn the_plan_names_the_snapshots_that_a_restore_leaves() {
    let world = World::with_data_disk(json!({})).await;
    world.fakes.with_restores(|restores| restores.lost.push("web-data"));
    let in_place = ["snapshot web/before-revert keeps", "snapshot web/nas-2"];
    for (request, beginnings) in [
        (newest(), &in_place[..]),
        (RestoreBackupRequest { if_empty: true, ..newest() }, &in_place[..]),
        (RestoreBackupRequest { r#as: Some(name("copy")), ..newest() }, &["snapshot copy/restored-2"][..]),
    ] {
        let effects = world.client().plan::<RestoreBackup>(request).await.expect("a plan").effects;
        for beginning in beginnings {
            assert!(effects.iter().any(|effect| effect.starts_with(beginning)), "{beginning}: {effects:?}");
        }
    }
}

#[tokio::test]
async fn the_recovery_of_a_pool_restores_only_lost_disks() {
    let world = World::with_data_disk(json!({})).await;
    let lost_only = RestoreBackupRequest { if_empty: true, ..newest() };
    assert_eq!(world.restore_web(&lost_only).await.expect("nothing is lost"), []);
    world.fakes.with_restores(|restores| restores.lost.push("web-data"));
    let plan = world.plan_restore(&lost_only).await.expect("a plan");
    assert_eq!(actions(&plan), [("data", DiskAction::Create), ("root", DiskAction::Keep)]);
    assert_eq!(volumes(&world.restore_web(&lost_only).await.expect("restored")), ["web-data"]);
    assert!(world.fakes.with_restores(|restores| restores.lost.is_empty()));
}

#[tokio::test]
async fn a_container_gets_the_image_of_its_backup_under_its_present_name() {
    let world = World::start().await;
    let declare = |image: &str, digit: &str| {
        let spec = json!({
            "pool": "default", "format": "oci", "size_bytes": 1000, "virtual_size_bytes": 1000, "sha256": digit.repeat(64),
            "notes": {"tags": {"no-backup": ""}},
        });
        world.cluster.declare(Kind::Image, image, spec).uid
    };
    let old = declare("app", "1");
    let disks = json!({"root": {"image": "app"}, "own": {"size_bytes": 16 << 20, "mount": "/"}});
    world.cluster.delete(Kind::System, "web");
    world.cluster.declare(Kind::System, "web", json!({"type": "container", "node": "test", "disks": disks}));
    world.back_up().await.expect("a backup");
    world.cluster.rename(Kind::Image, "app", "old");
    declare("app", "2");
    world.cluster.change(Kind::System, "web", |spec| spec["disks"]["root"]["image"] = json!("app"));
    let plan = world.plan_restore(&newest()).await.expect("a plan");
    assert_eq!(actions(&plan), [("own", DiskAction::Restore), ("root", DiskAction::Restore)]);
    assert_eq!(plan.notes, ["container web gets image old again"]);
    assert_eq!(world.restore_web(&newest()).await.expect("restored")[0].label.image, Some(old));
    world.cluster.delete(Kind::Image, "old");
    let refused = world.restore_web(&newest()).await.expect_err("its files would be hidden");
    assert!(refused.message.ends_with("acpctl image import app-11111111 FILE"), "{refused}");
}

#[tokio::test]
async fn a_container_whose_backup_omits_a_disk_comes_back_without_that_option() {
    let world = World::start().await;
    let image = json!({
        "pool": "default", "format": "oci", "size_bytes": 1000, "virtual_size_bytes": 1000, "sha256": "1".repeat(64),
        "notes": {"tags": {"no-backup": ""}},
    });
    world.cluster.declare(Kind::Image, "app", image);
    let cache = json!({"size_bytes": 16 << 20, "mount": "/cache", "backup": false});
    let disks = json!({"root": {"image": "app"}, "own": {"size_bytes": 16 << 20, "mount": "/"}, "cache": cache});
    world.cluster.delete(Kind::System, "web");
    world.cluster.declare(Kind::System, "web", json!({"node": "test", "disks": disks}));
    world.back_up().await.expect("a backup");
    world.cluster.delete(Kind::System, "web");
    let notes = world.plan_restore(&newest()).await.expect("a plan").notes;
    for beginning in ["disk cache has backup=no, so its data is not in the backup", "disk cache loses backup=no"] {
        assert!(notes.iter().any(|note| note.starts_with(beginning)), "{notes:?}");
    }
}

#[tokio::test]
async fn a_deleted_system_comes_back_beside_a_volume_that_has_survived_it() {
    let world = World::with_data_disk(json!({})).await;
    world.cluster.delete(Kind::System, "web");
    let volume = (Kind::Volume, "default/web-data", new_uid());
    world.cluster.publish_as("storage@test", volume, Facet::Status, json!({"pool": "default", "volume": "web-data"}));
    let plan = world.plan_restore(&newest()).await.expect("a plan");
    assert_eq!((plan.system.as_str(), plan.is_new), ("web", true));
    assert_eq!(
        plan.notes,
        ["volume default/web-data exists already, and stays as it is; disk data gets the volume web-data-2"]
    );
}

#[tokio::test]
async fn a_restore_needs_space_for_all_its_disks_and_frees_it_after_a_failure() {
    let world = World::with_data_disk(json!({})).await;
    let older = RestoreBackupRequest { at: Some(world.fakes.stored()[0].id.clone()), ..newest() };
    world.back_up().await.expect("a second backup");
    let (layers, pool) =
        (world.fakes.layers(), (Kind::Pool, "default", world.cluster.object(Kind::Pool, "default").uid));
    let set_free = |free: ByteSize| {
        let stats = json!(PoolStats { free_bytes: free.0, ..PoolStats::default() });
        world.cluster.publish_as("storage@test", pool, Facet::Stats, stats);
    };
    set_free(ByteSize::mib(90));
    for refused in [world.plan_restore(&older).await.map(drop), world.restore_web(&older).await.map(drop)] {
        let refused = refused.expect_err("each disk has 60 MiB");
        assert!(refused.message.contains("needs 120MiB, but pool default has only 90MiB"), "{refused}");
    }
    set_free(ByteSize::mib(200));
    world.fakes.with_restores(|restores| restores.unwritable = "web-root");
    assert_eq!(world.restore_web(&older).await.expect_err("the second disk fails").message, "the disk has failed");
    assert_eq!(world.fakes.layers(), layers, "only the base of the next backup stays");
}

#[tokio::test]
async fn a_deleted_system_keeps_its_reservation_if_its_pool_has_the_space() {
    let world = World::with_data_disk(json!({"reserve": true})).await;
    world.cluster.change(Kind::System, "web", |spec| spec["disks"]["data"]["size_bytes"] = json!(1 << 30));
    world.back_up().await.expect("a backup");
    world.cluster.delete(Kind::System, "web");
    assert_eq!(world.plan_restore(&newest()).await.expect("a plan").notes, [""; 0]);
    let pool = (Kind::Pool, "default", world.cluster.object(Kind::Pool, "default").uid);
    let stats = json!(PoolStats { free_bytes: 500 << 20, ..PoolStats::default() });
    world.cluster.publish_as("storage@test", pool, Facet::Stats, stats);
    let notes = world.plan_restore(&newest()).await.expect("its data fits").notes;
    assert!(matches!(&notes[..], [note] if note.contains("disk data is not reserved")), "{notes:?}");
}
