//! Measures the time from `acpctl system start` to a running machine, compared with starting QEMU by hand with the same
//! arguments.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use acp_dev_testkit::{Node, node::acpctl_command, process, wait_for};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    vmm::{MachineState, Watch},
};
use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    Setup, block_on,
    by_hand::ByHand,
    figure::{Figure, Report, millis, percentile},
    node,
};

/// Promised difference of the medians, in milliseconds.
const MORE_LIMIT: f64 = 60.0;
/// Number of starts of each side, which take turns.
const STARTS: usize = 9;
/// Time limit of a start.
const START_LIMIT: Duration = Duration::from_secs(60);
/// Time limit of an attempt to connect to the machine's monitor, which does not exist at first.
const ATTEMPT_LIMIT: Duration = Duration::from_millis(2);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let node = node(&setup.bin)?;
    node.run(&["pool", "create", "default"])?;
    node.run(&["network", "create", "default", "--address", "10.77.0.1/24"])?;
    node.run(&["image", "import", "demo", setup.image()?])?;
    node.run(&["system", "create", "demo", "--image", "demo", "--network", "default"])?;
    // The first start fills the page cache for both sides and shows the arguments. It does not count.
    start(&node)?;
    let by_hand = ByHand::like(qemu(&node)?.pid, node.layout().dir())?;
    stop(&node)?;
    let (mut ours, mut peer) = (Vec::new(), Vec::new());
    for _ in 0..STARTS {
        ours.push(start(&node)?);
        stop(&node)?;
        peer.push(node.layout().namespace().run(|| by_hand.start())?);
    }
    let figure = Figure::at_most_more(
        "start to running, p50",
        percentile(&mut ours, 0.5),
        percentile(&mut peer, 0.5),
        MORE_LIMIT,
        "ms",
    );
    Ok(Report { bench: "system-start", figures: vec![figure] })
}

fn qemu(node: &Node) -> Result<process::Identity> {
    let found = node.processes().into_iter().find(|process| process::name(process.pid).starts_with("qemu-system"));
    found.context("the running system has no QEMU")
}

/// Starts the system with acpctl. Returns the milliseconds until QEMU reports that the machine runs.
fn start(node: &Node) -> Result<f64> {
    let uid =
        node.json(&["system", "show", "demo"])?["uid"].as_str().context("the system has no uid")?.replace('-', "");
    let started = Instant::now();
    let mut command = acpctl_command(node.layout(), &["system", "start", "demo"]);
    let mut command = command.stdout(Stdio::null()).spawn()?;
    block_on(async {
        tokio::time::timeout(START_LIMIT, running(node, &uid)).await.context("the system did not start")?
    })?;
    let taken = millis(started.elapsed());
    ensure!(command.wait()?.success(), "`acpctl system start demo` failed");
    Ok(taken)
}

async fn running(node: &Node, uid: &str) -> Result<()> {
    let monitor = Client::new(node.layout().run()).instance("vmm", uid).deadline(ATTEMPT_LIMIT);
    loop {
        let Ok(mut states) = monitor.stream::<Watch>(Empty {}).await else { continue };
        while let Some(state) = states.next().await {
            match state {
                Ok(status) if status.state == MachineState::Running => return Ok(()),
                Ok(status) if status.state == MachineState::Shutdown => bail!("the machine ended: {}", status.reason),
                Ok(_on_its_way) => {}
                Err(_gone_again) => break,
            }
        }
    }
}

fn stop(node: &Node) -> Result<()> {
    node.run(&["--yes", "system", "stop", "--force", "demo"])?;
    wait_for("the end of QEMU", START_LIMIT, || match qemu(node) {
        Ok(process) => Err(format!("process {} runs", process.pid)),
        Err(_none) => Ok(()),
    })
}
