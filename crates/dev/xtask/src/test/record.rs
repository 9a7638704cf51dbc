//! The format of `tests/results.tsv`: the last result of each test, sorted by name.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};

use crate::command::workspace;

pub(crate) const RECORD: &str = "tests/results.tsv";

const HEADER: &str = "name\tcommit\tdate\tseconds\tresult\tlast pass";

/// Text in the error of a test whose need cannot be installed.
pub(crate) const UNMET_NEED: &str = "unmet need: ";

/// Value of the last column for a test that has never passed.
const NEVER: &str = "never";

/// Follows the seconds of a test that has run only on a busy machine.
const BUSY: &str = "*";

/// Result of one test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Pass,
    Fail,
    /// The machine lacks something that cannot be installed.
    Skipped,
}

impl Outcome {
    /// Returns the outcome of a test that has failed with this message.
    pub(super) fn of_failure(message: &str) -> Self {
        if message.contains(UNMET_NEED) { Self::Skipped } else { Self::Fail }
    }

    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Skipped => "skipped",
        }
    }
}

/// The last run of a test. Dates are in UTC, like `2026-12-31T02:24Z`, so they sort as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// Short id, followed by `+` if the checkout had changes
    pub(super) commit: String,
    pub(super) date: String,
    /// Time of the last pass on an idle machine, or else of the last run
    pub(super) duration: Duration,
    /// Whether the machine had other work during that time
    pub(super) was_busy: bool,
    pub(super) outcome: Outcome,
    pub(super) last_pass: String,
}

/// The circumstances of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run<'a> {
    pub(super) commit: &'a str,
    pub(super) date: &'a str,
    /// Whether the machine had other work
    pub(super) was_busy: bool,
}

/// The last run of each test, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record(BTreeMap<String, Entry>);

impl Record {
    pub(super) fn load() -> Result<Self> {
        let path = workspace().join(RECORD);
        let text = if path.exists() { fs::read_to_string(path)? } else { String::new() };
        Self::parse(&text).with_context(|| format!("{RECORD} is damaged"))
    }

    pub(super) fn store(&self) -> Result<()> {
        let path = workspace().join(RECORD);
        let new = path.with_extension("new");
        let written = fs::write(&new, self.text()).and_then(|()| fs::rename(&new, &path));
        written.with_context(|| format!("cannot write {RECORD}"))
    }

    fn parse(text: &str) -> Result<Self> {
        let mut record = Self::default();
        for line in text.lines().filter(|line| *line != HEADER) {
            let (name, entry) = parse_line(line).with_context(|| format!("cannot read the line {line:?}"))?;
            record.0.insert(name.to_owned(), entry);
        }
        Ok(record)
    }

    fn text(&self) -> String {
        let mut text = format!("{HEADER}\n");
        for (name, Entry { commit, date, duration, was_busy, outcome, last_pass }) in &self.0 {
            let (seconds, result) = (duration.as_secs_f64(), outcome.word());
            let mark = if *was_busy { BUSY } else { "" };
            text += &format!("{name}\t{commit}\t{date}\t{seconds:.1}{mark}\t{result}\t{last_pass}\n");
        }
        text
    }

    pub(super) fn get(&self, name: &str) -> Option<&Entry> {
        self.0.get(name)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.0.iter().map(|(name, entry)| (name.as_str(), entry))
    }

    /// Replaces the result of a test. Only a pass replaces the date of the last pass, and only a pass on an idle machine
    /// replaces the time of an earlier one.
    pub(super) fn set(&mut self, name: &str, run: &Run<'_>, outcome: Outcome, duration: Duration) {
        let mut entry = Entry {
            commit: run.commit.to_owned(),
            date: run.date.to_owned(),
            duration,
            was_busy: run.was_busy,
            outcome,
            last_pass: String::from(if outcome == Outcome::Pass { run.date } else { NEVER }),
        };
        if let Some(earlier) = self.get(name).filter(|earlier| earlier.last_pass != NEVER) {
            if outcome != Outcome::Pass {
                entry.last_pass.clone_from(&earlier.last_pass);
            }
            if outcome != Outcome::Pass || run.was_busy && !earlier.was_busy {
                entry.duration = earlier.duration;
                entry.was_busy = earlier.was_busy;
            }
        }
        self.0.insert(name.to_owned(), entry);
    }

    /// Fails unless each of these tests has a result. A skipped one has, because no machine may have what it needs.
    pub(super) fn check_all_have_run(&self, names: &[String]) -> Result<()> {
        let missing: Vec<&str> = names.iter().map(String::as_str).filter(|name| self.get(name).is_none()).collect();
        ensure!(
            missing.is_empty(),
            "{RECORD} has no result of these tests: {}; run `cargo xtask test` with --all and --long, and commit that file",
            missing.join(", ")
        );
        Ok(())
    }

    /// Drops the results of tests that do not exist any more.
    pub(super) fn keep_only(&mut self, names: &[String]) {
        self.0.retain(|name, _entry| names.contains(name));
    }
}

fn parse_line(line: &str) -> Result<(&str, Entry)> {
    let cells: Vec<&str> = line.split('\t').collect();
    let [name, commit, date, seconds, result, last_pass] = cells[..] else { bail!("six columns are expected") };
    let outcome = [Outcome::Pass, Outcome::Fail, Outcome::Skipped].into_iter().find(|known| known.word() == result);
    let entry = Entry {
        commit: commit.to_owned(),
        date: date.to_owned(),
        duration: Duration::try_from_secs_f64(seconds.trim_end_matches(BUSY).parse()?)?,
        was_busy: seconds.ends_with(BUSY),
        outcome: outcome.context("the result is unknown")?,
        last_pass: last_pass.to_owned(),
    };
    Ok((name, entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_keeps_the_date_of_the_last_pass() {
        let (mut record, duration) = (Record::default(), Duration::from_millis(1_500));
        let second = Run { commit: "c2+", date: "day2", was_busy: false };
        record.set("task b", &Run { commit: "c1", date: "day1", was_busy: false }, Outcome::Pass, duration);
        record.set("task b", &second, Outcome::Fail, duration);
        record.set("a::it x", &second, Outcome::Skipped, duration);
        record.set("a::it deleted", &second, Outcome::Pass, duration);
        record.keep_only(&["task b", "a::it x", "a::it new"].map(String::from));
        let lines = "a::it x\tc2+\tday2\t1.5\tskipped\tnever\ntask b\tc2+\tday2\t1.5\tfail\tday1\n";
        assert_eq!(record.text(), format!("{HEADER}\n{lines}"));
        assert_eq!(Record::parse(&record.text()).unwrap(), record);
    }

    #[test]
    fn only_a_pass_on_an_idle_machine_replaces_the_time_of_another() {
        let mut record = Record::default();
        for (was_busy, outcome, seconds, expected) in [
            (false, Outcome::Fail, 1, "1.0"),
            (true, Outcome::Pass, 50, "50.0*"),
            (true, Outcome::Pass, 40, "40.0*"),
            (false, Outcome::Pass, 20, "20.0"),
            (true, Outcome::Pass, 60, "20.0"),
            (false, Outcome::Fail, 2, "20.0"),
            (false, Outcome::Pass, 30, "30.0"),
        ] {
            record.set("a", &Run { commit: "c", date: "day", was_busy }, outcome, Duration::from_secs(seconds));
            assert!(record.text().contains(&format!("\t{expected}\t")), "{}", record.text());
            assert_eq!(Record::parse(&record.text()).unwrap(), record);
        }
    }

    #[test]
    fn a_test_that_has_never_run_is_named() {
        let mut record = Record::default();
        let run = Run { commit: "c", date: "day", was_busy: false };
        record.set("a passed", &run, Outcome::Pass, Duration::ZERO);
        record.set("a skipped", &run, Outcome::Skipped, Duration::ZERO);
        let names = ["a passed", "a skipped", "journey new"].map(String::from);
        record.check_all_have_run(&names[..2]).unwrap();
        let error = record.check_all_have_run(&names).unwrap_err().to_string();
        assert!(error.contains("tests: journey new;"), "{error}");
    }

    #[test]
    fn a_damaged_line_is_an_error() {
        for line in ["=======", "a\tc\td\tlong\tpass\td", "a\tc\td\t1\tflaky\td"] {
            assert!(Record::parse(line).is_err(), "{line}");
        }
    }
}
