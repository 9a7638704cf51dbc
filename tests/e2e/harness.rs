//! Test runner. Runs the cases on two nodes and in labs: two lanes in parallel, each with one case after the other.
#![expect(clippy::print_stdout, reason = "the output contains the test results")]

use std::{
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

use crate::{cases, cluster::Cluster, domain::RoutedLab, quorum::Five, world::World};

/// Environment of cases. It is started for the first case and stopped after the last one.
pub(crate) trait Stage: Sized {
    /// Name of the environment.
    const NAME: &'static str;
    /// Name of the check that nothing is left afterwards.
    const LEAVES_NOTHING: &'static str;
    /// Whether a new environment is started after a failed case, because its remains would affect the next ones.
    const IS_REPLACED: bool;

    /// Starts the environment.
    fn start() -> Result<Self>;

    /// Prepares it for the next case, regardless of the result of the previous one.
    fn before(&self) -> Result<()> {
        Ok(())
    }

    /// Stops it, and checks that nothing is left.
    fn end(self) -> Result<()>;

    /// Keeps the data for the analysis of a failed case, and returns the most important part.
    fn evidence(&self, case: &str) -> String;
}

/// Test case. Its name is a sentence.
pub(crate) struct Case<S = World> {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&S) -> Result<()>,
}

impl<S> Clone for Case<S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Case<S> {}

/// All cases.
pub(crate) struct Cases {
    /// Cases for one node.
    pub(crate) node: Vec<Case>,
    /// Cases for a cluster of three nodes, in a lab of their own.
    pub(crate) cluster: Vec<Case<Cluster>>,
    /// Cases for a cluster of five nodes, in a lab of their own.
    pub(crate) quorum: Vec<Case<Five>>,
    /// Cases for five nodes in two domains, in a lab of their own.
    pub(crate) domains: Vec<Case<RoutedLab>>,
}

/// Place and time of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// On the first node before all others, without other load, for cases with time limits of seconds.
    Alone,
    /// On the first node.
    First,
    /// On a second node, in parallel with the first, for cases that mostly wait or tolerate a loaded machine.
    Beside,
    /// On the first node after all others, for cases that check the whole machine.
    Last,
}

/// Options from the command line.
struct Options {
    list: bool,
    ignored_only: bool,
    exact: bool,
    filters: Vec<String>,
}

impl Options {
    fn parse(arguments: impl Iterator<Item = String>) -> Self {
        let mut wishes = Self { list: false, ignored_only: false, exact: false, filters: Vec::new() };
        let mut arguments = arguments;
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--list" => wishes.list = true,
                "--ignored" => wishes.ignored_only = true,
                "--exact" => wishes.exact = true,
                "--format" | "--test-threads" | "--color" => drop(arguments.next()),
                option if option.starts_with('-') => {}
                filter => wishes.filters.push(filter.to_owned()),
            }
        }
        wishes
    }

    fn wants(&self, name: &str) -> bool {
        let fits = |filter: &String| if self.exact { name == filter } else { name.contains(filter.as_str()) };
        let is_wanted = if self.filters.is_empty() { cases::is_in_gate(name) } else { self.filters.iter().any(fits) };
        !self.ignored_only && is_wanted
    }
}

impl Cases {
    fn retain(&mut self, wishes: &Options) {
        self.node.retain(|case| wishes.wants(case.name));
        self.cluster.retain(|case| wishes.wants(case.name));
        self.quorum.retain(|case| wishes.wants(case.name));
        self.domains.retain(|case| wishes.wants(case.name));
    }

    /// Returns the names of all cases.
    pub(crate) fn names(&self) -> Vec<&'static str> {
        let labs = self.cluster.iter().map(|case| case.name).chain(self.quorum.iter().map(|case| case.name));
        let labs = labs.chain(self.domains.iter().map(|case| case.name));
        self.node.iter().map(|case| case.name).chain(labs).collect()
    }
}

/// Runs the cases that the command line selects, or else the gate.
pub(crate) fn run(mut wanted: Cases) -> ExitCode {
    let wishes = Options::parse(std::env::args().skip(1));
    let all = wanted.names().len();
    wanted.retain(&wishes);
    let names = wanted.names();
    if wishes.list {
        names.iter().for_each(|name| println!("{name}: test"));
        return ExitCode::SUCCESS;
    }
    println!("\nrunning {} of {all} end-to-end tests; `cargo xtask soak cases` runs all", names.len());
    if names.is_empty() {
        return conclude(0, &[], 0, Duration::ZERO);
    }
    if let Some(reason) = World::lacks() {
        println!("SKIPPED, all of them: {reason}");
        let strict = std::env::var_os("ACP_E2E_STRICT").is_some();
        let failed: &[&str] = if strict { &names } else { &[] };
        return conclude(0, failed, names.len() - failed.len(), Duration::ZERO);
    }
    let started = Instant::now();
    let tally = run_all(&wanted);
    tally.flaky.iter().for_each(|name| println!("FLAKY, held at the second look: {name}"));
    conclude(tally.passed, &tally.failed, 0, started.elapsed())
}

fn run_all(wanted: &Cases) -> Tally {
    let at = |place| wanted.node.iter().filter(|case| cases::place(case.name) == place).collect::<Vec<&Case>>();
    let (first, beside) = (at(Schedule::First), at(Schedule::Beside));
    let lane = Lane::<World>::default().run(&at(Schedule::Alone));
    // Two environments in parallel: first the nodes, then the labs. Each lab is stopped before the next one starts, to
    // limit the use of memory.
    let (kept, lost) = quorum(wanted);
    let cluster: Vec<&Case<Cluster>> = wanted.cluster.iter().collect();
    let domains: Vec<&Case<RoutedLab>> = wanted.domains.iter().collect();
    let ((first, mut tally), (beside, other)) = thread::scope(|scope| {
        let second = scope.spawn(|| {
            let nodes = Lane::<World>::default().run(&beside);
            let mut tally = Lane::default().run(&cluster).end();
            tally.add(Lane::default().run(&kept).end());
            (nodes, tally)
        });
        let node = lane.run(&first);
        let mut tally = Lane::default().run(&domains).end();
        tally.add(Lane::default().run(&lost).end());
        ((node, tally), second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    tally.add(other);
    let first = first.run(&at(Schedule::Last));
    // The nodes are stopped only now, because they share the machine's devices.
    tally.add(first.end());
    tally.add(beside.end());
    look_again(wanted, tally)
}

/// Splits the cases for five nodes into those that keep the cluster, and those that lose a disk or an epoch. The latter
/// get a new lab. The gate's case of this kind runs last in the first lab, which saves the second one.
fn quorum(wanted: &Cases) -> (Vec<&Case<Five>>, Vec<&Case<Five>>) {
    let loses = |name: &str| ["quorum::s4", "quorum::s6"].iter().any(|line| name.starts_with(line));
    let keeps = |case: &&Case<Five>| !loses(case.name) || cases::is_in_gate(case.name);
    wanted.quorum.iter().partition(keeps)
}

/// Maximum number of failures that are repeated. If there are more, the product is the likely cause.
const LOOKS_AGAIN_MAX: usize = 3;

/// Repeats the failed cases in a new environment without other load, because a case with time limits can fail if the
/// machine was overloaded. Cases that then succeed are reported as flaky. A soak test is not repeated: its failures are
/// always real.
fn look_again(wanted: &Cases, mut tally: Tally) -> Tally {
    let names: Vec<&'static str> = wanted.names().into_iter().filter(|name| tally.failed.contains(name)).collect();
    let is_final = |name: &&str| name.starts_with("soak::");
    if names.is_empty()
        || names.len() < tally.failed.len()
        || names.len() > LOOKS_AGAIN_MAX
        || names.iter().any(is_final)
    {
        return tally;
    }
    println!("\na second look at {}", names.join(", "));
    let node: Vec<&Case> = wanted.node.iter().filter(|case| names.contains(&case.name)).collect();
    let cluster: Vec<&Case<Cluster>> = wanted.cluster.iter().filter(|case| names.contains(&case.name)).collect();
    let quorum: Vec<&Case<Five>> = wanted.quorum.iter().filter(|case| names.contains(&case.name)).collect();
    let domains: Vec<&Case<RoutedLab>> = wanted.domains.iter().filter(|case| names.contains(&case.name)).collect();
    let mut again = Lane::default().run(&node).end();
    again.add(Lane::default().run(&cluster).end());
    again.add(Lane::default().run(&quorum).end());
    again.add(Lane::default().run(&domains).end());
    tally.flaky = names.into_iter().filter(|name| !again.failed.contains(name)).collect();
    tally.passed += tally.flaky.len();
    tally.failed = again.failed;
    tally
}

/// Results of cases.
#[derive(Default)]
struct Tally {
    passed: usize,
    failed: Vec<&'static str>,
    /// Cases that have failed and then succeeded.
    flaky: Vec<&'static str>,
}

impl Tally {
    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.flaky.extend(other.flaky);
    }
}

/// Environment, started when its first case runs, with the results of its cases.
struct Lane<S> {
    stage: Option<S>,
    tally: Tally,
}

impl<S> Default for Lane<S> {
    fn default() -> Self {
        Self { stage: None, tally: Tally::default() }
    }
}

impl<S: Stage> Lane<S> {
    fn run(mut self, cases: &[&Case<S>]) -> Self {
        for (at, case) in cases.iter().enumerate() {
            if !self.is_there() {
                self.tally.failed.extend(cases[at..].iter().map(|case| case.name));
                return self;
            }
            let Some(stage) = &self.stage else { continue };
            let holds = run_one(case, stage, &mut self.tally);
            // If there are more failures, the product is the likely cause, and new environments would take too long.
            if !holds && S::IS_REPLACED && self.tally.failed.len() <= LOOKS_AGAIN_MAX {
                self.give_up();
            }
        }
        self
    }

    /// Starts the environment if necessary.
    fn is_there(&mut self) -> bool {
        if self.stage.is_none() {
            match S::start() {
                Ok(stage) => self.stage = Some(stage),
                Err(error) => println!("{} does not start: {error:#}", S::NAME),
            }
        }
        self.stage.is_some()
    }

    /// Stops the environment of a failed case. Remains are a consequence of the failure, so they are not reported as
    /// another one.
    fn give_up(&mut self) {
        if let Some(Err(error)) = self.stage.take().map(S::end) {
            println!("{} was taken down after a failure: {error:#}", S::NAME);
        }
    }

    /// Stops the environment and checks that nothing is left.
    fn end(mut self) -> Tally {
        match self.stage.map(S::end) {
            None => {}
            Some(Ok(())) => {
                self.tally.passed += 1;
                println!("test {} ... ok", S::LEAVES_NOTHING);
            }
            Some(Err(error)) => {
                self.tally.failed.push(S::LEAVES_NOTHING);
                println!("test {} ... FAILED\n    {error:#}", S::LEAVES_NOTHING);
            }
        }
        self.tally
    }
}

/// Runs a case. Returns whether it has succeeded.
fn run_one<S: Stage>(case: &Case<S>, stage: &S, tally: &mut Tally) -> bool {
    let started = Instant::now();
    let result = stage.before().and_then(|()| (case.run)(stage));
    let seconds = started.elapsed().as_secs_f64();
    match &result {
        Ok(()) => {
            tally.passed += 1;
            println!("test {} ... ok ({seconds:.1} s)", case.name);
        }
        Err(error) => {
            tally.failed.push(case.name);
            let evidence = stage.evidence(case.name);
            println!("test {} ... FAILED ({seconds:.1} s)\n    {error:#}\n{evidence}", case.name);
        }
    }
    result.is_ok()
}

fn conclude(passed: usize, failed: &[&str], skipped: usize, took: Duration) -> ExitCode {
    if !failed.is_empty() {
        println!("\nfailures:");
        failed.iter().for_each(|name| println!("    {name}"));
    }
    let verdict = if failed.is_empty() { "ok" } else { "FAILED" };
    let (failed, seconds) = (failed.len(), took.as_secs_f64());
    println!(
        "\ntest result: {verdict}. {passed} passed; {failed} failed; {skipped} ignored; 0 measured; 0 filtered out; finished in {seconds:.2}s\n"
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::from(101) }
}
