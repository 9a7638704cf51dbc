//! Reads the states that other versions of the Terraform provider have written.
//!
//! The version of a resource's schema is the format. Formats 1 and 2 have the version 0, and only format 2 has the attribute `protected`.
//! Terraform itself drops unknown attributes from a state of the provider's own version, so each rename needs a new format.

use acp_base::Failure;
use acp_core_terraform::{ID, NAME, OWN_PREFIX, PROTECTED, Shape, own_field};
use acp_wire_model::{Kind, format::Format};
use serde_json::{Map, Value, json};

use crate::one;

/// Returns the state of a resource in the newest format. `kind` is absent for volumes and keys.
///
/// # Errors
/// `FailedPrecondition` if it has a newer format, or an unknown attribute.
pub fn state(kind: Option<Kind>, shape: &Shape, version: u64, mut state: Value) -> Result<Value, Failure> {
    if version > 0 {
        Format::read(version, &"the state")?;
    }
    if let Some(kind) = kind.filter(|_kind| version == 0 && state.get(PROTECTED).is_none()) {
        let is_own = |key: &str| shape.attributes().iter().any(|one| one.name == key && one.field != key);
        state = convert(kind, &state, state[NAME].as_str().unwrap_or_default(), is_own)?;
    }
    match unknown_attribute(shape, &state) {
        None => Ok(state),
        Some(path) => Err(Failure::precondition(format!(
            "the state has the attribute {path}, which this version of the provider does not know: install a newer version"
        ))),
    }
}

/// Returns the private data of a resource in the newest format. Terraform does not pass it to the upgrade of the state.
///
/// # Errors
/// `FailedPrecondition` if it has format 1, and a field that this format does not have.
pub fn private_data(kind: Kind, data: Value) -> Result<Value, Failure> {
    let seen = &data["seen"];
    if seen.get(own_field(ID)).is_none() || seen.get(own_field(PROTECTED)).is_some() {
        return Ok(data);
    }
    let name = seen[own_field(NAME)].as_str().unwrap_or_default();
    let convert = |fields| convert(kind, fields, name, |key| key.starts_with(OWN_PREFIX));
    let (given, mut seen) = (convert(&data["given"])?, convert(seen)?);
    seen[own_field(PROTECTED)] = json!(false);
    Ok(json!({ "given": given, "seen": seen }))
}

/// Converts the fields of the spec from format 1, and keeps the others.
fn convert(kind: Kind, all: &Value, name: &str, is_own: impl Fn(&str) -> bool) -> Result<Value, Failure> {
    let Value::Object(all) = all.clone() else { return Ok(all.clone()) };
    let (own, spec): (Map<_, _>, Map<_, _>) = all.into_iter().partition(|(key, _value)| is_own(key));
    let mut converted = one::terraform::spec(kind.name(), name, spec.into())?;
    own.into_iter().for_each(|(key, value)| converted[key] = value);
    Ok(converted)
}

/// Returns the path of a value that the schema has no place for.
fn unknown_attribute(shape: &Shape, value: &Value) -> Option<String> {
    let below = |key: &str, shape, value| unknown_attribute(shape, value).map(|path| format!("{key}.{path}"));
    match (shape, value) {
        (Shape::Object(all), Value::Object(given)) => {
            given.iter().find_map(|(key, value)| match all.iter().find(|one| one.name == *key) {
                Some(one) => below(key, &one.shape, value),
                None => (!value.is_null()).then(|| key.clone()),
            })
        }
        (Shape::Map(part), Value::Object(parts)) => parts.iter().find_map(|(name, value)| below(name, part, value)),
        (Shape::List(item), Value::Array(items)) => items.iter().find_map(|value| unknown_attribute(item, value)),
        _ => None,
    }
}
