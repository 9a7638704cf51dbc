//! `mutants`: checks that the tests can fail. Each patch in `crates/dev/xtask/mutants` adds one defect and names the
//! test that must detect it.
//!
//! The first line of a patch describes the defect. The second line is the command that must fail:
//!
//! ```text
//! # An entry is applied before the one in front of it.
//! # cargo test -p acp-core-cdb --test it
//! ```
//!
//! The command also runs ignored tests, but not those in the modules `slow` and `alone`.
//!
//! The defects are chosen by hand, because these are the mistakes that matter. None are generated.
//!
//! **Invariant**: the checkout does not change. Patches are applied to a copy in `target/mutants`, which keeps its own
//! target directory, so that later runs build little.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    command::{cargo, command, lock, output, workspace},
    out,
    test::GATE_TESTS,
};

/// Folder of the patches.
const PATCHES: &str = "crates/dev/xtask/mutants";
/// Time limit of a test without a defect. The build does not count.
const UNBROKEN_LIMIT: Duration = Duration::from_mins(20);
/// A test hangs, and so has detected the defect, if it takes this factor longer than without it, plus this time.
const HANG_FACTOR: u32 = 4;
const HANG_MIN: Duration = Duration::from_secs(60);
/// File with the output of the last test.
const LOG: &str = "target/mutants/test.log";

/// A patch, and the claim in its first two lines.
#[derive(Clone, Debug)]
struct Mutant {
    path: PathBuf,
    /// Description of the defect
    breaks: String,
    /// Arguments after `cargo test` of the command that must fail, with a `--` before those of the test program
    test: Vec<String>,
}

/// Result of a mutant's test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Caught,
    Hung,
    Survived,
}

/// The copy of the checkout in which mutants are tested.
#[derive(Debug, Default)]
pub(crate) struct Sandbox {
    /// Tests that have passed without a defect, with their durations
    verified: BTreeMap<Vec<String>, Duration>,
}

impl Sandbox {
    /// Applies a patch, and fails if its test does not detect the defect.
    pub(crate) fn test(&mut self, name: &str) -> Result<()> {
        let mutant = Mutant::read(&workspace().join(PATCHES).join(format!("{name}.patch")))?;
        let tree = workspace().join("target/mutants/tree");
        let _lock = lock("mutants")?;
        copy(&tree)?;
        // The failure of a test proves nothing unless it passes without the defect.
        if !self.verified.contains_key(&mutant.test) {
            let duration =
                out::step(&format!("unbroken: cargo test {}", mutant.test.join(" ")), |_note| {
                    match judge(&tree, &mutant.test, UNBROKEN_LIMIT)? {
                        (Verdict::Survived, duration) => Ok(duration),
                        (Verdict::Hung, _) => bail!("the test hangs without a defect:\n{}", log()?),
                        (Verdict::Caught, _) => bail!("the test fails without a defect:\n{}", log()?),
                    }
                })?;
            self.verified.insert(mutant.test.clone(), duration);
        }
        let limit = self.verified[&mutant.test] * HANG_FACTOR + HANG_MIN;
        out::step(name, |note| {
            apply(&tree, &mutant.path, &[])?;
            let (verdict, _duration) = judge(&tree, &mutant.test, limit)?;
            *note = format!("{}{}", mutant.breaks, if verdict == Verdict::Hung { " (the test hung)" } else { "" });
            ensure!(verdict != Verdict::Survived, "the test has not detected the defect");
            Ok(())
        })
    }
}

/// Applies every patch, or those whose names contain one of the words, and fails if a test does not detect its defect.
pub(crate) fn mutants(words: &[String]) -> Result<()> {
    let mut names = names()?;
    for word in words {
        ensure!(
            names.iter().any(|name| name.contains(word.as_str())),
            "no patch in {PATCHES} has {word:?} in its name"
        );
    }
    names.retain(|name| words.is_empty() || words.iter().any(|word| name.contains(word.as_str())));
    let mut sandbox = Sandbox::default();
    let failures: Vec<String> =
        names.iter().filter_map(|name| sandbox.test(name).err().map(|error| format!("{name}: {error:#}"))).collect();
    if !failures.is_empty() {
        bail!("{} of {} mutants were not caught:\n{}", failures.len(), names.len(), failures.join("\n"));
    }
    Ok(())
}

/// Lists the names of the patches.
pub(crate) fn names() -> Result<Vec<String>> {
    Ok(paths()?.iter().filter_map(|path| path.file_stem()?.to_str()).map(str::to_owned).collect())
}

/// Checks the patches without running tests: each must have its description and apply to the checkout.
pub(crate) fn findings() -> Result<Vec<String>> {
    let mut found = Vec::new();
    for path in paths()? {
        let applies = || {
            let mutant = Mutant::read(&path)?;
            apply(&workspace(), &mutant.path, &["--check"])
        };
        if let Err(error) = applies() {
            found.push(format!("{}: {error:#}", path.display()));
        }
    }
    Ok(found)
}

fn paths() -> Result<Vec<PathBuf>> {
    let folder = workspace().join(PATCHES);
    let entries = fs::read_dir(&folder).with_context(|| format!("cannot list {}", folder.display()))?;
    let mut paths: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "patch"));
    paths.sort();
    Ok(paths)
}

impl Mutant {
    fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let mut lines = text.lines();
        let mut claim = || lines.next().and_then(|line| line.strip_prefix("# ")).map(str::to_owned);
        let breaks = claim().context("the first line must describe the defect, after `# `")?;
        let test = claim().context("the second line must be the command that must fail, after `# `")?;
        let words = test.strip_prefix("cargo test ").context("the second line must begin with `# cargo test `")?;
        let mut test: Vec<String> = words.split(' ').map(str::to_owned).collect();
        if !test.iter().any(|word| word == "--") {
            test.push("--".to_owned());
        }
        Ok(Self { path: path.to_owned(), breaks, test })
    }
}

/// Builds and runs a test, and measures the run. A defect that does not compile is an error, and so is a command that
/// selects no test or ends without a result.
fn judge(tree: &Path, test: &[String], limit: Duration) -> Result<(Verdict, Duration)> {
    let mut build = cargo(&["test", "--locked", "--quiet"]);
    build.args(test);
    // A command that asks for ignored tests gets the slow ones, too.
    if !test.iter().any(|word| word == GATE_TESTS[0]) {
        build.args(GATE_TESTS);
    }
    let mut run = command("timeout", &["--kill-after=5", &limit.as_secs().to_string()]);
    run.arg(build.get_program()).args(build.get_args());
    let listed = output(in_tree(tree, &mut build).arg("--list")).context("it does not build")?;
    ensure!(listed.lines().any(|line| line.ends_with(": test")), "the command selects no test");
    let (file, started) = (fs::File::create(workspace().join(LOG))?, Instant::now());
    in_tree(tree, &mut run).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
    let status = run.status().context("cannot run timeout")?;
    let verdict = match status.code() {
        Some(0) => Verdict::Survived,
        _ if log()?.contains(" FAILED") => Verdict::Caught,
        _ if started.elapsed() >= limit => Verdict::Hung,
        _ => bail!("the test ended with {status}, but reported no failure:\n{}", log()?),
    };
    Ok((verdict, started.elapsed()))
}

fn log() -> Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(workspace().join(LOG))?).into_owned())
}

fn in_tree<'a>(tree: &Path, command: &'a mut Command) -> &'a mut Command {
    // Each mutant changes a few lines, so incremental builds pay off here. Lints do not matter.
    command.env("CARGO_INCREMENTAL", "1").env_remove("RUSTC_WORKSPACE_WRAPPER");
    command.current_dir(tree).env("CARGO_TARGET_DIR", workspace().join("target/mutants/target"))
}

/// Applies a patch below `root`. The copy is inside the checkout, where git would otherwise use the checkout's files.
fn apply(root: &Path, patch: &Path, options: &[&str]) -> Result<()> {
    // The surrounding lines may have changed since, for example in a comment. Only a patch that removes no lines needs
    // them to find its place.
    let text = fs::read_to_string(patch).with_context(|| format!("cannot read {}", patch.display()))?;
    let removes_lines = text.lines().any(|line| line.starts_with('-') && !line.starts_with("---"));
    let mut git = command("git", &["apply", "--whitespace=nowarn", if removes_lines { "-C0" } else { "-C1" }]);
    git.args(options).arg(patch).current_dir(root);
    if let Some(above) = root.parent().filter(|_above| root != workspace()) {
        git.env("GIT_CEILING_DIRECTORIES", above);
    }
    output(&mut git).map(drop).context("the patch does not apply")
}

/// Makes the copy equal to the checkout. Unchanged files keep their modification time, so cargo does not rebuild them.
fn copy(tree: &Path) -> Result<()> {
    let listed = output(
        command("git", &["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(workspace()),
    )?;
    let names: BTreeSet<&str> = listed.split('\0').filter(|name| workspace().join(name).is_file()).collect();
    for name in &names {
        let (from, to) = (workspace().join(name), tree.join(name));
        let content = fs::read(&from).with_context(|| format!("cannot read {name}"))?;
        if fs::read(&to).ok().is_none_or(|present| present != content) {
            fs::create_dir_all(to.parent().context("a file has a parent directory")?)?;
            fs::write(&to, content).with_context(|| format!("cannot write {}", to.display()))?;
        }
    }
    remove_others(tree, tree, &names)
}

fn remove_others(tree: &Path, folder: &Path, names: &BTreeSet<&str>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            remove_others(tree, &path, names)?;
        } else if path.strip_prefix(tree)?.to_str().is_none_or(|name| !names.contains(name)) {
            fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
    }
    Ok(())
}
