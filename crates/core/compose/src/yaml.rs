//! Reads YAML documents, and so JSON, into values whose scalars are all texts.
//!
//! The types of the fields decide later what a scalar means. So the tag `no` stays a text, and `1.10` keeps its zero.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};

/// Maximum nesting. The deepest field of a spec is at level 7.
const DEPTH_MAX: usize = 32;

/// Maximum number of values in a file after its aliases are expanded, because aliases of aliases grow exponentially.
const VALUES_MAX: usize = 1_000_000;

/// Key that copies the fields of another mapping, as in `<<: *defaults`.
const MERGE_KEY: &str = "<<";

/// A list or a mapping that has not ended yet.
struct OpenCollection {
    value: Value,
    anchor: usize,
    /// Number of values in the file before this one.
    start: usize,
    /// The key whose value comes next.
    key: Option<String>,
}

/// State of the reader of one file.
#[derive(Default)]
struct Reader {
    documents: Vec<Value>,
    open: Vec<OpenCollection>,
    /// Values with an anchor, each with its number of values.
    anchors: BTreeMap<usize, (Value, usize)>,
    count: usize,
    is_typed: bool,
}

/// Returns the documents of a file.
///
/// # Errors
/// The line and the problem.
pub fn read(text: &str) -> Result<Vec<Value>, String> {
    read_with(text, Reader::default())
}

/// Does the same for the output of a program, in which unquoted integers and truth values are no texts.
///
/// # Errors
/// The line and the problem.
pub fn read_typed(text: &str) -> Result<Vec<Value>, String> {
    read_with(text, Reader { is_typed: true, ..Reader::default() })
}

fn read_with(text: &str, mut reader: Reader) -> Result<Vec<Value>, String> {
    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let (event, span) = event.map_err(|error| format!("line {}: {}", error.marker().line(), error.info()))?;
        reader.take(event).map_err(|reason| format!("line {}: {reason}", span.start.line()))?;
    }
    Ok(reader.documents)
}

impl Reader {
    fn take(&mut self, event: Event<'_>) -> Result<(), String> {
        match event {
            Event::Scalar { tag: Some(_), .. }
            | Event::SequenceStart { tag: Some(_), .. }
            | Event::MappingStart { tag: Some(_), .. } => Err("YAML tags such as !secret are not supported".to_owned()),
            Event::Scalar { value, style, anchor_id, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let is_key = self.open.last().is_some_and(|open| open.value.is_object() && open.key.is_none());
                let value = match &*value {
                    "" | "~" | "null" if is_plain => Value::Null,
                    text if is_plain && self.is_typed && !is_key => text
                        .parse()
                        .ok()
                        .filter(|typed: &Value| typed.is_boolean() || typed.is_i64())
                        .unwrap_or_else(|| text.into()),
                    text => text.into(),
                };
                self.count += 1;
                self.end(value, anchor_id, 1)
            }
            Event::Alias { anchor_id, .. } => {
                let (value, count) =
                    self.anchors.get(&anchor_id).ok_or("the alias refers to a value that contains it")?;
                let (value, count) = (value.clone(), *count);
                self.count += count;
                self.end(value, 0, count)
            }
            Event::SequenceStart { anchor_id, .. } => self.begin(Value::Array(Vec::new()), anchor_id),
            Event::MappingStart { anchor_id, .. } => self.begin(Value::Object(Map::new()), anchor_id),
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(OpenCollection { value, anchor, start, .. }) = self.open.pop() else { return Ok(()) };
                self.end(merged(value)?, anchor, self.count - start)
            }
            _ => Ok(()),
        }
    }

    fn begin(&mut self, value: Value, anchor: usize) -> Result<(), String> {
        if self.open.len() == DEPTH_MAX {
            return Err(format!("values are nested more than {DEPTH_MAX} levels deep"));
        }
        self.open.push(OpenCollection { value, anchor, start: self.count, key: None });
        self.count += 1;
        Ok(())
    }

    /// Adds a complete value to the collection that contains it.
    fn end(&mut self, value: Value, anchor: usize, count: usize) -> Result<(), String> {
        if self.count > VALUES_MAX {
            return Err(format!("the file has more than {VALUES_MAX} values"));
        }
        if anchor != 0 {
            self.anchors.insert(anchor, (value.clone(), count));
        }
        match self.open.last_mut() {
            Some(OpenCollection { value: Value::Object(fields), key, .. }) => match (key.take(), value) {
                (Some(key), value) => drop(fields.insert(key, value)),
                (None, Value::String(next)) if fields.contains_key(&next) => {
                    return Err(format!("{next} appears twice"));
                }
                (None, Value::String(next)) => *key = Some(next),
                (None, _) => return Err("a key must be a text".to_owned()),
            },
            Some(OpenCollection { value: Value::Array(items), .. }) => items.push(value),
            _ => self.documents.push(value),
        }
        Ok(())
    }
}

/// Adds the fields of the mapping below the merge key, unless they are given.
fn merged(mut value: Value) -> Result<Value, String> {
    match value.as_object_mut().and_then(|fields| fields.remove(MERGE_KEY)) {
        None => Ok(value),
        Some(Value::Object(mut defaults)) => {
            defaults.extend(value.as_object_mut().map(std::mem::take).unwrap_or_default());
            Ok(defaults.into())
        }
        Some(_) => Err(format!("{MERGE_KEY} needs one mapping")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn documents_aliases_and_json_are_read() {
        let text = "a: &x {b: 1.10, c: [no, '', ~]}\nd:\n  <<: *x\n  b: 2\ne:\n---\n[{\"f\": true}]\n";
        let first =
            json!({"a": {"b": "1.10", "c": ["no", "", null]}, "d": {"b": "2", "c": ["no", "", null]}, "e": null});
        assert_eq!(read(text), Ok(vec![first, json!([{"f": "true"}])]));
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        assert_eq!(read("a: 1\na: 2\n"), Err("line 2: a appears twice".to_owned()));
        assert!(read("a: [1\n").is_err_and(|reason| reason.starts_with("line ")));
        assert!(read(&"[".repeat(100)).is_err());
    }
}
