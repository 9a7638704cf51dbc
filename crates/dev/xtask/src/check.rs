//! Runs the checks that need no tests (`check`), and fixes what tools can fix (`fix`).

use std::process::{Command, Stdio};

use anyhow::{Result, bail, ensure};

use crate::{
    backup_worker,
    command::{cargo, exists, run},
    deny, layers,
    metadata::Metadata,
    out,
    soak::tools::provider_directory,
    test::EVERYTHING,
    tidy,
};

/// Name of a check, and the function that runs it.
type Check = (&'static str, fn(&mut String) -> Result<()>);

/// All checks, cheapest first.
const CHECKS: [Check; 6] = [
    ("fmt", |_note| {
        run(&mut cargo(&["fmt", "--all", "--check"]))?;
        run(cargo(&["fmt", "--check"]).current_dir(provider_directory()))?;
        run(&mut backup_worker::cargo_there(&["fmt", "--check"]))
    }),
    ("tidy", |note| {
        *note = tidy::check()?;
        Ok(())
    }),
    ("layers", |_note| layers::check(&Metadata::load()?)),
    ("deny", |note| {
        *note = deny::check(&Metadata::load()?)?;
        deny::check(&Metadata::load_from(provider_directory())?)?;
        deny::check(&Metadata::load_from(backup_worker::directory())?).map(drop)
    }),
    ("clippy", |_note| {
        clippy(|| {
            let mut build = cargo(&["build", "--bins", "--tests", "--examples"]);
            build.args(EVERYTHING);
            build
        })
    }),
    ("clippy of the backup worker", |_note| clippy(|| backup_worker::cargo_there(&backup_worker::DEBUG))),
];

/// Runs clippy in place of the compiler, as every build does, so that nothing is compiled twice (ADR 0009). Elsewhere,
/// warnings are not errors: a newer compiler has new ones, and must still build a first node.
///
/// `--all-targets` would link each daemon again for benchmarks that it does not have.
fn clippy(build: impl Fn() -> Command) -> Result<()> {
    ensure!(exists("clippy-driver"), "clippy is missing: `rustup component add clippy`");
    run(&mut build())?;
    // Cargo repeats the warnings of packages that it does not rebuild.
    let repeated = build().stdin(Stdio::null()).output()?;
    let said = String::from_utf8_lossy(&repeated.stderr);
    ensure!(!said.lines().any(|line| line.starts_with("warning: ")), "there are warnings:\n{said}");
    Ok(())
}

/// Runs every check, even after a failure. Returns the names of the failed checks.
pub(crate) fn failed() -> Vec<&'static str> {
    let failed = CHECKS.iter().filter(|(name, check)| {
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
    let failed = failed();
    if failed.is_empty() { Ok(()) } else { bail!("failed: {}", failed.join(", ")) }
}

/// Fixes formatting, simple lints and generated pages.
pub(crate) fn fix() -> Result<()> {
    out::noisy_step("clippy --fix", |_note| {
        run(&mut cargo(&["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace", "--all-targets"]))
    })?;
    out::noisy_step("fmt", |_note| {
        run(&mut cargo(&["fmt", "--all"]))?;
        run(cargo(&["fmt"]).current_dir(provider_directory()))?;
        run(&mut backup_worker::cargo_there(&["fmt"]))
    })?;
    out::noisy_step("generated files", |_note| {
        run(cargo(&["test", "--quiet", "--package", "acp-contract"]).env("ACP_BLESS", "1"))
    })
}
