//! Runs the tests of a mutant.

use std::{
    fs,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use super::build::TestProgram;
use crate::{
    command::{command, output},
    test::GATE_TESTS,
};

/// Result of the selected tests.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// Names of the failed tests
    Failed(Vec<String>),
    Hung,
}

/// A run of the selected tests.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) verdict: Verdict,
    pub(super) duration: Duration,
    /// Output of the last program
    pub(super) log: String,
}

/// Runs the programs until one fails. It is an error if the arguments select no test, or a program ends without a result.
pub(super) fn tests(programs: &[TestProgram], arguments: &[String], limit: Duration) -> Result<Outcome> {
    let mut listed = String::new();
    for program in programs {
        listed += &output(test_command(program, arguments, limit).arg("--list"))?;
    }
    ensure!(listed.lines().any(|line| line.ends_with(": test")), "the command selects no test");
    let started = Instant::now();
    for program in programs {
        // No pipe, because a process that a failed test leaves behind would keep it open.
        let file = tempfile::NamedTempFile::new()?;
        let mut run = test_command(program, arguments, limit);
        run.stdin(Stdio::null()).stdout(file.as_file().try_clone()?).stderr(file.as_file().try_clone()?);
        let status = run.status().context("cannot run timeout")?;
        if status.success() {
            continue;
        }
        let log = String::from_utf8_lossy(&fs::read(file.path())?).into_owned();
        let verdict = match failed_tests(&log) {
            failed if !failed.is_empty() => Verdict::Failed(failed),
            _ if started.elapsed() >= limit => Verdict::Hung,
            _ => bail!("the test ended with {status}, but reported no failure:\n{log}"),
        };
        return Ok(Outcome { verdict, duration: started.elapsed(), log });
    }
    Ok(Outcome { verdict: Verdict::Passed, duration: started.elapsed(), log: String::new() })
}

fn test_command(program: &TestProgram, arguments: &[String], limit: Duration) -> Command {
    let mut run = command("timeout", &["--kill-after=5", &limit.as_secs().to_string()]);
    // This format prints the name of a test with its failure, so no output of other programs comes between them.
    run.arg(&program.executable).arg("--format=terse").args(arguments);
    // A command that asks for ignored tests gets the slow ones, too.
    if !arguments.iter().any(|word| word == GATE_TESTS[0]) {
        run.args(GATE_TESTS);
    }
    run.current_dir(program.directory()).env("CARGO_MANIFEST_DIR", program.directory());
    run
}

fn failed_tests(log: &str) -> Vec<String> {
    let before_marks = log.lines().filter_map(|line| line.strip_suffix(" --- FAILED"));
    before_marks.filter_map(|text| text.split_whitespace().next_back()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_tests_are_read_from_the_output() {
        let log = "running 3 tests\n. 1/3\na::b --- FAILED\nc --- FAILED\n\ntest result: FAILED. 1 passed; 2 failed\n";
        assert_eq!(failed_tests(log), ["a::b", "c"]);
    }
}
