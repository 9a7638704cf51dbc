//! Tests of the complete daemon, with fakes in place of the other services.

mod changes;
mod fakes;
mod leases;
mod matrix;
mod merging;
mod moving;
mod node;
mod orphans;
mod paused;
mod power;
mod power_cuts;
mod qemu;
mod reading;
mod records;
mod reverts;
mod stopped;

use std::time::Duration;

use acp_base::{ByteSize, Code, Failure};
use acp_wire_api::hypervisor::{
    DeleteSystem, GetNode, PauseSystem, ResetSystem, ResumeSystem, ShutdownSystem, ShutdownSystemRequest, StartSystem,
    StopSystem,
};
use acp_wire_model::{
    Kind,
    job::JobState,
    object::Facet,
    system::{ExitReason, PowerIntent, SystemState},
};

use node::{Node, deletion, name};
use serde_json::json;

/// Time limit for every operation in these tests. It is generous: only a defect reaches it.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_system_is_created_started_stopped_and_deleted() {
    let node = Node::start().await;
    let uid = node.create().await;
    let instance = uid.simple();
    node.wait_for_accelerator().await;
    node.act::<StartSystem>().await.expect("it starts");
    let status = node.wait_for_state(uid, SystemState::Running).await;
    assert_eq!((status.intent, status.pid, status.accelerator.as_deref()), (PowerIntent::On, Some(4711), Some("tcg")));

    let spawned = node.world.lock().spawned.clone();
    let qemu = spawned.iter().find(|request| request.template == "qemu").expect("QEMU was spawned");
    assert_eq!(qemu.fds, ["disk1.0", "disk1.1", "tap1", "seed.0"]);
    assert_eq!(qemu.limits.memory_bytes, Some(ByteSize::mib(256 + 1024 + 2 * 16 * 129).0));
    assert!(qemu.arguments.windows(2).any(|pair| pair == ["-name", "demo"]), "{:?}", qemu.arguments);
    assert!(node.begin::<StartSystem>().await.expect("no error").job.is_none(), "it runs already");
    node.begin::<ResetSystem>().await.expect("a running system can be reset");
    node.wait("it is measured", |node| node.has_report(uid, Facet::Stats)).await;

    let refused = node.call::<DeleteSystem>(deletion()).await.expect_err("it runs");
    assert_eq!(refused.code, Code::FailedPrecondition);
    assert!(refused.message.contains("acpctl system stop demo"), "{refused}");

    node.act::<StopSystem>().await.expect("it stops");
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!((status.intent, status.exit), (PowerIntent::Off, Some(ExitReason::Stopped)));
    node.wait("its measurement is taken back", |node| !node.has_report(uid, Facet::Stats)).await;
    assert!(node.world.was_called("Quit") && node.world.framework().units().is_empty());
    assert!(node.begin::<ResetSystem>().await.is_err());

    node.run_job::<DeleteSystem>(deletion()).await.expect("it is deleted");
    assert!(node.world.lock().volumes.is_empty(), "its disk is gone");
    assert!(node.world.was_called(&format!("EraseUnit qemu@{instance}")), "and what it has said");
    assert!(node.world.cluster.names(Kind::System).is_empty(), "its declaration is gone");
    node.wait("its slot is taken back", |node| !node.has_report(uid, Facet::Status)).await;
    let gone = node.begin::<StartSystem>().await.expect_err("it is gone");
    assert_eq!(gone.code, Code::NotFound);
    assert!(!node.has_record(&instance));
}

#[tokio::test]
async fn a_failed_step_undoes_the_previous_ones_and_is_reported() {
    let steps = [
        ("OpenVolume", "its disks cannot be opened: ordered"),
        ("OpenTap", "its network interfaces cannot be opened: ordered"),
        ("SpawnUnit qemu", "its process cannot be started: ordered"),
        ("SpawnUnit vmm", "its machine monitor cannot be started: ordered"),
        ("Resume", "its processors cannot be started: ordered"),
    ];
    let node = Node::start().await;
    let uid = node.create().await;
    for (label, reason) in steps {
        node.world.fail(label, Failure::precondition("ordered"));
        let failure = node.act::<StartSystem>().await.expect_err(label);
        assert_eq!(failure.message, reason, "{label}");
        let status = node.wait_for_status(uid, |status| status.reason == reason && status.job.is_none()).await;
        assert_eq!(status.state, SystemState::Stopped, "{label}");
        assert_eq!((status.intent, status.exit), (PowerIntent::Off, Some(ExitReason::StartFailed)), "{label}");
        assert!(node.world.framework().units().is_empty(), "{label}: units are left");
        node.wait("descriptors are closed", |node| node.world.taps_are_closed()).await;
        node.world.mend();
    }
    node.act::<StartSystem>().await.expect("nothing of it is left behind");
}

#[tokio::test]
async fn failed_disk_creations_are_reported_and_retried() {
    let node = Node::start().await;
    node.world.fail("CreateVolume", Failure::new(Code::ResourceExhausted, "the pool is full"));
    let uid = node.declare(name(), node::spec());
    let status = node.wait_for_status(uid, |status| !status.problem.is_empty()).await;
    assert_eq!((status.state, status.reason.as_str()), (SystemState::Creating, "disk root: the pool is full"));
    let failure = node.act::<StartSystem>().await.expect_err("it has no disk");
    assert_eq!(failure.message, "its disks cannot be opened: disk root: the pool is full");
    node.world.mend();
    node.act::<StartSystem>().await.expect("there is room now");
    let status = node.wait_for_state(uid, SystemState::Running).await;
    assert_eq!((status.problem.as_str(), status.observed), ("", node.system(uid).version));
}

#[tokio::test]
async fn a_foreign_volume_is_neither_used_nor_deleted() {
    let node = Node::start().await;
    node.world.change(|state| state.volumes.insert("default/demo-root".to_owned()));
    let uid = node.declare(name(), node::spec());
    let status = node.wait_for_spec(uid).await;
    assert!(status.problem.starts_with("disk root: volume default/demo-root exists already"), "{}", status.problem);
    node.run_job::<DeleteSystem>(deletion()).await.expect("it is deleted");
    assert!(node.world.lock().volumes.contains("default/demo-root"), "it was there before");
}

#[tokio::test]
async fn a_shutdown_that_would_take_too_long_is_refused() {
    let node = Node::start().await;
    node.create().await;
    let shutdown = ShutdownSystemRequest { name: name(), within_ms: Some(90_000_000), force: false };
    let failure = node.call::<ShutdownSystem>(shutdown).await.expect_err("too long");
    assert_eq!(failure.message, "within_ms: 90000000 is above the limit of 86460000");
}

#[tokio::test]
async fn a_paused_guest_stays_paused_until_it_is_resumed() {
    let node = Node::start().await;
    let uid = node.create().await;
    let refused = node.begin::<PauseSystem>().await.expect_err("it does not run");
    assert!(refused.message.contains("acpctl system start demo"), "{refused}");
    node.act::<StartSystem>().await.expect("it starts");
    node.begin::<PauseSystem>().await.expect("it runs");
    node.wait_for_state(uid, SystemState::Paused).await;
    node.begin::<ResumeSystem>().await.expect("it is paused");
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn a_start_without_enough_memory_is_rejected() {
    let node = Node::start().await;
    let mut spec = node::spec();
    spec["memory_bytes"] = json!(4_u64 << 40);
    let uid = node.declare(name(), spec);
    node.wait_for_state(uid, SystemState::Stopped).await;
    node.wait_for_accelerator().await;
    let failure = node.begin::<StartSystem>().await.expect_err("nobody has 4 TiB");
    assert_eq!(failure.code, Code::ResourceExhausted);
    assert!(failure.message.starts_with("system demo: it needs 4"), "{failure}");
    let total = rustix::system::sysinfo().totalram;
    let reserve = acp_core_system::limits::host_reserve(ByteSize(total));
    assert!(failure.message.contains(&format!("{reserve} reserved for the host")), "{failure}");
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!(status.intent, PowerIntent::Off);
    assert_eq!(node.world.count("OpenVolume"), 1, "to see that there was none");
}

#[tokio::test]
async fn a_start_waits_for_the_creation_of_disks() {
    let node = Node::start().await;
    node.world.hold("CreateVolume");
    let uid = node.declare(name(), node::spec());
    node.wait_for_status(uid, |status| status.state == SystemState::Creating).await;
    let start = node.act::<StartSystem>();
    let release = async {
        node.wait("the disk is being made", |node| node.world.was_called("CreateVolume")).await;
        node.world.release();
    };
    let (started, ()) = tokio::join!(start, release);
    started.expect("it starts after its disk was made");
    node.wait_for_state(uid, SystemState::Running).await;
}

#[tokio::test]
async fn an_interrupted_start_is_completed() {
    for held in ["OpenTap", "SpawnUnit qemu", "SpawnUnit vmm", "Resume"] {
        let mut node = Node::start().await;
        let uid = node.create().await;
        node.world.hold(held);
        let job = node.begin::<StartSystem>().await.expect("it begins").job.expect("a job");
        node.wait("the step is under way", |node| node.world.was_called(held)).await;
        node.die().await;
        node.world.release();
        node.revive().await;
        node.wait_for_job(job).await.unwrap_or_else(|failure| panic!("interrupted in {held}: {failure}"));
        node.wait_for_state(uid, SystemState::Running).await;
        assert_eq!(node.world.framework().units().len(), 2, "one QEMU and one monitor");
    }
}

#[tokio::test]
async fn an_interrupted_creation_is_resumed() {
    let mut node = Node::start().await;
    node.world.hold("CreateVolume");
    let uid = node.declare(name(), node::spec());
    node.wait("the disk is being made", |node| node.world.was_called("CreateVolume")).await;
    node.die().await;
    node.world.release();
    node.revive().await;
    node.wait_for_state(uid, SystemState::Stopped).await;
    node.run_job::<DeleteSystem>(deletion()).await.expect("it is deleted");
    assert!(node.world.lock().volumes.is_empty(), "what was begun is known to be its own");
}

#[tokio::test]
async fn a_stop_cancels_a_start() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.world.hold("OpenVolume");
    let start = node.begin::<StartSystem>().await.expect("it begins").job.expect("a job");
    node.wait("its tap is open", |node| node.world.was_called("OpenTap")).await;
    let second = node.begin::<StartSystem>().await.expect_err("a job is at work");
    assert_eq!(second.code, Code::Conflict);
    node.act::<StopSystem>().await.expect("it stops");
    let failure = node.wait_for_job(start).await.expect_err("cancelled");
    assert_eq!(failure.code, Code::Cancelled);
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert_eq!(status.intent, PowerIntent::Off);
    node.world.release();
    node.wait("descriptors are closed", |node| node.world.taps_are_closed()).await;
    assert!(!node.world.was_called("SpawnUnit"));
}

#[tokio::test]
async fn cancelling_the_job_of_a_start_undoes_it() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.world.hold("SpawnUnit qemu");
    let start = node.begin::<StartSystem>().await.expect("it begins").job.expect("a job");
    node.wait("its monitor runs", |node| node.world.was_called("SpawnUnit qemu")).await;
    node.cancel(start).await;
    node.world.release();
    assert_eq!(node.wait_for_job(start).await.expect_err("cancelled").code, Code::Cancelled);
    assert_eq!(node.job(start).await.state, JobState::Cancelled);
    node.wait_for_state(uid, SystemState::Stopped).await;
    assert!(node.world.framework().units().is_empty());
}

#[tokio::test]
async fn an_interrupted_deletion_is_completed() {
    let mut node = Node::start().await;
    node.create().await;
    node.world.hold("DeleteVolume");
    let job = node.call::<DeleteSystem>(deletion()).await.expect("it begins").job.expect("a job");
    node.wait("its disk is being deleted", |node| node.world.was_called("DeleteVolume")).await;
    node.die().await;
    node.world.release();
    node.revive().await;
    node.wait_for_job(job).await.expect("it goes on");
    assert!(node.world.lock().volumes.is_empty() && node.world.cluster.names(Kind::System).is_empty());
}

#[tokio::test]
async fn a_deletion_waits_for_an_unavailable_service() {
    let node = Node::start().await;
    node.create().await;
    node.world.fail("Delete", Failure::unavailable("restarting"));
    let job = node.call::<DeleteSystem>(deletion()).await.expect("it begins").job.expect("a job");
    node.wait("it was tried", |node| node.world.was_called("DeleteVolume")).await;
    node.world.mend();
    node.wait_for_job(job).await.expect("it is tried again");
}

#[tokio::test]
async fn a_system_is_not_deleted_while_its_volume_is_needed() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.world.fail("DeleteVolume", Failure::precondition("volume default/demo-root is the base of default/copy"));
    let failure = node.run_job::<DeleteSystem>(deletion()).await.expect_err("refused");
    assert!(failure.message.contains("is the base of"), "{failure}");
    let status = node.wait_for_state(uid, SystemState::Stopped).await;
    assert!(status.reason.contains("is the base of"));
    node.world.mend();
    node.act::<StartSystem>().await.expect("it is as it was");
}

#[tokio::test]
async fn a_deletion_continues_when_a_busy_disk_is_released() {
    let node = Node::start().await;
    let mut spec = node::spec();
    spec["disks"]["data"] = json!({"slot": 2, "pool": "default", "volume": "demo-data", "size_bytes": 1 << 20});
    let uid = node.declare(name(), spec);
    node.wait_for_spec_and(uid, |status| status.state == SystemState::Stopped).await;
    // As an earlier attempt has left it.
    node.world.change(|state| state.volumes.remove("default/demo-data"));
    node.world.fail("DeleteVolume default/demo-root", Failure::precondition("it is the base of default/copy"));
    let job = node.call::<DeleteSystem>(deletion()).await.expect("it begins").job.expect("a job");
    node.wait("it is tried again", |node| node.world.count("DeleteVolume default/demo-root") > 1).await;
    node.world.mend();
    node.wait_for_job(job).await.expect("it goes on");
    assert!(node.world.lock().volumes.is_empty());
}

#[tokio::test]
async fn a_running_guest_is_adopted_without_interruption() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    let before = node.world.lock().calls.len();
    node.die().await;
    node.revive().await;
    node.wait_for_state(uid, SystemState::Running).await;
    // Until the monitor has reported its state, a start waits for that. After that, it has nothing to do.
    if let Some(job) = node.begin::<StartSystem>().await.expect("no error").job {
        node.wait_for_job(job).await.expect("it runs");
    }
    assert!(node.begin::<StartSystem>().await.expect("no error").job.is_none());
    let touched = ["Quit", "RemoveUnit", "SpawnUnit", "Resume", "Powerdown"];
    let calls = node.world.lock().calls[before..].to_vec();
    assert!(!calls.iter().any(|call| touched.iter().any(|touch| call.starts_with(touch))), "{calls:?}");
}

#[tokio::test]
async fn a_guest_that_powered_off_while_unobserved_stays_off() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    for is_away in [false, true] {
        node.act::<StartSystem>().await.expect("it starts");
        if is_away {
            node.die().await;
        }
        node.world.end_qemu(&uid.simple(), Some(0), None, true);
        if is_away {
            node.revive().await;
        }
        let status = node.wait_for_state(uid, SystemState::Stopped).await;
        assert_eq!((status.intent, status.exit), (PowerIntent::Off, Some(ExitReason::GuestPoweroff)));
        node.wait("its units are removed", |node| node.world.framework().units().is_empty()).await;
    }
}

#[tokio::test]
async fn a_killed_guest_is_restarted() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.world.end_qemu(&uid.simple(), None, Some(9), false);
    node.wait("QEMU is spawned again", |node| node.world.count("SpawnUnit qemu") == 2).await;
    let status = node.wait_for_state(uid, SystemState::Running).await;
    assert_eq!((status.intent, status.exit), (PowerIntent::On, Some(ExitReason::Killed)));
}

#[tokio::test]
async fn a_guest_that_ignores_the_power_button_keeps_running_or_is_stopped() {
    let node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    let shutdown = |force| ShutdownSystemRequest { name: name(), within_ms: Some(50), force };
    let failure = node.run_job::<ShutdownSystem>(shutdown(false)).await.expect_err("it does not listen");
    assert_eq!(failure.code, Code::DeadlineExceeded);
    let status = node.wait_for_state(uid, SystemState::Running).await;
    assert_eq!(status.intent, PowerIntent::On);
    assert!(node.world.was_called("Powerdown"));
    node.run_job::<ShutdownSystem>(shutdown(true)).await.expect("it is stopped");
    assert_eq!(node.wait_for_state(uid, SystemState::Stopped).await.exit, Some(ExitReason::Stopped));
}

#[tokio::test]
async fn a_shutdown_during_adoption_waits_for_the_monitor() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.act::<StartSystem>().await.expect("it starts");
    node.die().await;
    node.revive().await;
    let shutdown = ShutdownSystemRequest { name: name(), within_ms: Some(50), force: true };
    node.run_job::<ShutdownSystem>(shutdown).await.expect("it is not refused");
    assert!(node.world.was_called("Powerdown"));
    assert_eq!(node.wait_for_state(uid, SystemState::Stopped).await.exit, Some(ExitReason::Stopped));
}

#[tokio::test]
async fn an_existing_system_starts_while_the_cluster_database_is_away() {
    let mut node = Node::start().await;
    let uid = node.create().await;
    node.die().await;
    node.world.cluster.stop().await;
    node.revive().await;
    node.act::<StartSystem>().await.expect("its spec is known here");
    assert!(node.world.framework().units().contains_key(&format!("qemu@{}", uid.simple())));
    node.act::<StopSystem>().await.expect("it stops as well");
    assert!(!node.world.was_called("RenewSession"), "a pinned system asks nobody");
}

#[tokio::test]
async fn the_node_reports_its_capabilities() {
    let node = Node::start().await;
    node.wait_for_accelerator().await;
    let reply = node.call::<GetNode>(acp_wire_api::Empty {}).await.expect("an answer");
    assert_eq!(reply.status.accelerator, "tcg");
    assert!(reply.status.cpus > 0 && reply.stats.memory_available_bytes > 0, "{reply:?}");
    node.wait("it is published", |node| node.has_report(fakes::HERE, Facet::Status)).await;
}
