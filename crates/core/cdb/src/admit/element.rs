//! Validates elements.

use acp_wire_model::element::ElementSpec;

use super::{Subject, text};
use crate::{refusal::Refusal, spec::Spec, state::State};

/// Checks the texts and the nodes.
pub(super) fn admit(state: &State, subject: Subject<'_>, mut spec: ElementSpec) -> Result<ElementSpec, Refusal> {
    let ElementSpec { model, serial, location, url, support_until, source, .. } = &spec;
    let texts = [("model", model), ("serial", serial), ("location", location), ("url", url), ("source", source)];
    texts.into_iter().try_for_each(|(field, given)| text(field, given))?;
    let host = ["http://", "https://"].into_iter().find_map(|scheme| url.strip_prefix(scheme)?.split('/').next());
    if !url.is_empty() && host.is_none_or(|host| host.is_empty() || host.contains('@')) {
        return Err(Refusal::invalid("url: give an address like https://10.0.0.2, without a user or password"));
    }
    let is_date = support_until.parse::<jiff::civil::Date>().is_ok_and(|date| date.to_string() == *support_until);
    if !support_until.is_empty() && !is_date {
        return Err(Refusal::invalid("support_until: give a day like 2028-03-31"));
    }
    let before = match subject.old {
        Some(Spec::Element(old)) => old.dependent_nodes.as_slice(),
        _ => &[],
    };
    super::require_added_nodes(state, before, &spec.dependent_nodes)?;
    spec.dependent_nodes.sort();
    spec.dependent_nodes.dedup();
    Ok(spec)
}
