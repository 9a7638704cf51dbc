//! Checks of `test --all` that are no test functions, and take too long for the gate.

use std::{fs, path::PathBuf, process::Command};

use acp_dev_fixtures::tools::provider_directory;
use anyhow::{Context as _, Result, ensure};

use super::{cargo_tool, find_tool, record::UNMET_NEED, tools_directory};
use crate::{
    bench, check,
    command::{cargo, command, exists, output, run, workspace},
    out,
    package_tests::{install, san},
    packages,
    programs::{self, EVERYTHING},
    ui,
};

/// Version of cargo-deny that is installed if the program is missing.
const DENY_VERSION: &str = "0.22.3";

/// The last version of actionlint that Debian 12's Go compiles.
const ACTIONLINT_VERSION: &str = "v1.6.27";
const ACTIONLINT_MODULE: &str = "github.com/rhysd/actionlint";

/// Size limit of the released program `acp` (ADR 0037).
const RELEASE_LIMIT_BYTES: u64 = 45_000_000;

/// Name of a task, and the function that runs it.
type Task = (&'static str, fn() -> Result<()>);

const TASKS: [Task; 13] = [
    ("actionlint", || run(Command::new(actionlint()?).current_dir(workspace()))),
    ("benchmark-unit-tests", || {
        run(cargo(&["test", "--locked", "--package", bench::PROGRAM, "--lib"]).arg(bench::FEATURE))
    }),
    ("benchmarks-and-examples", benchmarks_and_examples),
    ("deny", deny),
    ("doc", || run(cargo(&["doc", "--no-deps", "--keep-going"]).args(EVERYTHING).env("RUSTDOCFLAGS", "-D warnings"))),
    ("doc-tests", || run(cargo(&["test", "--doc", "--no-fail-fast"]).args(EVERYTHING))),
    ("launcher", || run(cargo(&["test", "--locked"]).current_dir(check::launcher_directory()))),
    ("package-debian-12", || install::test("bookworm")),
    ("package-debian-13", || install::test("trixie")),
    ("release-size", release_size),
    ("san-debian-13", || san::test("trixie")),
    ("terraform-provider", terraform_provider),
    ("web-components", || ui::check_types().and_then(|()| ui::test_components())),
];

pub(super) fn names() -> Vec<String> {
    TASKS.iter().map(|(name, _)| (*name).to_owned()).collect()
}

pub(super) fn run_task(name: &str) -> Result<()> {
    let (_, task) = TASKS.into_iter().find(|(known, _)| *known == name).context("there is no such task")?;
    task()
}

/// Builds instead of `cargo check`, which would not reuse the libraries of the gate.
fn benchmarks_and_examples() -> Result<()> {
    let mut build = cargo(&["build", "--bins", "--examples", bench::FEATURE]);
    run(build.args(EVERYTHING))?;
    check::deny_warnings(&mut build)
}

fn release_size() -> Result<()> {
    let program = programs::release()?.join("acp");
    let bytes = fs::metadata(&program).with_context(|| format!("cannot read {}", program.display()))?.len();
    ensure!(bytes <= RELEASE_LIMIT_BYTES, "acp has {bytes} bytes, and the limit is {RELEASE_LIMIT_BYTES}");
    Ok(())
}

fn terraform_provider() -> Result<()> {
    let mut build = cargo(&["check", "--locked", "--all-targets"]);
    run(build.current_dir(provider_directory()))?;
    check::deny_warnings(&mut build)
}

/// Checks the rules of `deny.toml`, and the security advisories if their database is accessible (ADR 0007).
fn deny() -> Result<()> {
    let program = cargo_tool("cargo-deny", DENY_VERSION)?;
    let mut checks = vec!["bans", "licenses", "sources"];
    match output(Command::new(&program).args(["fetch", "db"]).current_dir(workspace())) {
        Ok(_) => checks.push("advisories"),
        Err(error) => out::line(format_args!("advisories are not checked without their database: {error:#}")),
    }
    // Only the provider may use aws-lc (ADR 0037).
    for (directory, exception) in [(workspace(), None), (provider_directory(), Some("--exclude=aws-lc-sys"))] {
        let mut check = Command::new(&program);
        run(check.args(exception).args(["--locked", "check"]).args(&checks).current_dir(directory))?;
    }
    Ok(())
}

/// Returns the program, and builds it first if it is missing.
fn actionlint() -> Result<PathBuf> {
    if let Some(program) = find_tool("actionlint") {
        return Ok(program);
    }
    if !exists("go") {
        packages::install(&["golang-go"])?;
    }
    let tools = tools_directory();
    let go = |arguments: &[&str], package: &str| {
        let mut go = command("go", arguments);
        go.args(["-modcacherw", &format!("{ACTIONLINT_MODULE}{package}@{ACTIONLINT_VERSION}")]);
        output(
            go.env("GOBIN", tools.join("bin")).env("GOPATH", tools.join("go")).env("GOCACHE", tools.join("go/cache")),
        )
    };
    go(&["mod", "download"], "").context(format!("{UNMET_NEED}actionlint in PATH, or access to Go's modules"))?;
    go(&["install"], "/cmd/actionlint")?;
    Ok(tools.join("bin/actionlint"))
}
