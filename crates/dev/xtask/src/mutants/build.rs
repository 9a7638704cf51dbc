//! Builds test programs with and without a defect.

use std::{
    ffi::OsString,
    fmt::Write as _,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::patch::{Selection, Targets};
use crate::{
    check,
    command::{cargo, output, path_with, workspace},
    docs::{read, write},
    metadata::Metadata,
    programs::EVERYTHING,
};

/// Stands in for clippy, whose lints would refuse some defects. Cargo knows its wrapper by name, so a wrapper with
/// another name would build every crate of the workspace again.
const PLAIN_COMPILER: &str = "#!/bin/sh\nexec \"$@\"\n";

/// A program with tests, as cargo reports it.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct TestProgram {
    pub(super) executable: PathBuf,
    manifest_path: PathBuf,
    profile: Profile,
    target: Target,
}

#[derive(Clone, Debug, Deserialize)]
struct Profile {
    test: bool,
}

#[derive(Clone, Debug, Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    src_path: String,
}

impl TestProgram {
    /// Returns the directory of its package, in which cargo would run it.
    pub(super) fn directory(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(&self.manifest_path)
    }

    fn is_one_of(&self, targets: &Targets) -> bool {
        match targets {
            Targets::All => true,
            Targets::Library => self.target.kind == ["lib"],
            Targets::Test(name) => self.target.kind == ["test"] && self.target.name == *name,
        }
    }
}

/// Returns the test programs of the gate's build.
pub(super) fn unbroken() -> Result<Vec<TestProgram>> {
    test_programs(&mut check::build_command())
}

/// Returns the programs that contain the selected tests.
pub(super) fn select(programs: &[TestProgram], test: &Selection) -> Result<Vec<TestProgram>> {
    let metadata = Metadata::load()?;
    let package = metadata.own().find(|package| package.name == test.package);
    let package = package.with_context(|| format!("there is no package {}", test.package))?;
    let directory = workspace().join(metadata.folder(package));
    let is_selected = |program: &&TestProgram| program.directory() == directory && program.is_one_of(&test.targets);
    let selected: Vec<TestProgram> = programs.iter().filter(is_selected).cloned().collect();
    ensure!(!selected.is_empty(), "{} has no such test program", test.package);
    Ok(selected)
}

/// Builds programs of one package from the current sources. Changes its manifest, so call it only inside an overlay.
///
/// `--package` would give the dependencies other features, and build them again. With `--workspace`, cargo selects
/// targets only by their name, which most tests share. So each program gets a second target with a unique name.
pub(super) fn again(programs: &[TestProgram], package: &str) -> Result<Vec<TestProgram>> {
    let mut build = cargo(&["build", "--quiet"]);
    build.args(EVERYTHING).arg("--config").arg(format!("profile.dev.package.{package}.incremental=true"));
    for program in programs {
        let name = format!("mutant-{}", program.target.name);
        let mut manifest = read(&program.manifest_path)?;
        writeln!(manifest, "\n[[test]]\nname = {name:?}\npath = {:?}", program.target.src_path)?;
        write(&program.manifest_path, manifest)?;
        build.arg("--test").arg(name);
    }
    build.env("PATH", path_without_clippy()?);
    test_programs(&mut build).context("it does not build")
}

fn path_without_clippy() -> Result<OsString> {
    let directory = workspace().join("target/mutants/bin");
    let wrapper = directory.join("clippy-driver");
    write(&wrapper, PLAIN_COMPILER)?;
    fs::set_permissions(&wrapper, Permissions::from_mode(0o755))?;
    path_with(directory)
}

fn test_programs(build: &mut Command) -> Result<Vec<TestProgram>> {
    let messages = output(build.arg("--message-format=json-render-diagnostics"))?;
    // The other messages, like those about libraries, have no executable.
    let programs = messages.lines().filter_map(|line| serde_json::from_str::<TestProgram>(line).ok());
    Ok(programs.filter(|program| program.profile.test).collect())
}
