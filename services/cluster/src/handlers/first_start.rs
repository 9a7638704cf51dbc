//! Checks of the settings that a guest applies at its first start. They are no rules of the log, which does not know
//! whether a system has run.

use acp_base::{Failure, Uid};
use acp_core_cdb::{Key, Spec};
use acp_core_system::seed::first_start::{Stage, check_change};
use acp_io_daemon::Caller;
use acp_wire_model::{
    Kind, merge,
    system::{SystemStatus, ssh_keys},
};
use serde_json::Value;

use super::App;

/// Lists of public SSH keys in the spec of a system.
const KEY_LISTS: [&str; 2] = ["/vm/cloud_init/keys", "/container/root_keys"];

/// Gives the keys in a spec or a patch their plain form, one for each item.
pub(super) fn clean_keys(kind: Kind, spec: &mut Value) {
    for pointer in KEY_LISTS.into_iter().filter(|_| kind == Kind::System) {
        // The log refuses other types.
        if let Some(list) = spec.pointer_mut(pointer)
            && let Ok(items) = serde_json::from_value::<Vec<String>>(list.clone())
        {
            *list = items.iter().flat_map(|item| ssh_keys::cleaned(item)).collect();
        }
    }
}

/// Rejects a key that would let nobody in. A daemon restores a stored spec as it is.
pub(super) fn check_keys(caller: &Caller, kind: Kind, spec: &Value) -> Result<(), Failure> {
    for pointer in KEY_LISTS.into_iter().filter(|_| kind == Kind::System && caller.daemon().is_none()) {
        let items = spec.pointer(pointer).and_then(Value::as_array).into_iter().flatten();
        for (at, item) in items.filter_map(Value::as_str).enumerate() {
            let field = pointer[1..].replace('/', ".");
            ssh_keys::read(item).map_err(|error| Failure::invalid(format!("{field}[{at}]: {error}")))?;
        }
    }
    Ok(())
}

impl App {
    /// Rejects a patch that changes a setting of the first start too late. A daemon restores the disks together with it.
    pub(super) async fn check_first_start(&self, caller: &Caller, uid: Uid, patch: &Value) -> Result<(), Failure> {
        if caller.daemon().is_some() || ["vm", "container"].iter().all(|section| patch.get(section).is_none()) {
            return Ok(());
        }
        // If the system does not exist or the spec is invalid, the log rejects the entry.
        let Ok(found) = self.database.get(Kind::System, Key::Uid(uid)).await else { return Ok(()) };
        let Some(record) = &found.view.record else { return Ok(()) };
        let mut after = Value::clone(&record.value);
        merge(&mut after, patch);
        let (Spec::System(old), Ok(Spec::System(new))) = (&record.spec, Spec::read(Kind::System, &after)) else {
            return Ok(());
        };
        let status: Option<SystemStatus> =
            found.view.status().and_then(|slot| serde_json::from_value(slot.data.to_value()).ok());
        let stage = Stage::of(old, status.as_ref(), found.moved_at_version > 0);
        check_change(&record.name, old, &new, stage).map_err(Failure::precondition)
    }
}
