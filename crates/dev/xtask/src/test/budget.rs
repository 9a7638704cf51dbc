//! Compares the recorded times with the budget of each tier, which holds for two cores.

use std::{cmp::Reverse, time::Duration};

use anyhow::{Result, ensure};

use super::{
    plan::{Concurrency, Runner},
    record::Record,
    tier::{LongTests, Tier},
};
use crate::out;

/// Number of tests over their limit that a report names.
const NAMED_MAX: usize = 15;

/// Returns the time that the command of a tier may take.
pub(super) const fn of(tier: Tier) -> Duration {
    match tier {
        Tier::Gate => Duration::from_mins(10),
        Tier::All => Duration::from_hours(2),
        Tier::Long => Duration::from_hours(7),
    }
}

/// Returns the time that one test of `--all` may take.
fn limit(name: &str) -> Duration {
    match Runner::of(name) {
        Runner::Journey(_) | Runner::Task(_) => Duration::from_mins(8),
        Runner::Nextest | Runner::Bench(_) | Runner::Mutant(_) => Duration::from_mins(2),
    }
}

/// The recorded times of the tests of one command.
#[derive(Debug, Default, PartialEq, Eq)]
struct Account<'a> {
    total: Duration,
    /// Tests that take longer than their limit, the longest first
    too_long: Vec<(&'a str, Duration)>,
    /// Number of tests that have run only on a busy machine
    untimed: usize,
}

impl<'a> Account<'a> {
    fn of(tier: Tier, record: &'a Record, long: &LongTests) -> Self {
        let mut account = Self::default();
        let concurrency = Concurrency { tier, jobs: None };
        for (name, entry) in record.iter().filter(|(name, _)| tier.includes(long.tier(name))) {
            if entry.was_busy {
                account.untimed += 1;
                continue;
            }
            account.total += entry.duration / concurrency.at_once(name);
            if tier == Tier::All && entry.duration > limit(name) {
                account.too_long.push((name, entry.duration));
            }
        }
        account.too_long.sort_by_key(|(_, duration)| Reverse(*duration));
        account
    }

    fn fits(&self, tier: Tier) -> bool {
        self.total <= of(tier) && self.too_long.is_empty()
    }
}

/// Prints the times of these tiers. Fails if one is over its budget.
pub(super) fn check(tiers: &[Tier], record: &Record, long: &LongTests) -> Result<()> {
    let minutes = |time: Duration| time.as_secs().div_ceil(60);
    let mut over = Vec::new();
    for &tier in tiers {
        let account = Account::of(tier, record, long);
        out::line(format_args!(
            "{tier:<12} {:>4} of {:>3} min; {} tests over their limit, {} without a time from an idle machine",
            minutes(account.total),
            minutes(of(tier)),
            account.too_long.len(),
            account.untimed
        ));
        for (name, duration) in account.too_long.iter().take(NAMED_MAX) {
            out::line(format_args!("{:>17} of {:>3} min: {name}", minutes(*duration), minutes(limit(name))));
        }
        if !account.fits(tier) {
            over.push(format!("`{tier}`"));
        }
    }
    ensure!(over.is_empty(), "over the budget: {}; ADR 0036 lists the ways to shorten a test", over.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::record::{Outcome, Run},
        *,
    };

    fn record(tests: &[(&str, u64, bool)]) -> Record {
        let mut record = Record::default();
        for &(name, seconds, was_busy) in tests {
            record.set(name, &Run { commit: "c", date: "day1", was_busy }, Outcome::Pass, Duration::from_secs(seconds));
        }
        record
    }

    fn long() -> LongTests {
        toml::from_str("[[part]]\ntests = ['bench ']\npaths = []").unwrap()
    }

    #[test]
    fn tests_that_run_together_share_their_time_and_busy_runs_do_not_count() {
        let record = record(&[
            ("a x", 8, false),
            ("acp-e2e::e2e slow::x", 40, false),
            ("acp-e2e::e2e alone::x", 100, false),
            ("journey a", 400, false),
            ("journey b", 9_000, true),
            ("bench a", 3_000, false),
        ]);
        let totals =
            [Tier::Gate, Tier::All, Tier::Long].map(|tier| Account::of(tier, &record, &long()).total.as_secs());
        assert_eq!(totals, [1, 311, 3_000]);
        assert_eq!(Account::of(Tier::All, &record, &long()).untimed, 1);
    }

    #[test]
    fn a_tier_fails_by_its_sum_or_by_one_test() {
        for (name, seconds, tier, fits) in [
            ("a slow::x", 120, Tier::All, true),
            ("a slow::x", 121, Tier::All, false),
            ("journey a", 480, Tier::All, true),
            ("journey a", 481, Tier::All, false),
            ("bench a", 25_200, Tier::Long, true),
            ("bench a", 25_201, Tier::Long, false),
        ] {
            assert_eq!(check(&[tier], &record(&[(name, seconds, false)]), &long()).is_ok(), fits, "{name} {seconds}");
        }
    }
}
