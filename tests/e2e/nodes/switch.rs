//! Networks on Open vSwitch. `cargo xtask soak switch` adds guests and DPDK.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::{
    cluster::{Cluster, NodeId},
    harness::Case,
};

/// Cases of this scenario.
pub(crate) const CASES: &[Case<Cluster>] = &[Case { name: "nodes::switch_ports_follow_the_specs", run: script }];

fn script(cluster: &Cluster) -> Result<()> {
    let lab = cluster.layout(NodeId::N1).dir().parent().context("the directory of the lab")?;
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/nodes/switch.sh");
    let ended = Command::new("sh").arg(script).arg(lab).arg(cluster.bin()).output()?;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()));
    Ok(())
}
