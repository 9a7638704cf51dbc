//! The format of `tests/results.tsv`: the last result of each test, sorted by name.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail};

const HEADER: &str = "name\tcommit\tdate\tseconds\tresult\tlast pass";

/// Text in the error of a test whose need cannot be installed.
pub(super) const UNMET_NEED: &str = "unmet need: ";

/// Value of the last column for a test that has never passed.
const NEVER: &str = "never";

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
    pub(super) duration: Duration,
    pub(super) outcome: Outcome,
    pub(super) last_pass: String,
}

/// The last run of each test, by name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record(BTreeMap<String, Entry>);

impl Record {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut record = Self::default();
        for line in text.lines().filter(|line| *line != HEADER) {
            let (name, entry) = parse_line(line).with_context(|| format!("cannot read the line {line:?}"))?;
            record.0.insert(name.to_owned(), entry);
        }
        Ok(record)
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("{HEADER}\n");
        for (name, Entry { commit, date, duration, outcome, last_pass }) in &self.0 {
            let (seconds, result) = (duration.as_secs_f64(), outcome.word());
            text += &format!("{name}\t{commit}\t{date}\t{seconds:.1}\t{result}\t{last_pass}\n");
        }
        text
    }

    pub(super) fn get(&self, name: &str) -> Option<&Entry> {
        self.0.get(name)
    }

    /// Replaces the result of a test. The date of its last pass is kept if it has not passed.
    pub(super) fn set(&mut self, name: &str, commit: &str, date: &str, outcome: Outcome, duration: Duration) {
        let earlier = self.get(name).map_or(NEVER, |entry| entry.last_pass.as_str());
        let last_pass = String::from(if outcome == Outcome::Pass { date } else { earlier });
        let entry = Entry { commit: commit.to_owned(), date: date.to_owned(), duration, outcome, last_pass };
        self.0.insert(name.to_owned(), entry);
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
        duration: Duration::try_from_secs_f64(seconds.parse()?)?,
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
        record.set("task b", "c1", "day1", Outcome::Pass, duration);
        record.set("task b", "c2+", "day2", Outcome::Fail, duration);
        record.set("a::it x", "c2+", "day2", Outcome::Skipped, duration);
        record.set("a::it deleted", "c2+", "day2", Outcome::Pass, duration);
        record.keep_only(&["task b", "a::it x", "a::it new"].map(String::from));
        let lines = "a::it x\tc2+\tday2\t1.5\tskipped\tnever\ntask b\tc2+\tday2\t1.5\tfail\tday1\n";
        assert_eq!(record.text(), format!("{HEADER}\n{lines}"));
        assert_eq!(Record::parse(&record.text()).unwrap(), record);
    }

    #[test]
    fn a_damaged_line_is_an_error() {
        for line in ["=======", "a\tc\td\tlong\tpass\td", "a\tc\td\t1\tflaky\td"] {
            assert!(Record::parse(line).is_err(), "{line}");
        }
    }
}
