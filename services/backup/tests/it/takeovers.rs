//! Takeovers of systems whose node has failed.

use acp_dev_fakes::ClusterStandIn;
use acp_wire_api::backup::{
    CheckNotTakenOver, CheckNotTakenOverRequest, FetchBackup, FetchBackupRequest, worker::Takeover,
};
use acp_wire_model::{
    Kind,
    entry::{Action, FEATURE_LEVEL},
};
use serde_json::json;

use crate::{World, fakes::members, name};

#[tokio::test]
async fn a_takeover_in_the_repository_counts_for_its_system_only() {
    let world = World::start().await;
    let check = async |system: &str| {
        let system = world.cluster.object(Kind::System, system).uid;
        let checked = world.client().call::<CheckNotTakenOver>(CheckNotTakenOverRequest { system }).await;
        checked.err().map(|failure| failure.message)
    };
    assert_eq!(check("web").await, None);

    let web = world.cluster.object(Kind::System, "web");
    world.fakes.add_takeover(Takeover { system: web.uid, version: web.version, node: name("n2") });
    // A backup reads the repository again.
    world.back_up().await.expect("a backup");
    assert_eq!(check("web").await.as_deref(), Some("n2 has taken it over from a backup"));
    assert_eq!(check("db").await, None);
}

#[tokio::test]
async fn fetched_layers_name_their_image_only_if_all_controllers_can_read_that() {
    for (level, is_named) in [(1, false), (FEATURE_LEVEL, true)] {
        let world = World::start().await;
        let to = world.cluster.declare(Kind::Node, "lost", json!({})).uid;
        let image = json!({
            "pool": "default", "format": "oci", "size_bytes": 1000, "virtual_size_bytes": 1000, "sha256": "1".repeat(64),
            "nodes": ["lost", "test"], "notes": {"tags": {"no-backup": ""}},
        });
        let image = world.cluster.declare(Kind::Image, "app", image).uid;
        let disks = json!({"root": {"image": "app"}, "own": {"size_bytes": 16 << 20, "mount": "/"}});
        world.cluster.delete(Kind::System, "web");
        world.cluster.declare(Kind::System, "web", json!({"type": "container", "node": "test", "disks": disks}));
        world.back_up().await.expect("a backup");

        let web = world.cluster.object(Kind::System, "web");
        let (system, version, from, reason) = (web.uid, web.version, ClusterStandIn::NODE, "a test".to_owned());
        let moved = Action::Move { system, from, to, version, term: None, replica: None, is_migration: true, reason };
        world.cluster.order(moved).expect("it can move");
        let _members = members::start(world.context.client.run_dir(), level);
        let backup = world.fakes.stored()[0].id.clone();
        let request = FetchBackupRequest { repository: name("nas"), system: name("web"), backup };
        let job = world.client().call::<FetchBackup>(request).await.expect("it begins").job.expect("a job");
        world.end(job).await.expect("fetched");
        let fetched = world.fakes.with_restores(|restores| restores.written.clone());
        assert_eq!(Vec::from_iter(fetched.iter().map(|label| label.image)), [is_named.then_some(image)]);
    }
}
