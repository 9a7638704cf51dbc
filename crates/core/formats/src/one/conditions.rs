//! Conditions in stored specs: the systems of a schedule, the condition of a rule, and filters of messages.

use acp_wire_model::{Kind, message::split_condition};

use super::names::{Fields, MOVED_PATHS, renamed_value};

const OPERATORS: [(&str, &str); 4] = [("!=", "!="), (">=", ">="), ("<=", "<="), ("=", "=")];

/// Returns the conditions that select the same objects of this kind in format 2.
pub(super) fn on_objects(kind: Kind, text: &str) -> String {
    rewrite(text, |field, values| {
        let last = field.rsplit('.').next().unwrap_or(field);
        let value = |value| match (kind, last, value) {
            (Kind::System, "boot_from_cd", "yes" | "true") => "cd",
            _ if field.starts_with("tag.") => value,
            _ => renamed_value(kind, last, value),
        };
        (new_field(kind, field), values.split(',').map(value).collect::<Vec<_>>().join(","))
    })
}

/// Returns the filter that selects the same alarms in format 2.
pub(super) fn on_alarms(text: &str) -> String {
    rewrite(text, |field, values| {
        let values: Vec<&str> = values.split(',').map(|value| renamed_value(Kind::Alarm, field, value)).collect();
        (if field == "of" { "object_kind" } else { field }.to_owned(), values.join(","))
    })
}

/// Replaces the field and the values of each condition. A word without an operator is a name, and stays.
fn rewrite(text: &str, change: impl Fn(&str, &str) -> (String, String)) -> String {
    let word = |word: &str| match split_condition(word, &OPERATORS) {
        Some((field, operator, values)) => {
            let (field, values) = change(field, values);
            format!("{field}{operator}{values}")
        }
        None => word.to_owned(),
    };
    text.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
}

fn new_field(kind: Kind, field: &str) -> String {
    let fields = Fields::of(kind);
    let of_spec = fields.into_iter().flat_map(Fields::moved).map(|(old, new)| (format!("spec.{old}"), new));
    let others = MOVED_PATHS.iter().filter(|moved| moved.0 == kind).map(|(_, old, new)| ((*old).into(), (*new).into()));
    for (old, new) in of_spec.chain(others) {
        if let Some(rest) = field.strip_prefix(&old).filter(|rest| rest.is_empty() || rest.starts_with('.')) {
            return format!("{new}{rest}");
        }
        if field == short_name(&old) {
            return if short_name(&new) == field { field.to_owned() } else { new };
        }
    }
    // Any other name meant a tag. Today a new field could hide that tag: `backup=daily` would no longer select anything.
    if fields.is_some_and(|fields| is_tag(fields, field)) { format!("tag.{field}") } else { field.to_owned() }
}

fn is_tag(fields: Fields, field: &str) -> bool {
    let is_path = ["spec.", "status.", "stats.", "tag."].iter().any(|head| field.starts_with(head));
    let of_spec = fields.unchanged.split_whitespace().map(short_name);
    let mut known = of_spec.chain(fields.others.split_whitespace()).chain(["name", "uid", "tag", "description"]);
    !is_path && !known.any(|name| name == field)
}

/// Returns the last key of a path without its unit, by which a condition can name the field.
fn short_name(path: &str) -> &str {
    let key = path.rsplit('.').next().unwrap_or(path);
    ["_bytes", "_percent", "_ms", "_s"].iter().find_map(|unit| key.strip_suffix(unit)).unwrap_or(key)
}
