//! Converts a whole spec into a merge patch, so that replacing a spec needs no kind of log entry of its own.
//!
//! **Invariant**: the patch for the spec that an object has, or was created with, is empty.

use acp_base::Uid;
use acp_wire_model::{
    Kind, merge,
    notes::NOTES,
    resource::{CONCEALED, KindInfo, secret_pointers},
};
use serde_json::{Value, json};

use super::State;
use crate::{admit, patch::difference, refusal::Refusal};

/// Fields that the cluster sets, and that the rules of systems keep by themselves: an address as long as the network is
/// the same, and a size as long as the volume is.
const KEPT_BY_RULES: [&str; 2] = ["nics.*.address", "disks.*.size_bytes"];

impl State {
    /// Returns the patch that gives an object this whole spec. It contains only fields that change, and leaves the
    /// fields of newer versions alone.
    ///
    /// # Errors
    /// The refusal that the patch would get.
    pub fn replacement(&self, kind: Kind, uid: Uid, spec: &Value) -> Result<Value, Refusal> {
        let old = self.living(kind, uid)?;
        if !spec.is_object() {
            return Err(Refusal::invalid("a spec must be a JSON object"));
        }
        let mut asked = json!({});
        merge(&mut asked, spec);
        self.reveal(kind, uid, &mut asked);
        if old.value["vm"].is_object() && asked["vm"].is_null() {
            // The cluster sets fields in this section.
            asked["vm"] = json!({});
        }
        let server_set = KindInfo::of(kind).map_or(&[][..], |about| about.server_set);
        for path in server_set.iter().filter(|path| !KEPT_BY_RULES.contains(path)) {
            keep(&old.value, &mut asked, &path.split('.').collect::<Vec<_>>());
        }
        // After a failover, a manifest names the present node as the partner.
        if old.runtime.mirror.is_some() && asked["partner"] == old.value["node"] && asked["node"] == old.value["node"] {
            asked["partner"] = old.value["partner"].clone();
        }
        let asked = admit::above_template(self, self.read_for(kind, &old.name, &asked, Some(&old.spec))?, asked);
        let mut known = old.spec.to_value();
        known[NOTES] = old.value[NOTES].clone();
        let mut patch = difference(&known, &asked);
        let (_old, after) = self.updated(kind, uid, &patch, None, None)?;
        drop_unchanged(&mut patch, &old.value, &after.value);
        Ok(patch)
    }

    /// Replaces each `***` in a spec or a patch with the secret that the object has there. So callers can write back what
    /// they have read.
    pub fn reveal(&self, kind: Kind, uid: Uid, spec: &mut Value) {
        let Ok(record) = self.living(kind, uid) else { return };
        for pointer in secret_pointers(kind, spec) {
            let given = spec.pointer_mut(&pointer).filter(|given| **given == CONCEALED);
            if let Some((given, secret)) = given.zip(record.value.pointer(&pointer).filter(|secret| secret.is_string()))
            {
                *given = secret.clone();
            }
        }
    }
}

/// Copies the old value at this path to the new spec, if that has the part but not the field.
fn keep(old: &Value, new: &mut Value, path: &[&str]) {
    let Some(fields) = new.as_object_mut() else { return };
    match path {
        [field] if !old[field].is_null() => drop(fields.entry(*field).or_insert_with(|| old[field].clone())),
        [] | [_] => {}
        [key, rest @ ..] => {
            let parts = fields.iter_mut().filter(|(name, _part)| *key == "*" || name == key);
            parts.for_each(|(name, part)| keep(&old[name], part, rest));
        }
    }
}

/// Removes the fields from a patch that get their old value again, such as a default that was left out.
fn drop_unchanged(patch: &mut Value, before: &Value, after: &Value) {
    let Some(fields) = patch.as_object_mut().filter(|_| before.is_object()) else { return };
    fields.retain(|key, _value| before[key] != after[key]);
    fields.iter_mut().for_each(|(key, value)| drop_unchanged(value, &before[key], &after[key]));
}
