//! Description and tags, which objects of every declared kind can have.
//!
//! They are part of the spec, under the reserved key [`NOTES`]. The types of the kinds do not have this key: it is taken
//! out before a kind's own type reads a spec.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zlink::introspect::Type;

use crate::resource::Named;

/// Key of the notes in specs and patches.
pub const NOTES: &str = "notes";

/// Key of the tags in notes.
const TAGS: &str = "tags";

/// Notes of an object, for people and for filters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Notes {
    /// Description of the object, at most 1,024 bytes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Tag for filters and groups, with or without a value, like prod or rack=12.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub tags: Named<String>,
}

impl Notes {
    /// Returns the notes in a spec.
    pub fn of(spec: &Value) -> Self {
        Self::deserialize(&spec[NOTES]).unwrap_or_default()
    }
}

/// Returns a spec without its notes, as the type of its kind reads it.
pub fn without_notes(spec: &Value) -> Cow<'_, Value> {
    if spec.get(NOTES).is_none() {
        return Cow::Borrowed(spec);
    }
    let mut spec = spec.clone();
    spec.as_object_mut().map(|fields| fields.remove(NOTES));
    Cow::Owned(spec)
}

/// Returns a spec with notes, which may be empty. So a comparison of two specs finds each tag that differs, and not the
/// notes as a whole.
pub fn with_notes(spec: &Value) -> Value {
    let mut spec = spec.clone();
    let notes = spec.as_object_mut().map(|fields| fields.entry(NOTES).or_insert_with(|| json!({})));
    if let Some(notes) = notes.and_then(Value::as_object_mut) {
        notes.entry(TAGS).or_insert_with(|| json!({}));
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_can_be_stripped_and_defaulted() {
        let (plain, noted) = (json!({"cpus": 1}), json!({"cpus": 1, "notes": {"tags": {"prod": ""}}}));
        assert!(matches!(without_notes(&plain), Cow::Borrowed(_)));
        assert_eq!(*without_notes(&noted), plain);
        assert_eq!(with_notes(&noted), noted);
        assert_eq!(with_notes(&plain), json!({"cpus": 1, "notes": {"tags": {}}}));
        assert_eq!(with_notes(&Value::Null), Value::Null);
    }
}
