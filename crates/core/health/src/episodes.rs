//! Episodes: follows each problem over time, so that it has one beginning and one end.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{BootInstant, Name, Recurrence, Uid, WallTime};
use acp_wire_api::monitor::{Cause, Score};
use acp_wire_model::Kind;

use crate::{
    RuleInput,
    alarms::named,
    root_cause::Roots,
    rules::{Finding, Strength, findings, of_complaint},
    score,
};

/// Time without findings after which a problem is over. If it returns sooner, it is the same problem.
const OVER: Duration = Duration::from_secs(300);

/// Time that a node needs after its return until all its services and systems run again.
const RETURN: Duration = Duration::from_secs(60);

/// Deviation in milliseconds from which the clock was set, as opposed to normal drift.
const CLOCK_SET_MS: u64 = 1_000;

/// Identity of a problem: rule, kind, object, node and name of the object.
pub(crate) type Key = (Cow<'static, str>, Kind, Uid, Option<Name>, String);

/// A problem from its first detection until it is over.
#[derive(Clone, Debug)]
pub(crate) struct Episode {
    pub(crate) first: BootInstant,
    /// Start of the current occurrence. Differs from `first` if the problem has returned.
    pub(crate) again: BootInstant,
    /// Start of the current occurrence in wall clock time, as reported by the service.
    pub(crate) since_ms: u64,
    /// Wall clock time of the first occurrence, if the problem has returned.
    pub(crate) first_ms: Option<u64>,
    /// Whether the problem has lasted for the hold time of its rule.
    pub(crate) is_raised: bool,
    /// Since when the problem has been absent.
    pub(crate) well: Option<BootInstant>,
    /// Counts how often the problem has returned.
    pub(crate) recurrence: Recurrence,
    /// Whether the problem returns again and again. It then counts as present in between, too.
    pub(crate) recurs: bool,
    /// Version of the object at the last finding. `None` if the finding is not about an object.
    pub(crate) version: Option<u64>,
    /// The latest finding.
    pub(crate) finding: Finding,
}

impl Episode {
    /// Returns whether the problem exists now.
    pub(crate) const fn is_present(&self) -> bool {
        self.well.is_none() || self.recurs
    }
}

/// Asks for the log entry that may have caused a problem.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Question {
    /// Kind of the object.
    pub kind: Kind,
    /// ID of the object.
    pub uid: Uid,
    /// Index of the log entry that last changed the object's spec.
    pub version: u64,
    /// Field of the spec that the problem is about.
    pub field: String,
}

/// Health of the cluster over time.
#[derive(Debug)]
pub struct Health {
    /// Divisor of all times of the rules.
    haste: u32,
    episodes: BTreeMap<Key, Episode>,
    causes: BTreeMap<Question, Option<Cause>>,
    /// Mark of the last accident of each object on each node.
    accidents: BTreeMap<(Uid, Name), u64>,
    /// Time of the last evaluation, by the boot clock and the wall clock.
    liveness: Option<(BootInstant, WallTime)>,
}

impl Health {
    /// Creates a state without problems. `haste` divides all times of the rules and is 1 except in tests.
    pub const fn new(haste: u32) -> Self {
        Self { haste, episodes: BTreeMap::new(), causes: BTreeMap::new(), accidents: BTreeMap::new(), liveness: None }
    }

    /// Evaluates the current state. The wall clock time is corrected by the clocks of the other nodes and is only
    /// displayed.
    pub fn judge(&mut self, now: BootInstant, wall: WallTime, known: &RuleInput<'_>) -> Score {
        let wall = known.measured.time(wall);
        self.follow_clock(now, wall);
        let mut seen = BTreeMap::new();
        // A current finding replaces an accident with the same key.
        for finding in self.new_accidents(known).into_iter().chain(findings(now, wall, known)) {
            let key =
                (finding.rule.name.clone(), finding.kind, finding.uid, finding.node.clone(), finding.name.clone());
            seen.insert(key, finding);
        }
        self.end_others(now, &seen, known);
        let returned = self.returned(now);
        for (key, finding) in seen {
            let version = known.subjects.get(&key.2).map(|subject| subject.version);
            let is_new = key.3.as_ref().is_none_or(|node| !returned.contains(node));
            self.see((now, wall), key, finding, (version, is_new));
        }
        let questions: Vec<Question> = self.episodes.values().filter_map(question).collect();
        self.causes.retain(|question, _| questions.contains(question));
        let score = score::make(known, &Roots::of(&self.episodes), &self.episodes, &self.causes);
        Score { at_ms: wall.0, ..score }
    }

    /// Returns the nodes that are offline or have just returned. Objects that stopped together with their node do not
    /// count as failures.
    fn returned(&self, now: BootInstant) -> BTreeSet<Name> {
        let is_near = |episode: &Episode| episode.well.is_none_or(|well| now.since(well) < RETURN / self.haste);
        let away = self.episodes.iter().filter(|(key, episode)| key.0 == "away" && is_near(episode));
        away.filter_map(|(key, _)| key.3.clone()).collect()
    }

    /// Returns the accidents since the last evaluation. A service that restarts within milliseconds is never seen as
    /// stopped; only its restart count changes.
    fn new_accidents(&mut self, known: &RuleInput<'_>) -> Vec<Finding> {
        self.accidents.retain(|(uid, _), _| known.subjects.contains_key(uid));
        let all = known.subjects.values().flat_map(|subject| subject.accidents.iter().map(move |one| (subject, one)));
        let mut new = Vec::new();
        for (subject, accident) in all {
            let place = (subject.uid, accident.complaint.node.clone());
            let before = self.accidents.insert(place, accident.mark);
            if before.is_some_and(|mark| mark != accident.mark) {
                new.push(of_complaint(known, subject, &accident.complaint));
            }
        }
        new
    }

    /// Returns the time for the recurrence counter, multiplied by `haste`.
    fn scaled_time(&self, now: BootInstant) -> BootInstant {
        BootInstant::from_nanos(now.as_nanos().saturating_mul(self.haste.into()))
    }

    /// Shifts the start times of all problems when somebody sets the wall clock, so that their age stays correct.
    fn follow_clock(&mut self, now: BootInstant, wall: WallTime) {
        let (before, shown) = self.liveness.replace((now, wall)).unwrap_or((now, wall));
        let passed = u64::try_from(now.since(before).as_millis()).unwrap_or(u64::MAX);
        let expected = shown.0.saturating_add(passed);
        if expected.abs_diff(wall.0) < CLOCK_SET_MS {
            return;
        }
        for episode in self.episodes.values_mut() {
            let times = [Some(&mut episode.since_ms), episode.first_ms.as_mut()];
            times.into_iter().flatten().for_each(|ms| *ms = ms.saturating_add(wall.0).saturating_sub(expected));
        }
    }

    /// Returns the questions about possible causes that have no answer yet.
    pub fn questions(&self) -> Vec<Question> {
        let asked = self.episodes.values().filter(|episode| episode.is_raised).filter_map(question);
        asked.filter(|question| !self.causes.contains_key(question)).collect()
    }

    /// Returns the alarms of problems that exist but are not in the score. Either they are now consequences of another
    /// problem, for example systems on a node that is offline, or their hold time is not over on this monitor, while
    /// the previous primary has seen them for longer. These alarms must not end.
    pub fn beneath(&self) -> BTreeSet<Name> {
        let roots = Roots::of(&self.episodes);
        let present = self.episodes.iter().filter(|(_, episode)| episode.is_present());
        let beneath = present.filter(|(key, episode)| !episode.is_raised || roots.root(key).is_some());
        beneath.map(|((rule, kind, _, node, name), _)| named(rule, *kind, name, node.as_ref())).collect()
    }

    /// Stores the answer to a question. `None` means that there was no recent change.
    pub fn answer(&mut self, question: Question, cause: Option<Cause>) {
        self.causes.insert(question, cause);
    }

    fn end_others(&mut self, now: BootInstant, seen: &BTreeMap<Key, Finding>, known: &RuleInput<'_>) {
        let (over, hurried) = (OVER / self.haste, self.scaled_time(now));
        self.episodes.retain(|key, episode| {
            if seen.contains_key(key) {
                return true;
            }
            let well = *episode.well.get_or_insert(now);
            let counts = episode.finding.rule.counts_recurrences();
            // Reset the recurrence counter if an operator has changed, stopped or deleted the object since.
            let subject = known.subjects.get(&key.2);
            let is_off = subject.is_some_and(|subject| subject.kind == Kind::System && !subject.is_on);
            if is_off || subject.map(|subject| subject.version) != episode.version {
                episode.recurrence = Recurrence::default();
            }
            episode.recurs = counts && episode.recurrence.is_on(hurried);
            episode.recurs || ((episode.is_raised || counts) && now.since(well) < over)
        });
    }

    /// Records a finding of an object at this version. If `is_new` is set, the finding counts as another failure when
    /// the object was healthy before.
    fn see(
        &mut self,
        (now, wall): (BootInstant, WallTime),
        key: Key,
        finding: Finding,
        (version, is_new): (Option<u64>, bool),
    ) {
        let hold = finding.rule.hold / self.haste;
        let raises = finding.strength == Strength::Raises;
        let since_ms = finding.since_ms.filter(|since| *since <= wall.0).unwrap_or(wall.0);
        let hurried = self.scaled_time(now);
        let episode = match self.episodes.get_mut(&key) {
            Some(episode) => episode,
            None if raises => {
                let finding = finding.clone();
                let mut recurrence = Recurrence::default();
                if is_new {
                    recurrence.begin(hurried);
                }
                let fresh = Episode {
                    first: now,
                    again: now,
                    since_ms,
                    first_ms: None,
                    is_raised: false,
                    well: None,
                    recurrence,
                    recurs: false,
                    version,
                    finding,
                };
                self.episodes.entry(key).or_insert(fresh)
            }
            None => return,
        };
        if raises && episode.well.take().is_some() {
            episode.first_ms.get_or_insert(episode.since_ms);
            (episode.again, episode.since_ms) = (now, since_ms);
            if is_new {
                episode.recurrence.begin(hurried);
            }
        }
        episode.recurrence.extend(hurried);
        episode.recurs = finding.rule.counts_recurrences() && episode.recurrence.is_on(hurried);
        (episode.finding, episode.version) = (finding, version);
        episode.is_raised |= raises && (episode.recurs || now.since(episode.again) >= hold);
    }
}

pub(crate) fn question(episode: &Episode) -> Option<Question> {
    let Finding { kind, uid, about, .. } = &episode.finding;
    let (field, version) = about.clone()?;
    Some(Question { kind: *kind, uid: *uid, version, field })
}
