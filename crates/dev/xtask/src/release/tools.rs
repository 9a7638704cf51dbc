//! Packs the client, the Terraform provider and the Ansible collection, as nodes serve them at `/tools/`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use acp_dev_fixtures::tools::provider_directory;
use anyhow::Result;

use super::{VERSION, reproducible};
use crate::{
    command::{command, output, run, workspace},
    out, packages,
    programs::Build,
};

/// Platforms of laptops and build servers, as Terraform names them. The first is that of nodes.
const PLATFORMS: [&str; 4] = ["linux_amd64", "linux_arm64", "windows_amd64", "darwin_arm64"];

/// Builds the provider beside the programs of a node. Returns a directory like that of [`build_portable`], with one platform.
pub(super) fn build_for_host(build: Build) -> Result<PathBuf> {
    let mut cargo = build.command();
    out::noisy_step("Terraform provider", |_note| run(cargo.arg("--locked").current_dir(provider_directory())))?;
    let platforms = workspace().join("target/dist/host-tools");
    fs::create_dir_all(platforms.join(PLATFORMS[0]))?;
    for program in ["acpctl", "terraform-provider-acp"] {
        output(
            command("strip", &["-o"]).arg(platforms.join(PLATFORMS[0]).join(program)).arg(build.dir().join(program)),
        )?;
    }
    Ok(platforms)
}

/// Builds the client and the provider for all platforms. Returns a directory that has a subdirectory for each.
pub(super) fn build_portable() -> Result<PathBuf> {
    packages::ensure(&["python3", "python3-venv"])?;
    let mut script = command("sh", &["-ec", include_str!("cross.sh"), "sh"]);
    out::noisy_step("tools for all platforms", |_note| run(script.args(PLATFORMS).current_dir(workspace())))?;
    Ok(workspace().join("target/cross/tools"))
}

/// Creates the directory `tools` from the programs of these platforms.
pub(super) fn pack(platforms: &Path, tools: &Path) -> Result<()> {
    packages::ensure(&["zip", "ansible-core"])?;
    fs::create_dir(tools)?;
    let mut script = reproducible("sh", &["-ec", include_str!("tools.sh")]);
    output(script.env("version", VERSION).env("platforms", platforms).env("checkout", workspace()).current_dir(tools))
        .map(drop)
}
