//! The system disk of the leader hangs for longer than a lease lasts. Its floating guest, whose disks are elsewhere, goes on.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use acp_dev_testkit::{
    mount::{LoopDevice, Mount, copy},
    wait_for,
};
use anyhow::{Result, ensure};

use super::{clean_up, count, counts_on, float, hand_over, qemu_of};
use crate::fixtures::cluster::{Cluster, NodeId};

const AT: NodeId = NodeId::N2;

/// Duration of the fault. A lease ends after 4.5 s, and the watchdog of a daemon after 15 s.
const HANG: Duration = Duration::from_secs(8);

pub(super) fn keeps_running(cluster: &Cluster) -> Result<()> {
    let state = cluster.layout(AT).state();
    let aside = state.with_extension("aside");
    let device = LoopDevice::new(&cluster.scratch("slow-disk")?.join("disk"), 4 << 30)?;
    cluster.kill(AT)?;
    fs::rename(&state, &aside)?;
    let disk = Mount::of_device(&state, &device)?;
    copy(&aside, &state)?;
    fs::remove_dir_all(&aside)?;
    cluster.start_again(AT)?;
    let tested = hang(cluster, &state);
    cluster.kill(AT)?;
    copy(&state, &aside)?;
    disk.end()?;
    fs::remove_dir(&state)?;
    fs::rename(&aside, &state)?;
    cluster.start_again(AT).and(tested)
}

fn hang(cluster: &Cluster, state: &Path) -> Result<()> {
    cluster.wait_united()?;
    float(cluster, AT)?;
    count(cluster, AT)?;
    cluster.run(NodeId::N1, &["system", "create", "other", "--on", AT.name(), "--floating"])?;
    hand_over(cluster, AT)?;
    let process = qemu_of(cluster, AT)?;
    fsfreeze("--freeze", state)?;
    let started = std::thread::scope(|scope| {
        // This makes both the hub and the hypervisor write.
        let start = scope.spawn(|| cluster.acpctl(AT, &["system", "start", "other"]));
        let begun = Instant::now();
        let waited = wait_for("the guest to end, or to outlast the fault", HANG * 2, || {
            if !process.is_alive() || begun.elapsed() >= HANG { Ok(()) } else { Err("it runs") }
        });
        fsfreeze("--unfreeze", state).and(waited).map(|()| start.join().is_ok())
    });
    ensure!(started?, "the start has panicked");
    counts_on(cluster, AT, 10)?;
    ensure!(process.is_alive(), "the guest was killed");
    cluster.run(AT, &["--yes", "system", "delete", "--purge", "--force", "other"])?;
    clean_up(cluster)
}

fn fsfreeze(option: &str, path: &Path) -> Result<()> {
    let status = Command::new("fsfreeze").arg(option).arg(path).status()?;
    ensure!(status.success(), "fsfreeze {option} ended with {status}");
    Ok(())
}
