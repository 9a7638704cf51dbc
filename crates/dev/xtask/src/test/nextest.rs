//! Lists and runs tests with cargo-nextest. A test's name is the id of its program and its path, like
//! `acp-hub::it follow::x`.

use std::{
    collections::BTreeMap,
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::PathBuf,
    process::{self, Command},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{Test, cargo_tool, leftovers, plan::LABS_AT_ONCE, record::Outcome, tier::Tier};
use crate::{
    command::{output, workspace},
    programs::EVERYTHING,
};

pub(super) const PROGRAM: &str = "cargo-nextest";

/// Version that is installed if the program is missing.
const VERSION: &str = "0.9.155";

/// Most integration tests mainly wait for processes. `.config/nextest.toml` has the exceptions.
const TESTS_PER_PROCESSOR: usize = 4;

/// Results of a run, by the name of the test.
pub(super) type Results = BTreeMap<String, (Outcome, Duration)>;

/// The program, with the options that all its runs share.
#[derive(Debug)]
pub(super) struct Nextest {
    program: PathBuf,
    profile: &'static str,
    /// Number of tests that run at once
    threads: usize,
    environment: Vec<(&'static str, String)>,
    /// Generated configuration that is added to that of the workspace
    overrides: Option<PathBuf>,
}

impl Nextest {
    /// Finds the program, or installs it.
    pub(super) fn ensure(options: &Test) -> Result<Self> {
        let is_gate = options.tier() == Tier::Gate;
        let profile = if is_gate { "gate" } else { "all" };
        let program = cargo_tool(PROGRAM, VERSION)?;
        let processors = thread::available_parallelism().map_or(1, usize::from);
        let usual = if options.tier() == Tier::Long { LABS_AT_ONCE as usize } else { processors * TESTS_PER_PROCESSOR };
        let threads = options.jobs.map_or(usual, usize::from);
        let mut nextest = Self { program, profile, threads, environment: options.environment(), overrides: None };
        if !is_gate {
            nextest.add_overrides(&all_settings(options))?;
        }
        Ok(nextest)
    }

    fn command(&self, action: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(["nextest", action, "--tests", "--run-ignored", "all", "--profile", self.profile]);
        command.args(EVERYTHING).current_dir(workspace());
        command
    }

    /// Lists the tests of all tiers.
    pub(super) fn names(&self) -> Result<Vec<String>> {
        listed_names(&output(self.command("list").args(["--ignore-default-filter", "--message-format", "json"]))?)
    }

    /// Returns the command that runs these tests, or all tests of the profile if there is no name.
    pub(super) fn run(&self, names: &[String]) -> Command {
        let mut command = self.command("run");
        command
            .args(["--no-tests=fail", "--retries=0", "--cargo-quiet", "--test-threads"])
            .arg(self.threads.to_string());
        command.envs(self.environment.clone());
        if let Some(path) = &self.overrides {
            command.arg(format!("--tool-config-file=xtask:{}", path.display()));
        }
        // One argument for each test, because Linux limits an argument to 128 KiB, but all of them only to 2 MiB.
        for (program, test) in names.iter().filter_map(|name| name.split_once(' ')) {
            command.arg(format!("--filterset=binary_id(={program}) & test(={test})"));
        }
        command
    }

    /// Runs these tests with access to the terminal, and returns their results.
    pub(super) fn results(&self, names: &[String]) -> Result<Results> {
        let report = store().join(self.profile).join(format!("{}.xml", process::id()));
        let mut child = self.run(names).spawn().context("cannot run nextest")?;
        let status = leftovers::remove_after(|| Ok(child.wait()?))?;
        let xml = fs::read_to_string(&report).with_context(|| format!("nextest ended with {status}"))?;
        fs::remove_file(&report)?;
        junit_results(&xml)
    }

    /// Orders the tests of later runs by a seed. Nextest has no such option, but it starts tests by priority.
    pub(super) fn shuffle(&mut self, names: &[String], seed: u64) -> Result<()> {
        let overrides = priorities(names, seed).into_iter().map(|(priority, tests)| {
            let filter = tests.join(" | ");
            format!("[[profile.{}.overrides]]\nfilter = '{filter}'\npriority = {priority}\n", self.profile)
        });
        let text: String = overrides.collect();
        self.add_overrides(&text)
    }

    fn add_overrides(&mut self, text: &str) -> Result<()> {
        let path = store().join(format!("{}.toml", process::id()));
        fs::create_dir_all(store())?;
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        self.overrides = Some(path);
        Ok(())
    }
}

impl Drop for Nextest {
    fn drop(&mut self) {
        drop(self.overrides.take().map(fs::remove_file));
    }
}

/// Returns the configuration for the long tiers: a report of its own, `--times` hours for each test, and no limits besides
/// `--jobs`.
fn all_settings(options: &Test) -> String {
    let mut text = format!("[profile.all]\njunit.path = '{}.xml'\n", process::id());
    let every_test = "[[profile.all.overrides]]\nfilter = 'all()'\n";
    if let Some(hours) = options.times {
        text += &format!("{every_test}slow-timeout = {{ period = '60m', terminate-after = {hours} }}\n");
    }
    if options.jobs.is_some() {
        text += &format!("{every_test}threads-required = 1\ntest-group = '@global'\n");
    }
    text
}

/// Returns the directory in which nextest writes its reports.
fn store() -> PathBuf {
    workspace().join("target/nextest")
}

/// Distributes the tests, as filters, over nextest's priorities from -100 to 100.
fn priorities(names: &[String], seed: u64) -> BTreeMap<i128, Vec<String>> {
    let mut priorities: BTreeMap<i128, Vec<String>> = BTreeMap::new();
    for (_program, test) in names.iter().filter_map(|name| name.split_once(' ')) {
        let mut hasher = DefaultHasher::new();
        (seed, test).hash(&mut hasher);
        priorities.entry(i128::from(hasher.finish() % 201) - 100).or_default().push(format!("test(={test})"));
    }
    priorities
}

fn listed_names(json: &str) -> Result<Vec<String>> {
    let list: Value = serde_json::from_str(json).context("nextest's list of tests is not JSON")?;
    let mut names = Vec::new();
    for (program, suite) in list["rust-suites"].as_object().context("nextest's list has no test programs")? {
        let tests = suite["testcases"].as_object().into_iter().flat_map(|tests| tests.keys());
        names.extend(tests.map(|test| format!("{program} {test}")));
    }
    Ok(names)
}

fn junit_results(xml: &str) -> Result<Results> {
    let document = roxmltree::Document::parse(xml).context("cannot read nextest's report")?;
    let mut results = Results::new();
    for case in document.descendants().filter(|node| node.has_tag_name("testcase")) {
        let attribute = |name: &str| case.attribute(name).with_context(|| format!("a test case has no {name}"));
        let has = |tag: &str| case.children().any(|child| child.has_tag_name(tag));
        if has("skipped") {
            continue;
        }
        let outcome = if has("failure") || has("error") {
            Outcome::of_failure(&case.children().filter_map(|child| child.text()).collect::<String>())
        } else {
            Outcome::Pass
        };
        let duration = Duration::try_from_secs_f64(attribute("time")?.parse()?)?;
        results.insert(format!("{} {}", attribute("classname")?, attribute("name")?), (outcome, duration));
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_consist_of_program_and_path() {
        let json = r#"{"rust-suites": {"a::it": {"testcases": {"x::y": {}, "z": {}}}, "b": {"testcases": {}}}}"#;
        assert_eq!(listed_names(json).unwrap(), ["a::it x::y", "a::it z"]);
    }

    #[test]
    fn a_report_distinguishes_failures_from_unmet_needs() {
        let xml = r#"<testsuites><testsuite name="a::it">
            <testcase name="good" classname="a::it" time="1.500"/>
            <testcase name="bad" classname="a::it" time="2"><failure type="test failure">1 != 2</failure></testcase>
            <testcase name="hung" classname="a::it" time="3"><failure type="test timeout"/></testcase>
            <testcase name="other" classname="a::it" time="0"><skipped/></testcase>
            <testcase name="windows" classname="a::it" time="0">
                <failure/><system-err>Error: unmet need: an ISO image</system-err>
            </testcase>
        </testsuite></testsuites>"#;
        let results = junit_results(xml).unwrap();
        assert_eq!(results["a::it good"], (Outcome::Pass, Duration::from_millis(1_500)));
        let outcomes: Vec<Outcome> = results.values().map(|(outcome, _)| *outcome).collect();
        assert_eq!(outcomes, [Outcome::Fail, Outcome::Pass, Outcome::Fail, Outcome::Skipped]);
    }

    #[test]
    fn a_seed_determines_the_order() {
        let names: Vec<String> = (0..1_000).map(|number| format!("a t{number}")).collect();
        let order = priorities(&names, 1);
        assert_eq!(order, priorities(&names, 1));
        assert_ne!(order, priorities(&names, 2));
        assert!(order.keys().all(|priority| (-100..=100).contains(priority)));
        assert_eq!(order.values().map(Vec::len).sum::<usize>(), names.len());
    }
}
