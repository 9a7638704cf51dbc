//! Runs the checks that need no tests (`check`), and fixes what tools can fix (`fix`).

use std::{
    path::PathBuf,
    process::{Command, Stdio},
};

use acp_dev_fixtures::tools::provider_directory;
use anyhow::{Result, bail, ensure};

use crate::{
    bench,
    command::{cargo, command, output, run, workspace},
    layers,
    metadata::Metadata,
    out,
    programs::{Build, EVERYTHING},
    tidy,
};

/// Name of a check, and the function that runs it.
pub(crate) type Check = (&'static str, fn(&mut String) -> Result<()>);

/// Checks that need no build.
pub(crate) const SOURCES: [Check; 3] = [
    ("fmt", |_note| format_sources(&["--check"])),
    ("tidy", |note| {
        *note = tidy::check()?;
        Ok(())
    }),
    ("layers", |_note| layers::check(&Metadata::load()?)),
];

/// Checks that follow the build.
pub(crate) const LINTS: [Check; 1] = [("lints", |note| {
    if !has_reference_clippy() {
        *note = format!("not checked, because they are errors only with the clippy of Rust {RUST_VERSION}");
    }
    deny_warnings(&mut build_command())
})];

const RUST_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");

/// Returns the directory of the launcher, which is a Cargo workspace of its own.
pub(crate) fn launcher_directory() -> PathBuf {
    workspace().join("crates/dev/launcher")
}

fn format_sources(options: &[&str]) -> Result<()> {
    run(cargo(&["fmt", "--all"]).args(options))?;
    run(cargo(&["fmt"]).args(options).current_dir(launcher_directory()))?;
    run(cargo(&["fmt"]).args(options).current_dir(provider_directory()))
}

fn build_command() -> Command {
    let mut command = cargo(&["build", "--bins", "--tests"]);
    command.args(EVERYTHING);
    command
}

/// Builds the debug programs and all tests. Clippy runs in place of the compiler, as in every build, so that nothing is
/// compiled twice (ADR 0009).
pub(crate) fn build() -> Result<()> {
    out::noisy_step("programs and tests", |_note| run(&mut build_command()))?;
    Build::Debug.link().and_then(|()| Build::Debug.add_compose())
}

/// Returns whether clippy has the version of `rust-version`. Other versions have other lints, and must not fail.
fn has_reference_clippy() -> bool {
    let version = output(&mut command("clippy-driver", &["--version"])).unwrap_or_default();
    version.starts_with(&format!("clippy 0.{RUST_VERSION} "))
}

/// Fails if a build that has just run has warnings. Cargo repeats them for packages that it does not rebuild.
pub(crate) fn deny_warnings(build: &mut Command) -> Result<()> {
    if has_reference_clippy() {
        let repeated = build.env("CARGO_TERM_COLOR", "never").stdin(Stdio::null()).output()?;
        let said = String::from_utf8_lossy(&repeated.stderr);
        ensure!(!said.lines().any(|line| line.starts_with("warning: ")), "there are warnings:\n{said}");
    }
    Ok(())
}

/// Runs these checks, even after a failure. Returns the names of the failed checks.
pub(crate) fn failed(checks: &[Check]) -> Vec<&'static str> {
    let failed = checks.iter().filter(|(name, check)| {
        let result = out::noisy_step(name, check);
        if let Err(error) = &result {
            out::line(format_args!("{error:#}"));
        }
        result.is_err()
    });
    failed.map(|(name, _)| *name).collect()
}

/// Runs every check and fails if any failed.
pub(crate) fn check() -> Result<()> {
    let mut names = failed(&SOURCES);
    build()?;
    names.extend(failed(&LINTS));
    if names.is_empty() { Ok(()) } else { bail!("failed: {}", names.join(", ")) }
}

/// Fixes formatting, simple lints and generated pages.
pub(crate) fn fix() -> Result<()> {
    out::noisy_step("clippy --fix", |_note| {
        run(&mut cargo(&["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace", "--all-targets"]))
    })?;
    out::noisy_step("fmt", |_note| format_sources(&[]))?;
    out::noisy_step("generated files", |_note| {
        bench::page::generate()?;
        run(cargo(&["test", "--quiet", "--package", "acp-contract"]).env("ACP_BLESS", "1"))?;
        let mut document = cargo(&["test", "--quiet", "--tests", "the_document_of_the_web_interface_is_up_to_date"]);
        run(document.args(EVERYTHING).env("ACP_BLESS", "1"))
    })
}
