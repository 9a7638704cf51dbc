//! Volumes that no backup contains: no system has them, and no schedule has the filter `*`, or their node is outdated.
//! Without any repository, nobody expects backups.

use std::collections::{BTreeMap, BTreeSet};

use acp_wire_model::Kind;

use super::{Finding, Rule, RuleInput, backups::finding, rule};
use crate::coverage::{Entry, Problem};

/// No system has a volume. The hold time is longer than it takes to create and attach one.
const DETACHED: Rule = rule("omitted", 600, [1, 5]);

/// Finds volumes that no system has. The rule `unused` reports those of deleted systems.
pub(super) fn detached(known: &RuleInput<'_>, entries: &[Entry<'_>]) -> Vec<Finding> {
    if known.measured.backups.repositories.is_empty() {
        return Vec::new();
    }
    let all = || known.subjects.values();
    let used: BTreeSet<&String> = all().flat_map(|subject| &subject.volumes).collect();
    let systems: BTreeSet<&String> = all().filter(|one| one.kind == Kind::System).map(|system| &system.name).collect();
    let unprotected = entries.iter().filter(|entry| entry.problem == Some(Problem::Unprotected));
    // A volume has an entry for each repository.
    let unprotected: BTreeMap<_, _> = unprotected.map(|entry| (entry.uid, entry)).collect();
    let unprotected = unprotected.into_values().filter_map(|entry| Some((known.subjects.get(&entry.uid)?, entry)));
    let volumes = unprotected.filter(|(one, _entry)| one.kind == Kind::Volume && !used.contains(&one.name));
    let volumes =
        volumes.filter(|(volume, _entry)| volume.last_user.as_ref().is_none_or(|user| systems.contains(user)));
    let text = "it is in no backup, because no system has it: attach it to one, or give a schedule --systems '*'";
    let text_of = |entry: &Entry<'_>| if entry.schedule.is_some() { entry.reason.clone() } else { text.to_owned() };
    volumes.map(|(volume, entry)| finding(DETACHED, volume, text_of(entry))).collect()
}
