//! Warnings about what a plan loses.

use acp_wire_model::{Kind, resource::KindInfo};
use serde_json::Value;

use crate::{
    protocol::{Diagnostic, WARNING},
    schema::{NAME, PURGE},
};

/// Returns the warning that follows from the prior and the planned state of an object.
pub(crate) fn of_states(about: &KindInfo, prior: &Value, planned: &Value) -> Option<Diagnostic> {
    let (kind, name) = (about.kind, prior[NAME].as_str()?);
    let fate = match kind {
        _ if !planned.is_null() => return None,
        Kind::System if prior[PURGE] != true => format!(" Until the recycle bin is emptied: acpctl undelete {name}"),
        Kind::Image => return None,
        _ => String::new(),
    };
    let detail = format!("It loses {}. To keep it under another address, use a moved block.{fate}", about.data_loss);
    (!about.data_loss.is_empty())
        .then(|| Diagnostic::new(WARNING, format!("{kind} {name} is deleted with data"), detail))
}

/// Returns warnings for the restarts and the losses in a plan of the cluster.
pub(crate) fn of_plan(object: &str, plan: &Value) -> Vec<Diagnostic> {
    let topics = [("restart", "gets some changes only with its next start"), ("data_loss", "is detached from data")];
    let warning = |(key, summary): (&str, &str)| {
        let items: Vec<&str> = plan[key].as_array()?.iter().filter_map(Value::as_str).collect();
        (!items.is_empty()).then(|| Diagnostic::new(WARNING, format!("{object} {summary}"), items.join("; ")))
    };
    topics.into_iter().filter_map(warning).collect()
}
