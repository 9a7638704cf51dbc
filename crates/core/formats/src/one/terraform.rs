//! Specs in the state of Terraform. They have only the fields that a configuration gives, so no default is added.

use serde_json::Value;

use super::object::{declared, rename};
use crate::MigrationError;

/// Converts a part of a spec. The fields that have left the spec have ended here: they are in the runtime state of the cluster, and
/// no longer attributes.
///
/// # Errors
/// If format 1 has no such kind or field.
pub fn spec(kind: &str, name: &str, part: Value) -> Result<Value, MigrationError> {
    let renamed = declared(kind).and_then(|(kind, fields)| rename(kind, fields, part));
    renamed.map(|(spec, _runtime)| spec).map_err(|reason| MigrationError { what: format!("{kind} {name}"), reason })
}
