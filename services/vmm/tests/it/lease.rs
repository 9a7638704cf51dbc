//! Tests of the lease timer, with a scripted QEMU and a real one.

use std::{os::unix::process::ExitStatusExt, path::Path};

use acp_base::{Code, Failure};
use acp_core_lease::Timing;
use acp_io_daemon::boot_now;
use acp_io_supervised_process::{procfs, record::StartRecord};
use acp_wire_api::{
    Empty,
    vmm::{ExtendLease, ExtendLeaseRequest, MachineState, MachineStatus, Resume},
};
use tokio::time::timeout;

use crate::{
    fake::{Monitor, Qemu},
    real,
    vmm::{INSTANCE, LIMIT, TestVmm},
};

fn now_ms() -> u64 {
    boot_now().as_nanos() / 1_000_000
}

/// Extends the lease. The times are in milliseconds from now.
async fn extend(vmm: &TestVmm, term: u64, pause_ms: u64, kill_ms: u64) -> Result<MachineStatus, Failure> {
    let now = now_ms();
    let request = ExtendLeaseRequest { term, pause_at_ms: now + pause_ms, kill_at_ms: now + kill_ms };
    vmm.service().call::<ExtendLease>(request).await
}

/// Time that is never reached in a successful test, in milliseconds.
const LONG: u64 = 60_000;

async fn stopped(monitor: &mut Monitor) {
    monitor.answer("stop", "{}").await;
    monitor.say("{\"event\": \"STOP\"}").await;
    monitor.stands_after_stops().await;
}

#[tokio::test]
async fn machine_is_paused_on_lease_expiry_and_resumed_on_renewal() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    machine.until_state(MachineState::Running).await;

    let before = now_ms();
    extend(&vmm, 3, 50, LONG).await.expect("the first");
    stopped(&mut monitor).await;
    assert!(before + 50 <= now_ms(), "not before its time");
    let paused = machine.until("why it is paused", |status| !status.reason.is_empty()).await;
    assert!(paused.reason.contains("lease was not renewed"), "{paused:?}");
    machine.until_state(MachineState::Paused).await;
    let refused = vmm.service().call::<Resume>(Empty {}).await.expect_err("it has no lease");
    assert_eq!(refused.code, Code::FailedPrecondition, "{refused}");

    let older = extend(&vmm, 2, LONG, LONG).await.expect_err("an older term");
    assert_eq!(
        (older.code, older.message.as_str()),
        (Code::Conflict, "term 2 is older than term 3, with which the virtual machine runs")
    );
    extend(&vmm, 4, LONG, LONG).await.expect("a newer one");
    monitor.stands(false, "paused").await;
    monitor.answer("cont", "{}").await;
    monitor.say("{\"event\": \"RESUME\"}").await;
    monitor.stands(true, "running").await;
    let goes_on = |status: &MachineStatus| status.state == MachineState::Running && status.reason.is_empty();
    machine.until("that it goes on", goes_on).await;
    vmm.stop().await;
}

/// The renewal arrives after QEMU has stopped the processors and before its event.
#[tokio::test]
async fn machine_resumes_if_the_stop_event_arrives_after_the_renewal() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    machine.until_state(MachineState::Running).await;
    extend(&vmm, 1, 0, LONG).await.expect("paused from now on");
    monitor.answer("stop", "{}").await;
    let status = machine.until("why it is paused", |status| !status.reason.is_empty()).await;
    assert_eq!(status.state, MachineState::Running, "nothing else was said");
    let (renewed, ()) = tokio::join!(extend(&vmm, 1, LONG, LONG), monitor.stands_after_stops());
    renewed.expect("a renewal");
    monitor.answer("cont", "{}").await;
    monitor.say("{\"event\": \"STOP\"}").await;
    monitor.stands(true, "running").await;
    let goes_on = |status: &MachineStatus| status.state == MachineState::Running && status.reason.is_empty();
    machine.until("that it goes on", goes_on).await;
    vmm.stop().await;
}

/// Simulates a busy host: QEMU stops the processors, but its answer comes too late.
#[tokio::test]
async fn machine_resumes_on_renewal_after_an_unanswered_stop_command() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    machine.until_state(MachineState::Running).await;
    extend(&vmm, 1, 0, LONG).await.expect("paused from now on");
    monitor.hear("stop").await;
    monitor.say("{\"event\": \"STOP\"}").await;
    monitor.stands(false, "paused").await;
    machine.until("why it is paused", |status| !status.reason.is_empty()).await;
    extend(&vmm, 1, LONG, LONG).await.expect("a renewal");
    monitor.stands(false, "paused").await;
    monitor.answer("cont", "{}").await;
    monitor.say("{\"event\": \"RESUME\"}").await;
    monitor.stands(true, "running").await;
    machine.until("that it goes on", |status| status.state == MachineState::Running).await;
    vmm.stop().await;
}

/// Simulates a busy host: QEMU takes long to tell its state, which the vmm needs before it resumes the machine.
#[tokio::test]
async fn the_lease_is_extended_and_enforced_while_qemu_does_not_answer() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(true, "running").await;
    machine.until_state(MachineState::Running).await;
    extend(&vmm, 1, 0, LONG).await.expect("paused from now on");
    stopped(&mut monitor).await;
    machine.until_state(MachineState::Paused).await;
    extend(&vmm, 1, LONG, LONG).await.expect("a renewal");
    monitor.hear("query-status").await;
    timeout(LIMIT, extend(&vmm, 1, 50, 50)).await.expect("in time").expect("another one");
    machine.until("that it is killed", |status| status.reason.contains("lease has ended")).await;
    vmm.stop().await;
}

#[tokio::test]
async fn externally_paused_machine_stays_paused_on_renewal_and_reports_clock_lag() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(false, "paused").await;
    machine.until_state(MachineState::Paused).await;
    extend(&vmm, 1, 0, LONG).await.expect("the first");
    extend(&vmm, 1, LONG, LONG).await.expect("a renewal");
    // The next command that QEMU receives is the one of the operator.
    let script = async {
        monitor.answer("query-named-block-nodes", "[]").await;
        monitor.answer("cont", "{}").await;
        monitor.stands(true, "running").await;
        monitor.answer("query-chardev", "[]").await;
        monitor.answer("query-name", "{}").await;
    };
    let service = vmm.service();
    let (resumed, ()) = tokio::join!(service.call::<Resume>(Empty {}), script);
    let resumed = resumed.expect("resumed");
    assert_eq!(resumed.state, MachineState::Running);
    assert!(resumed.reason.starts_with("its clock is behind"), "nothing in it can set the clock: {resumed:?}");
    vmm.stop().await;
}

#[tokio::test]
async fn machine_that_resumes_without_a_lease_is_paused() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(false, "paused").await;
    machine.until_state(MachineState::Paused).await;
    extend(&vmm, 1, 0, LONG).await.expect("paused from now on");
    monitor.say("{\"event\": \"RESUME\"}").await;
    monitor.stands(true, "running").await;
    stopped(&mut monitor).await;
    vmm.stop().await;
}

#[tokio::test]
async fn qemu_with_an_unknown_pid_is_sent_quit_on_lease_expiry() {
    let folder = tempfile::tempdir().expect("a folder");
    let qemu = Qemu::new(folder.path());
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    let mut monitor = qemu.accept_qmp().await;
    monitor.stands(false, "prelaunch").await;
    machine.until_state(MachineState::Prelaunch).await;
    extend(&vmm, 1, 0, 0).await.expect("taken");
    monitor.answer("quit", "{}").await;
    drop((monitor, qemu));
    let gone = machine.until_state(MachineState::Gone).await;
    assert!(gone.reason.contains("its lease has ended"), "{gone:?}");
    vmm.stop().await;
}

#[tokio::test]
async fn invalid_deadlines_are_rejected() {
    let folder = tempfile::tempdir().expect("a folder");
    let vmm = TestVmm::start(folder.path());
    let refused = extend(&vmm, 1, 2, 1).await.expect_err("the pause after the kill");
    assert_eq!(refused.code, Code::InvalidArgument);
    let session_ms = u64::try_from(Timing::RESTING.ttl().as_millis()).expect("it is some weeks");
    let refused = extend(&vmm, 1, 0, session_ms + LONG).await.expect_err("further than any session");
    assert_eq!(refused.code, Code::InvalidArgument);
    vmm.stop().await;
}

/// Records a process as its shim does.
fn record(folder: &Path, pid: u32) {
    let unit = folder.join("units").join(format!("qemu@{INSTANCE}"));
    std::fs::create_dir_all(&unit).expect("a folder");
    let start = procfs::start_time(pid).expect("it runs");
    let boot = procfs::boot_id().expect("a boot");
    StartRecord { pid, start, shim_pid: pid, shim_start: start, boot }.write(&unit).expect("written");
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn real_qemu_is_paused_resumed_and_killed_across_vmm_restarts() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut qemu = real::start(folder.path());
    record(folder.path(), qemu.id().expect("it runs"));
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    machine.until_state(MachineState::Prelaunch).await;
    extend(&vmm, 1, LONG, LONG).await.expect("the first");
    vmm.service().call::<Resume>(Empty {}).await.expect("resumed");
    extend(&vmm, 1, 0, LONG).await.expect("its time is over");
    machine.until_state(MachineState::Paused).await;
    extend(&vmm, 1, LONG, LONG).await.expect("renewed");
    machine.until_state(MachineState::Running).await;
    extend(&vmm, 1, 0, LONG).await.expect("its time is over");
    machine.until_state(MachineState::Paused).await;
    vmm.stop().await;

    // The restarted vmm knows that the timer has paused the machine.
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    machine.until_state(MachineState::Paused).await;
    extend(&vmm, 1, LONG, LONG).await.expect("renewed");
    machine.until_state(MachineState::Running).await;
    let kill_at = now_ms() + 300;
    extend(&vmm, 1, 200, 300).await.expect("its time is nearly over");
    vmm.stop().await;

    let vmm = TestVmm::start(folder.path());
    let ended = timeout(LIMIT, qemu.wait()).await.expect("it is killed").expect("it ends");
    assert!(now_ms() >= kill_at, "not before its time");
    assert_eq!(ended.signal(), Some(9), "{ended:?}");
    vmm.watch().await.until_state(MachineState::Gone).await;
    vmm.stop().await;
}

#[tokio::test]
#[ignore = "needs QEMU; run `cargo xtask test`"]
async fn the_lease_of_an_earlier_qemu_does_not_count_for_the_next() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut first = real::start(folder.path());
    record(folder.path(), first.id().expect("it runs"));
    let vmm = TestVmm::start(folder.path());
    vmm.watch().await.until_state(MachineState::Prelaunch).await;
    extend(&vmm, 7, 0, 1).await.expect("its time is over");
    timeout(LIMIT, first.wait()).await.expect("it is killed").expect("it ends");
    vmm.stop().await;
    for name in ["qmp.sock", "console.sock"] {
        std::fs::remove_file(folder.path().join("vmm").join(INSTANCE).join(name)).expect("bound anew");
    }

    let second = real::start(folder.path());
    record(folder.path(), second.id().expect("it runs"));
    let vmm = TestVmm::start(folder.path());
    let mut machine = vmm.watch().await;
    machine.until_state(MachineState::Prelaunch).await;
    extend(&vmm, 1, LONG, LONG).await.expect("no term is known of it");
    vmm.service().call::<Resume>(Empty {}).await.expect("resumed");
    machine.until_state(MachineState::Running).await;
    vmm.stop().await;
}
