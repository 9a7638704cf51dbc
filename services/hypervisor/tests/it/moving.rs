//! Migrations to another node, as its source sees them.

use acp_base::{ByteSize, Failure, Uid};
use acp_wire_api::{
    hypervisor::{CheckMove, MoveSystem, MoveSystemRequest, StartSystem},
    storage::{FirmwareContent, FirmwareFile, FrozenLayer},
    vmm::MachineState,
};
use acp_wire_model::{snapshot::Label, system::SystemState};

use crate::{
    fakes::{HERE, POOL, THERE, target},
    node::{Node, name, other_spec},
};

/// Begins the migration, and returns its job.
async fn leave(node: &Node) -> Uid {
    let request =
        MoveSystemRequest { name: name(), to: target::NODE.parse().expect("a name"), reason: None, pause_max_ms: None };
    node.call::<MoveSystem>(request).await.expect("it begins").job.expect("a job")
}

/// Starts a system, and begins its migration. Its disk is not sent before [`crate::fakes::World::release`].
async fn leaving(node: &Node) -> (Uid, Uid) {
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("TransferPart");
    let job = leave(node).await;
    node.wait("its disk to be sent", |node| node.world.was_called("TransferPart")).await;
    (uid, job)
}

#[tokio::test]
async fn a_migrated_guest_leaves_nothing_on_its_source_node() {
    let node = Node::start().await;
    let (uid, job) = leaving(&node).await;
    node.world.release();
    node.wait_for_job(job).await.expect("it gets there");
    assert!(!node.record(uid).exists() && node.world.was_called("CommitMigration"));
    let (volumes, units) = (node.world.lock().volumes.clone(), node.world.framework().units());
    assert!(volumes.is_empty() && units.is_empty(), "{volumes:?} {units:?}");
}

#[tokio::test]
async fn the_target_offers_writes_of_zeros_only_if_the_source_has() {
    let node = Node::start().await;
    let (_uid, job) = leaving(&node).await;
    node.world.release();
    node.wait_for_job(job).await.expect("it gets there");
    let state = node.world.lock();
    let source = state.spawned.iter().find(|request| request.template == "qemu").expect("it has run");
    let is_off = source.arguments.iter().any(|argument| argument == "virtio-blk-device.write-zeroes=off");
    assert_eq!(acp_core_system::additions::Additions::from_ids(&state.received_additions).has_no_write_zeroes, is_off);
}

#[tokio::test]
async fn a_guest_is_paused_while_a_mirror_begins_that_would_miss_its_writes() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.lock().hardware.get_mut(&uid.simple()).expect("it runs").seen.qemu = "10.0.2".to_owned();
    node.world.hold("Apply blockdev-mirror");
    let job = leave(&node).await;
    let state = || node.world.lock().machines[&uid.simple()].borrow().state;
    node.wait("the mirror to start", |node| node.world.was_called("Apply blockdev-mirror")).await;
    assert_eq!(state(), MachineState::Paused);
    node.world.hold("Migrate");
    node.world.release_only("Apply blockdev-mirror");
    node.wait("the memory to be sent", |node| node.world.was_called("Migrate")).await;
    assert_eq!(state(), MachineState::Running);
    node.world.release();
    node.wait_for_job(job).await.expect("it gets there");
}

#[tokio::test]
async fn a_cold_migration_includes_the_firmware_settings() {
    let node = Node::start().await;
    node.create().await;
    let firmware = vec![FirmwareContent::new(FirmwareFile::Uefi, b"boot entries")];
    node.world.change(|state| state.firmware.clone_from(&firmware));
    node.wait_for_job(leave(&node).await).await.expect("it gets there");
    assert_eq!(node.world.lock().received_firmware, firmware);
}

#[tokio::test]
async fn snapshots_that_a_revert_has_left_behind_are_an_obstacle_only_for_a_target_of_format_2() {
    for (level, has_branch, expected) in [(Some(1), true, 1), (Some(1), false, 0), (None, true, 0)] {
        let node = Node::start().await;
        node.world.change(|state| state.target_level = level);
        node.create().await;
        let (volume, label) = ("demo-root".parse().expect("a name"), Label::for_test("before-revert"));
        let depth = (!has_branch).then_some(1);
        let layer = FrozenLayer { depth, pool: POOL, volume, size_bytes: ByteSize::mib(1), label };
        node.world.change(|state| state.layers.push(layer));
        let to = target::NODE.parse().expect("a name");
        let request = MoveSystemRequest { name: name(), to, reason: None, pause_max_ms: None };
        let obstacles = node.call::<CheckMove>(request).await.expect("it is checked").obstacles;
        let remedy = "upgrade there first, or delete them: acpctl snapshot delete demo/before-revert";
        assert!(obstacles.len() == expected && obstacles.iter().all(|text| text.ends_with(remedy)), "{obstacles:?}");
    }
}

#[tokio::test]
async fn a_guest_resumes_immediately_when_the_target_has_lost_its_data() {
    let node = Node::start().await;
    let (uid, job) = leaving(&node).await;
    node.world.change(|state| state.has_lost = true);
    let failure = node.wait_for_job(job).await.expect_err("it stays");
    assert!(failure.message.ends_with("demo still runs on test"), "{failure}");
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn a_guest_is_not_handed_over_without_a_quorum() {
    let node = Node::start().await;
    let (uid, job) = leaving(&node).await;
    node.world.fail("Get system", Failure::precondition("there is no quorum"));
    node.world.release();
    node.wait_for_job(job).await.expect_err("it would be paused until there is one");
    assert!(!node.world.was_called("CommitMigration"));
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn a_guest_ends_if_the_log_has_assigned_its_system_to_another_node() {
    let node = Node::start().await;
    let (uid, job) = leaving(&node).await;
    // The migration does not end before the hypervisor has heard of the change.
    node.world.hold("Apply migrate_cancel");
    // The entry that moves the system is for a later version than the migration.
    node.assign(uid, HERE, HERE);
    node.assign(uid, HERE, THERE);
    let other = node.declare("other".parse().expect("a name"), other_spec("other"));
    node.wait_for_spec(other).await;
    node.world.release();
    node.wait_for_job(job).await.expect_err("nobody has all of it");
    node.wait("nothing of it to run here", |node| !node.record(uid).exists()).await;
}
