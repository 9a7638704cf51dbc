//! `test`: runs the gate, or one of the tiers `--all` and `--long` (ADR 0036).
//!
//! **Invariant**: no test is retried, and a filter that matches nothing is an error.

mod all;
mod budget;
mod gate;
mod guarantees;
mod journeys;
mod leftovers;
mod nextest;
mod plan;
mod record;
mod tasks;
mod tier;

use std::{path::PathBuf, thread};

use acp_dev_fixtures::python;
use anyhow::{Result, ensure};
use clap::Args;

pub(crate) use self::record::{RECORD, UNMET_NEED};
use self::{
    record::Record,
    tier::{LongTests, Tier},
};
use crate::{
    bench,
    command::{cargo, exists, run, workspace},
    image, journey, mutants, out, packages,
    programs::Build,
};

/// Arguments of a test program that select the tests of the gate.
pub(crate) const GATE_TESTS: [&str; 5] = ["--include-ignored", "--skip", "slow::", "--skip", "alone::"];

/// Modules whose tests are not part of the gate.
pub(crate) const TIERS: [&str; 2] = ["slow", "alone"];

/// Files that the long tiers write.
pub(crate) const RESULT_FILES: [&str; 3] = [RECORD, bench::figures::FILE, bench::page::PAGE];

/// Options of `test`.
#[derive(Args, Debug, Default)]
pub(crate) struct Test {
    /// Runs only the tests whose names contain one of these words, and no checks. With nextest, a name begins with
    /// its package.
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Also runs slow tests, journeys, mutants and tasks, and writes tests/results.tsv.
    #[arg(long, group = "recorded")]
    all: bool,
    /// Runs the tests of tests/long.toml: benchmarks, full soak tests, and those that need a kernel or package of their own.
    #[arg(long, group = "recorded")]
    long: bool,
    /// Runs only the long tests whose sources have changed since their last pass.
    #[arg(long, requires = "long", conflicts_with = "all")]
    changed: bool,
    /// Starts only tests that are expected to end within this time. Failures and the oldest passes come first.
    #[arg(long, value_name = "N", requires = "recorded")]
    minutes: Option<u32>,
    /// Shows failures, tests that have never run and the oldest passes. Builds the tests, but runs none.
    #[arg(long, requires = "recorded")]
    list: bool,
    /// Multiplies the rounds, seeds and durations of slow tests.
    #[arg(long, value_name = "N", requires = "recorded", value_parser = clap::value_parser!(u16).range(1..))]
    times: Option<u16>,
    /// Runs N test functions at once, also those that need an idle machine and may then fail. Other runs may share the
    /// checkout.
    #[arg(long, value_name = "N", requires = "recorded", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Gives the nodes of tests and journeys the programs of a release. Tests that need failpoints are skipped.
    #[arg(long, requires = "recorded")]
    release: bool,
    /// Gives them the debug programs of the gate, which saves a build. Their times do not count.
    #[arg(long, requires = "recorded", conflicts_with = "release")]
    debug: bool,
    /// Runs the tests in random order.
    #[arg(long, conflicts_with = "recorded")]
    shuffle: bool,
    /// Repeats an earlier run: the order with --shuffle, the decisions of random tests with --all and --long.
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
}

impl Test {
    const fn tier(&self) -> Tier {
        match (self.all, self.long) {
            (_, true) => Tier::Long,
            (true, false) => Tier::All,
            (false, false) => Tier::Gate,
        }
    }

    /// Returns the build of the programs that nodes run.
    const fn build(&self) -> Build {
        match self.tier() {
            Tier::All | Tier::Long if self.release => Build::Release,
            Tier::All | Tier::Long if !self.debug => Build::Optimised,
            _ => Build::Debug,
        }
    }

    /// Returns the variables that configure tests.
    fn environment(&self) -> Vec<(&'static str, String)> {
        let seed = self.seed.filter(|_seed| !self.shuffle).map(|seed| ("ACP_SEED", seed.to_string()));
        let times = self.times.map(|times| ("ACP_TIMES", times.to_string()));
        [seed, times, Some(self.build().variable())].into_iter().flatten().collect()
    }
}

/// Runs the selected tests. Fails if one has failed.
pub(crate) fn test(options: &Test) -> Result<()> {
    ensure!(
        options.seed.is_none() || options.tier() != Tier::Gate || options.shuffle,
        "--seed needs --shuffle, --all or --long, because the gate always uses the same seeds"
    );
    if options.tier() == Tier::Gate { gate::run(options) } else { all::run(options) }
}

/// Prints the recorded time of each tier. Fails if one is over its budget.
pub(crate) fn check_budgets() -> Result<()> {
    budget::check(&[Tier::Gate, Tier::All, Tier::Long], &Record::load()?, &LongTests::load()?)
}

/// Fails unless every test of every tier has a recorded result. Builds the tests to list them.
pub(crate) fn check_all_have_run() -> Result<()> {
    crate::check::build()?;
    let names = with_other_kinds(nextest::Nextest::ensure(&Test::default())?.names()?)?;
    Record::load()?.check_all_have_run(&names)
}

/// Adds the names of all tests that are no test functions.
fn with_other_kinds(mut names: Vec<String>) -> Result<Vec<String>> {
    for (kind, own) in [
        ("journey", journey::names()?),
        ("bench", bench::names()?),
        ("mutant", mutants::names()?),
        ("task", tasks::names()),
    ] {
        names.extend(own.iter().map(|name| format!("{kind} {name}")));
    }
    Ok(names)
}

/// Runs `work` while the packages, the Python tools and the image that tests need are prepared.
fn while_preparing(work: &mut dyn FnMut() -> Result<()>) -> Result<()> {
    leftovers::remove()?;
    // The checks need git immediately.
    if !exists("git") {
        packages::install(&["git"])?;
    }
    thread::scope(|scope| {
        let preparation = scope.spawn(|| -> Result<()> {
            packages::install(&[packages::NODE, packages::IMAGE, packages::TESTS].concat())?;
            packages::install_features()?;
            out::quiet_step("Python tools", |_note| python::interpreter())?;
            image::step().map(drop)
        });
        let worked = work();
        worked.and(preparation.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Returns the names that contain a filter, or all names if there is no filter.
fn select(names: &[String], filters: &[String]) -> Result<Vec<String>> {
    ensure!(!names.is_empty(), "there are no tests");
    for filter in filters {
        ensure!(names.iter().any(|name| name.contains(filter.as_str())), "no test has {filter:?} in its name");
    }
    let is_wanted = |name: &&String| filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()));
    Ok(names.iter().filter(is_wanted).cloned().collect())
}

/// Returns whether a test is inside a module of this name.
fn is_in_module(name: &str, module: &str) -> bool {
    let path = name.rsplit(' ').next().unwrap_or(name);
    path.rsplit("::").skip(1).any(|segment| segment == module)
}

fn is_in_gate(name: &str) -> bool {
    !TIERS.iter().any(|tier| is_in_module(name, tier))
}

/// Returns the directory in which tools are installed, with their programs in `bin`.
fn tools_directory() -> PathBuf {
    workspace().join("target/tools")
}

/// Finds a program in the search path or among the installed tools.
fn find_tool(program: &str) -> Option<PathBuf> {
    let installed = tools_directory().join("bin").join(program);
    if exists(program) { Some(program.into()) } else { installed.is_file().then_some(installed) }
}

/// Returns the program of a crate, and installs it first if it is missing.
pub(crate) fn cargo_tool(name: &str, version: &str) -> Result<PathBuf> {
    if let Some(program) = find_tool(name) {
        return Ok(program);
    }
    let mut install = cargo(&["install", "--locked", name, "--version", version, "--root"]);
    install.arg(tools_directory()).env_remove("RUSTC_WORKSPACE_WRAPPER").env_remove("CARGO_TARGET_DIR");
    out::noisy_step(&format!("{name}, installed once"), |_note| run(&mut install))?;
    Ok(tools_directory().join("bin").join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_filter_must_match() {
        let names = ["a::it x::one", "a::it y::two", "bench watch"].map(String::from);
        let count = |filters: &[&str]| {
            let filters: Vec<String> = filters.iter().copied().map(String::from).collect();
            select(&names, &filters).map(|selected| selected.len()).ok()
        };
        assert_eq!([count(&[]), count(&["a::it"]), count(&["one", "bench "])], [Some(3), Some(2), Some(2)]);
        assert_eq!(count(&["one", "three"]), None);
        assert!(select(&[], &[]).is_err());
    }

    #[test]
    fn the_tier_is_a_whole_module_name() {
        assert!(["a slow::x", "a::it b::alone::c::x", "slow::x"].iter().all(|name| !is_in_gate(name)));
        assert!(["a b::slow", "a too_slow::x", "a::slow x"].iter().all(|name| is_in_gate(name)));
    }
}
