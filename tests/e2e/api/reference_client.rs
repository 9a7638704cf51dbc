//! Reference client for Varlink, an independent implementation in Python.

use std::{path::PathBuf, process::Command};

use acp_dev_fixtures::python;
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::world::World;

cases! {
    slow {
        the_varlink_reference_client_introspects_and_calls: reference_client;
    }
}

fn reference_client(world: &World) -> Result<()> {
    let python = python::interpreter()?;
    world.create("snake")?;
    world.start_system("snake")?;
    let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("api/reference_client.py");
    let out = Command::new(&python).arg(script).arg(world.node.layout().run()).output();
    let out = out.with_context(|| format!("cannot run {}", python.display()))?;
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.success(), "{said}{}", String::from_utf8_lossy(&out.stderr));
    for noun in ["framework", "cluster", "storage", "network", "hypervisor", "vmm/", "storage-worker/"] {
        ensure!(said.contains(noun), "{noun} was not tested: {said}");
    }
    world.stop_system("snake")?;
    world.delete("snake")
}
