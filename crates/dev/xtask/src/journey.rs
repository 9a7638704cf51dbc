//! `journey`: runs a script of `tests/journeys`, which does one whole job of a user with real software.
//!
//! The first comment of a script describes it. Its lines `# packages:` and `# fixtures:` name what it needs.
//! With a line `# programs: terraform-provider-acp`, the provider is built too. With `# programs: release`, ACP is built as for users.
//! With `# programs: playwright`, `target/venv` has the driver of the browser.
//! With `# runs: alone`, no other journey runs beside it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
};

use acp_dev_fixtures::{command::workspace, image, out, packages, programs::Build, python, recipe, tools};
use anyhow::{Context as _, Result, ensure};
use clap::Args;

/// Exit status of a journey that needs a program which Debian does not have.
const NOT_RUN: i32 = 77;

/// Options of `journey`.
#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// The journey to run [default: lists the journeys]
    name: Option<String>,
}

/// Runs the named journey, or lists all.
pub(crate) fn command(arguments: &Arguments) -> Result<()> {
    match &arguments.name {
        Some(name) => run(name),
        None => list().map(out::line),
    }
}

/// Returns the names of all journeys in alphabetical order.
pub(crate) fn names() -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory()).context("cannot list the journeys")? {
        let file = entry?.file_name();
        names.extend(file.to_string_lossy().strip_suffix(".sh").filter(|name| *name != "lib").map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

/// Returns whether a journey needs the machine for itself, because it checks a rate or a duration.
pub(crate) fn runs_alone(name: &str) -> bool {
    fs::read_to_string(script(name)).is_ok_and(|text| text.lines().any(|line| line == "# runs: alone"))
}

/// Installs and builds everything that a journey needs, and runs it.
fn run(name: &str) -> Result<()> {
    ensure!(names()?.iter().any(|known| known == name), "there is no journey {name}; choose one of:\n{}", list()?);
    crate::needs_root("a journey (namespaces, cgroups, users)")?;
    let mut command = prepare(&script(name), Build::Debug)?;
    out::noisy_step(&format!("journey {name}"), |_note| verdict(command.status()?))
}

/// Fails unless a journey has passed.
pub(crate) fn verdict(status: ExitStatus) -> Result<()> {
    ensure!(status.code() != Some(NOT_RUN), "unmet need: see the last lines of the journey");
    ensure!(status.success(), "the journey has ended with {status}");
    Ok(())
}

/// Installs and builds what the first comment of a script names. Returns the command that runs it.
pub(crate) fn prepare(script: &Path, usual: Build) -> Result<Command> {
    let text = fs::read_to_string(script)?;
    packages::install(&[packages::NODE, packages::FEATURES, recipe::declared_packages(&text).as_slice()].concat())?;
    let build = if text.lines().any(|line| line == "# programs: release") { Build::Release } else { usual };
    build.run()?;
    if text.lines().any(|line| line == "# programs: terraform-provider-acp") {
        tools::build_provider()?;
    }
    if text.lines().any(|line| line == "# programs: playwright") {
        python::interpreter()?;
    }
    image::step()?;
    image::install(&build.dir())?;
    for fixture in text.lines().filter_map(|line| line.strip_prefix("# fixtures:")).flat_map(str::split_whitespace) {
        recipe::build(fixture)?;
    }
    let xtask = std::env::current_exe().context("cannot find the path of this program")?;
    let mut command = Command::new("bash");
    command.arg(script).arg(build.dir()).arg(xtask);
    Ok(command)
}

/// Formats a line for each journey, with its name and description.
fn list() -> Result<String> {
    let mut lines = Vec::new();
    for name in names()? {
        let text = fs::read_to_string(script(&name))?;
        let description = text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or_default();
        lines.push(format!("{name:<14} {description}"));
    }
    Ok(lines.join("\n"))
}

fn directory() -> PathBuf {
    workspace().join("tests/journeys")
}

pub(crate) fn script(name: &str) -> PathBuf {
    directory().join(format!("{name}.sh"))
}
