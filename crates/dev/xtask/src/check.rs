//! Runs the checks that need no tests (`check`), and fixes what tools can fix (`fix`).

use std::{
    path::PathBuf,
    process::{Command, Stdio},
    thread,
};

use acp_dev_fixtures::tools::provider_directory;
use anyhow::{Context as _, Result, ensure};

use crate::{
    bench,
    command::{cargo, command, output, run, workspace},
    layers, linters,
    metadata::Metadata,
    out,
    programs::{Build, EVERYTHING},
    tidy, ui,
};

/// Name of a check, and the function that runs it.
pub(crate) type Check = (&'static str, fn(&mut String) -> Result<()>);

/// Checks that need no build.
pub(crate) const SOURCES: [Check; 4] = [
    ("fmt", |_note| format_sources(&["--check"])),
    ("tidy", |_note| tidy::check()),
    ("layers", |_note| layers::check(&Metadata::load()?)),
    ("lock file of the provider", |_note| check_provider_lock()),
];

/// Checks of the other languages. They print nothing while they run, so that they can run beside the build.
const LINTERS: [Check; 6] = [
    ("ruff", linters::ruff),
    ("mypy", linters::mypy),
    ("shellcheck", linters::shellcheck),
    ("Biome", |_note| ui::lint()),
    ("tsc", |_note| ui::check_types()),
    ("Vitest", |_note| ui::test_logic()),
];

/// Checks that follow the build.
const LINTS: [Check; 2] = [
    ("lints", |note| {
        if !has_reference_clippy() {
            *note = format!("not checked, because they are errors only with the clippy of Rust {RUST_VERSION}");
        }
        deny_warnings(&mut build_command())
    }),
    ("program of the benchmarks", |_note| {
        let mut build = cargo(&["build", "--bin", bench::PROGRAM, bench::FEATURE]);
        run(build.args(EVERYTHING))?;
        deny_warnings(&mut build)
    }),
];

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

/// Fails if `--locked` would refuse to build the provider. A new dependency of a crate that it uses has that effect.
fn check_provider_lock() -> Result<()> {
    let check = |options: &[&str]| {
        output(cargo(&["update", "--workspace", "--locked"]).args(options).current_dir(provider_directory()))
    };
    // The network is needed only until cargo has cached the index.
    check(&["--offline"])
        .or_else(|_uncached| check(&[]))
        .map(drop)
        .context("cannot confirm tools/terraform/Cargo.lock; `cargo xtask fix` updates it")
}

/// Returns the command that builds the debug programs and all tests.
pub(crate) fn build_command() -> Command {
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

/// Builds like [`build`], and runs the linters of all languages. Returns the names of the failed checks.
pub(crate) fn build_and_lint() -> Result<Vec<&'static str>> {
    thread::scope(|scope| {
        let linters = scope.spawn(failed_linters);
        build()?;
        let mut names = failed(&LINTS);
        names.extend(linters.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        Ok(names)
    })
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
    failures(checks, |(name, check)| out::noisy_step(name, check))
}

fn failed_linters() -> Vec<&'static str> {
    failures(&LINTERS, |(name, check)| out::quiet_step(name, check))
}

fn failures(checks: &[Check], run_step: fn(&Check) -> Result<()>) -> Vec<&'static str> {
    let mut names = Vec::new();
    for check in checks {
        if let Err(error) = run_step(check) {
            out::line(format_args!("{error:#}"));
            names.push(check.0);
        }
    }
    names
}

fn conclude(failed: &[&str]) -> Result<()> {
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// Runs every check and fails if any failed.
pub(crate) fn check() -> Result<()> {
    conclude(&[failed(&SOURCES), build_and_lint()?].concat())
}

/// Runs the checks of the other languages and fails if any failed.
pub(crate) fn lint() -> Result<()> {
    conclude(&failed_linters())
}

/// Fixes formatting, simple lints and generated pages.
pub(crate) fn fix() -> Result<()> {
    out::noisy_step("clippy --fix", |_note| {
        run(&mut cargo(&["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace", "--all-targets"]))
    })?;
    out::noisy_step("fmt", |_note| format_sources(&[]))?;
    out::noisy_step("scripts", |_note| linters::fix())?;
    out::noisy_step("generated files", |_note| {
        run(cargo(&["update", "--workspace"]).current_dir(provider_directory()))?;
        bench::page::generate()?;
        run(cargo(&["test", "--quiet", "--package", "acp-contract"]).env("ACP_BLESS", "1"))?;
        let mut document = cargo(&["test", "--quiet", "--tests", "the_document_of_the_web_interface_is_up_to_date"]);
        run(document.args(EVERYTHING).env("ACP_BLESS", "1"))
    })
}
