//! Finds the steps of a scenario in a run without faults, and then fails each of them in every way.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::Failure;
use acp_dev_fakes::site::Facts;
use acp_wire_api::{Method as _, hypervisor::StartSystem, storage::DeleteSnapshot};
use acp_wire_model::job::JobState;
use tokio::runtime::Runtime;

use crate::{
    injection::{CallFault, Fault, RecordedStep, Run},
    outcomes::{Outcome, Outcomes},
    rig::{Checkpoint, Rig},
    scenario::{AfterFailure, Event, Given, Scenario},
    verdict::{Judge, View, changes},
};

/// Stack of the main thread, on which the daemon runs. Without optimisation, that of a test is too small for its futures.
const STACK_BYTES: usize = 8 << 20;

fn with_runtime<T: Send + 'static>(run: impl FnOnce(&Runtime) -> T + Send + 'static) -> T {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        run(&runtime.expect("a runtime"))
    });
    thread.expect("a thread").join().expect("the run ends")
}

/// Runs a scenario without faults. Returns the sentences of its plan and its outcome, or the refusal of its plan.
pub(crate) fn run_once(scenario: Scenario) -> Result<(Vec<String>, Arc<Outcome>), Failure> {
    with_runtime(move |runtime| runtime.block_on(Box::pin(plan_and_run(&scenario))))
}

async fn plan_and_run(scenario: &Scenario) -> Result<(Vec<String>, Arc<Outcome>), Failure> {
    let rig = Rig::new();
    let before = prepare(&rig, &scenario.given).await;
    let plan = rig.plan(&before, &scenario.request).await?;
    let begun = rig.begin(&before, &scenario.request).await.expect("the request is accepted");
    let (outcome, _steps) = rig.resume(&begun.expect("the request has something to do"), Run::default()).await;
    Ok((plan, outcome))
}

/// Runs a scenario with each fault, and panics with all problems.
pub(crate) fn check(scenario: Scenario) {
    let (runs, problems) = with_runtime(move |runtime| runtime.block_on(Box::pin(sweep(&scenario))));
    println!("{runs} runs with a fault");
    let lines = problems.iter().map(|(problem, cases)| format!("{problem}\n    {}", cases.join("\n    ")));
    assert!(problems.is_empty(), "\n{}", Vec::from_iter(lines).join("\n"));
}

/// The cases in which each problem has occurred.
type Problems = BTreeMap<String, Vec<String>>;

async fn sweep(scenario: &Scenario) -> (usize, Problems) {
    let rig = Rig::new();
    let before = prepare(&rig, &scenario.given).await;
    let begun = rig.begin(&before, &scenario.request).await.expect("the request is accepted");
    let mut begun = begun.expect("the request has something to do");
    (scenario.meanwhile)(&mut begun.site);
    let outcomes = Outcomes::default();
    let (clean, steps) = rig.resume(&begun, Run { fault: None, is_recorded: true, outcomes: outcomes.clone() }).await;
    let judge = Judge { scenario, before: View::of(&before), whole: clean.view.clone() };
    let mut sweep = Sweep { rig, judge, outcomes, runs: 0, repeated: BTreeSet::new(), problems: Problems::new() };
    sweep.check_clean_run(&clean);
    sweep.check_planned_snapshots(&before, &clean).await;

    let final_step = match scenario.after_failure {
        AfterFailure::UndoneBefore(name) => steps.iter().position(|step| step.name == name).expect("such a step"),
        _ => steps.len(),
    };
    if scenario.error.is_none() {
        // The latest failure has the most to undo.
        let run = Run { fault: Some(Fault::Error), is_recorded: true, outcomes: sweep.outcomes.clone() };
        let (failed, undos) = sweep.rig.resume(&steps[final_step - 1].before, run).await;
        for undo in undos.iter().filter(|step| step.is_undo) {
            sweep.fail_step(undo, &failed, false).await;
        }
    }
    for (index, step) in steps.iter().enumerate() {
        sweep.fail_step(step, &clean, index >= final_step || scenario.error.is_some()).await;
    }
    (sweep.runs, sweep.problems)
}

/// Returns the state before the request of a scenario.
async fn prepare(rig: &Rig, given: &Given) -> Checkpoint {
    let mut state = Checkpoint::new(given.site.clone());
    for event in &given.events {
        match event {
            Event::Change(change) => change(&mut state.site),
            Event::Upload(name, content) => drop(state.uploads.insert((*name).to_owned(), content.to_vec())),
            Event::Procedure(request) => {
                let begun = rig.begin(&state, request).await.expect("an earlier request is accepted");
                let (outcome, _steps) = rig.resume(&begun.expect("it has something to do"), Run::default()).await;
                assert_eq!(outcome.job.state, JobState::Succeeded, "{}: {:?}", request.method, outcome.job.error);
                state = outcome.checkpoint.clone();
            }
        }
    }
    state
}

struct Sweep<'a> {
    rig: Rig,
    judge: Judge<'a>,
    outcomes: Outcomes,
    runs: usize,
    /// The states from which the request was repeated already.
    repeated: BTreeSet<Facts>,
    problems: Problems,
}

impl Sweep<'_> {
    fn check_clean_run(&mut self, clean: &Outcome) {
        let Judge { scenario, before, whole } = &self.judge;
        let is_expected = match (scenario.error, &clean.job.error) {
            (None, _) => clean.job.state == JobState::Succeeded,
            (Some(text), error) => error.as_ref().is_some_and(|error| error.message.contains(text)),
        };
        assert!(is_expected, "without a fault: {:#?}\n{:#?}", clean.job, whole.facts);
        let found = changes(&before.facts, &whole.facts);
        let listed: BTreeSet<String> = scenario.changes.iter().map(|fact| (*fact).to_owned()).collect();
        let missing = listed.difference(&found).map(|fact| format!("missing: {fact}"));
        self.report("without a fault", clean, missing.chain(&found - &listed).collect());
    }

    /// Checks that the plan names each snapshot that a successful job leaves.
    async fn check_planned_snapshots(&mut self, before: &Checkpoint, clean: &Outcome) {
        let left = &clean.checkpoint.site.snapshot_names() - &before.site.snapshot_names();
        if left.is_empty() || clean.job.state != JobState::Succeeded {
            return;
        }
        let plan = self.rig.plan(before, &self.judge.scenario.request).await.expect("a plan");
        let words: BTreeSet<&str> = plan.iter().flat_map(|sentence| sentence.split([' ', '/', ',', ';'])).collect();
        let unnamed = left.iter().filter(|(_system, snapshot)| !words.contains(snapshot.as_str()));
        let problems = unnamed.map(|(_system, snapshot)| format!("the plan does not name snapshot {snapshot}"));
        self.report("without a fault", clean, problems.collect());
    }

    /// Tries all faults in a step or an undo of the run `base`. Each run begins with a restart, so each fault also follows a
    /// crash before the step.
    async fn fail_step(&mut self, step: &RecordedStep, base: &Outcome, is_final: bool) {
        let place = format!("{} {:?}", if step.is_undo { "the undo of" } else { "step" }, step.name);
        self.expect_same(&format!("a crash after {place}"), &step.after, None, base).await;
        self.expect_same(&format!("a repetition of {place}"), &step.before, Some(Fault::Repetition), base).await;
        let mut faults = vec![(Fault::Error, "")];
        faults.extend((!step.is_undo).then_some((Fault::Cancellation, "")));
        for (index, (method, after)) in step.changes.iter().enumerate() {
            self.expect_same(&format!("a crash after change {index} {method} of {place}"), after, None, base).await;
            let cancellation = (!step.is_undo).then_some(CallFault::LostReplyAndCancellation);
            let kinds = [CallFault::Refusal, CallFault::LostReply].into_iter().chain(cancellation);
            faults.extend(kinds.map(|kind| (Fault::Call(index, kind), method.as_str())));
        }
        for (fault, method) in faults {
            let case = format!("{fault:?} {method} in {place}");
            let outcome = self.run(&step.before, Some(fault)).await;
            let mut problems = self.judge.problems(&outcome, is_final);
            problems.retain(|fact| !is_excused(fact, method, &outcome));
            self.report(&case, &outcome, problems);
            self.repeat_request(&case, &outcome).await;
        }
    }

    /// Checks that a fault does not change the end of the run `base`.
    async fn expect_same(&mut self, case: &str, from: &Checkpoint, fault: Option<Fault>, base: &Outcome) {
        let outcome = self.run(from, fault).await;
        let mut problems = outcome.view.differences(&base.view);
        let has_succeeded = |outcome: &Outcome| outcome.job.state == JobState::Succeeded;
        if has_succeeded(&outcome) != has_succeeded(base) || !outcome.job.state.is_final() {
            problems.insert(format!("the job is not {:?}", base.job.state));
        }
        self.report(case, &outcome, problems);
    }

    /// Checks that a failed job does not keep its user from reaching the whole result.
    async fn repeat_request(&mut self, case: &str, failed: &Outcome) {
        let scenario = self.judge.scenario;
        let is_incomplete =
            scenario.after_failure == AfterFailure::Repeatable && failed.view.facts != self.judge.whole.facts;
        if !is_incomplete || !self.repeated.insert(failed.view.facts.clone()) {
            return;
        }
        let mut end = match self.rig.begin(&failed.checkpoint, &scenario.request).await {
            Ok(Some(begun)) => self.rig.resume(&begun, Run::default()).await.0.checkpoint.clone(),
            Ok(None) => failed.checkpoint.clone(),
            Err(refusal) => return self.report(case, failed, [format!("a second request fails: {refusal}")].into()),
        };
        end.site.start_left_off();
        let problems = changes(&self.judge.whole.facts, &end.facts());
        self.report(case, failed, problems.iter().map(|fact| format!("after a second request: {fact}")).collect());
    }

    async fn run(&mut self, from: &Checkpoint, fault: Option<Fault>) -> Arc<Outcome> {
        self.runs += 1;
        self.rig.resume(from, Run { fault, is_recorded: false, outcomes: self.outcomes.clone() }).await.0
    }

    fn report(&mut self, case: &str, outcome: &Outcome, problems: BTreeSet<String>) {
        if !problems.is_empty() {
            let error = outcome.job.error.as_ref().map(|error| error.message.replace('\n', " ")).unwrap_or_default();
            let cases = self.problems.entry(Vec::from_iter(problems).join("\n")).or_default();
            cases.push(format!("{case} -> {:?} {error}", outcome.job.state));
        }
    }
}

/// Returns whether every procedure may leave a fact after a fault in a call of this method.
fn is_excused(fact: &str, method: &str, outcome: &Outcome) -> bool {
    match method {
        // A job does not fail for a temporary snapshot, which expires.
        DeleteSnapshot::NAME => {
            outcome.job.state == JobState::Succeeded && fact.starts_with("snapshot ") && !fact.ends_with("gone")
        }
        // `health` reports the system.
        StartSystem::NAME => outcome.job.state != JobState::Succeeded && fact.contains(": left off on "),
        _ => false,
    }
}
