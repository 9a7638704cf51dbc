//! The gate: the checks, one build, and every test outside the modules `slow` and `alone`.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail, ensure};

use super::{
    GATE_TESTS, TIERS, Test, budget, find_tool, guarantees, is_in_gate, leftovers,
    nextest::{self, Nextest},
    record::Record,
    select,
    tier::{LongTests, Tier},
    while_preparing, with_other_kinds,
};
use crate::{
    check,
    command::{cargo, output},
    interfaces, needs_root, out,
    programs::{Build, EVERYTHING},
};

/// Check that needs the programs and a node.
const INTERFACES: check::Check = ("interfaces", |note| interfaces::check(&Build::Debug.dir(), note));

/// Numbers of tests or checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    passed: usize,
    failed: usize,
}

/// Results and durations of the parts that have ended.
#[derive(Debug)]
struct Report {
    lines: Vec<String>,
    sum: Counts,
    last_end: Instant,
}

impl Report {
    /// Adds the part that began when the previous one ended. An error counts as one failure.
    fn add(&mut self, part: &str, counts: Result<Counts>) {
        let Counts { passed, failed } = counts.unwrap_or_else(|error| {
            out::line(format_args!("{part}: {error:#}"));
            Counts { passed: 0, failed: 1 }
        });
        self.sum.passed += passed;
        self.sum.failed += failed;
        let time = out::seconds(self.last_end.elapsed());
        self.lines.push(format!("{part:<24} {passed:>5} passed {failed:>3} failed {time:>14}"));
        self.last_end = Instant::now();
    }

    fn add_checks(&mut self, part: &str, failed: usize) {
        self.add(part, Ok(Counts { passed: 0, failed }));
    }
}

/// Runs the gate and prints the totals.
pub(super) fn run(options: &Test) -> Result<()> {
    needs_root("testing (namespaces, cgroups, users)")?;
    let started = Instant::now();
    let mut report = Report { lines: Vec::new(), sum: Counts::default(), last_end: started };
    let has_checks = options.filters.is_empty();
    while_preparing(&mut || {
        if has_checks {
            report.add_checks("fmt, tidy, layers", check::failed(&check::SOURCES).len());
        }
        let failed = if has_checks { check::build_and_lint()? } else { check::build().map(|()| Vec::new())? };
        report.add_checks("build and linters", failed.len());
        Ok(())
    })?;
    report.add_checks("rest of the preparation", 0);
    if has_checks {
        report.add_checks("interfaces", check::failed(&[INTERFACES]).len());
    }
    let has_nextest = options.shuffle || find_tool(nextest::PROGRAM).is_some();
    let mut runner = has_nextest.then(|| Nextest::ensure(options)).transpose()?;
    let mut names = runner.as_ref().map_or_else(names_without_nextest, Nextest::names)?;
    if has_checks {
        report.add("names of tests", check_names(&names).map(|()| Counts::default()));
    }
    names.retain(|name| is_in_gate(name));
    let names = select(&names, &options.filters).context("the gate has nothing to run (`--all` has more tests)")?;
    if let Some(runner) = runner.as_mut().filter(|_runner| options.shuffle) {
        let seed = options.seed.unwrap_or_else(random_seed);
        let hint = format!("repeat this order with: cargo xtask test --shuffle --seed {seed}");
        out::line(&hint);
        report.lines.insert(0, hint);
        runner.shuffle(&names, seed)?;
    }
    let mut command = match &runner {
        Some(runner) => runner.run(if has_checks { &[] } else { names.as_slice() }),
        None => run_without_nextest(options),
    };
    report.add("tests", counted(&mut command));
    out::line(format_args!("\n{}", report.lines.join("\n")));
    out::line(format_args!(
        "the whole gate took {}; its budget on two cores is {} after `up`",
        out::seconds(started.elapsed()),
        out::seconds(budget::of(Tier::Gate))
    ));
    out::line(format_args!("{} passed, {} failed", report.sum.passed, report.sum.failed));
    ensure!(report.sum.failed == 0, "the gate has failed");
    ensure!(report.sum.passed > 0, "no test has run");
    Ok(())
}

/// Checks the tests that the guarantees and the list of long tests name, and that [`GATE_TESTS`] skips no test of the gate.
fn check_names(names: &[String]) -> Result<()> {
    for name in names.iter().filter(|name| is_in_gate(name)) {
        let is_skipped = TIERS.iter().any(|tier| name.contains(&format!("{tier}::")));
        ensure!(!is_skipped, "`cargo test` would skip {name}; rename its module, which ends like a tier");
    }
    let names = with_other_kinds(names.to_vec())?;
    LongTests::load()?.check(&names)?;
    guarantees::check(&names, &Record::load()?)
}

fn random_seed() -> u64 {
    u64::from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos())
}

fn cargo_test() -> Command {
    let mut command = cargo(&["test", "--tests", "--quiet", "--no-fail-fast"]);
    // Ends a test program that hangs, because `cargo test` has no time limit of its own.
    command.args(["--config", "target.'cfg(unix)'.runner = 'timeout --foreground --verbose 60m'"]);
    command.args(EVERYTHING).arg("--");
    command
}

fn names_without_nextest() -> Result<Vec<String>> {
    let list = output(cargo_test().arg("--list"))?;
    Ok(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Returns the command for hosts without nextest.
fn run_without_nextest(options: &Test) -> Command {
    let mut command = cargo_test();
    command.arg("--test-threads=8").args(GATE_TESTS).args(&options.filters).envs(options.environment());
    command
}

/// Runs a test runner, passes its output on, and reads the test counts from it.
fn counted(command: &mut Command) -> Result<Counts> {
    let (reader, writer) = std::io::pipe().context("cannot make a pipe")?;
    let mut child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command holds copies of the pipe's write end. While they are open, the output does not end.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut counts = Counts::default();
    let status = leftovers::remove_after(|| {
        for line in BufReader::new(reader).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            out::line(&line);
            let found = counts_in(&line).unwrap_or_default();
            counts.passed += found.passed;
            counts.failed += found.failed;
        }
        Ok(child.wait()?)
    })?;
    if !status.success() && counts.failed == 0 {
        bail!("the test runner ended with {status}");
    }
    Ok(counts)
}

/// Parses the summary line of nextest or cargo test.
fn counts_in(line: &str) -> Option<Counts> {
    // nextest indents the repeated output of failed tests.
    let is_summary = line.starts_with("test result: ") || line.trim_start().starts_with("Summary [");
    is_summary.then(|| Counts {
        passed: number_before(line, "passed"),
        failed: number_before(line, "failed") + number_before(line, "timed out"),
    })
}

/// Returns the number before a word, or 0 if the word is missing.
fn number_before(line: &str, word: &str) -> usize {
    let Some(at) = line.find(word) else { return 0 };
    line[..at].split_whitespace().next_back().and_then(|number| number.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lines_are_read() {
        let nextest = "     Summary [   1.2s] 34 tests run: 31 passed (1 slow), 2 failed, 1 timed out, 5 skipped";
        assert_eq!(counts_in(nextest), Some(Counts { passed: 31, failed: 3 }));
        let cargo = "test result: FAILED. 3 passed; 1 failed; 2 ignored; 0 measured; 0 filtered out; finished in 0.01s";
        assert_eq!(counts_in(cargo), Some(Counts { passed: 3, failed: 1 }));
        assert_eq!(counts_in(&format!("    {cargo}")), None);
        assert_eq!(counts_in("test a::b ... ok, 3 passed"), None);
    }
}
