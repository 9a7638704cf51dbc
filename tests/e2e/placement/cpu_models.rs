//! CPU models: n2 is a node with an older processor.

use std::{fs, os::unix::fs::PermissionsExt as _};

use acp_dev_testkit::wait_for;
use anyhow::{Result, ensure};
use serde_json::json;

use super::{balance::says, spread::home};
use crate::fixtures::{
    cluster::{Cluster, NodeId},
    world::LIMIT,
};

cases! {
    slow {
        systems_run_only_on_nodes_that_support_their_cpu_model: story;
    }
}

/// A QEMU that reports that `avx2` and `pdpe1gb` are missing.
const OLDER_QEMU: &str = r#"#!/bin/sh
case "$*" in *"-qmp stdio"*) qemu-system-x86_64 "$@" | sed -E 's/"(avx2|pdpe1gb)": true/"\1": false/g'; exit;; esac
exec qemu-system-x86_64 "$@"
"#;

fn story(cluster: &Cluster) -> Result<()> {
    let run = |line: &str| cluster.run(NodeId::N1, &line.split(' ').collect::<Vec<_>>());
    let has = |name: &str, model: &str| {
        let spec = cluster.json(NodeId::N1, &["system", "show", name])?["spec"].clone();
        ensure!(spec["vm"]["cpu_model"] == model, "{name} should have {model}: {spec}");
        Ok(())
    };
    wait_for_models(cluster, ["x86-64-v3"; 3])?;
    run("system create early --on n1 --memory 64MiB --start")?;
    has("early", "x86-64-v3")?;
    ensure!(cpu_option(cluster, "early")?.contains("+avx2"), "the guest lacks the features of its model");
    says(cluster, "system set early --cpu-model x86-64-v4", "x86-64-v4 also needs avx512f")?;
    says(cluster, "system set early --cpu-model kvm64", "use x86-64-v2, x86-64-v3, x86-64-v4 or host")?;
    says(cluster, "--node n3 status", "x86-64-v3 (x86-64-v4 also needs")?;
    run("system create stranded --on n2 --memory 64MiB")?;

    let etc = cluster.layout(NodeId::N2).etc();
    fs::write(etc.join("qemu"), OLDER_QEMU)?;
    fs::set_permissions(etc.join("qemu"), fs::Permissions::from_mode(0o755))?;
    fs::write(etc.join("hypervisor.toml"), format!("shutdown_ms = 0\nqemu = {}\n", json!(etc.join("qemu"))))?;
    cluster.run(NodeId::N2, &["--yes", "service", "restart", "hypervisor"])?;
    wait_for_models(cluster, ["x86-64-v3", "x86-64-v2", "x86-64-v3"])?;
    says(cluster, "system start stranded", "acpctl system set stranded --cpu-model x86-64-v2")?;

    // Only the nodes that could run a new system limit its model.
    run("system create late --on n1 --memory 64MiB --start")?;
    has("late", "x86-64-v2")?;
    run("node set n3 --tag fast")?;
    run("system create fast --node-selector fast --memory 64MiB")?;
    has("fast", "x86-64-v3")?;
    run("system move late n2")?;
    ensure!(!cpu_option(cluster, "late")?.contains("+avx"), "the guest has more features than its model");

    says(cluster, "system set late --cpu-features pdpe1gb", "node n2 lacks the CPU feature pdpe1gb")?;
    says(cluster, "system set late --cpu-features invtsc", "lacks the CPU feature invtsc")?;
    says(cluster, "system create wrong --cpu-features vmx", "lacks the CPU feature vmx")?;
    says(
        cluster,
        "system create wrong --on n1 --cpu-model x86-64-v2 --cpu-features vaes",
        "needs --cpu-model x86-64-v3",
    )?;
    run("system create nested --on n1 --memory 64MiB --cpu-model x86-64-v2 --cpu-features svm,pdpe1gb --start")?;
    says(cluster, "why nested", "n2 lacks the CPU feature pdpe1gb")?;
    says(cluster, "system move nested n2", "lacks the CPU feature pdpe1gb")?;
    run("system move nested n3")?;
    ensure!(cpu_option(cluster, "nested")?.ends_with(",+pdpe1gb,+svm,+npt"), "the guest lacks its additional features");
    says(cluster, "system set nested --unset cpu-features", "next start or reboot: cpu-features")?;

    // The model that a guest was started with counts until it restarts.
    says(cluster, "why early", "n2 supports CPU models up to x86-64-v2")?;
    says(cluster, "system move early n2", "not x86-64-v3")?;
    says(cluster, "system set early --cpu-model x86-64-v2", "cpu-model")?;
    says(cluster, "system move early n2", "pending changes (cpu-model)")?;
    ensure!(home(cluster, "early")? == "n1", "the guest has moved to a node that lacks its features");
    run("--yes system stop --force early")?;
    run("system start early")?;
    run("system move early n2").map(drop)
}

/// Waits until n1 knows the best model of each node.
fn wait_for_models(cluster: &Cluster, models: [&str; 3]) -> Result<()> {
    wait_for(&format!("the nodes to report {models:?}"), LIMIT, || {
        let top = cluster.json(NodeId::N1, &["top"]).map_err(|error| format!("{error:#}"))?;
        let reported = [0, 1, 2].map(|node| &top["nodes"][node]["status"]["cpu_model"]);
        if reported.map(|model| model.as_str()) == models.map(Some) { Ok(()) } else { Err(format!("{reported:?}")) }
    })
}

/// Returns the option `-cpu` of a guest's QEMU.
fn cpu_option(cluster: &Cluster, name: &str) -> Result<String> {
    wait_for(&format!("the QEMU of {name}"), LIMIT, || {
        let shown = cluster.json(NodeId::N1, &["system", "show", name]).map_err(|error| format!("{error:#}"))?;
        let line = fs::read_to_string(format!("/proc/{}/cmdline", shown["status"]["pid"])).unwrap_or_default();
        line.split('\0').skip_while(|word| *word != "-cpu").nth(1).map(str::to_owned).ok_or(shown.to_string())
    })
}
