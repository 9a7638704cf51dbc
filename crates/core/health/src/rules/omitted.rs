//! Data that no backup contains: shares, images that cannot be downloaded again, systems without volumes, volumes without
//! a system, and the configuration of the cluster. Without any repository, nobody expects backups.

use std::collections::BTreeSet;

use acp_base::WallTime;
use acp_wire_model::{Kind, repository::NO_BACKUP};

use super::{Finding, Rule, RuleInput, backups::finding, rule};
use crate::remedy;

/// Backups cannot contain an object.
const OMITTED: Rule = rule("omitted", 30, [1, 5]);
/// No system has a volume. The hold time is longer than it takes to create and attach one.
const DETACHED: Rule = rule("omitted", 600, [1, 5]);

/// Age from which a saved configuration counts as outdated.
const CONFIGURATION_DAYS: u64 = 30;

pub(super) fn omitted(now: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let backups = &known.measured.backups;
    if backups.repositories.is_empty() {
        return Vec::new();
    }
    let objects = backups.omitted.iter().filter_map(|uid| known.subjects.get(uid)).map(|object| {
        let text = match object.kind {
            Kind::Share => "its files are in no backup: copy them elsewhere",
            Kind::Image => "it is in no backup, and cannot be downloaded again: keep its file elsewhere",
            _system => "it has no volumes, so no backup contains its settings or files: keep its definition elsewhere",
        };
        let found = finding(OMITTED, object, format!("{text}, and then give it the tag {NO_BACKUP}"));
        Finding { remedy: vec![remedy::accept_no_backup(object.kind, &object.name)], ..found }
    });
    objects.chain(detached(known)).chain(configuration(now, known)).collect()
}

/// Finds volumes that no system has. The rule `unused` reports those of deleted systems.
fn detached(known: &RuleInput<'_>) -> Vec<Finding> {
    let all = || known.subjects.values();
    let used: BTreeSet<&String> = all().flat_map(|subject| &subject.volumes).collect();
    let systems: BTreeSet<&String> = all().filter(|one| one.kind == Kind::System).map(|system| &system.name).collect();
    let volumes = all().filter(|one| one.kind == Kind::Volume && !used.contains(&one.name));
    let volumes = volumes.filter(|volume| volume.last_user.as_ref().is_none_or(|user| systems.contains(user)));
    let text = "it is in no backup, because no system has it: attach it to one, or download and delete it";
    volumes.map(|volume| finding(DETACHED, volume, text.to_owned())).collect()
}

/// Returns a finding unless the configuration was saved recently. The first repository represents the cluster.
fn configuration(now: WallTime, known: &RuleInput<'_>) -> Option<Finding> {
    let repositories = &known.measured.backups.repositories;
    // Days in this format are ordered like their texts.
    let oldest = WallTime(now.0.saturating_sub(CONFIGURATION_DAYS * 24 * 3_600_000)).to_string();
    let today = now.to_string();
    let saved = repositories.values().filter(|day| !day.is_empty() && **day <= today).max();
    let state = match saved {
        Some(day) if *day > oldest => return None,
        Some(day) => format!("it was last saved on {day}"),
        None => "nobody has saved it".to_owned(),
    };
    let hint = if known.nodes.len() > 1 { "" } else { " (a node without a cluster needs `acpctl cluster init` first)" };
    let text =
        format!("no backup contains the cluster's configuration, such as networks, users and schedules; {state}{hint}");
    let found = finding(OMITTED, repositories.keys().find_map(|uid| known.subjects.get(uid))?, text);
    Some(Finding { remedy: vec![remedy::save_configuration()], ..found })
}
