//! Prepares `soak tools`: the Terraform provider, Ansible, and the generator of Python clients.

use std::{path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{
    command::{cargo, command, exists, output, run, workspace},
    out, packages,
};

/// Packages from PyPI.
const PACKAGES: [&str; 2] = ["ansible-core==2.19.15", "openapi-python-client==0.29.1"];

/// Returns the directory of the provider, which is a Cargo workspace of its own.
pub(crate) fn provider_directory() -> PathBuf {
    workspace().join("tools/terraform")
}

/// Builds the provider and installs the packages. Returns the Python interpreter that has them.
pub(super) fn prepare() -> Result<PathBuf> {
    ensure!(exists("tofu") || exists("terraform"), "neither `tofu` nor `terraform` is in PATH: install one or both");
    packages::install(&["python3", "python3-venv", "openssl"])?;
    out::noisy_step(
        "Terraform provider",
        |_note| run(cargo(&["build", "--locked"]).current_dir(provider_directory())),
    )?;
    let venv = workspace().join("target/venv-tools");
    let python = venv.join("bin/python3");
    out::step("Ansible and openapi-python-client", |_note| {
        output(command("python3", &["-m", "venv"]).arg(&venv))?;
        output(Command::new(&python).args(["-m", "pip", "install", "--quiet"]).args(PACKAGES))
            .context("cannot install them from PyPI")
    })?;
    Ok(python)
}

/// Installs npm's `oidc-provider`. Returns the directory of the modules.
pub(super) fn identity_provider() -> Result<PathBuf> {
    let directory = workspace().join("target/oidc");
    out::step("oidc-provider", |_note| {
        let mut npm = command("npm", &["install", "--no-audit", "--no-fund", "oidc-provider@9.16.1", "--prefix"]);
        output(npm.arg(&directory)).context("cannot install it with npm")
    })?;
    Ok(directory.join("node_modules"))
}
