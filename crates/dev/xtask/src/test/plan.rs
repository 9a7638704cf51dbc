//! Decides in which order the long tiers run the tests, and which of them run together.

use std::{cmp::Reverse, mem::discriminant, time::Duration};

use super::{
    is_in_gate, is_in_module,
    record::{Outcome, Record},
    tier::Tier,
};
use crate::journey;

/// End-to-end tests, and other test functions, that run at once on two cores (`.config/nextest.toml`).
const END_TO_END_AT_ONCE: u32 = 4;
const OTHERS_AT_ONCE: u32 = 8;

/// Journeys, or test functions of `--long`, that run at once. An emulated guest needs a processor of its own.
pub(super) const LABS_AT_ONCE: u32 = 2;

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

/// Returns whether a test function runs nodes.
pub(super) fn is_end_to_end(name: &str) -> bool {
    name.starts_with("acp-e2e")
}

/// Sorts tests: first those that have never run, then those that have not passed, then the oldest passes.
pub(super) fn sort(names: &mut [String], record: &Record) {
    let urgency = |name: &str| record.get(name).map(|entry| (entry.outcome == Outcome::Pass, entry.date.as_str()));
    names.sort_by(|one, other| (urgency(one), one).cmp(&(urgency(other), other)));
}

/// The rules by which tests share the machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct Concurrency {
    pub(super) tier: Tier,
    /// The option `--jobs`
    pub(super) jobs: Option<u16>,
}

impl Concurrency {
    /// Returns the number of tests that share two cores while this one runs.
    pub(super) fn at_once(self, name: &str) -> u32 {
        match (Runner::of(name), self.jobs) {
            _ if self.is_alone(name) => 1,
            (Runner::Nextest, Some(jobs)) => jobs.into(),
            (Runner::Nextest, None) if self.tier == Tier::Long => LABS_AT_ONCE,
            (Runner::Nextest, None) if is_end_to_end(name) => END_TO_END_AT_ONCE,
            (Runner::Nextest, None) => OTHERS_AT_ONCE,
            _ => LABS_AT_ONCE,
        }
    }

    /// Returns the limit for the expected duration of a batch. An interrupted run loses the results of one batch, and each
    /// batch leaves a processor idle at its end.
    fn batch_duration_max(self) -> Duration {
        Duration::from_mins(if self.tier == Tier::Long { 45 } else { 15 })
    }

    fn is_alone(self, name: &str) -> bool {
        match Runner::of(name) {
            Runner::Nextest => self.jobs.is_none() && is_in_module(name, "alone"),
            // The nodes of most long journeys are emulated.
            Runner::Journey(name) => self.tier == Tier::Long || journey::runs_alone(name),
            Runner::Bench(_) | Runner::Mutant(_) | Runner::Task(_) => true,
        }
    }

    fn allows_together(self, one: &str, other: &str) -> bool {
        let has_same_runner = discriminant(&Runner::of(one)) == discriminant(&Runner::of(other));
        has_same_runner && !self.is_alone(one) && !self.is_alone(other)
    }
}

/// Takes the first test from the queue, and the next ones that can run beside it, with the longest first. Drops those that
/// took longer than the time that is left. Returns no test if the run is over.
pub(super) fn next_batch(
    queue: &mut Vec<String>,
    record: &Record,
    left: Duration,
    concurrency: Concurrency,
) -> Vec<String> {
    queue.retain(|name| !left.is_zero() && record.get(name).is_none_or(|entry| entry.duration <= left));
    if queue.is_empty() {
        return Vec::new();
    }
    let first = queue.remove(0);
    let share = |name: &str| expected_duration(name, record) / concurrency.at_once(name);
    let mut sum = share(&first);
    let companions = queue.extract_if(.., |name| {
        concurrency.allows_together(&first, name) && {
            sum += share(name);
            sum <= left.min(concurrency.batch_duration_max())
        }
    });
    let mut batch: Vec<String> = companions.take(BATCH_TESTS_MAX - 1).collect();
    batch.insert(0, first);
    batch.sort_by_key(|name| Reverse(expected_duration(name, record)));
    batch
}

/// Returns the last duration of a test, or a typical one if it has never run.
fn expected_duration(name: &str, record: &Record) -> Duration {
    let is_short = is_in_gate(name) && !is_end_to_end(name);
    record.get(name).map_or(Duration::from_secs(if is_short { 1 } else { 60 }), |entry| entry.duration)
}

#[cfg(test)]
mod tests {
    use super::{super::record::Run, *};

    const ALL: Concurrency = Concurrency { tier: Tier::All, jobs: None };

    fn batches(names: &[&str], record: &Record, left: Duration) -> Vec<String> {
        let mut queue: Vec<String> = names.iter().copied().map(String::from).collect();
        let batches = std::iter::repeat_with(|| next_batch(&mut queue, record, left, ALL).join(", "));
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
    fn a_batch_collects_tests_of_one_runner_from_the_whole_queue() {
        let names = ["b slow::y", "journey a", "b alone::z", "c x", "bench a", "journey b", "bench b"];
        let expected = ["b slow::y, c x", "journey a, journey b", "b alone::z", "bench a", "bench b"];
        assert_eq!(batches(&names, &Record::default(), Duration::MAX), expected);
    }

    #[test]
    fn long_journeys_run_alone() {
        let mut queue = ["journey a", "journey b"].map(String::from).to_vec();
        let concurrency = Concurrency { tier: Tier::Long, jobs: None };
        assert_eq!(next_batch(&mut queue, &Record::default(), Duration::MAX, concurrency), ["journey a"]);
    }

    #[test]
    fn two_long_functions_share_the_machine() {
        let mut queue = ["acp-e2e slow::a", "acp-e2e alone::b", "acp-e2e slow::c"].map(String::from).to_vec();
        let mut record = Record::default();
        for name in &queue {
            record.set(
                name,
                &Run { commit: "c", date: "day1", was_busy: false },
                Outcome::Pass,
                Duration::from_mins(30),
            );
        }
        let concurrency = Concurrency { tier: Tier::Long, jobs: None };
        assert_eq!(concurrency.at_once(&queue[0]), 2);
        assert_eq!(next_batch(&mut queue, &record, Duration::MAX, concurrency), ["acp-e2e slow::a", "acp-e2e slow::c"]);
    }

    #[test]
    fn a_journey_that_checks_a_rate_runs_alone() {
        let names = ["journey shop", "journey site-lan", "journey undo"];
        assert_eq!(
            batches(&names, &Record::default(), Duration::MAX),
            ["journey shop, journey undo", "journey site-lan"]
        );
    }

    #[test]
    fn with_jobs_no_test_runs_alone() {
        let mut queue = ["a x", "b alone::y", "b alone::z", "bench a"].map(String::from).to_vec();
        let concurrency = Concurrency { jobs: Some(2), ..ALL };
        assert_eq!(next_batch(&mut queue, &Record::default(), Duration::MAX, concurrency).len(), 3);
    }

    #[test]
    fn a_batch_has_a_limited_size() {
        let mut queue: Vec<String> = (0..2_400).map(|number| format!("a t{number}")).collect();
        assert_eq!(next_batch(&mut queue, &Record::default(), Duration::MAX, ALL).len(), BATCH_TESTS_MAX);
        assert_eq!(queue.len(), 2_400 - BATCH_TESTS_MAX);
    }

    #[test]
    fn nothing_starts_that_needs_more_than_the_remaining_time() {
        let mut record = Record::default();
        for (name, seconds) in [("a long", 61), ("journey a", 50), ("journey b", 60), ("journey c", 50)] {
            record.set(
                name,
                &Run { commit: "c", date: "day1", was_busy: false },
                Outcome::Pass,
                Duration::from_secs(seconds),
            );
        }
        let names = ["a long", "journey a", "journey b", "journey c", "task new"];
        let expected = ["journey b, journey a", "journey c", "task new"];
        assert_eq!(batches(&names, &record, Duration::from_secs(60)), expected);
        assert!(batches(&names, &record, Duration::ZERO).is_empty());
    }
}
