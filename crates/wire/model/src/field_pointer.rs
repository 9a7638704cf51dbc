//! Finds the field of a request that an error message is about.
//!
//! Messages about a field begin with its path, like `disks.root: size_bytes: ...`. Messages about a reference or a claim
//! contain the value instead. The rules of the log, placement and the nodes all write such messages, so the pointer is
//! derived here, once.

use serde_json::Value;

use crate::{Kind, resource::KindInfo, section::flat_fields};

/// Returns the JSON pointer of the field in `body` that the message is about. For a declared kind, `body` has the form
/// `{name, spec}`.
pub fn field_pointer(kind: Option<Kind>, body: &Value, message: &str) -> Option<String> {
    let clauses: Vec<&str> = message.split("; ").next()?.split(": ").collect();
    let mut pointer = String::new();
    for (at, clause) in clauses.iter().enumerate() {
        // A parser names the spec before the path.
        let clause = clause
            .strip_prefix("the spec of ")
            .and_then(|rest| rest.split_once(", "))
            .map_or(*clause, |(_, path)| path);
        let (word, rest) = clause.split_once(' ').unwrap_or((clause, ""));
        let is_prefix = rest.is_empty() && at + 1 < clauses.len();
        let is_subject = rest.starts_with("is ") || rest.starts_with("has ");
        if let Some(field) = clause.strip_prefix("missing field `").and_then(|rest| rest.strip_suffix('`')) {
            let parent = if pointer.is_empty() && kind.is_some() { "/spec" } else { &pointer };
            return Some(format!("{parent}/{field}"));
        } else if pointer.is_empty() && (is_prefix || is_subject) {
            pointer = first_path(kind, body, word).unwrap_or_default();
        } else if !pointer.is_empty() && is_path(word) && (is_prefix || (is_subject && word.contains('_'))) {
            pointer.push_str(&to_pointer(word));
        }
    }
    let within = body.pointer(&pointer).filter(|value| value.is_object() || value.is_array());
    let mentioned = within.and_then(|within| mentioned(within, &clauses));
    Some(pointer + &mentioned.unwrap_or_default()).filter(|pointer| !pointer.is_empty())
}

fn is_path(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-.[]".contains(c))
}

/// Converts `vm.cloud_init.keys[0]` to `/vm/cloud_init/keys/0`.
fn to_pointer(path: &str) -> String {
    format!("/{}", path.replace(['.', '['], "/").replace(']', ""))
}

/// Returns the pointer of a path that begins at the body, at the spec, or at one of its sections.
fn first_path(kind: Option<Kind>, body: &Value, path: &str) -> Option<String> {
    let first = path.split(['.', '[']).next()?;
    let fields = kind.and_then(KindInfo::of).map(|info| flat_fields(info.spec)).unwrap_or_default();
    if body["spec"].get(first).is_some() || fields.iter().any(|field| field.path.split('.').next() == Some(first)) {
        return Some(format!("/spec{}", to_pointer(path)));
    }
    match fields.iter().find(|field| field.name == first) {
        Some(field) => Some(format!("/spec{}", to_pointer(&format!("{}{}", field.path, &path[first.len()..])))),
        None => body.get(first).map(|_value| to_pointer(path)),
    }
}

/// Returns the pointer of a value or a key that the message quotes, or that it names as a claim. If there are several,
/// prefers one whose own name is in the message.
fn mentioned(within: &Value, clauses: &[&str]) -> Option<String> {
    let text = clauses.join(" ");
    let text = text.split(" belongs to ").next()?;
    let is_claim = text.len() < clauses.join(" ").len();
    let words: Vec<&str> = text.split([' ', '/']).map(|word| word.trim_end_matches(',')).collect();
    let mut leaves = Vec::new();
    collect_leaves(String::new(), within, &mut leaves);
    if let Some(key) = text.split_once(" has no field \"").and_then(|(_, rest)| rest.strip_suffix('"')) {
        let step = format!("/{key}/");
        return leaves
            .iter()
            .find_map(|(pointer, _)| Some(pointer[..format!("{pointer}/").find(&step)? + step.len() - 1].to_owned()));
    }
    let is_port =
        |word: &str| word.bytes().all(|byte| byte.is_ascii_digit()) && text.ends_with(&format!("port {word}"));
    let is_value = |word: &&str, value: &str| match word.strip_prefix('"').and_then(|word| word.strip_suffix('"')) {
        Some(quoted) => quoted == value,
        None => is_claim && (*word == value || (is_port(word) && value.split([':', '/']).any(|part| part == *word))),
    };
    let found = leaves
        .iter()
        .filter_map(|(pointer, value)| Some((pointer, words.iter().position(|word| is_value(word, value))?)));
    let is_named = |pointer: &str| words.iter().any(|word| pointer.rsplit('/').next() == Some(&word.to_lowercase()));
    found.min_by_key(|(pointer, position)| (!is_named(pointer), *position)).map(|(pointer, _)| pointer.clone())
}

fn collect_leaves(pointer: String, value: &Value, leaves: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                collect_leaves(format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1")), value, leaves);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            items.iter().enumerate().for_each(|(at, item)| collect_leaves(format!("{pointer}/{at}"), item, leaves));
        }
        Value::String(text) => leaves.push((pointer, text.clone())),
        other => leaves.push((pointer, other.to_string())),
    }
}
