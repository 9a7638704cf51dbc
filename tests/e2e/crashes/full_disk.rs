//! S6: full and read-only file systems. The cluster database, the logs and a pool of a separate node are on small file
//! systems in memory. Disks that fail during a write are tested in `crates/io/log-store/tests`.

use acp_dev_testkit::{Node, guard, mount::Mount, node::CommandOutput, process::Identity, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fixtures::{
    host::Programs,
    world::{LIMIT, World},
};

cases! {
    slow {
        daemons_recover_from_full_and_read_only_file_systems: full_and_read_only;
    }
}

/// Exit status of `acpctl` if there is not enough space.
const EXHAUSTED: i32 = 5;
/// Number of systems that are created and deleted while logs cannot be written. Their messages exceed the last page of
/// a log.
const LOUD: usize = 5;

fn full_and_read_only(programs: &Programs) -> Result<()> {
    let node = Node::prepare(&programs.bin)?;
    let state = node.layout().state();
    let database = Mount::small(&state.join("cluster"), "6m")?;
    let log = Mount::small(&state.join("hub"), "6m")?;
    let logs = Mount::small(&node.layout().log(), "4m")?;
    node.boot()?;
    node.run(&["pool", "create", "default"])?;
    let small = state.join("storage/small");
    let pool = Mount::small(&small, "4m")?;
    for command in [
        &[
            "pool",
            "create",
            "small",
            "--source",
            small.to_str().context("a state directory is UTF-8")?,
            "--reserve",
            "2MiB",
        ][..],
        &["system", "create", "steady", "--disk", "root,size=8MiB"],
        &["system", "start", "steady"],
    ] {
        node.run(command)?;
    }
    let guest = qemu(&node)?;
    // Run all checks, even if the first ones fail, because starting the node takes the most time.
    let looks = [
        full_database(&node, &database).context("a full database"),
        full_log(&node, &log).context("a full disk of the cluster's log"),
        full_logs(&node, &logs).context("full logs"),
        full_pool(&node, &pool).context("a full pool"),
        read_only_database(&node, &database).context("a read-only database"),
    ];
    let failed: Vec<String> = looks.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failed.is_empty(), "{}", failed.join("; "));
    ensure!(qemu(&node)? == guest, "the guest was not left alone");
    let forced = guard::take_down(node.layout())?;
    ensure!(forced.is_empty(), "the node did not stop by itself: {}", forced.join("; "));
    [database, log, logs, pool].into_iter().try_for_each(Mount::end)?;
    // Nothing may be left, including the mounts.
    node.shut_down()
}

/// Writes fail with an error message, and everything else works. When there is space again, the same command succeeds
/// without a restart of the daemon.
fn full_database(node: &Node, database: &Mount) -> Result<()> {
    let daemon = node.unit_process("cluster")?;
    let filler = database.fill()?;
    let create = ["network", "create", "later", "--address", "10.78.0.1/24"];
    let said = ended(node.acpctl(&create)?, EXHAUSTED)?;
    ensure!(
        said.contains("there is no room left on the file system of the database: make room"),
        "unexpected output: {said}"
    );
    ensure!(node.json(&["system", "show", "steady"])?["status"]["state"] == "running", "it is not reported as running");
    let health = health(node)?;
    ensure!(health.contains("no room left"), "the service's health is {health:?}");
    std::fs::remove_file(filler)?;
    node.run(&create)?;
    ensure!(self::health(node)?.is_empty(), "the service is not reported as healthy");
    ensure!(node.unit_process("cluster")? == daemon, "the daemon was restarted");
    node.run(&["--yes", "network", "delete", "later"]).map(drop)
}

/// A hub without disk space accepts no entries and reports this. It continues automatically when there is space.
fn full_log(node: &Node, log: &Mount) -> Result<()> {
    let daemon = node.unit_process("hub")?;
    let filler = log.fill()?;
    let create = ["network", "create", "later", "--address", "10.78.0.1/24"];
    let said = ended(node.acpctl(&create)?, EXHAUSTED)?;
    ensure!(said.contains("there is no room left on the file system of"), "unexpected output: {said}");
    std::fs::remove_file(filler)?;
    node.run(&create)?;
    ensure!(node.unit_process("hub")? == daemon, "the daemon was restarted");
    node.run(&["--yes", "network", "delete", "later"]).map(drop)
}

/// A daemon that cannot write its log starts and works. When there is space again, the log contains the reason.
fn full_logs(node: &Node, logs: &Mount) -> Result<()> {
    let filler = logs.fill()?;
    let before = node.unit_process("hypervisor")?;
    before.signal(Signal::KILL)?;
    wait_for("the hypervisor to be back", LIMIT, || {
        let now = node.unit_process("hypervisor").map_err(|error| format!("{error:#}"))?;
        let said = node.acpctl(&["system", "start", "steady"]).map_err(|error| format!("{error:#}"))?;
        if now != before && said.status == 0 { Ok(()) } else { Err(format!("{now:?}: {}", said.stderr)) }
    })?;
    (0..LOUD).try_for_each(|_round| make_and_delete(node))?;
    std::fs::remove_file(filler)?;
    make_and_delete(node)?;
    let log = node.layout().log().join("hypervisor.log");
    wait_for("the log to go on", LIMIT, || {
        let text = std::fs::read_to_string(&log).map_err(|error| error.to_string())?;
        let told = text.lines().find(|line| line.contains("bytes could not be written here"));
        told.map(drop).ok_or_else(|| text.lines().last().unwrap_or_default().to_owned())
    })
}

fn make_and_delete(node: &Node) -> Result<()> {
    node.run(&["system", "create", "loud", "--disk", "root,size=4MiB"])?;
    node.run(&["--yes", "system", "delete", "--purge", "loud"]).map(drop)
}

/// An image that is too large leaves nothing behind. It can be imported when there is space.
fn full_pool(node: &Node, pool: &Mount) -> Result<()> {
    let image = World::image_path().display().to_string();
    let import = ["image", "import", "late", &image, "--pool", "small"];
    let said = ended(node.acpctl(&import)?, EXHAUSTED)?;
    ensure!(said.contains("too little space") && said.contains("enlarge its file system"), "unexpected output: {said}");
    let left = std::fs::read_dir(pool.path.join("images"))?.count();
    ensure!(left == 0, "{left} files of a rejected image are left");
    // The limit is larger than the image. Memory is only used for written data.
    pool.remount("size=512m")?;
    node.run(&import)?;
    node.run(&["--yes", "image", "delete", "late"]).map(drop)
}

/// A daemon whose database is on a read-only file system waits until it is writable, and then continues.
fn read_only_database(node: &Node, database: &Mount) -> Result<()> {
    let standing = node.run(&["object", "list", "system"])?;
    node.run(&["service", "stop", "cluster"])?;
    database.remount("ro")?;
    let (tried, started) = std::thread::scope(|scope| {
        let start = scope.spawn(|| node.acpctl(&["service", "start", "cluster"]));
        let tried = tried_twice(node);
        // Make the file system writable in any case, so that the waiting command can end.
        let writable = database.remount("rw");
        let started = start.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (writable.and(tried), started)
    });
    let (unit, started) = (tried?, started?);
    ensure!(unit["status"]["state"] != "failed", "it was given up: {unit}");
    ensure!(started.status == 0, "the command that waited for it ended with {}: {}", started.status, started.stderr);
    wait_for("the database to be back", LIMIT, || {
        let said = node.acpctl(&["object", "list", "system"]).map_err(|error| format!("{error:#}"))?;
        if said.status == 0 { Ok(()) } else { Err(said.stderr) }
    })?;
    let specs = |text: &str| text.lines().map(|line| line.split_whitespace().take(2).collect::<String>()).collect();
    let (before, after): (Vec<String>, Vec<String>) =
        (specs(&standing), specs(&node.run(&["object", "list", "system"])?));
    ensure!(before == after, "declared were {before:?}, and are {after:?}");
    node.run(&["network", "create", "later", "--address", "10.78.0.1/24"]).map(drop)
}

/// Returns the unit of the cluster service after two restarts.
fn tried_twice(node: &Node) -> Result<Value> {
    wait_for("the daemon to have tried twice", LIMIT, || {
        let unit = unit(node, "cluster").map_err(|error| format!("{error:#}"))?;
        let tried = unit["status"]["restarts"].as_u64().unwrap_or(0);
        if tried >= 2 { Ok(unit) } else { Err(unit.to_string()) }
    })
}

fn ended(said: CommandOutput, status: i32) -> Result<String> {
    ensure!(said.status == status, "it ended with {}, not {status}: {}{}", said.status, said.stdout, said.stderr);
    Ok(said.stderr)
}

fn unit(node: &Node, name: &str) -> Result<Value> {
    let socket = node.socket("framework");
    let reply = acp_dev_testkit::varlink::call(&socket, "acp.framework.GetUnit", json!({ "name": name }))?;
    Ok(reply["unit"].clone())
}

/// Returns the problem of the cluster service; empty if there is none.
fn health(node: &Node) -> Result<String> {
    let reply = acp_dev_testkit::varlink::call(&node.socket("cluster"), "acp.daemon.GetHealth", json!({}))?;
    reply["reason"].as_str().map(str::to_owned).with_context(|| format!("no reason in {reply}"))
}

fn qemu(node: &Node) -> Result<Identity> {
    let is_qemu = |process: &Identity| acp_dev_testkit::process::name(process.pid).starts_with("qemu-system");
    node.processes().into_iter().find(is_qemu).context("no guest runs")
}
