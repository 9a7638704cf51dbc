//! Access to specs as JSON values. An absent field reads as null, and as empty where a text or a list is expected.

use serde_json::Value;

/// Turns a condition into a result for `?`. In the replay, `None` means that the entry is refused.
pub(super) fn ensure(holds: bool) -> Option<()> {
    holds.then_some(())
}

pub(super) fn has(value: &Value) -> bool {
    !value.is_null()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn texts(list: &Value) -> impl Iterator<Item = &str> + Clone {
    items(list).iter().map(text)
}

/// Lists the parts of a map, sorted by name.
pub(super) fn parts(map: &Value) -> impl Iterator<Item = (&str, &Value)> + Clone {
    map.as_object().into_iter().flatten().map(|(name, part)| (name.as_str(), part)).collect::<Vec<_>>().into_iter()
}

/// Lists the parts of the map in a field, sorted by name.
pub(super) fn parts_mut<'a>(
    spec: &'a mut Value,
    field: &str,
) -> impl Iterator<Item = (&'a str, &'a mut Value)> + use<'a> {
    spec.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten().map(|(name, part)| (name.as_str(), part))
}

/// Sets a field. Null removes it.
pub(super) fn set(spec: &mut Value, field: &str, value: impl Into<Value>) {
    let Some(fields) = spec.as_object_mut() else { return };
    match value.into() {
        Value::Null => fields.remove(field),
        value => fields.insert(field.to_owned(), value),
    };
}

/// Sets a field, unless it has a value.
pub(super) fn fill(spec: &mut Value, field: &str, value: impl Into<Value>) {
    if !has(&spec[field]) {
        set(spec, field, value);
    }
}

/// Returns a copy without these fields.
pub(super) fn without(spec: &Value, fields: &[&str]) -> Value {
    let mut rest = spec.clone();
    fields.iter().for_each(|field| set(&mut rest, field, Value::Null));
    rest
}

/// Returns the value that format 1 stored: the `admitted` spec, and the other keys of the request, such as its notes. Fields
/// that the request had as `given`, and that the rules have removed, stay away.
pub(super) fn stored(mut request: Value, given: &Value, admitted: &Value) -> Value {
    forget(&mut request, given, admitted);
    let mut stored = admitted.clone();
    keep(request, &mut stored);
    stored
}

fn forget(value: &mut Value, before: &Value, after: &Value) {
    match (value, before, after) {
        (Value::Object(value), Value::Object(before), Value::Object(after)) => {
            for (key, before) in before {
                match (value.get_mut(key), after.get(key)) {
                    (Some(value), Some(after)) => forget(value, before, after),
                    _gone => drop(value.remove(key)),
                }
            }
        }
        (Value::Array(value), Value::Array(before), Value::Array(after)) if value.len() == after.len() => {
            value.iter_mut().zip(before).zip(after).for_each(|((value, before), after)| forget(value, before, after));
        }
        _ => {}
    }
}

fn keep(request: Value, stored: &mut Value) {
    match (request, stored) {
        (Value::Object(request), Value::Object(stored)) => {
            for (key, value) in request.into_iter().filter(|(_key, value)| has(value)) {
                match stored.get_mut(&key) {
                    Some(known) => keep(value, known),
                    None => drop(stored.insert(key, value)),
                }
            }
        }
        (Value::Array(request), Value::Array(stored)) if request.len() == stored.len() => {
            request.into_iter().zip(stored).for_each(|(request, known)| keep(request, known));
        }
        _ => {}
    }
}
