//! Backups: the problems that [`crate::coverage`] finds, damaged backups, and repositories that would not help after a fire.

mod restored;

use super::rule;
use crate::coverage::{Entry, Problem};
use acp_base::{Uid, WallTime};
use acp_wire_model::repository::BackupKind;
use acp_wire_model::{Kind, repository::CLOCK_TOLERANCE_MS};

use super::{DAMAGED, Finding, KEY, LATE, Rule, RuleInput, Strength, UNPROTECTED};
use crate::{Subject, remedy};

/// A backup has failed, and so has its first repetition.
const FAILED: Rule = rule("backup-failed", 0, [5, 40]);
/// The last backup of a share lacks files.
const PARTIAL: Rule = rule("partial", 0, [3, 20]);
/// The last test of a backup has failed.
const TEST_FAILED: Rule = rule("test-failed", 0, [5, 40]);
/// No backup was tested for two intervals.
const UNTESTED: Rule = rule("untested", 3_600, [1, 5]);
/// Two sites with the same ID use a repository.
const SUPERSEDED: Rule = rule("superseded", 0, [20, 40]);
/// All backups would be lost with the node whose data they contain.
const SAME_HOST: Rule = rule("same-host", 3_600, [1, 2]);

/// Maximum number of systems that a remedy names. If there are more, the next remedy names the next ones.
const NAMED_MAX: usize = 20;

/// Returns the findings about backups.
pub(super) fn backups(now: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let entries = known.measured.backups.entries(now);
    let mut found: Vec<Finding> = entries.iter().filter_map(|entry| scheduled(known, entry)).collect();
    // If several repositories lack a backup, the one that has waited longest counts.
    found.sort_by_key(|finding| (finding.uid, finding.rule.name.clone(), finding.since_ms));
    found.dedup_by_key(|finding| (finding.uid, finding.rule.name.clone()));
    found.extend(super::replicas::late(now, known));
    found.extend(unprotected(known, &entries));
    found.extend(super::omitted::detached(known, &entries));
    found.extend(restored::lacks(known));
    found.extend(damaged(known));
    found.extend(repositories(known));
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

/// Returns the problem of data that a schedule should store. The repository stands for the configuration.
fn scheduled(known: &RuleInput<'_>, entry: &Entry<'_>) -> Option<Finding> {
    let (schedule, kind, all) = (entry.schedule?, entry.kind, &known.measured.backups.repositories);
    let (rule, since_ms) = match entry.problem? {
        Problem::Late(since_ms) => (LATE, since_ms),
        Problem::Failed => (FAILED, None),
        Problem::Partial => (PARTIAL, None),
        Problem::TestFailed => (TEST_FAILED, None),
        Problem::Untested => (UNTESTED, None),
        Problem::Damaged | Problem::Unprotected => return None,
    };
    let mut found = match kind {
        BackupKind::Cluster => {
            let (uid, _repository) = all.iter().find(|(_uid, one)| one.name == schedule.repository)?;
            finding(rule, known.subjects.get(uid)?, format!("the configuration of the cluster: {}", entry.reason))
        }
        BackupKind::Image | BackupKind::Share | BackupKind::System | BackupKind::Volume => {
            finding(rule, known.subjects.get(&entry.uid)?, entry.reason.clone())
        }
    };
    found.lies_on.extend((kind != BackupKind::Cluster).then(|| (Kind::Repository, schedule.repository.clone())));
    let remedy = match entry.problem {
        Some(Problem::TestFailed | Problem::Untested) => remedy::run_schedule(&schedule.name, true),
        // Each node has files and volumes of its own.
        _ if matches!(kind, BackupKind::Share | BackupKind::Volume) => remedy::run_schedule(&schedule.name, false),
        _ => remedy::back_up(&schedule.repository, kind, entry.name),
    };
    Some(Finding { since_ms, remedy: remedy.into_iter().collect(), ..found })
}

/// Returns whether a time comes from a clock that was ahead. The age of such a backup or replica is unknown.
pub(crate) const fn is_in_future(now: WallTime, taken_ms: u64) -> bool {
    taken_ms > now.0.saturating_add(CLOCK_TOLERANCE_MS)
}

/// Returns when an object was created, which its ID contains.
pub(crate) fn created_ms(uid: Uid) -> u64 {
    u64::try_from(uid.as_u128() >> 80).unwrap_or_default()
}

pub(crate) fn age(ms: u64) -> String {
    match ms / 3_600_000 {
        ..2 => format!("{} min", ms / 60_000),
        hours @ 2..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    }
}

/// Finds data that no schedule backs up. Without a repository to write to, nobody expects backups.
fn unprotected(known: &RuleInput<'_>, entries: &[Entry<'_>]) -> Vec<Finding> {
    let backups = &known.measured.backups;
    let schedules = || backups.schedules.values().filter(|schedule| schedule.nodes.is_empty());
    let first = schedules().min_by_key(|schedule| &schedule.name);
    let repository = backups.repositories.values().find(|one| !one.is_read_only).map(|one| &one.name);
    let Some(repository) = first.map(|first| &first.repository).or(repository) else { return Vec::new() };
    let others =
        entries.iter().filter(|entry| entry.problem == Some(Problem::Unprotected) && entry.kind != BackupKind::Volume);
    let others: Vec<_> = others.filter_map(|entry| known.subjects.get(&entry.uid)).collect();
    let names: Vec<&str> = others.iter().map(|system| system.name.as_str()).collect();
    // The same command for each of them, so that nobody undoes one with the next.
    let systems = names[..names.len().min(NAMED_MAX)].join(",");
    // Only `*` includes shares and images without a system.
    let systems = if others.iter().all(|one| one.kind == Kind::System) { systems } else { "*".to_owned() };
    // A filter cannot say "this condition, or these names", and replacing it would change what is backed up.
    let lists = schedules().filter(|schedule| !schedule.filter.contains([' ', '=', '>', '<']));
    let remedy = if let Some(list) = lists.min_by_key(|schedule| &schedule.name) {
        remedy::protect(&list.name, Some(&if systems == "*" { systems } else { format!("{},{systems}", list.filter) }))
    } else {
        let name = first.map_or_else(|| "nightly".to_owned(), |first| format!("{}-2", first.name));
        remedy::add_schedule(&name, &systems, repository)
    };
    let others = others.into_iter().map(|system| {
        let found = finding(UNPROTECTED, system, "no schedule backs it up".to_owned());
        Finding { remedy: vec![remedy.clone(), remedy::accept_no_backup(system.kind, &system.name)], ..found }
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
        let remedy = known
            .subjects
            .get(system)
            .and_then(|one| remedy::back_up(repository, BackupKind::named(one.kind.name())?, &one.name));
        Some(Finding { remedy: remedy.into_iter().collect(), ..found })
    })
}

fn repositories(known: &RuleInput<'_>) -> Vec<Finding> {
    let (backups, mut found) = (&known.measured.backups, Vec::new());
    let is_local = |name: &String| backups.repositories.values().any(|one| one.name == *name && one.is_local);
    let is_all_local =
        backups.schedules.values().filter(|one| one.nodes.is_empty()).all(|schedule| is_local(&schedule.repository));
    for (uid, repository) in backups.repositories.iter().filter(|(_uid, one)| !one.is_read_only) {
        let (Some(subject), name) = (known.subjects.get(uid), &repository.name) else { continue };
        let mut add = |rule, text: &str, remedy| {
            found.push(Finding { remedy: vec![remedy], ..finding(rule, subject, text.to_owned()) })
        };
        if !repository.has_kit {
            add(
                KEY,
                "nobody has exported its present kit: if the cluster is lost, its backups cannot be read",
                remedy::export_kit(name),
            );
        }
        if repository.is_superseded {
            let text =
                "this cluster was recovered at another site, so this one deletes no backups; shut one of them down";
            add(SUPERSEDED, text, remedy::keep_site(name));
        }
        if is_all_local && backups.schedules.values().any(|schedule| schedule.repository == *name) {
            add(
                SAME_HOST,
                "it is on a disk of the node whose data it protects, and no other repository has a copy",
                remedy::add_repository(),
            );
        }
    }
    found
}
