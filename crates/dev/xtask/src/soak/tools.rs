//! Prepares `soak tools`: the Terraform provider, Ansible, and the generator of Python clients.

use std::{path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{
    command::{cargo, command, exists, output, run, workspace},
    out, packages,
};

/// Packages from PyPI.
const PACKAGES: [&str; 2] = ["ansible-core==2.19.15", "openapi-python-client==0.29.1"];

/// The oldest Ansible that the collection supports and that runs with the installed Python.
const OLDEST_ANSIBLE: [&str; 2] =
    ["ansible-core==2.14.18; python_version < '3.12'", "ansible-core==2.18.6; python_version >= '3.12'"];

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
    install("the oldest supported Ansible", "venv-ansible-oldest", &OLDEST_ANSIBLE)?;
    install("Ansible and openapi-python-client", "venv-tools", &PACKAGES)
}

/// Installs packages in a virtual environment below `target`. Returns its Python interpreter.
fn install(title: &str, directory: &str, packages: &[&str]) -> Result<PathBuf> {
    let venv = workspace().join("target").join(directory);
    let python = venv.join("bin/python3");
    out::step(title, |_note| {
        output(command("python3", &["-m", "venv"]).arg(&venv))?;
        output(Command::new(&python).args(["-m", "pip", "install", "--quiet"]).args(packages))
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
