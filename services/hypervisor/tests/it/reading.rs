//! Tests of other operations while the disks are read for a backup.

use acp_base::{Code, Failure, Uid};
use acp_io_rpc::Replies;
use acp_wire_api::hypervisor::{
    DeleteSystem, PauseSystem, ResumeSystem, StartSystem, StopSystem, TakeRestorePoint, TakeRestorePointRequest,
};
use acp_wire_model::system::SystemState;

use crate::node::{Node, deletion, name};

/// Takes a restore point. The disks are read until the result is dropped.
async fn read(node: &Node, is_scheduled: bool) -> Replies<TakeRestorePoint> {
    let (restore_point, base_for) = (acp_io_daemon::new_uid(), Uid::from_u128(5));
    let request = TakeRestorePointRequest { name: name(), restore_point, base_for, is_scheduled };
    let hypervisor = node.client.service("hypervisor");
    let mut reading = hypervisor.stream::<TakeRestorePoint>(request).await.expect("it is called");
    reading.next().await.expect("a reply").expect("it is taken");
    reading
}

#[tokio::test]
async fn only_a_manual_backup_blocks_the_deletion_of_its_system() {
    let node = Node::start().await;
    node.create().await;
    let mut scheduled = read(&node, true).await;
    let wanted = read(&node, false).await;
    assert_eq!(node.world.count("FreezeVolume default/demo-root"), 2);
    node.act::<StartSystem>().await.expect("a backup does not concern its guest");
    node.act::<StopSystem>().await.expect("a backup does not concern its guest");
    let refused = node.call::<DeleteSystem>(deletion()).await.expect_err("its disks are read");
    assert_eq!((refused.code, refused.busy_with.as_deref()), (Code::Conflict, Some("read")));
    drop(wanted);
    let delete = async || acp_dev_wait::seen(node.call::<DeleteSystem>(deletion()).await, Result::is_ok);
    let deleted = acp_dev_wait::wait_for_async("the end of the first backup", crate::LIMIT, delete).await;
    let given_up = scheduled.next().await.expect("a reply").expect_err("it gives way");
    assert_eq!(given_up.code, Code::Conflict);
    node.wait_for_job(deleted.expect("it ends").expect("begun").job.expect("a job")).await.expect("it is deleted");
}

#[tokio::test]
async fn an_old_qemu_merges_the_layers_of_a_pause_after_its_guest_has_continued() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.lock().hardware.get_mut(&uid.simple()).expect("it runs").seen.qemu = "7.2.22".to_owned();
    node.begin::<PauseSystem>().await.expect("it runs");
    node.wait_for_state(uid, SystemState::Paused).await;
    for _backup in 0..3 {
        drop(read(&node, false).await);
    }
    assert!(!node.world.was_called("Apply add-fd"), "QEMU would keep the descriptors of a merge, and their locks");
    node.begin::<ResumeSystem>().await.expect("it is paused");
    node.wait("layers to be merged", |node| node.world.was_called("EndMerge")).await;
}

#[tokio::test]
async fn merges_that_keep_failing_are_reported_until_one_succeeds() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.fail("Apply block-commit", Failure::precondition("the layer is locked"));
    for backups in 1..=3 {
        drop(read(&node, false).await);
        node.wait("a merge to be undone", |node| node.world.count("Apply remove-fd") >= 2 * backups - 1).await;
    }
    node.wait_for_status(uid, |status| {
        status.reason.contains("cannot be merged") && status.reason.contains("is locked")
    })
    .await;
    node.world.mend();
    drop(read(&node, false).await);
    node.wait_for_status(uid, |status| status.reason.is_empty()).await;
}
