//! Networks on Open vSwitch.

use std::process::Command;

use acp_dev_fixtures::{command, packages, qemu};
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    Fixture as _, case_name,
    cluster::{Cluster, NodeId},
    run_in,
};

cases! {
    gate {
        ports_follow_the_specs: |cluster: &Cluster| script(cluster, "");
    }
    alone {
        guests_with_dpdk_survive_a_crash_of_the_switch: with_dpdk, needs ["openvswitch-switch-dpdk"];
    }
}

/// Runs `switch.sh`. The variant `dpdk` adds guests with vhost-user.
fn script(cluster: &Cluster, variant: &str) -> Result<()> {
    let lab = cluster.layout(NodeId::N1).dir().parent().context("the directory of the lab")?;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/networks/switch.sh");
    let ended = Command::new("sh").arg(script).arg(lab).arg(cluster.bin()).arg(variant).output()?;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()));
    Ok(())
}

/// Vhost-user needs QEMU 10. With an older one, the case runs itself again where it sees the newer one.
fn with_dpdk() -> Result<()> {
    if qemu::is_recent()? {
        let is_bookworm = std::fs::read_to_string("/etc/os-release")?.contains("bookworm");
        packages::ensure(&[if is_bookworm { "librte-mempool-ring23" } else { "librte-mempool-ring25" }])?;
        return run_in(Cluster::start()?, |cluster| script(cluster, "dpdk"));
    }
    // Nothing can be installed while `/usr` is replaced.
    packages::ensure(&["librte-mempool-ring23"])?;
    let mut again = qemu::with_backport(&std::env::current_exe()?)?;
    command::run(again.args(["--ignored", "--nocapture", "--exact", case_name()]))
}
