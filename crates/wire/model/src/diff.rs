//! Compares two specs field by field.

use serde_json::Value;

use crate::{notes::with_notes, section::SECTIONS};

/// A field whose value differs.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldChange {
    /// Path of the field, like `memory_bytes` or `disks[0].size_bytes`.
    pub path: String,
    /// Old value; `None` if the field did not exist.
    pub old: Option<Value>,
    /// New value; `None` if the field was removed.
    pub new: Option<Value>,
}

/// Lists the fields that differ, sorted by name. Lists of the same length are compared element by element, other lists
/// as a whole. A null field counts as missing, as in a JSON merge patch. Notes are called as on the command line:
/// `description` and `tag.prod`.
pub fn diff(old: &Value, new: &Value) -> Vec<FieldChange> {
    let mut found = Vec::new();
    compare(String::new(), Some(&with_notes(old)), Some(&with_notes(new)), &mut found);
    for change in &mut found {
        if let Some(note) = change.path.strip_prefix("notes.") {
            change.path = note.strip_prefix("tags.").map_or_else(|| note.to_owned(), |tag| format!("tag.{tag}"));
        }
    }
    found
}

fn compare(path: String, old: Option<&Value>, new: Option<&Value>, found: &mut Vec<FieldChange>) {
    let there = |value: Option<&Value>| value.filter(|value| !value.is_null()).cloned();
    let empty = Value::Object(serde_json::Map::new());
    let is_section = SECTIONS.contains(&path.as_str());
    let [old, new] = [old, new].map(|value| if is_section && there(value).is_none() { Some(&empty) } else { value });
    match (old, new) {
        (Some(Value::Object(before)), Some(Value::Object(after))) => {
            let added = after.keys().filter(|key| !before.contains_key(*key));
            let mut keys: Vec<_> = before.keys().chain(added).collect();
            keys.sort_unstable();
            for key in keys {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                compare(path, before.get(key), after.get(key), found);
            }
        }
        (Some(Value::Array(before)), Some(Value::Array(after))) if before.len() == after.len() => {
            for (at, (before, after)) in before.iter().zip(after).enumerate() {
                compare(format!("{path}[{at}]"), Some(before), Some(after), found);
            }
        }
        _ if there(old) == there(new) => {}
        _ => found.push(FieldChange { path, old: there(old), new: there(new) }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn diff_lists_each_changed_field_once() {
        let old = json!({"cpus": 1, "disks": [{"size": 1, "pool": "a"}], "nics": [], "gone": true, "null": null});
        let new = json!({"cpus": 2, "disks": [{"size": 2, "pool": "a"}], "nics": [{"n": 1}], "fresh": {"x": 1}});
        let seen: Vec<_> = diff(&old, &new).into_iter().map(|one| (one.path, one.old, one.new)).collect();
        let expected = [
            ("cpus", Some(json!(1)), Some(json!(2))),
            ("disks[0].size", Some(json!(1)), Some(json!(2))),
            ("fresh", None, Some(json!({"x": 1}))),
            ("gone", Some(json!(true)), None),
            ("nics", Some(json!([])), Some(json!([{"n": 1}]))),
        ];
        assert_eq!(seen, expected.map(|(path, old, new)| (path.to_owned(), old, new)));
        assert_eq!(diff(&old, &old), []);
        let noted = json!({"cpus": 1, "notes": {"description": "x", "tags": {"prod": ""}}});
        let paths: Vec<_> = diff(&json!({"cpus": 1}), &noted).into_iter().map(|one| one.path).collect();
        assert_eq!(paths, ["description", "tag.prod"]);
    }
}
