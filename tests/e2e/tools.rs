//! Terraform, OpenTofu, Ansible and a generated Python client against a node.
//!
//! Each case is a script in `tools/`, which runs in the node's network namespace.

use std::{fs, path::Path, process::Command};

use acp_dev_fixtures::tools;
use acp_dev_testkit::Layout;
use anyhow::{Result, ensure};

use crate::{
    cli::API,
    fixtures::{
        cluster::{Cluster, NodeId},
        world::{World, debug_programs},
    },
};

cases! {
    slow {
        terraform_plans_nothing_after_an_apply_and_replaces_nothing: terraform;
        ansible_changes_nothing_in_a_second_run: |world: &World| run(world.node.layout(), "playbooks");
        ansible_never_evaluates_text_of_another_user: |world: &World| run(world.node.layout(), "inventory");
        a_generated_client_creates_changes_and_deletes_each_kind: |world: &World| run(world.node.layout(), "generated");
        a_migration_leaves_the_plan_of_terraform_empty: migration;
    }
}

fn terraform(world: &World) -> Result<()> {
    tools::build_provider()?;
    run(world.node.layout(), "terraform")
}

fn migration(cluster: &Cluster) -> Result<()> {
    tools::build_provider()?;
    run(cluster.layout(NodeId::N1), "migration")
}

fn run(layout: &Layout, script: &str) -> Result<()> {
    let directory = layout.dir().join("scratch").join(script);
    fs::create_dir_all(&directory)?;
    let mut command = Command::new(tools::interpreter()?);
    command
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tools/{script}.py")))
        .current_dir(directory);
    command.env("ACP_URL", format!("http://{API}")).env("ACP_RUN_DIR", layout.run());
    command.env("TEST_BIN", debug_programs()).env("TEST_IMAGE", World::image_path());
    let out = layout.namespace().run(|| Ok(command.output()?))?;
    ensure!(out.status.success(), "{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    Ok(())
}
