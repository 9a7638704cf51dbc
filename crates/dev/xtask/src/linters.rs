//! Runs the linters of Python and shell scripts, and installs them if they are missing.
//!
//! Their settings are in `ruff.toml`, `mypy.ini` and `.shellcheckrc`, where editors find them too.

pub(crate) mod scripts;

use std::{
    fs,
    process::{Command, Stdio},
};

use acp_dev_fixtures::python;
use anyhow::{Context as _, Result, ensure};

use self::scripts::Language;
use crate::{
    command::{command, exists, workspace},
    packages, tidy,
};

/// Packages from PyPI. Debian has no ruff, and the mypy of Debian 12 is years old.
const PYTHON_LINTERS: [&str; 2] = ["ruff==0.17.9", "mypy==2.5.0"];

/// Checks the lints and the format of Python files.
pub(crate) fn ruff(note: &mut String) -> Result<()> {
    let paths = scripts::to_check(&tidy::files()?, Language::Python);
    *note = count(&paths);
    let lints = run_ruff(&["check"], &paths);
    let format = run_ruff(&["format", "--diff"], &paths).context("run `cargo xtask fix` to format the files");
    lints.and(format)
}

/// Checks the types of Python files that are no tests.
pub(crate) fn mypy(note: &mut String) -> Result<()> {
    let mut paths = scripts::to_check(&tidy::files()?, Language::Python);
    paths.retain(|path| !scripts::is_test(path));
    *note = count(&paths);
    // One at a time, because mypy refuses two files with the same module name, and all scripts are `__main__`.
    paths.iter().try_for_each(|path| run_linter(python_linter("mypy")?.arg(path)))
}

/// Checks shell scripts.
pub(crate) fn shellcheck(note: &mut String) -> Result<()> {
    let paths = scripts::to_check(&tidy::files()?, Language::Shell);
    *note = count(&paths);
    if paths.is_empty() {
        return Ok(());
    }
    if !exists("shellcheck") {
        packages::ensure(&["shellcheck"])?;
    }
    run_linter(command("shellcheck", &["--color=never"]).args(paths).current_dir(workspace()))
}

/// Removes stale exemptions, fixes the simple lints of Python files, and formats them.
pub(crate) fn fix() -> Result<()> {
    let files = tidy::files()?;
    fs::write(workspace().join(scripts::EXEMPTIONS), scripts::without_stale_exemptions(&files))?;
    let paths = scripts::to_check(&files, Language::Python);
    run_ruff(&["check", "--fix-only"], &paths)?;
    run_ruff(&["format"], &paths)
}

/// Runs a linter without access to the terminal. The error contains its whole output.
pub(crate) fn run_linter(linter: &mut Command) -> Result<()> {
    let program = linter.get_program().display().to_string();
    let ended = linter.stdin(Stdio::null()).output().with_context(|| format!("cannot run {program}"))?;
    let printed = [ended.stdout, ended.stderr].concat();
    ensure!(ended.status.success(), "{program} ended with {}:\n{}", ended.status, String::from_utf8_lossy(&printed));
    Ok(())
}

fn run_ruff(arguments: &[&str], paths: &[String]) -> Result<()> {
    // Without paths, ruff would read the exempt files too.
    if paths.is_empty() {
        return Ok(());
    }
    run_linter(python_linter("ruff")?.args(arguments).args(paths))
}

fn python_linter(name: &str) -> Result<Command> {
    let interpreter = python::environment("venv-linters", &PYTHON_LINTERS)?;
    let mut linter = Command::new(interpreter.with_file_name(name));
    linter.current_dir(workspace());
    Ok(linter)
}

fn count(paths: &[String]) -> String {
    format!("{} {}", paths.len(), if paths.len() == 1 { "file" } else { "files" })
}
