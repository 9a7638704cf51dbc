//! Runs the tools of the web interface: its checks, and the build of the archive that its server contains.
//!
//! The archive is checked in, so that building ACP needs no Node.js. Every version stays in the history, so commit it
//! only once, with the last commit of a change.

use std::{env, fs, path::PathBuf, process::Command};

use acp_dev_fixtures::recipe;
use anyhow::{Context as _, Result};

use crate::{
    command::{command, exists, lock, output, path_with, run, workspace},
    docs::{read, write},
    linters::run_linter,
    out, packages,
};

/// Oldest usable version of Node.js, as `engines` in `package.json` has it.
const NODE_MAJOR_MIN: u32 = 26;

/// Checks the sources, and rebuilds `services/webapi/ui.tar`.
pub(crate) fn make() -> Result<()> {
    out::step("format and lints", |_note| lint())?;
    out::step("types", |_note| check_types())?;
    out::step("tests of logic", |_note| test_logic())?;
    out::step("tests of components", |_note| test_components())?;
    out::noisy_step("pages", |_note| run(&mut script("build")?))?;
    out::noisy_step("archive", |_note| run(&mut script("pack")?))
}

/// Checks the format and the lints with Biome.
pub(crate) fn lint() -> Result<()> {
    run_linter(&mut script("lint")?)
}

/// Generates the types of the API, and checks all sources with tsc.
pub(crate) fn check_types() -> Result<()> {
    run_linter(&mut script("types")?)
}

/// Runs the tests that need no browser.
pub(crate) fn test_logic() -> Result<()> {
    vitest("logic")
}

/// Runs the tests of components in Chromium, which takes too long for the gate.
pub(crate) fn test_components() -> Result<()> {
    if env::var_os("CHROMIUM").is_none() {
        packages::ensure(&["chromium"])?;
    }
    vitest("components")
}

/// Runs a project of Vitest. The tests need the files that [`check_types`] generates.
fn vitest(project: &str) -> Result<()> {
    run_linter(script("test")?.args(["--", "--project", project]))
}

pub(crate) fn directory() -> PathBuf {
    workspace().join("services/webapi/ui")
}

/// Returns the command for a script of `package.json`. Installs Node.js and the packages first if necessary.
fn script(name: &str) -> Result<Command> {
    install_packages()?;
    npm(&["run", name])
}

/// Installs the packages unless they are up to date. `npm ci` also fails if the manifests and the lock file disagree.
pub(crate) fn install_packages() -> Result<()> {
    let _lock = lock("npm")?;
    let manifests = ["package.json", "typegen/package.json", "package-lock.json"];
    let wanted = manifests.iter().map(|name| read(&directory().join(name))).collect::<Result<String>>()?;
    let stamp = directory().join("node_modules/.installed-from");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    output(&mut npm(&["ci"])?).context("cannot install the packages of the web interface")?;
    write(&stamp, wanted)
}

fn npm(arguments: &[&str]) -> Result<Command> {
    let mut npm = command("npm", arguments);
    npm.current_dir(directory()).env("NO_COLOR", "1");
    if !has_node() {
        let installed = recipe::build("nodejs").with_context(|| {
            format!("cannot download Node.js; put version {NODE_MAJOR_MIN} or newer into PATH, with npm")
        })?;
        npm.env("PATH", path_with(installed.join("bin"))?);
    }
    Ok(npm)
}

/// Returns whether the search path has npm, and a Node.js that is new enough. That of Debian is not.
fn has_node() -> bool {
    let version = output(&mut command("node", &["--version"])).unwrap_or_default();
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
    exists("npm") && major.is_some_and(|major| major >= NODE_MAJOR_MIN)
}
