//! Reads and applies the patch of a mutant.

use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};

use crate::{
    command::{command, output, workspace},
    docs::{files, read},
};

/// Folder of the patches.
pub(super) const PATCHES: &str = "crates/dev/xtask/mutants";

/// A patch, and the claim in its first two lines.
#[derive(Debug)]
pub(super) struct Mutant {
    path: PathBuf,
    removes_lines: bool,
    /// Description of the defect
    pub(super) defect: String,
    pub(super) test: Selection,
}

/// The tests that a command `cargo test` selects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection {
    pub(super) package: String,
    pub(super) targets: Targets,
    /// Arguments of the test programs
    pub(super) arguments: Vec<String>,
}

/// Test programs of a package.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Targets {
    All,
    Library,
    Test(String),
}

/// Lists the names of the patches.
pub(crate) fn names() -> Result<Vec<String>> {
    let files = files(&workspace().join(PATCHES))?;
    Ok(files.iter().filter_map(|file| file.strip_suffix(".patch")).map(str::to_owned).collect())
}

impl Mutant {
    pub(super) fn read(name: &str) -> Result<Self> {
        let path = workspace().join(PATCHES).join(format!("{name}.patch"));
        let text = read(&path)?;
        let mut lines = text.lines();
        let mut claim = || lines.next().and_then(|line| line.strip_prefix("# "));
        let defect = claim().context("the first line must describe the defect, after `# `")?.to_owned();
        let test = claim().context("the second line must be the command that must fail, after `# `")?;
        let removes_lines = text.lines().any(|line| line.starts_with('-') && !line.starts_with("---"));
        Ok(Self { path, removes_lines, defect, test: Selection::parse(test)? })
    }

    /// Fails unless the patch applies to the workspace.
    pub(super) fn check(&self) -> Result<()> {
        self.git_apply(&["--check"])
    }

    /// Changes the files of the workspace. Call it only inside an overlay.
    pub(super) fn apply(&self) -> Result<()> {
        self.git_apply(&[])
    }

    fn git_apply(&self, options: &[&str]) -> Result<()> {
        // The surrounding lines may have changed since, for example in a comment. Only a patch that removes no lines needs
        // them to find its place.
        let context = if self.removes_lines { "-C0" } else { "-C1" };
        let mut git = command("git", &["apply", "--whitespace=nowarn", context]);
        git.args(options).arg(&self.path).current_dir(workspace());
        output(&mut git).map(drop).context("the patch does not apply")
    }
}

impl Selection {
    fn parse(command: &str) -> Result<Self> {
        let rest = command.strip_prefix("cargo test -p ").context("the command must begin with `cargo test -p `")?;
        let mut words = rest.split_whitespace();
        let package = words.next().context("the command names no package")?.to_owned();
        let mut selection = Self { package, targets: Targets::All, arguments: Vec::new() };
        while let Some(word) = words.next() {
            match word {
                "--lib" => selection.targets = Targets::Library,
                "--test" => selection.targets = Targets::Test(words.next().context("--test needs a name")?.to_owned()),
                "--" => selection.arguments.extend(words.by_ref().map(str::to_owned)),
                filter => {
                    ensure!(!filter.starts_with('-'), "the option {filter} of cargo is not supported");
                    selection.arguments.push(filter.to_owned());
                }
            }
        }
        Ok(selection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_selects_programs_and_their_arguments() {
        for (command, targets, arguments) in [
            ("cargo test -p a", Targets::All, ""),
            ("cargo test -p a --lib x::y", Targets::Library, "x::y"),
            ("cargo test -p a --test it x -- --skip y", Targets::Test("it".to_owned()), "x --skip y"),
        ] {
            let selection = Selection::parse(command).expect("valid");
            assert_eq!(selection.package, "a");
            assert_eq!(selection.targets, targets);
            assert_eq!(selection.arguments.join(" "), arguments);
        }
    }

    #[test]
    fn other_commands_are_refused() {
        for command in ["cargo test --lib", "cargo test -p ", "cargo test -p a --test", "cargo test -p a --release"] {
            assert!(Selection::parse(command).is_err(), "{command}");
        }
    }
}
