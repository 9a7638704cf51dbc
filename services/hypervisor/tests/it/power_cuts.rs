//! Tests of a node that boots without a quorum, and has systems with copies elsewhere.

use acp_base::{Failure, Uid};
use acp_wire_api::hypervisor::{RecordReplica, RecordReplicaRequest, StartSystem};
use acp_wire_model::{Kind, system::SystemState};
use serde_json::json;

use crate::{
    fakes::THERE,
    node::{Node, name},
};

/// Runs a system with a backup and with replicas on these nodes, and lets the quorum end.
async fn lose_quorum(node: &Node, replicas: &[Uid]) -> Uid {
    node.world.cluster.declare(Kind::Repository, "nas", json!({"location": "/srv/backup", "key": "the key of a test"}));
    let system = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    for copy in replicas.iter().copied().map(Some).chain([None]) {
        node.call::<RecordReplica>(RecordReplicaRequest { system, node: copy, exists: true }).await.expect("recorded");
    }
    node.world.fail("Get system", Failure::unavailable("there is no quorum"));
    system
}

#[tokio::test]
async fn a_system_with_a_backup_starts_as_soon_as_its_repository_excludes_a_takeover() {
    let mut node = Node::start().await;
    let system = lose_quorum(&node, &[]).await;
    node.world.fail_once("CheckNotTakenOver", Failure::unavailable("repository nas has not answered yet"));
    node.reboot_host(&[system]).await;
    node.wait("a second start", |node| node.world.count("SpawnUnit qemu") == 2).await;
    node.wait_for_state(system, SystemState::Running).await;
    assert_eq!(node.world.count("CheckNotTakenOver"), 2);
}

#[tokio::test]
async fn a_requested_start_does_not_fail_with_the_automatic_one_that_it_meets() {
    let mut node = Node::start().await;
    let system = lose_quorum(&node, &[]).await;
    node.world.fail("CheckNotTakenOver", Failure::unavailable("repository nas has not answered yet"));
    node.world.hold("CheckNotTakenOver");
    node.reboot_host(&[system]).await;
    node.wait("the automatic start", |node| node.world.was_called("CheckNotTakenOver")).await;
    let job = node.call::<StartSystem>(name().into()).await.expect("it begins").job.expect("a job");
    node.world.release();
    node.wait_for_job(job).await.expect("it starts");
    node.wait_for_state(system, SystemState::Running).await;
}

#[tokio::test]
async fn a_system_that_was_taken_over_stays_off() {
    let mut node = Node::start().await;
    let system = lose_quorum(&node, &[]).await;
    node.world.fail("CheckNotTakenOver", Failure::unavailable("n2 has taken it over from a backup"));
    node.reboot_host(&[system]).await;
    node.wait_for_status(system, |status| status.reason.contains("n2 has taken it over")).await;
    assert_eq!(node.world.count("SpawnUnit qemu"), 1);
}

#[tokio::test]
async fn a_system_with_a_replica_waits_for_the_quorum() {
    let mut node = Node::start().await;
    let system = lose_quorum(&node, &[THERE]).await;
    node.reboot_host(&[system]).await;
    node.wait_for_status(system, |status| status.reason.contains("if it is not: acpctl system start demo")).await;
    assert_eq!((node.world.count("SpawnUnit qemu"), node.world.count("CheckNotTakenOver")), (1, 0));
}
