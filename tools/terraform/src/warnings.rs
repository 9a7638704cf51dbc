//! Warnings about what a plan loses, and about changes that do not reach the guest.

use acp_wire_model::{Kind, resource::KindInfo};
use serde_json::Value;

use crate::{
    protocol::{Diagnostic, WARNING},
    schema::{NAME, PURGE},
};

/// Fields of `vm.cloud_init` that a guest applies only at its first start.
const FIRST_START: [&str; 3] = ["user_data", "keys", "password"];

/// Returns the warning that follows from the prior and the planned state of an object.
pub(crate) fn of_states(about: &KindInfo, prior: &Value, planned: &Value) -> Option<Diagnostic> {
    let (kind, name) = (about.kind, prior[NAME].as_str()?);
    if planned.is_null() {
        let fate = match kind {
            Kind::System if prior[PURGE] != true => {
                format!(" Until the recycle bin is emptied: acpctl undelete {name}")
            }
            Kind::Image => return None,
            _ => String::new(),
        };
        let detail =
            format!("It loses {}. To keep it under another address, use a moved block.{fate}", about.data_loss);
        return (!about.data_loss.is_empty())
            .then(|| Diagnostic::new(WARNING, format!("{kind} {name} is deleted with data"), detail));
    }
    let differs = |field: &&str| prior["vm"]["cloud_init"][field] != planned["vm"]["cloud_init"][field];
    let changed = FIRST_START.into_iter().filter(differs).collect::<Vec<_>>().join(", ");
    let detail = "cloud-init applies this only at the first start, and not after a restart. To get a new system with new disks, \
        run the plan with -replace and the address of this resource.";
    (!changed.is_empty())
        .then(|| Diagnostic::new(WARNING, format!("the change of {changed} has no effect on {kind} {name}"), detail))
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
