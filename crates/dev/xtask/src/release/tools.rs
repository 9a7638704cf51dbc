//! Packs the client, the Terraform provider and the Ansible collection, as nodes serve them at `/tools/`.

use std::{fs, path::Path};

use acp_dev_fixtures::tools::provider_directory;
use anyhow::Result;

use super::{VERSION, reproducible};
use crate::{
    command::{cargo, output, run, workspace},
    out, packages,
};

/// Builds the provider with a Cargo profile, beside the other programs.
pub(super) fn build_provider(profile: &str) -> Result<()> {
    let mut build = cargo(&["build", "--locked", "--profile", profile]);
    if profile != "dev" {
        build.env_remove("RUSTC_WORKSPACE_WRAPPER");
    }
    out::noisy_step("Terraform provider", |_note| run(build.current_dir(provider_directory())))
}

/// Creates the directory of the tools from the programs in `programs`.
pub(super) fn pack(programs: &Path, tools: &Path) -> Result<()> {
    packages::ensure(&["zip", "ansible-core"])?;
    fs::create_dir(tools)?;
    let mut script = reproducible("sh", &["-ec", include_str!("tools.sh")]);
    output(script.env("version", VERSION).env("programs", programs).env("checkout", workspace()).current_dir(tools))
        .map(drop)
}
