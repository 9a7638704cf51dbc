//! Measures how long a live migration pauses a guest with memory and a disk, compared with a migration of QEMU alone
//! without a disk.

mod raw;

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use acp_dev_testkit::{node::acpctl_command, objects, wait_for};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    vmm::{MachineState, Watch},
};
use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join;

use self::raw::Raw;
use crate::{
    Setup, block_on,
    cluster::Cluster,
    figure::{Figure, Report, millis, percentile},
};

/// Promised medians: in milliseconds, and as a ratio to plain QEMU.
const LIMIT: f64 = 50.0;
const RATIO_LIMIT: f64 = 2.0;
const MOVES: usize = 12;
const NODES: usize = 3;
const NAME: &str = "nomad";
/// Time limit for a guest to boot, and for a migration.
const MOVE_LIMIT: Duration = Duration::from_secs(90);
/// Time limit of an attempt to connect to a machine's monitor, and the pause before the next attempt.
const ATTEMPT_LIMIT: Duration = Duration::from_millis(20);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(1);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let cluster = Cluster::start(&setup.bin, NODES)?;
    objects::equip(&cluster.member(1)?.layout, setup.image()?)?;
    let disk = ["--image", "demo", "--network", "default", "--disk", "data,size=64MiB"];
    cluster.run(1, &[&["system", "create", NAME, "--on", "n1"], &disk[..]].concat())?;
    cluster.run(1, &["system", "start", NAME])?;
    wait_for("the guest to greet", MOVE_LIMIT, || {
        let said = cluster.run(1, &["system", "log", NAME]).map_err(|error| format!("{error:#}"))?;
        if said.contains("Welcome to ACP") { Ok(()) } else { Err(said) }
    })?;
    let shown = objects::find(&cluster.member(1)?.layout, "system", NAME)?.context("cannot find the system")?;
    let uid = shown["uid"].as_str().context("a system has a uid")?.replace('-', "");
    let mut raw = Raw::start(&cluster)?;
    let (mut pauses, mut peer) = (Vec::new(), Vec::new());
    for number in 0..MOVES {
        pauses.push(millis(pause(&cluster, &uid, number % NODES + 1, (number + 1) % NODES + 1)?));
        peer.push(millis(raw.pause()?));
    }
    let p50 = percentile(&mut pauses, 0.5);
    let figures = vec![
        Figure::at_most("a guest's pause, p50", p50, LIMIT, "ms"),
        Figure::ratio_at_most("the same beside QEMU alone", p50, percentile(&mut peer, 0.5), RATIO_LIMIT, "ms"),
        Figure::measured("the same, worst", percentile(&mut pauses, 1.0), "ms"),
    ];
    Ok(Report { bench: "move", figures })
}

/// Migrates the guest. Returns how long it was paused.
fn pause(cluster: &Cluster, uid: &str, from: usize, to: usize) -> Result<Duration> {
    let [source, target] = [from, to].map(|number| {
        let client = cluster.member(number).map(|member| Client::new(member.layout.run()));
        client.map(|client| client.instance("vmm", uid).deadline(ATTEMPT_LIMIT))
    });
    let (source, target, target_name) = (source?, target?, format!("n{to}"));
    let [stands, runs] = block_on(async {
        let begun = Instant::now();
        let mut states = source.stream::<Watch>(Empty {}).await?;
        let mut command = acpctl_command(&cluster.member(from)?.layout, &["system", "move", NAME, &target_name]);
        let mut command = command.stdout(Stdio::null()).spawn()?;
        let stands = async {
            while let Some(status) = states.next().await {
                if status?.state != MachineState::Running {
                    return Ok(Instant::now());
                }
            }
            anyhow::bail!("the guest's monitor fell silent")
        };
        let runs = async {
            while begun.elapsed() < MOVE_LIMIT {
                if let Ok(mut states) = target.stream::<Watch>(Empty {}).await {
                    while let Some(Ok(status)) = states.next().await {
                        if status.state == MachineState::Running {
                            return Ok(Instant::now());
                        }
                    }
                }
                tokio::time::sleep(ATTEMPT_PAUSE).await;
            }
            anyhow::bail!("the guest does not run on {target_name}")
        };
        let (stands, runs) = try_join(stands, runs).await?;
        ensure!(command.wait()?.success(), "`acpctl system move {NAME} {target_name}` failed");
        Ok([stands, runs])
    })?;
    Ok(runs.duration_since(stands))
}
