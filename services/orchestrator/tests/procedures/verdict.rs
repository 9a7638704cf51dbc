//! Judges the site that a job has left.

use std::collections::{BTreeMap, BTreeSet};

use acp_dev_fakes::site::Facts;
use acp_wire_model::job::JobState;

use crate::{
    outcomes::Outcome,
    rig::Checkpoint,
    scenario::{AfterFailure, Scenario},
};

/// The facts and the specs of a site.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct View {
    pub(crate) facts: Facts,
    specs: BTreeMap<String, String>,
}

impl View {
    pub(crate) fn of(checkpoint: &Checkpoint) -> Self {
        Self { facts: checkpoint.facts(), specs: checkpoint.site.specs() }
    }

    /// Lists how this view differs from another one: the facts, and the specs of objects that both have.
    pub(crate) fn differences(&self, other: &Self) -> BTreeSet<String> {
        let specs = self.specs.iter().filter(|(object, spec)| other.specs.get(*object).is_some_and(|own| own != *spec));
        let specs = specs.map(|(object, spec)| format!("spec of {object}: {spec}"));
        changes(&other.facts, &self.facts).into_iter().chain(specs).collect()
    }
}

/// Lists the facts that have changed, with their new states.
pub(crate) fn changes(old: &Facts, new: &Facts) -> BTreeSet<String> {
    let subjects = old.keys().chain(new.keys()).filter(|subject| old.get(*subject) != new.get(*subject));
    subjects.map(|subject| format!("{subject}: {}", new.get(subject).map_or("gone", String::as_str))).collect()
}

/// The two states between which a scenario leads.
pub(crate) struct Judge<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) before: View,
    pub(crate) whole: View,
}

impl Judge<'_> {
    /// Lists what is wrong after a fault that may fail the job. `is_final` says that it may keep its whole result.
    pub(crate) fn problems(&self, outcome: &Outcome, is_final: bool) -> BTreeSet<String> {
        let found = &outcome.view;
        let incomplete = found.differences(&self.whole);
        match outcome.job.state {
            JobState::Running | JobState::Paused => BTreeSet::from(["the job has not ended".to_owned()]),
            JobState::Succeeded if self.scenario.error.is_some() => {
                BTreeSet::from(["the job has succeeded".to_owned()])
            }
            JobState::Succeeded if self.admits_omission(outcome) => self.remains(found),
            JobState::Succeeded => incomplete,
            JobState::Failed | JobState::Cancelled
                if is_final && incomplete.iter().all(|fact| self.is_allowed(fact)) =>
            {
                BTreeSet::new()
            }
            JobState::Failed | JobState::Cancelled => self.remains(found),
        }
    }

    fn admits_omission(&self, outcome: &Outcome) -> bool {
        let summary = outcome.job.result.as_ref().and_then(|result| result["summary"].as_str());
        summary.zip(self.scenario.omission).is_some_and(|(summary, text)| summary.contains(text))
    }

    /// Lists the facts that a failed job must not leave.
    fn remains(&self, found: &View) -> BTreeSet<String> {
        let mut remains = match self.scenario.after_failure {
            AfterFailure::Undone | AfterFailure::UndoneBefore(_) => found.differences(&self.before),
            AfterFailure::Partial | AfterFailure::Repeatable => {
                &changes(&self.before.facts, &found.facts) - &changes(&self.before.facts, &self.whole.facts)
            }
        };
        remains.retain(|fact| !self.is_allowed(fact));
        remains
    }

    fn is_allowed(&self, fact: &str) -> bool {
        let matches =
            |allowed: &&str| allowed.strip_suffix('*').map_or(*allowed == fact, |start| fact.starts_with(start));
        self.scenario.leftovers.iter().any(matches)
    }
}
