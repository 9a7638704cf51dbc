//! Validation of alarms.

use acp_base::{Code, Name};
use acp_wire_model::{
    Kind,
    alarm::{AlarmSpec, PRIMARY},
};

use super::{Subject, text};
use crate::{refusal::Refusal, spec::Spec, state::State};

/// Rejects changes by a monitor that is no longer primary, unless they only record who was notified and who
/// acknowledged the alarm. So each problem has one alarm with one start and one end, even if the primary changes.
pub(super) fn admit(state: &State, subject: Subject<'_>, spec: AlarmSpec) -> Result<AlarmSpec, Refusal> {
    text("text", &spec.text)?;
    text("remedy", &spec.remedy)?;
    text("acknowledged", spec.acknowledged.as_deref().unwrap_or_default())?;
    let primary: Name = PRIMARY.parse().map_err(|error| Refusal::invalid(format!("{PRIMARY}: {error}")))?;
    let version = state.require(Kind::Primary, &primary)?.version;
    let is_noted = matches!(subject.old, Some(Spec::Alarm(old)) if is_the_same(old, &spec));
    if spec.by < version && !is_noted {
        return Err(Refusal::new(Code::Conflict, "another monitor is the primary now"));
    }
    Ok(spec)
}

/// Whether only the notified receivers and the acknowledgement differ.
fn is_the_same(old: &AlarmSpec, new: &AlarmSpec) -> bool {
    let AlarmSpec { acknowledged, notified, notified_resolved, .. } = old.clone();
    *old == AlarmSpec { acknowledged, notified, notified_resolved, ..new.clone() }
}
