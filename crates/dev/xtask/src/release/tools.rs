//! Packs the client, the Terraform provider and the Ansible collection, as nodes serve them at `/tools/`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use acp_dev_fixtures::tools::provider_directory;
use anyhow::Result;

use super::{VERSION, reproducible};
use crate::{
    command::{cargo, command, output, run, workspace},
    out, packages,
};

/// Platforms of laptops and build servers, as Terraform names them.
const OTHERS: [&str; 3] = ["linux_arm64", "windows_amd64", "darwin_arm64"];

/// Builds the provider with a Cargo profile, beside the other programs.
pub(super) fn build_provider(profile: &str) -> Result<()> {
    let mut build = cargo(&["build", "--locked", "--profile", profile]);
    if profile != "dev" {
        build.env_remove("RUSTC_WORKSPACE_WRAPPER");
    }
    out::noisy_step("Terraform provider", |_note| run(build.current_dir(provider_directory())))
}

/// Builds the client and the provider for the platforms besides that of nodes. Returns the directory with one for each.
pub(super) fn build_for_others(profile: &str) -> Result<PathBuf> {
    packages::ensure(&["python3", "python3-venv"])?;
    let mut script = command("sh", &["-ec", include_str!("cross.sh"), "sh", profile]);
    out::noisy_step("tools for other platforms", |_note| run(script.args(OTHERS).current_dir(workspace())))?;
    Ok(workspace().join(format!("target/cross/{profile}-tools")))
}

/// Creates the directory of the tools from the programs in `programs`, and the result of [`build_for_others`].
pub(super) fn pack(programs: &Path, others: Option<&Path>, tools: &Path) -> Result<()> {
    packages::ensure(&["zip", "ansible-core"])?;
    fs::create_dir(tools)?;
    let mut script = reproducible("sh", &["-ec", include_str!("tools.sh")]);
    script.env("others", others.unwrap_or(Path::new("")));
    output(script.env("version", VERSION).env("programs", programs).env("checkout", workspace()).current_dir(tools))
        .map(drop)
}
