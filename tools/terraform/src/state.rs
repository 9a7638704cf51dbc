//! Computes states from configurations and from the fields of objects. No I/O.
//!
//! A **state** has Terraform's attributes, with null for those that are not set. **Fields** have the keys of the spec.

use std::collections::BTreeSet;

use acp_base::{ByteSize, Failure};
use acp_wire_model::{Kind, resource::CONCEALED};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{
    schema::{Origin, Shape},
    value::{is_unknown, unknown},
};

/// Data that Terraform stores for the provider, next to the state of a resource.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Baseline {
    /// The fields that the configuration gave at the last apply.
    pub(crate) given: Value,
    /// The fields of the object when the state was written.
    pub(crate) seen: Value,
    /// The fields that the plan was made for. Terraform applies `ignore_changes` to them, but not to the configuration of the apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) planned: Option<Value>,
}

impl Baseline {
    /// Reads the private data of a resource, also that of an earlier format. Returns `None` if there is none.
    pub(crate) fn read(kind: Kind, private: &[u8]) -> Result<Option<Self>, Failure> {
        let Ok(data) = serde_json::from_slice(private) else { return Ok(None) };
        Ok(serde_json::from_value(acp_core_formats::terraform::private_data(kind, data)?).ok())
    }
}

/// Returns the fields that a configuration gives.
pub(crate) fn fields(shape: &Shape, config: &Value) -> Value {
    match (shape, config) {
        (Shape::Object(all), Value::Object(_)) => {
            let given = all.iter().filter(|one| !config[&one.name].is_null());
            given.map(|one| (one.field.clone(), fields(&one.shape, &config[&one.name]))).collect()
        }
        (Shape::Map(part), Value::Object(parts)) => {
            let given = parts.iter().filter(|(_name, value)| !value.is_null());
            given.map(|(name, value)| (name.clone(), fields(part, value))).collect()
        }
        (Shape::List(item), Value::Array(items)) => items.iter().map(|value| fields(item, value)).collect(),
        _ => config.clone(),
    }
}

/// Returns the state that has all these fields.
pub(crate) fn whole(shape: &Shape, fields: &Value) -> Value {
    match (shape, fields) {
        (Shape::Object(all), Value::Object(_)) => {
            all.iter().map(|one| (one.name.clone(), whole(&one.shape, &fields[&one.field]))).collect()
        }
        (Shape::Map(part), Value::Object(parts)) => {
            parts.iter().map(|(name, value)| (name.clone(), whole(part, value))).collect()
        }
        (Shape::List(item), Value::Array(items)) => items.iter().map(|value| whole(item, value)).collect(),
        (Shape::Size, Value::Number(bytes)) => {
            let with_unit = bytes.as_u64().map(|bytes| ByteSize(bytes).to_string()).filter(|text| !text.contains('.'));
            json!(with_unit.unwrap_or_else(|| bytes.to_string()))
        }
        _ => fields.clone(),
    }
}

/// Returns the planned state: the configuration, and the prior values of the fields that the cluster has set. Those of
/// new parts are unknown, and so are those for whose path `may_change` is true.
pub(crate) fn plan(
    shape: &Shape,
    path: &str,
    config: &Value,
    prior: &Value,
    may_change: &dyn Fn(&str) -> bool,
) -> Value {
    let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    let size = |value: &Value| value.as_str().and_then(|text| text.parse::<ByteSize>().ok());
    match (shape, config) {
        _ if is_unknown(config) => unknown(),
        (Shape::Object(all), Value::Object(_)) => {
            let planned = all.iter().map(|one| {
                let (path, given, old) = (below(&one.field), &config[&one.name], &prior[&one.name]);
                let value = match one.origin {
                    Origin::ServerSet | Origin::Computed if given.is_null() => {
                        let is_open = prior.is_null()
                            || (one.origin == Origin::ServerSet && changes(&one.shape, &path, old, may_change));
                        if is_open { unknown() } else { old.clone() }
                    }
                    _ => plan(&one.shape, &path, given, old, may_change),
                };
                (one.name.clone(), value)
            });
            planned.collect()
        }
        (Shape::Map(part), Value::Object(parts)) => {
            let planned = |name: &String, given| plan(part, &below(name), given, &prior[name], may_change);
            parts.iter().map(|(name, given)| (name.clone(), planned(name, given))).collect()
        }
        (Shape::Size, _) if size(config).is_some() && size(config) == size(prior) => prior.clone(),
        _ => config.clone(),
    }
}

/// Returns whether an omitted field that the cluster sets may get another value. A section does if it has other fields than
/// those, because they return to their defaults.
fn changes(shape: &Shape, path: &str, prior: &Value, may_change: &dyn Fn(&str) -> bool) -> bool {
    let Shape::Object(all) = shape else { return may_change(path) };
    all.iter().any(|one| match one.origin {
        Origin::ServerSet => may_change(&format!("{path}.{}", one.field)),
        _ => !prior[&one.name].is_null(),
    })
}

/// Returns the planned state with the values of the object in place of the unknown ones.
pub(crate) fn resolve(planned: &Value, actual: &Value) -> Value {
    match planned {
        _ if is_unknown(planned) => actual.clone(),
        Value::Object(all) => all.iter().map(|(key, value)| (key.clone(), resolve(value, &actual[key]))).collect(),
        _ => planned.clone(),
    }
}

/// Returns the path of a field that has changed from `seen` to `now`, and that the `given` fields would overwrite. Comparing
/// versions is not enough: the same run can change an object by renaming another one that it refers to.
pub(crate) fn overwritten(seen: &Value, now: &Value, given: &Value) -> Option<String> {
    match (seen, now) {
        _ if seen == now || now == given => None,
        (Value::Object(old), Value::Object(new)) => old
            .keys()
            .chain(new.keys())
            .find_map(|key| overwritten(&seen[key], &now[key], &given[key]).map(|below| format!(".{key}{below}"))),
        // The cluster keeps such a field, or the plan has shown its removal. A reference by uid follows a new name.
        (Value::String(_), Value::String(_))
            if given.as_str().is_none_or(|text| text.parse::<acp_base::Uid>().is_ok()) =>
        {
            None
        }
        _ => Some(String::new()),
    }
}

/// Returns the state after a read. A value keeps its spelling, or stays omitted, while its field is as it was `seen`.
pub(crate) fn refresh(shape: &Shape, state: &Value, given: &Value, seen: &Value, actual: &Value) -> Value {
    let is_same = actual == seen || (*actual == CONCEALED && !seen.is_null());
    match (shape, actual) {
        _ if is_same && state.is_null() => Value::Null,
        (Shape::Object(all), Value::Object(_)) => {
            let refreshed = all.iter().map(|one| {
                let (old, [given, seen, actual]) =
                    (&state[&one.name], [given, seen, actual].map(|all| &all[&one.field]));
                let is_clusters = matches!(one.origin, Origin::ServerSet | Origin::Computed) && given.is_null();
                let value = match is_clusters && *actual != CONCEALED {
                    true => whole(&one.shape, actual),
                    false => refresh(&one.shape, old, given, seen, actual),
                };
                (one.name.clone(), value)
            });
            refreshed.collect()
        }
        (Shape::Map(part), Value::Object(parts)) => {
            let names: BTreeSet<&String> =
                parts.keys().chain(state.as_object().into_iter().flat_map(Map::keys)).collect();
            let refreshed = names.into_iter().filter_map(|name| {
                let value = refresh(part, &state[name], &given[name], &seen[name], &actual[name]);
                (!value.is_null() || state.get(name).is_some_and(Value::is_null)).then(|| (name.clone(), value))
            });
            refreshed.collect()
        }
        _ if is_same => state.clone(),
        _ => whole(shape, actual),
    }
}
