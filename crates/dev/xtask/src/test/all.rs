//! `test --all` and `test --long`: run tests of every kind, and record their results.
//!
//! **Invariant**: the record is replaced as a whole after each batch, so an interrupted run keeps its results. It is read
//! again before that, so runs at the same time keep each other's results.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use super::{
    RESULT_FILES, Test, budget, journeys,
    nextest::{Nextest, Results},
    plan::{self, Concurrency, Runner},
    record::{Outcome, RECORD, Record, Run},
    select, tasks,
    tier::LongTests,
    while_preparing, with_other_kinds,
};
use crate::{
    bench, check,
    command::{command, lock, output, workspace},
    idle, image,
    mutants::Sandbox,
    needs_root, out,
    programs::Build,
};

/// Number of passes that `--list` shows.
const OLDEST_PASSES: usize = 10;

/// Runs or lists the selected tests.
pub(super) fn run(options: &Test) -> Result<()> {
    let started = Instant::now();
    if options.list {
        check::build()?;
        let names = with_other_kinds(Nextest::ensure(options)?.names()?)?;
        let record = Record::load()?;
        list(select_tests(&names, options, &record)?, &record);
        return Ok(());
    }
    needs_root("testing (namespaces, cgroups, users)")?;
    let _lock = options.jobs.is_none().then(|| lock("test-all")).transpose()?;
    let commit = commit()?;
    while_preparing(&mut check::build)?;
    let nextest = Nextest::ensure(options)?;
    let names = with_other_kinds(nextest.names()?)?;
    let record = load_existing(&names)?;
    let mut queue = select_tests(&names, options, &record)?;
    if queue.is_empty() {
        out::line("no test is due");
        return Ok(());
    }
    if queue.iter().any(|name| plan::is_end_to_end(name)) {
        options.build().run()?;
        image::install(&options.build().dir())?;
    }
    plan::sort(&mut queue, &record);
    let limit = options.minutes.map_or(Duration::MAX, |minutes| Duration::from_secs(60) * minutes);
    let (selected, mut results, mut sandbox) = (queue.len(), Results::new(), Sandbox::default());
    let concurrency = Concurrency { tier: options.tier(), jobs: options.jobs };
    let mut was_idle = idle::is_idle()?;
    loop {
        let batch = plan::next_batch(&mut queue, &record, limit.saturating_sub(started.elapsed()), concurrency);
        let Some(first) = batch.first() else { break };
        let others = if batch.len() == 1 { String::new() } else { format!(" and {} more", batch.len() - 1) };
        out::line(format_args!("\n── {} of {selected}: {first}{others}", results.len() + 1));
        let mut found = run_batch(&batch, &nextest, &mut sandbox, options.build(), &commit)?;
        super::leftovers::remove()?;
        let is_idle = idle::is_idle()?;
        let was_busy = !was_idle || !is_idle || options.jobs.is_some() || options.debug;
        let run = Run { commit: &commit, date: &now()?, was_busy };
        was_idle = is_idle;
        let _lock = lock("results")?;
        let mut record = Record::load()?;
        for name in batch {
            let (outcome, duration) = found.remove(&name).unwrap_or((Outcome::Fail, Duration::ZERO));
            record.set(&name, &run, outcome, duration);
            results.insert(name, (outcome, duration));
        }
        record.store()?;
    }
    conclude(&results, selected, started.elapsed())?;
    let is_whole_tier = options.filters.is_empty() && results.len() == selected;
    if is_whole_tier { budget::check(&[options.tier()], &Record::load()?, &LongTests::load()?) } else { Ok(()) }
}

/// Returns the tests of the tier that the options select.
fn select_tests(names: &[String], options: &Test, record: &Record) -> Result<Vec<String>> {
    let long = LongTests::load()?;
    let tier = options.tier();
    let in_tier: Vec<String> = names.iter().filter(|name| tier.includes(long.tier(name))).cloned().collect();
    let mut selected = select(&in_tier, &options.filters).with_context(|| format!("`{tier}` has nothing to run"))?;
    if options.changed {
        selected.retain(|name| is_due(name, record, &long));
    }
    Ok(selected)
}

/// Returns whether a long test lacks a pass for the sources that it depends on. An unknown commit counts as a change.
fn is_due(name: &str, record: &Record, long: &LongTests) -> bool {
    record.get(name).filter(|entry| entry.outcome == Outcome::Pass).is_none_or(|entry| {
        let mut diff = command("git", &["diff", "--quiet", entry.commit.trim_end_matches('+'), "--"]);
        output(diff.args(long.paths(name)).current_dir(workspace())).is_err()
    })
}

/// Runs a batch, which is not empty. An error means that no result is known.
fn run_batch(
    batch: &[String],
    nextest: &Nextest,
    sandbox: &mut Sandbox,
    build: Build,
    commit: &str,
) -> Result<Results> {
    let mut started = Instant::now();
    let result = match Runner::of(&batch[0]) {
        Runner::Nextest => return nextest.results(batch),
        Runner::Journey(_) => return Ok(journeys::run(batch, build)),
        Runner::Bench(name) => bench::prepare(name).and_then(|mut command| {
            // The first benchmark of a run would otherwise be recorded with the duration of the release build.
            started = Instant::now();
            bench::record(&mut command, commit, &now()?)
        }),
        Runner::Mutant(name) => sandbox.test(name),
        Runner::Task(name) => tasks::run_task(name),
    };
    Ok(Results::from([(batch[0].clone(), (outcome(&batch[0], result), started.elapsed()))]))
}

/// Returns the outcome of a test, and prints its error.
pub(super) fn outcome(name: &str, result: Result<()>) -> Outcome {
    let Err(error) = result else { return Outcome::Pass };
    let message = format!("{name}: {error:#}");
    out::line(&message);
    Outcome::of_failure(&message)
}

fn conclude(results: &Results, selected: usize, duration: Duration) -> Result<()> {
    out::line("");
    for (name, (outcome, _)) in results.iter().filter(|(_, (outcome, _))| *outcome != Outcome::Pass) {
        out::line(format_args!("{:<8} {name}", outcome.word()));
    }
    let [passed, failed, skipped] = [Outcome::Pass, Outcome::Fail, Outcome::Skipped]
        .map(|wanted| results.values().filter(|(outcome, _)| *outcome == wanted).count());
    out::line(format_args!("{} of {selected} tests ran in {}; see {RECORD}", results.len(), out::seconds(duration)));
    out::line(format_args!("{passed} passed, {failed} failed, {skipped} skipped"));
    ensure!(!results.is_empty(), "no selected test fits into the time; allow more --minutes");
    ensure!(failed == 0, "tests have failed");
    ensure!(passed > 0, "every selected test was skipped");
    Ok(())
}

/// Prints the tests that need attention, and the totals.
fn list(mut names: Vec<String>, record: &Record) {
    plan::sort(&mut names, record);
    let outcome = |name: &str| record.get(name).map(|entry| entry.outcome);
    let [passed, failed, skipped, new] = [Some(Outcome::Pass), Some(Outcome::Fail), Some(Outcome::Skipped), None]
        .map(|wanted| names.iter().filter(|name| outcome(name) == wanted).count());
    for name in names.iter().take(new + failed + skipped + OLDEST_PASSES) {
        let (result, last_pass) =
            record.get(name).map_or(("never run", ""), |entry| (entry.outcome.word(), entry.last_pass.as_str()));
        let last_pass = if last_pass.is_empty() { String::new() } else { format!(" (last pass: {last_pass})") };
        out::line(format_args!("{result:<10} {name}{last_pass}"));
    }
    let total = names.len();
    out::line(format_args!("{total} tests: {passed} passed, {failed} failed, {skipped} skipped, {new} never run"));
}

/// Drops the results of deleted tests. Later in a run, another one may have recorded tests that this one does not know.
fn load_existing(names: &[String]) -> Result<Record> {
    let (_lock, mut record) = (lock("results")?, Record::load()?);
    record.keep_only(names);
    record.store()?;
    Ok(record)
}

/// Returns the short id of the commit, with `+` if there are changes in files that this command does not write.
fn commit() -> Result<String> {
    let git = |arguments: &[&str]| output(command("git", arguments).current_dir(workspace()));
    let id = git(&["rev-parse", "--short=8", "HEAD"]).context("results are recorded only in a git checkout")?;
    let is_dirty =
        git(&["status", "--porcelain"])?.lines().any(|line| !RESULT_FILES.iter().any(|path| line.ends_with(path)));
    Ok(format!("{}{}", id.trim(), if is_dirty { "+" } else { "" }))
}

fn now() -> Result<String> {
    Ok(output(&mut command("date", &["--utc", "+%FT%RZ"]))?.trim().to_owned())
}
