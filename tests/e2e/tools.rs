//! Terraform, OpenTofu, Ansible and a generated Python client against a node: `cargo xtask soak tools`.
//!
//! Each case is a script in `tools/`, which runs in the node's network namespace.

use std::{fs, path::Path, process::Command};

use acp_dev_testkit::Layout;
use anyhow::{Context as _, Result, ensure};

use crate::{
    cli::API,
    cluster::{Cluster, NodeId},
    harness::Case,
    world::{World, programs},
};

/// Variable with the Python interpreter that has Ansible and the generator. The cases only exist if it is set.
pub(crate) const PYTHON: &str = "ACP_TOOLS_PYTHON";

/// Cases for one node.
pub(crate) const CASES: &[Case] = &[
    Case {
        name: "tools::terraform_plans_nothing_after_an_apply_and_replaces_nothing",
        run: |world| run(world, "terraform"),
    },
    Case { name: "tools::ansible_changes_nothing_in_a_second_run", run: |world| run(world, "playbooks") },
    Case { name: "tools::no_ansible_runs_a_text_of_another_user", run: |world| run(world, "inventory") },
    Case {
        name: "tools::a_generated_client_creates_changes_and_deletes_each_kind",
        run: |world| run(world, "generated"),
    },
];

/// Case for three nodes.
pub(crate) const OF_A_CLUSTER: Case<Cluster> =
    Case { name: "tools::a_migration_leaves_the_plan_of_terraform_empty", run: migration };

fn run(world: &World, script: &str) -> Result<()> {
    run_script(world.node.layout(), script)
}

fn migration(cluster: &Cluster) -> Result<()> {
    run_script(cluster.layout(NodeId::N1), "migration")
}

fn run_script(layout: &Layout, script: &str) -> Result<()> {
    let directory = layout.dir().join("scratch").join(script);
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    let mut command = Command::new(std::env::var_os(PYTHON).context("the interpreter is not set")?);
    command
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tools/{script}.py")))
        .current_dir(directory);
    command.env("ACP_URL", format!("http://{API}")).env("ACP_RUN_DIR", layout.run());
    command.env("ACP_E2E_BIN", programs()).env("ACP_E2E_IMAGE", World::image_path());
    let out = layout.namespace().run(|| Ok(command.output()?))?;
    ensure!(out.status.success(), "{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    Ok(())
}
