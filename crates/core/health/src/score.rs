//! Groups problems by rule and kind, and calculates the health score.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use acp_wire_api::monitor::{AffectedObjects, Cause, KindHealth, Problem, ProblemGroup, Score, Severity};
use acp_wire_model::Kind;

use crate::{
    Question, RuleInput, Subject,
    episodes::{Episode, Key, question},
    remedy,
    root_cause::Roots,
    rules::{Finding, Rule, is_online},
};

/// Maximum number of problems listed in one line; the total count is always exact. The value equals the maximum number
/// of alarms, so that no alarm is missing or ends early because of older problems.
const PROBLEMS_MAX: usize = 1_000;

/// Points for one object from which a problem is an error and not a warning.
const ERROR_POINTS: u32 = 5;

/// Points from which a problem is mentioned before its hold time is over, for example a node that is offline or a lost
/// quorum.
const GRAVE_POINTS: u32 = 10;

pub(crate) fn make(
    known: &RuleInput<'_>,
    roots: &Roots<'_>,
    episodes: &BTreeMap<Key, Episode>,
    causes: &BTreeMap<Question, Option<Cause>>,
) -> Score {
    let present = || episodes.iter().filter(|(_, episode)| episode.is_raised && episode.is_present());
    let mut with: BTreeMap<&Key, BTreeSet<(Kind, Uid)>> = BTreeMap::new();
    let mut own: Vec<(&Key, &Episode)> = Vec::new();
    for (key, episode) in present() {
        match roots.root(key) {
            // A service that has stopped is also silent. Do not count it as its own consequence.
            Some(root) if (root.1, root.2) == (key.1, key.2) => {}
            Some(root) => drop(with.entry(root).or_default().insert((key.1, key.2))),
            None => own.push((key, episode)),
        }
    }
    for (key, _) in own.iter().filter(|(key, _)| key.0 == "away") {
        let systems = known.subjects.values().filter(|subject| subject.kind == Kind::System && subject.is_on);
        let there = systems.filter(|system| system.home == key.3).map(|system| (system.kind, system.uid));
        with.entry(*key).or_default().extend(there);
    }
    let mut lines: BTreeMap<(&str, Kind), Vec<(&Key, &Episode)>> = BTreeMap::new();
    for (key, episode) in own {
        lines.entry((key.0.as_ref(), key.1)).or_default().push((key, episode));
    }
    let total = |kind: Kind| match kind {
        Kind::Node => known.nodes.len(),
        kind => known.subjects.values().filter(|subject| subject.kind == kind && !subject.is_part).count(),
    };
    let mut lines: Vec<ProblemGroup> =
        lines.into_iter().map(|((_, kind), problems)| line(total(kind), &problems, &with, causes)).collect();
    lines.sort_by_key(|line| (std::cmp::Reverse(line.penalty), line.problems.first().map(|problem| problem.since_ms)));
    let states = states(known, present().map(|(key, episode)| (key, episode.finding.rule.points[0])));
    let score = Score::of(lines, kinds(known, &states));
    match begun(episodes) {
        Some(summary) if score.groups.is_empty() => Score { summary, ..score },
        Some(begun) => Score { summary: format!("{begun} {}", score.summary), ..score },
        None => score,
    }
}

/// Returns a sentence about the most severe problem whose hold time is not over. It costs no points yet, but "all is
/// well" would be wrong.
fn begun(episodes: &BTreeMap<Key, Episode>) -> Option<String> {
    let fresh = episodes.values().filter(|episode| !episode.is_raised && episode.is_present());
    let is_grave = |rule: &Rule| rule.points[0] >= GRAVE_POINTS || rule.is_outage();
    let worst =
        fresh.filter(|episode| is_grave(&episode.finding.rule)).max_by_key(|episode| episode.finding.rule.points[0])?;
    let Finding { kind, name, node, text, .. } = &worst.finding;
    let place = if node.is_some() { format!("{kind} {name}: ") } else { String::new() };
    Some(format!("New problem: {place}{text}."))
}

fn line(
    total: usize,
    problems: &[(&Key, &Episode)],
    with: &BTreeMap<&Key, BTreeSet<(Kind, Uid)>>,
    causes: &BTreeMap<Question, Option<Cause>>,
) -> ProblemGroup {
    let (key, first) = problems[0];
    let objects: BTreeSet<Uid> = problems.iter().map(|(key, _)| key.2).collect();
    let [one, all] = first.finding.rule.points;
    let (count, total) = (number(objects.len()), number(total.max(objects.len())));
    // Round half a point up.
    let penalty = one + ((all - one) * (count - 1) * 2 + total) / (total * 2);
    let mut told: Vec<Problem> = problems.iter().map(|(key, episode)| problem(key, episode, with, causes)).collect();
    told.sort_by_key(|problem| problem.since_ms);
    told.truncate(PROBLEMS_MAX);
    let severity = if one >= ERROR_POINTS { Severity::Error } else { Severity::Warning };
    ProblemGroup { rule: key.0.to_string(), kind: key.1, severity, penalty, count, total, problems: told }
}

fn problem(
    key: &Key,
    episode: &Episode,
    with: &BTreeMap<&Key, BTreeSet<(Kind, Uid)>>,
    causes: &BTreeMap<Question, Option<Cause>>,
) -> Problem {
    let finding = &episode.finding;
    let cause = question(episode).and_then(|question| causes.get(&question).cloned().flatten());
    let remedies = match &cause {
        Some(cause) if finding.kind == Kind::System => {
            vec![remedy::undo_and_restart(&finding.name, cause.index), remedy::system_log(&finding.name)]
        }
        cause => cause.iter().map(|cause| remedy::undo(cause.index)).chain(finding.remedy.iter().cloned()).collect(),
    };
    let mut affected: BTreeMap<Kind, u32> = BTreeMap::new();
    for (kind, _) in with.get(key).into_iter().flatten() {
        *affected.entry(*kind).or_default() += 1;
    }
    // A command at the end of the text must stay at its end, so that it can be copied.
    let (text, command) = finding.text.split_at(finding.text.find(": acpctl ").unwrap_or(finding.text.len()));
    let times = if episode.recurs { format!(" ({} times)", episode.recurrence.count()) } else { String::new() };
    let (title, evidence) = crate::wording::title_and_evidence(&format!("{text}{times}{command}"));
    Problem {
        name: finding.name.clone(),
        uid: finding.uid,
        node: finding.node.clone(),
        title,
        evidence,
        since_ms: episode.since_ms,
        first_ms: episode.first_ms,
        cause,
        affected: affected.into_iter().map(|(kind, count)| AffectedObjects { kind, count }).collect(),
        remedies,
    }
}

/// Returns the points of the most severe problem of each object.
fn states<'a>(known: &RuleInput<'_>, problems: impl Iterator<Item = (&'a Key, u32)>) -> BTreeMap<Uid, u32> {
    let mut worst = BTreeMap::new();
    for (key, points) in problems.filter(|(key, _)| known.subjects.contains_key(&key.2) || key.1 == Kind::Node) {
        let state: &mut u32 = worst.entry(key.2).or_default();
        *state = points.max(*state);
    }
    worst
}

fn kinds(known: &RuleInput<'_>, states: &BTreeMap<Uid, u32>) -> Vec<KindHealth> {
    let online: BTreeSet<_> = known.nodes.iter().filter(|node| is_online(node)).map(|node| &node.node.name).collect();
    let is_out_of_reach = |subject: &Subject| {
        let is_away = subject.home.as_ref().is_some_and(|home| !online.is_empty() && !online.contains(home));
        is_away || (!subject.is_reported && !matches!(subject.kind, Kind::Node | Kind::Element))
    };
    let mut kinds: BTreeMap<Kind, KindHealth> = BTreeMap::new();
    for subject in known.subjects.values().filter(|subject| !subject.is_part) {
        let of = kinds.entry(subject.kind).or_insert_with(|| KindHealth::none(subject.kind));
        let place = match states.get(&subject.uid) {
            _ if is_out_of_reach(subject) => &mut of.unavailable,
            Some(points) if *points >= ERROR_POINTS => &mut of.error,
            Some(_) => &mut of.warning,
            None => &mut of.healthy,
        };
        *place += 1;
    }
    kinds.into_values().collect()
}

/// Upper limit of the object count in the calculation, far above the size of any cluster.
const OBJECTS_MAX: u32 = 1_000_000;

fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(OBJECTS_MAX).min(OBJECTS_MAX)
}
