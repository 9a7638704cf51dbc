//! Measures the time from cutting off a node until its floating system runs on another node. Every third cut hits the
//! control plane's leader. That takes longer, because the next leader does not know when the lost node last reported.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    time::{Duration, Instant},
};

use acp_dev_testkit::{objects, wait_for};
use anyhow::{Context as _, Result};

use crate::{
    Setup,
    cluster::Cluster,
    figure::{Figure, Report, millis, percentile},
};

/// Promised median and maximum, in milliseconds.
const LIMIT: f64 = 8_000.0;
const WORST_LIMIT: f64 = 15_000.0;
const SILENCES: usize = 10;
const NODES: usize = 3;
/// Each cut begins this much later in the lease's renewal interval than the one before.
const PHASE: Duration = Duration::from_millis(100);
/// Time limit for the failover.
const ELSEWHERE_MAX: Duration = Duration::from_secs(60);

/// Runs the benchmark.
pub fn run(setup: &Setup) -> Result<Report> {
    let mut cluster = Cluster::start(&setup.bin, NODES)?;
    let shared = cluster.dir().join("nas");
    fs::create_dir_all(&shared)?;
    fs::set_permissions(&shared, fs::Permissions::from_mode(0o777))?;
    let shared = shared.to_str().context("a path of this bench is UTF-8")?;
    cluster.run(1, &["pool", "create", "nas", "--source", shared, "--shared"])?;
    let (mut times, mut of_leaders) = (Vec::new(), Vec::new());
    for number in 0..SILENCES {
        let home = (cluster.leader()? - 1 + number) % NODES + 1;
        let took = millis(falls_silent(&mut cluster, number, home)?);
        times.push(took);
        of_leaders.extend((number % NODES == 0).then_some(took));
    }
    let figures = vec![
        Figure::at_most("silence to running elsewhere, p50", percentile(&mut times, 0.5), LIMIT, "ms"),
        Figure::at_most("the same, worst", percentile(&mut times, 1.0), WORST_LIMIT, "ms"),
        Figure::measured("of the leader's node, p50", percentile(&mut of_leaders, 0.5), "ms"),
    ];
    Ok(Report { bench: "failover-guest", figures })
}

/// Uses a new system for each cut, because the number of failovers of a system within some minutes is limited.
fn falls_silent(cluster: &mut Cluster, number: usize, home: usize) -> Result<Duration> {
    let name = format!("phoenix-{number}");
    let (home_name, witness) = (format!("n{home}"), home % NODES + 1);
    let how = ["--floating", "--disk", "root,size=8MiB,pool=nas"];
    cluster.run(witness, &[&["system", "create", &name, "--on", &home_name], &how[..]].concat())?;
    cluster.run(witness, &["system", "start", &name])?;
    // Leases are renewed every second. A cut can begin at any time in between.
    std::thread::park_timeout(PHASE * u32::try_from(number)?);
    let since = Instant::now();
    cluster.silence(home)?;
    let layout = cluster.member(witness)?.layout.clone();
    wait_for(&format!("{name} to run elsewhere"), ELSEWHERE_MAX, || {
        let shown = objects::find(&layout, "system", &name).map_err(|error| format!("{error:#}"))?.unwrap_or_default();
        let is_elsewhere = shown["status"]["node"] != *home_name && shown["spec"]["node"] != *home_name;
        if is_elsewhere && shown["status"]["state"] == "running" { Ok(()) } else { Err(shown.to_string()) }
    })?;
    let took = since.elapsed();
    cluster.heal()?;
    cluster.settle(home)?;
    cluster.run(witness, &["--yes", "system", "delete", "--purge", "--force", &name])?;
    Ok(took)
}
