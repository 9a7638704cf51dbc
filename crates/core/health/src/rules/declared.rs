//! Custom rules of the operators.

use std::{borrow::Cow, time::Duration};

use acp_base::Name;
use acp_wire_model::{
    Kind,
    alarm::{RuleSpec, Severity},
};

use super::{Finding, Rule, RuleInput, Strength};
use crate::remedy;

/// Returns a finding for each object that matches a custom rule.
pub(super) fn declared(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.measured.declared.iter().filter_map(|(name, spec, uid)| {
        let subject = known.subjects.get(uid)?;
        let itself = (subject.kind == Kind::Node).then(|| subject.name.parse().ok()).flatten();
        let node: Option<Name> = subject.home.clone().or(itself);
        Some(Finding {
            rule: Rule {
                name: Cow::Owned(name.to_string()),
                hold: Duration::from_secs(spec.for_s.into()),
                points: points(spec),
            },
            strength: Strength::Raises,
            kind: subject.kind,
            name: subject.name.clone(),
            uid: *uid,
            lies_on: node.iter().map(|node| (Kind::Node, node.to_string())).collect(),
            node,
            text: if spec.text.is_empty() { spec.condition.clone() } else { spec.text.clone() },
            since_ms: None,
            about: None,
            remedy: remedy::of_operators(&spec.remedy),
        })
    })
}

const fn points(spec: &RuleSpec) -> [u32; 2] {
    match spec.severity {
        Severity::Healthy => [0, 0],
        Severity::Warning => [2, 10],
        Severity::Error => [5, 40],
    }
}
