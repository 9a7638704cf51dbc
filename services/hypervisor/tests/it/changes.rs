//! Tests of hot-plug, and of changes that need a restart.

use acp_base::{ByteSize, Change, Failure};
use acp_wire_api::hypervisor::{
    DeleteSystem, DeleteSystemRequest, PauseSystem, ResumeSystem, RevertSystem, RevertSystemRequest, StartSystem,
    StopSystem, SystemRequest, TakeSnapshot, TakeSnapshotRequest,
};
use acp_wire_model::{
    Kind,
    system::{ExitReason, SystemState},
};
use serde_json::json;

use crate::node::{Node, deletion, name};

#[tokio::test]
async fn disks_and_interfaces_are_hot_plugged() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.change(uid, |spec| {
        spec["disks"]["data"] = json!({"slot": 2, "pool": "default", "volume": "demo-data", "size_bytes": 1 << 20});
        spec["disks"]["root"]["size_bytes"] = json!(128 << 20);
        spec["nics"]["lan"] = json!({"slot": 2, "network": "default", "mac": "52:54:00:00:00:02"});
    });
    let status = node.wait_for_spec(uid).await;
    assert_eq!((status.pending, status.problem.as_str()), (Vec::new(), ""));
    // Without the PCI bridges of the disks and interfaces.
    let is_part = |id: &String| id.starts_with("disk") && id != "disks" || id.starts_with("nic") && id != "nics";
    let ids = || -> Vec<String> {
        let devices = node.world.lock().hardware[&uid.simple()].seen.devices.clone();
        devices.into_iter().map(|device| device.id).filter(is_part).collect()
    };
    assert_eq!(ids(), ["disk1", "nic1", "disk2", "nic2"]);
    assert_eq!(node.world.count("SpawnUnit qemu"), 1, "it runs on");
    let calls = node.world.lock().calls.clone();
    let raise = format!("SetMemoryLimit {}", (256_u64 + 1024 + 3 * 16 * 129) << 20);
    let raised = calls.iter().position(|call| *call == raise).expect("the limit grows with the disks");
    assert!(calls[raised..].iter().any(|call| call.starts_with("Apply add-fd")), "{calls:?}");

    node.world.fail("Apply device_del", Failure::new(acp_base::Code::DeadlineExceeded, "the guest does not let go"));
    node.change(uid, |spec| drop(spec["disks"].as_object_mut().expect("disks").remove("data")));
    let status = node.wait_for_spec(uid).await;
    assert_eq!(status.pending, ["disk data"], "it is gone with the next start");
    node.world.mend();
    node.change(uid, |spec| drop(spec["nics"].as_object_mut().expect("interfaces").remove("lan")));
    node.wait_for_spec_and(uid, |status| status.pending.is_empty()).await;
    assert_eq!(ids(), ["disk1", "nic1"]);

    let deletion = DeleteSystemRequest { force: true, ..deletion() };
    node.run_job::<DeleteSystem>(deletion).await.expect("it is stopped and deleted");
    let left: Vec<String> = node.world.lock().volumes.iter().cloned().collect();
    assert_eq!(left, ["default/demo-data"], "it is nobody's by now");
}

#[tokio::test]
async fn a_boot_disk_is_new_until_the_system_starts_from_it() {
    let node = Node::start().await;
    let uid = node.create().await;
    assert!(node.wait_for_spec(uid).await.has_new_boot_disk);
    node.act::<StartSystem>().await.expect("it starts");
    node.act::<StopSystem>().await.expect("it stops");
    assert!(!node.wait_for_status(uid, |status| status.exit.is_some()).await.has_new_boot_disk);
    node.change(uid, |spec| spec["disks"]["root"]["volume"] = json!("demo-root-2"));
    assert!(node.wait_for_spec(uid).await.has_new_boot_disk, "it was rebuilt");
}

#[tokio::test]
async fn a_disk_that_has_not_grown_is_reported_with_its_real_size_and_fails_no_change() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    let ungrown = json!([{"name": "root", "size_bytes": 32 << 20, "reason": "resize2fs: Permission denied"}]);
    let ungrown = serde_json::from_value(ungrown).expect("a list of disks");
    node.world.lock().machines[&uid.simple()].send_modify(|status| status.ungrown_disks = ungrown);
    let status = node.wait_for_status(uid, |status| !status.ungrown_disks.is_empty()).await;
    assert!(status.reason.starts_with("disk root still has 32MiB"), "{}", status.reason);
    assert_eq!((status.problem.as_str(), status.ungrown_disks.len()), ("", 1));
}

#[tokio::test]
async fn a_failed_growth_fails_only_changes_of_the_disks() {
    for is_running in [false, true] {
        let node = Node::start().await;
        let uid = node.create().await;
        if is_running {
            node.act::<StartSystem>().await.expect("it starts");
        }
        for label in ["ExpandVolume", "Apply block_resize"] {
            node.world.fail(label, Failure::precondition("it cannot grow"));
        }
        for size in [128 << 20, 256 << 20] {
            node.change(uid, |spec| spec["disks"]["root"]["size_bytes"] = json!(size));
            let status = node.wait_for_spec_and(uid, |status| !status.problem.is_empty()).await;
            assert!(status.problem.contains("it cannot grow"), "{status:?}");

            node.change(uid, |spec| spec["start_order"] = json!(size >> 22));
            let status = node.wait_for_spec(uid).await;
            assert!(status.problem.is_empty() && status.reason.contains("it cannot grow"), "{status:?}");
            assert!(is_running || status.problem_field.as_deref() == Some("disks"), "{status:?}");
        }
    }
}

#[tokio::test]
async fn a_failed_hot_plug_of_an_interface_fails_only_changes_of_the_interfaces() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.fail("Apply device_add", Failure::precondition("it has no room"));
    for (order, mac) in [(1, "52:54:00:00:00:02"), (2, "52:54:00:00:00:03")] {
        node.change(uid, |spec| spec["nics"]["lan"] = json!({"slot": 2, "network": "default", "mac": mac}));
        let status = node.wait_for_spec_and(uid, |status| !status.problem.is_empty()).await;
        assert!(status.problem.contains("it has no room"), "{status:?}");

        node.change(uid, |spec| spec["start_order"] = json!(order));
        let status = node.wait_for_spec(uid).await;
        assert!(status.problem.is_empty() && status.reason.contains("it has no room"), "{status:?}");
    }
}

#[tokio::test]
async fn a_paused_machine_needs_no_restart_for_a_new_disk() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.begin::<PauseSystem>().await.expect("it runs");
    node.wait_for_state(uid, SystemState::Paused).await;
    node.change(uid, |spec| {
        spec["disks"]["data"] = json!({"slot": 2, "pool": "default", "volume": "demo-data", "size_bytes": 1 << 20});
        spec["cpus"] = json!(2);
    });
    assert_eq!(node.wait_for_spec(uid).await.pending, ["cpus"]);

    node.begin::<ResumeSystem>().await.expect("it is paused");
    node.wait("the disk to be plugged in", |node| node.world.was_called("Apply device_add")).await;
    node.wait_for_status(uid, |status| status.state == SystemState::Running && status.pending == ["cpus"]).await;
}

#[tokio::test]
async fn a_reset_applies_changes_that_need_a_restart() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.change(uid, |spec| spec["memory_bytes"] = json!(512 << 20));
    let status = node.wait_for_spec(uid).await;
    assert_eq!((status.pending, status.memory_now_bytes), (vec!["memory".to_owned()], Some(ByteSize::mib(256))));
    node.world.reset_guest(&uid.simple());
    let status = node.wait_for_status(uid, |status| {
        status.exit == Some(ExitReason::GuestReset) && status.state == SystemState::Running
    });
    let status = status.await;
    assert_eq!((status.pending, status.memory_now_bytes), (Vec::new(), None));
    let spawned = node.world.lock().spawned.clone();
    let qemu = spawned.iter().rfind(|request| request.template == "qemu").expect("QEMU was spawned again");
    assert!(qemu.arguments.iter().any(|argument| argument == "size=512M"), "{:?}", qemu.arguments);
    assert!(qemu.devices.is_empty(), "without KVM it opens no device");
}

#[tokio::test]
async fn a_renamed_system_keeps_its_id_and_data() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.cluster.rename(Kind::System, "demo", "web");
    let status = node.wait_for_spec(uid).await;
    assert_eq!((status.state, status.pending), (SystemState::Running, Vec::new()));
    let request = SystemRequest { name: uid.to_string().parse().expect("an ID is a valid name") };
    node.call::<PauseSystem>(request).await.expect("it is found");
    let status = node.wait_for_status(uid, |status| status.state == SystemState::Paused).await;
    assert_eq!(status.reason, "");
}

#[tokio::test]
async fn a_partially_reverted_system_does_not_start() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.change(uid, |spec| {
        spec["disks"]["data"] = json!({"slot": 2, "pool": "default", "volume": "demo-data", "size_bytes": 1 << 20});
    });
    node.wait_for_spec(uid).await;
    node.add_snapshot(uid, "then", &["demo-root", "demo-data"], None);
    let revert = || {
        let snapshot = "then".parse().expect("a name");
        node.call::<RevertSystem>(RevertSystemRequest {
            name: name(),
            snapshot,
            disk: None,
            no_memory: true,
            restart: false,
        })
    };
    node.world.fail("FreezeVolume default/demo-root", Failure::precondition("it is in use"));
    revert().await.expect_err("one does not go back, and the other is as before");
    node.act::<StartSystem>().await.expect("its disks are of one moment");
    node.act::<StopSystem>().await.expect("it stops");
    let lost = Failure::unavailable("nobody has heard the answer").changed(Change::Unknown);
    node.world.fail("FreezeVolume default/demo-root", lost);
    revert().await.expect_err("it may have gone back");
    let refused = node.act::<StartSystem>().await.expect_err("its disks may be of two moments");
    assert!(refused.message.ends_with("acpctl snapshot restore demo then"), "{refused}");
    node.world.mend();
    revert().await.expect("both are back");
    node.act::<StartSystem>().await.expect("it starts");
}

#[tokio::test]
async fn a_snapshot_fails_at_once_when_its_guest_ends() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.end_monitor(&uid.simple());
    let snapshot = "then".parse().expect("a name");
    let taken = node.call::<TakeSnapshot>(TakeSnapshotRequest { name: name(), snapshot, keep_ms: None, memory: false });
    let end = async {
        node.wait("its disk is frozen", |node| node.world.was_called("FreezeVolume default/demo-root")).await;
        node.world.end_qemu(&uid.simple(), None, Some(9), false);
    };
    let (taken, ()) = tokio::join!(taken, end);
    let failure = taken.expect_err("nobody could switch to the new layer");
    assert!(failure.message.contains("ended meanwhile"), "{failure}");
    // No process uses the disks any more, so the system restarts automatically.
    node.wait("it is started again", |node| node.world.count("SpawnUnit qemu") == 2).await;
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn a_detached_disk_can_be_attached_again_unchanged() {
    let node = Node::start().await;
    let uid = node.create().await;
    let root = node.system(uid).spec["disks"]["root"].clone();
    node.act::<StartSystem>().await.expect("it starts");
    // This is the same as removing the disk while the system is off, just before it starts.
    node.change(uid, |spec| drop(spec["disks"].as_object_mut().expect("disks").remove("root")));
    let status = node.wait_for_spec(uid).await;
    assert_eq!(status.pending, ["disk root"], "its guest keeps what it runs from until it ends");
    assert!(!node.world.was_called("Apply device_del"));
    node.act::<StopSystem>().await.expect("it stops");
    node.change(uid, |spec| spec["disks"]["root"] = root);
    let status = node.wait_for_spec(uid).await;
    assert_eq!(status.problem, "");
    node.act::<StartSystem>().await.expect("it starts from the disk that it had");
    node.act::<StopSystem>().await.expect("it stops");
    assert_eq!(node.world.count("CreateVolume"), 1, "nothing was made anew");
    node.run_job::<DeleteSystem>(deletion()).await.expect("it is deleted");
    assert!(node.world.lock().volumes.is_empty(), "it goes with its system again");
}

#[tokio::test]
async fn a_revert_of_a_running_system_restores_the_disks_of_the_snapshot() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.change(uid, |spec| {
        spec["disks"]["new"] = json!({"slot": 2, "pool": "default", "volume": "demo-new", "size_bytes": 1 << 20});
    });
    node.wait_for_spec(uid).await;
    node.add_snapshot(uid, "then", &["demo-root", "demo-old"], None);
    node.act::<StartSystem>().await.expect("it starts");
    let revert = |restart| node.call::<RevertSystem>(back_to_then(restart));
    let refused = revert(false).await.expect_err("it runs");
    assert!(refused.message.contains("--restart"), "{refused}");
    let reverted = revert(true).await.expect("it is stopped for that");
    assert!(reverted.job.is_some(), "it starts again");
    assert!(reverted.notes[0].starts_with("default/demo-new is not part of snapshot then"), "{:?}", reverted.notes);
    assert!(reverted.notes[1].starts_with("default/demo-old is part of snapshot then"), "{:?}", reverted.notes);
    let calls = node.world.lock().calls.clone();
    let frozen: Vec<&String> = calls.iter().filter(|call| call.starts_with("FreezeVolume")).collect();
    assert_eq!(frozen, ["FreezeVolume default/demo-new", "FreezeVolume default/demo-root to then"]);
    node.wait_for_status(uid, |status| status.state == SystemState::Running).await;
}

#[tokio::test]
async fn a_system_restarts_after_a_revert_that_a_crash_interrupted() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.add_snapshot(uid, "then", &["demo-root"], None);
    node.act::<StartSystem>().await.expect("it starts");
    node.world.hold("FreezeVolume");
    tokio::select! {
        reverted = node.call::<RevertSystem>(back_to_then(true)) => panic!("its disks are being changed: {reverted:?}"),
        () = node.wait("its disk is being changed", |node| node.world.was_called("FreezeVolume")) => {}
    }
    assert_eq!(node.read_record(uid)["power"], "off");
    node.die().await;
    node.world.release();
    node.revive().await;
    node.wait_for_state(uid, SystemState::Running).await;
    node.act::<StopSystem>().await.expect("it stops");
    node.die().await;
    node.revive().await;
    node.wait_for_state(uid, SystemState::Stopped).await;
}

fn back_to_then(restart: bool) -> RevertSystemRequest {
    RevertSystemRequest {
        name: name(),
        snapshot: "then".parse().expect("a name"),
        disk: None,
        no_memory: true,
        restart,
    }
}

#[tokio::test]
async fn changes_are_applied_even_if_the_monitor_restarts() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    let lost = || Failure::unavailable("the monitor has ended").changed(Change::Unknown);
    node.world.fail_once("Apply device_add", lost());
    node.change(uid, |spec| {
        spec["nics"]["lan"] = json!({"slot": 2, "network": "default", "mac": "52:54:00:00:00:02"});
    });
    let status = node.wait_for_spec(uid).await;
    assert!(status.pending.is_empty(), "{status:?}");
    // The file of the disc is there already, and the drive is empty.
    node.world.fail_once("Apply blockdev-insert-medium", lost());
    node.change(uid, |spec| spec["vm"]["cd"] = json!(["disc"]));
    let status = node.wait_for_spec(uid).await;
    assert!(status.pending.is_empty(), "{status:?}");
    assert_eq!(node.world.count("Apply blockdev-insert-medium"), 2);
}

#[tokio::test]
async fn the_plan_of_a_second_revert_names_the_snapshot_that_keeps_the_state() {
    let node = Node::start().await;
    let uid = node.create().await;
    for snapshot in ["then", "before-revert"] {
        node.add_snapshot(uid, snapshot, &["demo-root"], None);
    }
    let plan = node.client.service("hypervisor").plan::<RevertSystem>(back_to_then(false)).await.expect("a plan");
    assert!(plan.effects[0].ends_with("as the snapshot before-revert-2"), "{plan:?}");
}
