//! Restored systems that lack a protection which they had.

use crate::{
    remedy,
    rules::{Finding, Rule, RuleInput, backups::finding, rule},
};

/// A restored system lacks its second copy or a reservation. The hold time lets its restore end.
const RESTORED: Rule = rule("restored", 300, [2, 10]);

pub(super) fn lacks(known: &RuleInput<'_>) -> Vec<Finding> {
    let systems = known.subjects.values().filter_map(|subject| Some((subject, subject.system.as_deref()?)));
    let problem = |(system, facts): (&crate::Subject, &crate::subject::SystemFacts)| {
        let (text, remedy) = match facts.unreserved.first() {
            _ if facts.lacks_copy => (
                "it has had one copy instead of two since its restore, so it does not fail over".to_owned(),
                remedy::regain_copy(&system.name),
            ),
            Some(disk) => (
                format!("the space of disk {disk} is not reserved, because its pool was too full at its restore"),
                remedy::regain_reserve(&system.name, disk),
            ),
            None => return None,
        };
        Some(Finding { remedy: remedy.into(), ..finding(RESTORED, system, text) })
    };
    systems.filter_map(problem).collect()
}
