//! Compares specs as JSON, so that fields that this version does not know are preserved.

use serde_json::{Map, Value};

/// Returns the parsed value plus all keys of the original that this version does not know. So fields of a newer version
/// survive a change by an older one.
pub(crate) fn keep_unknown(asked: Value, mut understood: Value) -> Value {
    keep(asked, &mut understood);
    understood
}

fn keep(asked: Value, understood: &mut Value) {
    match (asked, understood) {
        (Value::Object(asked), Value::Object(understood)) => {
            for (key, value) in asked.into_iter().filter(|(_, value)| !value.is_null()) {
                match understood.get_mut(&key) {
                    Some(known) => keep(value, known),
                    None => drop(understood.insert(key, value)),
                }
            }
        }
        (Value::Array(asked), Value::Array(understood)) if asked.len() == understood.len() => {
            asked.into_iter().zip(understood).for_each(|(asked, known)| keep(asked, known));
        }
        _ => {}
    }
}

/// Removes the fields from a value that are in `before` but not in `after`, such as an address that was given up.
pub(crate) fn forget(value: &mut Value, before: &Value, after: &Value) {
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

/// Returns the merge patch that turns one value into another.
pub(crate) fn difference(old: &Value, new: &Value) -> Value {
    let (Value::Object(before), Value::Object(after)) = (old, new) else { return new.clone() };
    let differing = before.keys().chain(after.keys()).filter(|key| old[*key] != new[*key]);
    differing.map(|key| (key.clone(), difference(&old[key], &new[key]))).collect::<Map<_, _>>().into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_keys_are_preserved_next_to_known_ones() {
        let asked = json!({"known": 1, "newer": {"x": 1}, "list": [{"mac": "AA", "newer": 2}], "absent": null});
        let understood = json!({"known": 1, "list": [{"mac": "aa"}], "filled": true});
        assert_eq!(
            keep_unknown(asked, understood),
            json!({"known": 1, "newer": {"x": 1}, "list": [{"mac": "aa", "newer": 2}], "filled": true})
        );
    }

    #[test]
    fn removed_known_keys_are_not_restored() {
        let before = json!({"list": [{"mac": "aa", "address": "10.0.0.2"}], "nodes": ["n1"]});
        let after = json!({"list": [{"mac": "aa"}]});
        let mut value =
            json!({"list": [{"mac": "aa", "address": "10.0.0.2", "newer": 2}], "nodes": ["n1"], "newer": 1});
        forget(&mut value, &before, &after);
        assert_eq!(keep_unknown(value, after), json!({"list": [{"mac": "aa", "newer": 2}], "newer": 1}));
    }
}
