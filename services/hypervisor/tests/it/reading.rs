//! Tests of other operations while the disks are read for a backup.

use acp_base::{Code, Uid};
use acp_io_rpc::Replies;
use acp_wire_api::hypervisor::{DeleteSystem, StartSystem, StopSystem, TakeRestorePoint, TakeRestorePointRequest};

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
