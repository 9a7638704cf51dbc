//! Output of a single object: general fields, then spec, status and stats, with units.

use std::fmt::Write;

use acp_base::{ByteSize, WallTime};
use acp_wire_model::notes::NOTES;
use serde_json::{Map, Value};

use super::{
    age,
    cell::{plain, tags},
};

const HEAD: [&str; 7] = ["name", "kind", "node", "uid", "version", "reporter", "age_ms"];
const SECTIONS: [(&str, &str); 3] = [("spec", "Spec"), ("status", "Status"), ("stats", "Stats")];

/// Renders an object as returned by [`crate::view`].
pub(super) fn render(object: &Value) -> String {
    let mut out = String::new();
    let notes = &object["spec"][NOTES];
    let tags = Value::from(tags(&notes["tags"]));
    let mut head: Vec<Field<'_>> = HEAD.iter().filter_map(|key| Some((*key, object.get(*key)?))).collect();
    head.extend([("description", &notes["description"]), ("tags", &tags)]);
    fields(&mut out, &head, 0);
    for (key, title) in SECTIONS {
        let mut section = object[key].as_object().map(members).unwrap_or_default();
        section.retain(|(key, _)| *key != NOTES);
        if !section.is_empty() {
            out.push_str(&format!("{title}:\n"));
            fields(&mut out, &section, 2);
        }
    }
    out
}

/// Renders the fields of a reply that is no object.
pub(super) fn reply(reply: &Value) -> String {
    let mut out = String::new();
    fields(&mut out, &reply.as_object().map(members).unwrap_or_default(), 0);
    out
}

/// A key with its value.
type Field<'a> = (&'a str, &'a Value);

fn members(map: &Map<String, Value>) -> Vec<Field<'_>> {
    map.iter().map(|(key, value)| (key.as_str(), value)).collect()
}

fn fields(out: &mut String, fields: &[Field<'_>], indent: usize) {
    named_fields(out, fields, indent, false);
}

fn named_fields(out: &mut String, fields: &[Field<'_>], indent: usize, are_names: bool) {
    // The names of parts, for example of disks, are shown as they are typed in commands.
    let are_names = are_names || indent > 2 && fields.iter().all(|(_, value)| value.is_object());
    // If there are a count and a size with the same name, such as `images` and `images_bytes`, the latter is titled
    // `Images size`.
    let is_size = |key: &str| key.strip_suffix("_bytes").is_some_and(|of| fields.iter().any(|(other, _)| *other == of));
    let title = |key: &str| match key {
        _ if are_names => key.to_owned(),
        _ if is_size(key) => title(key) + " size",
        _ => title(key),
    };
    let shown = || fields.iter().filter(|(_, value)| !is_nothing(value));
    let width = shown().map(|(key, _)| title(key).len()).max().unwrap_or_default() + 1;
    for (key, value) in shown() {
        let label = format!("{:indent$}{:<width$}", "", format!("{}:", title(key)));
        match value {
            Value::Object(map) => {
                out.push_str(&format!("{}\n", label.trim_end()));
                named_fields(out, &members(map), indent + 2, *key == "devices");
            }
            Value::Array(elements) if elements.iter().any(Value::is_object) => {
                out.push_str(&format!("{}\n", label.trim_end()));
                elements.iter().for_each(|element| self::element(out, element, indent + 2));
            }
            _ => writeln!(out, "{label} {}", scalar(key, value)).expect("a string takes everything"),
        }
    }
}

/// Renders an element of a list, with a dash on its first line.
fn element(out: &mut String, element: &Value, indent: usize) {
    let mut text = String::new();
    match element.as_object() {
        Some(map) => fields(&mut text, &members(map), indent + 2),
        None => text.push_str(&format!("{:1$}{2}\n", "", indent + 2, plain(element))),
    }
    text.replace_range(indent..=indent, "-");
    out.push_str(&text);
}

fn is_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(elements) => elements.is_empty(),
        Value::Object(map) => map.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Returns the title of a field without its unit: `memory_bytes` becomes `Memory`.
fn title(key: &str) -> String {
    let unitless = ["_bytes", "_ms", "_percent", "_s"].iter().find_map(|unit| key.strip_suffix(unit)).unwrap_or(key);
    let mut words = unitless.replace('_', " ");
    if let Some(first) = words.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    words
}

/// Formats milliseconds as a time or a duration. Values from 10^12 are times since 1970, because no duration lasts 30
/// years.
fn moment_or_span(ms: u64) -> String {
    if ms < 1_000_000_000_000 { format!("{}.{:03}s", ms / 1000, ms % 1000) } else { WallTime(ms).to_string() }
}

fn scalar(key: &str, value: &Value) -> String {
    let number = value.as_u64();
    let text = match key {
        "age_ms" => number.map(age),
        _ if key.ends_with("_bytes") => number.map(|bytes| ByteSize(bytes).to_string()),
        _ if key.ends_with("_ms") => number.map(moment_or_span),
        _ if key.ends_with("_percent") => value.as_f64().map(|percent| format!("{percent:.1}%")),
        "percent" => number.map(|percent| format!("{percent}%")),
        _ if key.ends_with("_s") => number.map(|seconds| age(seconds.saturating_mul(1000))),
        _ => None,
    };
    text.unwrap_or_else(|| match value {
        Value::Array(elements) => elements.iter().map(plain).collect::<Vec<_>>().join(", "),
        value => plain(value),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_is_shown_in_sections_with_units() {
        let object = json!({
            "kind": "system", "name": "demo", "uid": "u", "version": 3, "age_ms": 1500, "reporter": "hypervisor@n1",
            "spec": {"cpus": 2, "memory_bytes": 268_435_456, "autostart": false,
                     "nics": {"lan": {"network": "default", "mac": "52:54:00:00:00:01"}}, "disks": {},
                     "notes": {"description": "the shop", "tags": {"prod": "", "rack": "12"}}},
            "status": {"state": "running", "reason": "", "since_ms": 1_795_296_892_000_u64},
            "stats": {"cpu_percent": 3.25, "memory_bytes": 1024, "volumes": 2, "volumes_bytes": 2048},
        });
        let expected = "\
Name:        demo
Kind:        system
Uid:         u
Version:     3
Reporter:    hypervisor@n1
Age:         1s
Description: the shop
Tags:        prod,rack=12
Spec:
  Autostart: no
  Cpus:      2
  Memory:    256MiB
  Nics:
    lan:
      Mac:     52:54:00:00:00:01
      Network: default
Status:
  Since: 2026-11-21T21:34:52Z
  State: running
Stats:
  Cpu:          3.2%
  Memory:       1KiB
  Volumes:      2
  Volumes size: 2KiB
";
        assert_eq!(render(&object), expected);
    }

    #[test]
    fn object_without_status_has_no_empty_sections() {
        let object = json!({"name": "x", "spec": {}, "status": null, "stats": null, "age_ms": null});
        assert_eq!(render(&object), "Name: x\n");
    }

    #[test]
    fn mixed_and_scalar_lists_are_rendered() {
        let object = json!({"name": "x", "status": {"mixed": [{"a": 1}, "b"], "words": ["c", "d"]}});
        assert_eq!(render(&object), "Name: x\nStatus:\n  Mixed:\n    - A: 1\n    - b\n  Words: c, d\n");
    }
}
