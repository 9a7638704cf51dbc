//! Backups: systems whose newest backup is too old, or that no schedule backs up, damaged backups, and keys that nobody has
//! exported.
//!
//! The rules compare the repositories with the schedules, and ignore results of jobs. So they also detect a schedule that
//! is stuck, a node that was parked, and a backup that never ends.

use acp_base::{Uid, WallTime};
use acp_wire_model::{Kind, repository::CLOCK_TOLERANCE_MS};

use super::{DAMAGED, Finding, KEY, LATE, Rule, RuleInput, Strength, UNPROTECTED};
use crate::{
    Subject,
    backups::{Newest, Schedule},
    remedy,
};

/// Maximum number of systems that a remedy names. If there are more, the next remedy names the next ones.
const NAMED_MAX: usize = 20;

/// Returns the findings about backups.
pub(super) fn backups(now: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let mut found = late(now, known);
    found.extend(super::replicas::late(now, known));
    found.extend(unprotected(known));
    found.extend(super::omitted::omitted(now, known));
    found.extend(damaged(known));
    found.extend(keys(known));
    found
}

pub(super) fn finding(rule: Rule, subject: &Subject, text: String) -> Finding {
    Finding {
        rule,
        strength: Strength::Raises,
        kind: subject.kind,
        name: subject.name.clone(),
        uid: subject.uid,
        node: subject.home.clone(),
        text,
        since_ms: None,
        about: None,
        lies_on: subject.home.iter().map(|node| (Kind::Node, node.to_string())).collect(),
        remedy: Vec::new(),
    }
}

/// Finds systems without a backup of the last two intervals. If several repositories lack one, the one that has waited
/// longest counts.
fn late(now: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let backups = &known.measured.backups;
    let is_due = |(system, system_uid, schedule, schedule_uid): &(&Subject, Uid, &Schedule, Uid)| {
        let newest = backups.newest.get(&(schedule.repository.clone(), *system_uid));
        let (taken, about) = (newest.and_then(|newest| newest.taken_ms), backups.systems.get(system_uid)?);
        let is_ahead = taken.is_some_and(|taken| is_in_future(now, taken));
        let has_changed = is_ahead || about.off_ms.is_none_or(|off| taken.is_none_or(|taken| off >= taken));
        // The first backup is expected from the time at which both exist.
        let from = taken.unwrap_or_else(|| created_ms(*system_uid).max(created_ms(*schedule_uid)));
        let due = if is_ahead { now.0 } else { from.saturating_add(schedule.every_ms.saturating_mul(2)) };
        (has_changed && due <= now.0).then(|| {
            let found = finding(LATE, system, describe(now, schedule, newest));
            let mut lies_on = found.lies_on.clone();
            lies_on.push((Kind::Repository, schedule.repository.clone()));
            let remedy = Vec::from_iter(remedy::back_up(&schedule.repository, &system.name));
            (due, Finding { since_ms: Some(due).filter(|_due| !is_ahead), lies_on, remedy, ..found })
        })
    };
    let own = backups.schedules.iter().filter(|(_uid, schedule)| schedule.nodes.is_empty());
    let pairs = own.flat_map(|(uid, schedule)| {
        let systems = schedule.systems.iter().filter_map(|system| known.subjects.get(system));
        systems.map(move |system| (system, system.uid, schedule, *uid))
    });
    let mut all: Vec<(u64, Finding)> = pairs.filter_map(|pair| is_due(&pair)).collect();
    all.sort_by_key(|(due, finding)| (finding.uid, *due));
    all.dedup_by_key(|(_due, finding)| finding.uid);
    all.into_iter().map(|(_due, finding)| finding).collect()
}

fn describe(now: WallTime, schedule: &Schedule, newest: Option<&Newest>) -> String {
    let repository = &schedule.repository;
    let text = match newest.and_then(|newest| newest.taken_ms) {
        Some(taken) if is_in_future(now, taken) => {
            format!(
                "its last backup in {repository} has a time in the future, {}: check the clock of its node",
                WallTime(taken)
            )
        }
        Some(taken) => format!("its newest backup in {repository} is {} old", age(now.0.saturating_sub(taken))),
        None => format!("it has no backup in {repository} yet"),
    };
    match newest.map_or("", |newest| newest.reason.as_str()) {
        "" => text,
        reason => format!("{text}; the last attempt failed: {reason}"),
    }
}

/// Returns whether a time comes from a clock that was ahead. The age of such a backup or replica is unknown.
pub(super) const fn is_in_future(now: WallTime, taken_ms: u64) -> bool {
    taken_ms > now.0.saturating_add(CLOCK_TOLERANCE_MS)
}

/// Returns when an object was created, which its ID contains.
pub(super) fn created_ms(uid: Uid) -> u64 {
    u64::try_from(uid.as_u128() >> 80).unwrap_or_default()
}

pub(super) fn age(ms: u64) -> String {
    match ms / 3_600_000 {
        ..2 => format!("{} min", ms / 60_000),
        hours @ 2..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    }
}

/// Finds systems that no schedule backs up. Without any repository, nobody expects backups.
fn unprotected(known: &RuleInput<'_>) -> Vec<Finding> {
    let backups = &known.measured.backups;
    let schedules = || backups.schedules.values().filter(|schedule| schedule.nodes.is_empty());
    let first = schedules().min_by_key(|schedule| &schedule.name);
    let repository = backups.repositories.keys().find_map(|uid| known.subjects.get(uid)).map(|found| &found.name);
    let Some(repository) = first.map(|first| &first.repository).or(repository) else { return Vec::new() };
    let needed = backups.systems.iter().filter(|(_uid, system)| system.needs_backup).map(|(uid, _system)| uid);
    let is_covered = |uid: &&Uid| schedules().any(|schedule| schedule.systems.contains(uid));
    let others: Vec<_> = needed.filter(|uid| !is_covered(uid)).filter_map(|uid| known.subjects.get(uid)).collect();
    let names: Vec<&str> = others.iter().map(|system| system.name.as_str()).collect();
    // The same command for each of them, so that nobody undoes one with the next.
    let systems = names[..names.len().min(NAMED_MAX)].join(",");
    // A filter cannot say "this condition, or these names", and replacing it would change what is backed up.
    let lists = schedules().filter(|schedule| !schedule.filter.contains([' ', '=', '>', '<']));
    let remedy = if let Some(list) = lists.min_by_key(|schedule| &schedule.name) {
        remedy::protect(&list.name, Some(&format!("{},{systems}", list.filter)))
    } else {
        let name = first.map_or_else(|| "nightly".to_owned(), |first| format!("{}-2", first.name));
        remedy::add_schedule(&name, &systems, repository)
    };
    let others = others.into_iter().map(|system| {
        let found = finding(UNPROTECTED, system, "no schedule backs it up".to_owned());
        Finding { remedy: vec![remedy.clone()], ..found }
    });
    others.collect()
}

fn damaged(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    let damaged = known.measured.backups.newest.iter().filter(|(_, newest)| newest.damaged > 0);
    damaged.filter_map(|((repository, system), newest)| {
        let found = finding(
            DAMAGED,
            known.subjects.get(&newest.uid?)?,
            match newest.damaged {
                1 => "one backup is damaged; a new one repairs it if the disks still have the data".to_owned(),
                count => {
                    format!("{count} backups are damaged; a new one repairs them if the disks still have the data")
                }
            },
        );
        let remedy = known.subjects.get(system).and_then(|system| remedy::back_up(repository, &system.name));
        Some(Finding { remedy: remedy.into_iter().collect(), ..found })
    })
}

fn keys(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    let repositories = known.measured.backups.unexported.iter().filter_map(|uid| known.subjects.get(uid));
    repositories.map(|repository| {
        let text = "nobody has exported its key: if the cluster is lost, its backups cannot be read".to_owned();
        Finding { remedy: vec![remedy::export_key(&repository.name)], ..finding(KEY, repository, text) }
    })
}
