//! Selects fields of objects for display: `name,state,memory`. The names are the same as in conditions.

use acp_base::Failure;
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::conditions::path;

/// Fields that [`crate::view`] adds to an object, and the parts of the object as a whole.
const WHOLE: [&str; 10] =
    ["kind", "name", "uid", "version", "spec", "runtime", "status", "stats", "reporter", "age_ms"];

/// The selected fields of objects. An empty list selects all fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(Vec<Field>);

/// A selected field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Name of the field as the user wrote it.
    pub name: String,
    /// Path of the field: keys separated by dots. A star stands for each part.
    pub path: String,
}

impl Fields {
    /// Parses a comma-separated list of fields of this kind. An empty text selects all fields.
    ///
    /// # Errors
    /// `InvalidArgument` if objects of this kind do not have the field. The message lists the fields that they have.
    pub fn read(kind: Kind, text: &str) -> Result<Self, Failure> {
        let field = |name: &str| {
            let path = if WHOLE.contains(&name) { name.to_owned() } else { path(kind, name)? };
            Ok(Field { name: name.to_owned(), path })
        };
        let names = text.split(',').map(str::trim).filter(|_| !text.is_empty());
        names.map(field).collect::<Result<_, _>>().map(Self)
    }

    /// Iterates over the selected fields; empty if all fields are selected.
    pub fn iter(&self) -> impl Iterator<Item = &Field> {
        self.0.iter()
    }

    /// Returns the object with only the selected fields, at their original paths.
    pub fn of(&self, object: Value) -> Value {
        if self.0.is_empty() {
            return object;
        }
        let mut chosen = json!({});
        for field in &self.0 {
            copy(&object, &mut chosen, &field.path.split('.').collect::<Vec<_>>());
        }
        chosen
    }
}

fn copy(from: &Value, to: &mut Value, path: &[&str]) {
    match (from, path.split_first()) {
        (from, None) => *to = from.clone(),
        (Value::Object(parts), Some((key, rest))) => {
            if to.is_null() {
                *to = json!({});
            }
            let wanted = parts.iter().filter(|(name, _)| *key == "*" || name == key);
            wanted.for_each(|(name, part)| copy(part, &mut to[name], rest));
        }
        (Value::Array(parts), Some((&"*", rest))) => {
            if to.is_null() {
                *to = vec![Value::Null; parts.len()].into();
            }
            parts.iter().enumerate().for_each(|(at, part)| copy(part, &mut to[at], rest));
        }
        (_without_parts, Some(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_fields_keep_their_json_paths() {
        let object = json!({
            "name": "web", "version": 7, "spec": {"cpus": 2, "memory_bytes": 1024, "nics": {"a": {"network": "lan", "slot": 1}, "b": {"network": "dmz"}}},
            "status": null,
        });
        let only = |text| Fields::read(Kind::System, text).expect(text).of(object.clone());
        assert_eq!(
            only("name, memory,network,state"),
            json!({"name": "web", "spec": {"memory_bytes": 1024, "nics": {"a": {"network": "lan"}, "b": {"network": "dmz"}}}, "status": null})
        );
        assert_eq!(only("spec.cpus,version"), json!({"spec": {"cpus": 2}, "version": 7}));
        assert_eq!(Fields::default().of(object.clone()), object);
        let unknown = Fields::read(Kind::System, "name,memry").expect_err("no system has one");
        assert!(unknown.message.starts_with("a system has no \"memry\"; it has name, "), "{}", unknown.message);
    }
}
