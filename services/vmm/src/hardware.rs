//! Devices, block nodes and files of a running machine: lists and changes them.
//!
//! The crate `acp-core-system` decides which changes are needed and by which steps.
//!
//! **Invariant**: nothing is remembered between calls, so this process may die between any two steps.

use std::{os::fd::OwnedFd, time::Duration, vec};

use acp_base::{Change, Code, Failure};
use acp_io_failpoint::point;
use acp_io_qmp::ExecuteError;
use acp_io_rpc::Backoff;
use acp_wire_api::{
    Empty,
    vmm::{
        ApplyRequest, BlockJob, BlockNode, Command, Device, DirtyRate, GivenFile, Hardware, PLACEHOLDER, PROBE_SLOT,
        Progress, Step,
    },
};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::{info, warn};

use crate::service::{ExecuteOrGone, Machine};

/// Maximum number of steps in one call, as documented in the interface.
const STEPS_MAX: usize = 256;

/// Time limit for the guest to release a device. A running guest needs a fraction of a second.
const LET_GO_MAX: Duration = Duration::from_secs(15);

/// Interval at which the release is requested again. A guest that is still booting ignores the request, and QEMU
/// rejects a second request within 5 s.
const ASK_AGAIN: Duration = Duration::from_millis(5_200);

/// Command that removes a node of the block layer, and the time that such a node may stay in use after the guest has
/// released its device.
const REMOVE_NODE: &str = "blockdev-del";
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// Interval of polling.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Number of pages that are compared for each GiB of a guest's memory.
const SAMPLES_PER_GIB: u32 = 4096;

/// QOM path of the devices that have an ID.
const DEVICES: &str = "/machine/peripheral";

pub(crate) async fn inspect(machine: Machine) -> Result<Hardware, Failure> {
    let nodes = machine.run("query-named-block-nodes", json!({ "flat": true }), None).await?;
    let node = |node: &Value| BlockNode {
        name: text(&node["node-name"]),
        size_bytes: node["image"]["virtual-size"].as_u64().unwrap_or_default(),
    };
    let sets = machine.run("query-fdsets", Value::Null, None).await?;
    let files = |set: &Value| {
        let number = |value: &Value| value.as_u64().and_then(|number| u32::try_from(number).ok()).unwrap_or_default();
        let set_id = number(&set["fdset-id"]);
        let file = move |fd: &Value| GivenFile { set: set_id, fd: number(&fd["fd"]), name: text(&fd["opaque"]) };
        list(&set["fds"]).iter().map(file).collect::<Vec<_>>()
    };
    let version = machine.run("query-version", Value::Null, None).await?;
    let number = |part: &str| version["qemu"][part].as_u64().unwrap_or_default();
    let devices = devices(&machine).await?;
    let has_modules = devices.iter().any(|device| device.driver == "pc-dimm");
    let direct = list(&nodes).iter().filter(|node| node["cache"]["direct"] == true);
    let on_devices = list(&nodes).iter().filter(|node| node["drv"] == "host_device");
    let is_paused = machine.run("query-status", Value::Null, None).await?["running"] == false;
    Ok(Hardware {
        is_paused,
        unwritten_nodes: if is_paused { unwritten_nodes(&machine).await? } else { Vec::new() },
        has_io_thread: !list(&machine.run("query-iothreads", Value::Null, None).await?).is_empty(),
        has_read_probe: has_read_probe(&machine, &devices).await?,
        guest_memory_bytes: if has_modules { guest_memory(&machine).await? } else { None },
        qemu: format!("{}.{}.{}", number("major"), number("minor"), number("micro")),
        devices,
        direct_nodes: direct.map(|node| text(&node["node-name"])).collect(),
        device_nodes: on_devices.map(|node| text(&node["node-name"])).collect(),
        nodes: list(&nodes).iter().map(node).collect(),
        files: list(&sets).iter().flat_map(files).collect(),
    })
}

async fn unwritten_nodes(machine: &Machine) -> Result<Vec<String>, Failure> {
    let nodes = machine.run("query-blockstats", json!({ "query-nodes": true }), None).await?;
    let unwritten = list(&nodes).iter().filter(|node| node["stats"]["wr_highest_offset"] == 0);
    Ok(unwritten.map(|node| text(&node["node-name"])).collect())
}

/// Returns whether a disk is only a placeholder. The monitor of a container does not know the query.
pub(crate) async fn has_placeholder(machine: &Machine) -> Result<bool, Failure> {
    match machine.run("query-named-block-nodes", json!({ "flat": true }), None).await {
        Err(ExecuteOrGone::Execute(ExecuteError::Refused { .. })) => Ok(false),
        nodes => Ok(list(&nodes?).iter().any(|node| text(&node["node-name"]).starts_with(PLACEHOLDER))),
    }
}

async fn has_read_probe(machine: &Machine, devices: &[Device]) -> Result<bool, Failure> {
    let probe = format!("disk{PROBE_SLOT}");
    if !devices.iter().any(|device| device.id == probe) {
        return Ok(false);
    }
    let disks = machine.run("query-blockstats", Value::Null, None).await?;
    let is_probe = |disk: &&Value| text(&disk["node-name"]).starts_with(&probe);
    Ok(list(&disks).iter().filter(is_probe).any(|disk| disk["stats"]["rd_operations"].as_u64() > Some(0)))
}

/// Returns the memory that the guest has last reported to its balloon device.
async fn guest_memory(machine: &Machine) -> Result<Option<u64>, Failure> {
    let asked = json!({ "path": format!("{DEVICES}/balloon0"), "property": "guest-stats" });
    let stats = machine.run("qom-get", asked, None).await?;
    Ok(stats["stats"]["stat-total-memory"].as_u64().filter(|bytes| ![0, u64::MAX].contains(bytes)))
}

/// Returns the progress of block jobs and of the migration.
pub(crate) async fn progress(machine: Machine) -> Result<Progress, Failure> {
    let jobs = machine.run("query-jobs", Value::Null, None).await?;
    let bytes = |value: &Value| value.as_u64().unwrap_or_default();
    let job = |job: &Value| BlockJob {
        id: text(&job["id"]),
        status: text(&job["status"]),
        done_bytes: bytes(&job["current-progress"]),
        total_bytes: bytes(&job["total-progress"]),
        error: text(&job["error"]),
    };
    let migration = machine.run("query-migrate", Value::Null, None).await?;
    Ok(Progress {
        jobs: list(&jobs).iter().map(job).collect(),
        migration: text(&migration["status"]),
        migration_error: text(&migration["error-desc"]),
        memory_left_bytes: bytes(&migration["ram"]["remaining"]),
        memory_bytes: bytes(&migration["ram"]["total"]),
        sent_bytes: bytes(&migration["ram"]["transferred"]),
        pass: bytes(&migration["ram"]["dirty-sync-count"]),
        throttle_percent: bytes(&migration["cpu-throttle-percentage"]),
    })
}

/// Compares samples of the guest's memory after one second. The caller's deadline limits the wait.
pub(crate) async fn dirty_rate(machine: Machine) -> Result<DirtyRate, Failure> {
    machine.run("calc-dirty-rate", json!({ "calc-time": 1, "sample-pages": SAMPLES_PER_GIB }), None).await?;
    let mut pause = Backoff::new(LOOK_EVERY, LOOK_EVERY);
    loop {
        pause.wait().await;
        let measured = machine.run("query-dirty-rate", Value::Null, None).await?;
        if measured["status"] == "measured" {
            return Ok(DirtyRate { changed_bytes: measured["dirty-rate"].as_u64().unwrap_or_default() << 20 });
        }
    }
}

async fn devices(machine: &Machine) -> Result<Vec<Device>, Failure> {
    let mut devices = Vec::new();
    for (id, kind) in present(machine).await? {
        let driver = kind.trim_start_matches("child<").trim_end_matches('>').to_owned();
        let mac = if driver.contains("net") || driver == "e1000e" {
            let asked = json!({ "path": format!("{DEVICES}/{id}"), "property": "mac" });
            Some(text(&machine.run("qom-get", asked, None).await?))
        } else {
            None
        };
        devices.push(Device { id, mac, driver });
    }
    Ok(devices)
}

/// Lists the IDs of the devices with their types, like `child<virtio-net-pci>`.
async fn present(machine: &Machine) -> Result<Vec<(String, String)>, Failure> {
    let found = machine.run("qom-list", json!({ "path": DEVICES }), None).await?;
    let devices = list(&found).iter().map(|found| (text(&found["name"]), text(&found["type"])));
    Ok(devices.filter(|(_id, kind)| kind.starts_with("child<")).collect())
}

pub(crate) async fn apply(machine: Machine, request: ApplyRequest, fds: Vec<OwnedFd>) -> Result<Empty, Failure> {
    let wanted = request.steps.iter().filter(|step| step.takes_fd).count();
    if request.steps.len() > STEPS_MAX || wanted != fds.len() {
        let (steps, came) = (request.steps.len(), fds.len());
        return Err(Failure::invalid(format!(
            "steps: {steps}, of which {wanted} take one of {came} file descriptors; at most {STEPS_MAX} with one each"
        )));
    }
    let (mut fds, mut undo) = (fds.into_iter(), Vec::new());
    for step in request.steps {
        let back = step.undo.clone();
        let done = carry_out(&machine, step, &mut fds).await;
        undo.extend(back.filter(|_command| done.is_ok()));
        if let Err(failure) = done.and_then(|()| Ok(point("vmm.apply.stepped")?)) {
            return Err(undo_all(&machine, undo, failure).await);
        }
    }
    Ok(Empty {})
}

async fn carry_out(machine: &Machine, step: Step, fds: &mut vec::IntoIter<OwnedFd>) -> Result<(), Failure> {
    let Step { command, takes_fd, may_fail, until_gone, until_ended, until_migrated, undo: _ } = step;
    if let Some(device) = until_gone {
        return wait_for_unplug(machine, &command, &device).await;
    }
    let fd = if takes_fd { fds.next() } else { None };
    info!(command = command.execute, "sending a command to QEMU");
    let done = match command.execute.as_str() {
        REMOVE_NODE => remove_node(machine, &command.arguments).await,
        _ => machine.run(&command.execute, command.arguments, fd).await,
    };
    match done {
        Err(ExecuteOrGone::Execute(ExecuteError::Refused { .. })) if may_fail => return Ok(()),
        result => drop(result?),
    }
    if let Some(job) = until_ended {
        point("vmm.apply.job-started")?;
        ended(machine, &job).await.or_else(|failure| if may_fail { Ok(()) } else { Err(failure) })?;
    }
    if until_migrated { migrated(machine).await } else { Ok(()) }
}

/// Waits until the migration has completed.
async fn migrated(machine: &Machine) -> Result<(), Failure> {
    let mut steps = machine.steps();
    loop {
        let migration = machine.run("query-migrate", Value::Null, None).await?;
        match text(&migration["status"]).as_str() {
            "completed" => return Ok(()),
            status @ ("failed" | "cancelled") => {
                let reason = text(&migration["error-desc"]);
                return Err(Failure::unavailable(if reason.is_empty() {
                    format!("the migration has {status}")
                } else {
                    reason
                }));
            }
            _ => next_step(&mut steps).await,
        }
    }
}

/// Waits for an event of a job or of the migration, at most for [`LOOK_EVERY`]. QEMU sends such events only if enabled,
/// and they can be missed.
async fn next_step(steps: &mut watch::Receiver<u64>) {
    // If the connection to QEMU has ended, the next command fails.
    drop(timeout(LOOK_EVERY, steps.changed()).await);
}

/// Removes a node of the block layer. Retries while it is in use: QEMU releases the disk a moment after its device is
/// gone.
async fn remove_node(machine: &Machine, node: &Value) -> Result<Value, ExecuteOrGone> {
    let deadline = Instant::now() + RELEASE_MAX;
    loop {
        let done = machine.run(REMOVE_NODE, node.clone(), None).await;
        let is_in_use =
            matches!(&done, Err(ExecuteOrGone::Execute(ExecuteError::Refused { desc, .. })) if desc.contains("in use"));
        if !is_in_use || Instant::now() >= deadline {
            return done;
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Waits for the end of a job. A job must not dismiss itself, so that its result can be read.
async fn ended(machine: &Machine, job: &str) -> Result<(), Failure> {
    let mut steps = machine.steps();
    loop {
        let progress = progress(machine.clone()).await?;
        let Some(found) = progress.jobs.into_iter().find(|found| found.id == job) else {
            return Err(Failure::unavailable(format!("the job {job} is gone, and how it ended is not known")));
        };
        if found.status == "concluded" {
            machine.run("job-dismiss", json!({ "id": job }), None).await?;
            return if found.error.is_empty() { Ok(()) } else { Err(Failure::precondition(found.error)) };
        }
        next_step(&mut steps).await;
    }
}

/// Asks the guest to release a device, and waits until it has done so.
async fn wait_for_unplug(machine: &Machine, command: &Command, device: &str) -> Result<(), Failure> {
    let deadline = Instant::now() + LET_GO_MAX;
    let mut ask_at = Instant::now();
    while present(machine).await?.iter().any(|(id, _kind)| id == device) {
        if Instant::now() >= deadline {
            let reason = format!("the guest has not released {device} within {} s", LET_GO_MAX.as_secs());
            return Err(Failure::new(Code::DeadlineExceeded, reason));
        }
        if Instant::now() >= ask_at {
            ask_at = Instant::now() + ASK_AGAIN;
            // QEMU refuses this while an earlier request is pending. That request stays valid.
            if let Err(error) = machine.run(&command.execute, command.arguments.clone(), None).await {
                let failure = Failure::from(error);
                info!(device, %failure, "QEMU did not accept another request to unplug the device");
            }
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

async fn undo_all(machine: &Machine, undo: Vec<Command>, failure: Failure) -> Failure {
    let mut is_undone = true;
    for command in undo.into_iter().rev() {
        match machine.run(&command.execute, command.arguments, None).await {
            // Refused: a later step has already removed it.
            Ok(_) | Err(ExecuteOrGone::Execute(ExecuteError::Refused { .. })) => {}
            Err(error) => {
                let failure = Failure::from(error);
                warn!(command = command.execute, %failure, "cannot undo a step");
                is_undone = false;
            }
        }
    }
    if is_undone { failure } else { failure.changed(Change::Partial) }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
