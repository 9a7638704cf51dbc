//! Decides in which order the long tiers run the tests, and which of them run together.

use std::time::Duration;

use super::{
    is_in_gate, is_in_module,
    record::{Outcome, Record},
};

/// Limit for the sum of the durations in a batch. An interrupted run loses the results of one batch.
const BATCH_DURATION_MAX: Duration = Duration::from_secs(600);

/// Limit for the tests in a batch, which keeps the command line short.
const BATCH_TESTS_MAX: usize = 500;

/// The runner of a test, with the name that it knows the test by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Runner<'a> {
    Nextest,
    Journey(&'a str),
    Bench(&'a str),
    Mutant(&'a str),
    Task(&'a str),
}

impl<'a> Runner<'a> {
    pub(super) fn of(name: &'a str) -> Self {
        match name.split_once(' ') {
            Some(("journey", name)) => Self::Journey(name),
            Some(("bench", name)) => Self::Bench(name),
            Some(("mutant", name)) => Self::Mutant(name),
            Some(("task", name)) => Self::Task(name),
            _ => Self::Nextest,
        }
    }
}

/// Sorts tests: first those that have never run, then those that have not passed, then the oldest passes.
pub(super) fn sort(names: &mut [String], record: &Record) {
    let urgency = |name: &str| record.get(name).map(|entry| (entry.outcome == Outcome::Pass, entry.date.as_str()));
    names.sort_by(|one, other| (urgency(one), one).cmp(&(urgency(other), other)));
}

/// Takes the next tests that run together from the front of the queue, and drops those that took longer than the time
/// that is left. `jobs` is the option `--jobs`. Returns no test if the run is over.
pub(super) fn next_batch(queue: &mut Vec<String>, record: &Record, left: Duration, jobs: Option<u16>) -> Vec<String> {
    queue.retain(|name| !left.is_zero() && record.get(name).is_none_or(|entry| entry.duration <= left));
    let Some(first) = queue.first() else { return Vec::new() };
    let (mut count, mut sum) = (1, expected_duration(first, record));
    for name in queue.iter().take(BATCH_TESTS_MAX).skip(1) {
        sum += expected_duration(name, record);
        // Only tests of nextest can have the same runner.
        let is_compatible = Runner::of(name) == Runner::of(first);
        let is_alone = jobs.is_none() && (is_in_module(first, "alone") || is_in_module(name, "alone"));
        if !is_compatible || is_alone || sum > left.min(BATCH_DURATION_MAX) * u32::from(jobs.unwrap_or(1)) {
            break;
        }
        count += 1;
    }
    queue.drain(..count).collect()
}

/// Returns the last duration of a test, or a typical one if it has never run.
fn expected_duration(name: &str, record: &Record) -> Duration {
    let is_short = is_in_gate(name) && !name.starts_with("acp-e2e");
    record.get(name).map_or(Duration::from_secs(if is_short { 1 } else { 60 }), |entry| entry.duration)
}

#[cfg(test)]
mod tests {
    use super::{super::record::Run, *};

    fn batches(names: &[&str], record: &Record, left: Duration) -> Vec<String> {
        let mut queue: Vec<String> = names.iter().copied().map(String::from).collect();
        let batches = std::iter::repeat_with(|| next_batch(&mut queue, record, left, None).join(", "));
        batches.take_while(|batch| !batch.is_empty()).collect()
    }

    #[test]
    fn new_tests_and_failures_come_before_the_oldest_passes() {
        let mut record = Record::default();
        for (name, date, outcome) in [
            ("a recent", "day3", Outcome::Pass),
            ("b old", "day1", Outcome::Pass),
            ("c skipped", "day4", Outcome::Skipped),
            ("d failed", "day2", Outcome::Fail),
        ] {
            record.set(name, &Run { commit: "c", date, was_busy: false }, outcome, Duration::ZERO);
        }
        let mut names = ["a recent", "b old", "c skipped", "d failed", "e new"].map(String::from);
        sort(&mut names, &record);
        assert_eq!(names, ["e new", "d failed", "c skipped", "b old", "a recent"]);
    }

    #[test]
    fn only_test_functions_share_a_batch() {
        let names = ["a x", "b slow::y", "b alone::z", "c x", "bench a", "bench b"];
        let expected = ["a x, b slow::y", "b alone::z", "c x", "bench a", "bench b"];
        assert_eq!(batches(&names, &Record::default(), Duration::MAX), expected);
    }

    #[test]
    fn with_jobs_no_test_runs_alone() {
        let mut queue = ["a x", "b alone::y", "b alone::z", "bench a"].map(String::from).to_vec();
        assert_eq!(next_batch(&mut queue, &Record::default(), Duration::MAX, Some(2)).len(), 3);
    }

    #[test]
    fn a_batch_has_a_limited_size() {
        let mut queue: Vec<String> = (0..2_400).map(|number| format!("a t{number}")).collect();
        assert_eq!(next_batch(&mut queue, &Record::default(), Duration::MAX, None).len(), BATCH_TESTS_MAX);
        assert_eq!(queue.len(), 2_400 - BATCH_TESTS_MAX);
    }

    #[test]
    fn nothing_starts_that_needs_more_than_the_remaining_time() {
        let mut record = Record::default();
        for (name, seconds) in [("a long", 61), ("a one", 30), ("a two", 30), ("a three", 30)] {
            record.set(
                name,
                &Run { commit: "c", date: "day1", was_busy: false },
                Outcome::Pass,
                Duration::from_secs(seconds),
            );
        }
        let names = ["a long", "a one", "a two", "a three", "task new"];
        assert_eq!(batches(&names, &record, Duration::from_secs(60)), ["a one, a two", "a three", "task new"]);
        assert!(batches(&names, &record, Duration::ZERO).is_empty());
    }
}
