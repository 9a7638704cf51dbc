//! Selectors: conditions on objects, for example in list requests.

use acp_wire_api::cluster::SELECTORS_MAX;
use serde_json::Value;

use crate::{refusal::Refusal, view::View};

/// Comparison operator of a [`Selector`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Equal to one of the values.
    Equal,
    /// Different from all values, or missing.
    NotEqual,
    /// A number greater than or equal to the value, or a name that is not sorted before it.
    AtLeast,
    /// A number less than or equal to the value, or a name that is not sorted after it.
    AtMost,
}

/// A condition that compares the value at a path, as text or as a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    target: Target,
    comparison: Comparison,
    values: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Name,
    Uid,
    /// A node that reports the object.
    Node,
    Spec(Vec<String>),
    Runtime(Vec<String>),
    Status(Vec<String>),
    Stats(Vec<String>),
}

/// Wildcard: matches every key in a path, and any characters in a text.
const EACH: &str = "*";

/// Path of an object's tags.
const TAGS: &str = "spec.notes.tags.";

impl Selector {
    /// Creates a condition on `name`, `uid`, the reporting `node`, or a dotted path below `spec`, `runtime`, `status` or
    /// `stats`. A `*` in the path matches every key.
    ///
    /// # Errors
    /// `InvalidArgument` if the path is invalid, if there are no values, or if a numeric comparison has a value that is
    /// not a number.
    pub fn new(path: &str, comparison: Comparison, values: Vec<String>) -> Result<Self, Refusal> {
        // The name of a tag can contain dots.
        let depth = if path.starts_with(TAGS) { TAGS.split('.').count() } else { usize::MAX };
        let mut keys = path.splitn(depth, '.');
        let head = keys.next().unwrap_or_default();
        let keys: Vec<String> = keys.map(str::to_owned).collect();
        let is_path = !keys.is_empty() && keys.iter().all(|key| !key.is_empty());
        let target = match head {
            "name" if keys.is_empty() => Target::Name,
            "uid" if keys.is_empty() => Target::Uid,
            "node" if keys.is_empty() => Target::Node,
            "spec" if is_path => Target::Spec(keys),
            "runtime" if is_path => Target::Runtime(keys),
            "status" if is_path => Target::Status(keys),
            "stats" if is_path => Target::Stats(keys),
            _ => {
                let message = format!(
                    "{path:?} is not a valid field for a selector: use name, uid, node, or a field of spec, status or \
                     stats, like spec.node"
                );
                return Err(Refusal::invalid(message));
            }
        };
        if values.is_empty() {
            return Err(Refusal::invalid(format!("the selector {path:?} has no value to compare with")));
        }
        let is_of_numbers = target != Target::Name && matches!(comparison, Comparison::AtLeast | Comparison::AtMost);
        match values.iter().find(|value| is_of_numbers && value.parse::<f64>().is_err()) {
            Some(value) => Err(Refusal::invalid(format!("the selector {path:?} needs a number, not {value:?}"))),
            None => Ok(Self { target, comparison, values }),
        }
    }

    /// Rejects requests with too many conditions.
    ///
    /// # Errors
    /// `InvalidArgument` with the limit.
    pub fn check_count(count: usize) -> Result<(), Refusal> {
        if count > SELECTORS_MAX {
            return Err(Refusal::invalid(format!("{count} selectors given; the maximum is {SELECTORS_MAX}")));
        }
        Ok(())
    }

    /// Whether the condition uses reported data, which is not in the log.
    pub const fn is_on_reports(&self) -> bool {
        matches!(self.target, Target::Node | Target::Status(_) | Target::Stats(_))
    }

    /// Whether the object meets the condition.
    pub fn matches(&self, view: &View) -> bool {
        let any = match &self.target {
            Target::Name => self.is_name(&view.name),
            Target::Uid => self.is_text(&view.uid.to_string()) || self.is_text(&view.uid.simple()),
            Target::Node => {
                let mut nodes = view.slots.iter().filter_map(|slot| slot.reporter.split_once('@'));
                nodes.any(|(_service, node)| self.is_text(node))
            }
            Target::Spec(keys) => view.record.as_ref().is_some_and(|record| self.any(&record.value, keys)),
            Target::Runtime(keys) => {
                view.record.as_ref().is_some_and(|record| self.any(&serde_json::json!(record.runtime), keys))
            }
            Target::Status(keys) => view.status().is_some_and(|slot| self.any(&slot.data.to_value(), keys)),
            Target::Stats(keys) => view.stats().any(|slot| self.any(&slot.data.to_value(), keys)),
        };
        any != (self.comparison == Comparison::NotEqual)
    }

    /// Whether any value at the path meets the condition.
    fn any(&self, value: &Value, keys: &[String]) -> bool {
        match (keys.split_first(), value) {
            (None, value) => self.is(value),
            (Some((key, rest)), Value::Object(map)) if key == EACH => map.values().any(|part| self.any(part, rest)),
            (Some((key, rest)), Value::Array(parts)) if key == EACH => parts.iter().any(|part| self.any(part, rest)),
            (Some((key, rest)), Value::Object(map)) => map.get(key).is_some_and(|part| self.any(part, rest)),
            (Some((key, rest)), Value::Array(parts)) => {
                let place = key.parse::<usize>().ok();
                place.and_then(|place| parts.get(place)).is_some_and(|part| self.any(part, rest))
            }
            (Some(_), Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_)) => false,
        }
    }

    fn is(&self, value: &Value) -> bool {
        match (self.comparison, value) {
            (Comparison::AtLeast, value) => self.is_number(value, |number, wanted| number >= wanted),
            (Comparison::AtMost, value) => self.is_number(value, |number, wanted| number <= wanted),
            (_, Value::String(text)) => self.is_text(text),
            (_, Value::Number(number)) => self.is_text(&number.to_string()),
            (_, Value::Bool(flag)) => self.is_text(&flag.to_string()),
            // A list matches if one of its elements does.
            (_, Value::Array(parts)) => parts.iter().any(|part| !part.is_array() && self.is(part)),
            // Named parts, like disks and tags, match if the name of one does.
            (_, Value::Object(parts)) => parts.keys().any(|name| self.is_text(name)),
            (_, Value::Null) => false,
        }
    }

    fn is_number(&self, value: &Value, holds: impl Fn(f64, f64) -> bool) -> bool {
        let wanted = self.values.iter().filter_map(|value| value.parse().ok());
        // The values of tags are texts.
        let number = value.as_f64().or_else(|| value.as_str()?.parse().ok());
        number.is_some_and(|number| wanted.into_iter().any(|wanted| holds(number, wanted)))
    }

    fn is_name(&self, name: &str) -> bool {
        match self.comparison {
            Comparison::AtLeast => self.values.iter().any(|first| name >= first.as_str()),
            Comparison::AtMost => self.values.iter().any(|last| name <= last.as_str()),
            Comparison::Equal | Comparison::NotEqual => self.is_text(name),
        }
    }

    fn is_text(&self, text: &str) -> bool {
        self.values.iter().any(|wanted| is_like(text, wanted))
    }
}

/// Whether the text matches the pattern, in which `*` stands for any characters.
fn is_like(text: &str, wanted: &str) -> bool {
    let Some((head, rest)) = wanted.split_once(EACH) else { return text == wanted };
    let Some(mut text) = text.strip_prefix(head) else { return false };
    let mut parts: Vec<&str> = rest.split(EACH).collect();
    let tail = parts.pop().unwrap_or_default();
    for part in parts {
        match text.find(part) {
            Some(at) => text = &text[at + part.len()..],
            None => return false,
        }
    }
    text.ends_with(tail)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use acp_base::{BootInstant, Uid};
    use acp_wire_model::{Kind, object::Facet};
    use serde_json::json;

    use super::*;
    use crate::{json::Json, spec::Spec, state::Record, view::SlotRecord, view::SlotView};

    fn slot(reporter: &str, at: u64, state: &str) -> SlotView {
        let stood = BootInstant::from_millis(at);
        let slot = Arc::new(SlotRecord {
            origin: None,
            reporter: reporter.into(),
            facet: Facet::Status,
            incarnation: 1,
            sequence: 1,
            received: stood,
            data: Json::new(&json!({"state": state})),
        });
        SlotView { slot, stood }
    }

    #[test]
    fn compares_every_kind_of_value_as_text() {
        let nics = json!({"lan": {"mac": "x"}, "dmz": {"mac": "y"}});
        let notes = json!({"tags": {"prod": "", "rack": "12", "a.b": "x"}});
        let value = json!({
            "node": "n1", "cpus": 2, "autostart": true, "nics": nics, "list": ["p", "q"], "none": null, "notes": notes,
        });
        let (uid, spec) = (Uid::from_u128(5), Spec::Node(acp_wire_model::node::NodeSpec::default()));
        let record = Record::new(Kind::System, "a".parse().expect("valid"), uid, 1, value, spec);
        let slots = vec![slot("b@n1", 5, "running"), slot("a@n1", 9, "stopped")];
        let view = View { kind: Kind::System, name: "a".into(), uid, record: Some(Arc::new(record)), slots };
        let holds = |path: &str, comparison, value: &str| {
            Selector::new(path, comparison, vec![value.into()]).expect(path).matches(&view)
        };
        let yes = [
            ("name", "a"),
            ("uid", "00000000-0000-0000-0000-000000000005"),
            ("spec.node", "n1"),
            ("spec.cpus", "2"),
            ("spec.autostart", "true"),
            ("spec.nics.lan.mac", "x"),
            ("spec.nics.*.mac", "y"),
            ("spec.list", "q"),
            ("spec.list.0", "p"),
            ("spec.node", "n*"),
            ("spec.node", "*1"),
            ("spec.nics", "dmz"),
            ("spec.notes.tags", "prod"),
            ("spec.notes.tags.rack", "12"),
            ("spec.notes.tags.a.b", "x"),
            ("status.state", "stopped"),
        ];
        for (path, value) in yes {
            assert!(holds(path, Comparison::Equal, value) && !holds(path, Comparison::NotEqual, value), "{path}");
            assert!(!holds(path, Comparison::Equal, "other") && holds(path, Comparison::NotEqual, "other"), "{path}");
        }
        for (comparison, value, expected) in
            [(Comparison::AtLeast, "2", true), (Comparison::AtLeast, "2.5", false), (Comparison::AtMost, "1", false)]
        {
            assert_eq!(holds("spec.cpus", comparison, value), expected, "{comparison:?} {value}");
        }
        assert!(holds("spec.notes.tags.rack", Comparison::AtLeast, "9"), "as numbers, not as texts");
        assert!(!holds("spec.notes.tags.prod", Comparison::AtLeast, "0"), "no value is no number");
        for absent in ["spec.x", "spec.none", "spec.nics.x.mac", "spec.node.deeper", "status.x", "spec.nics"] {
            assert!(
                !holds(absent, Comparison::Equal, "null") && holds(absent, Comparison::NotEqual, "null"),
                "{absent}"
            );
        }
    }

    #[test]
    fn names_are_compared_in_the_order_of_lists() {
        let uid = Uid::from_u128(5);
        let view = View { kind: Kind::Job, name: "web-10".into(), uid, record: None, slots: Vec::new() };
        let holds = |comparison| {
            ["web", "web-10", "web-2"]
                .map(|name| Selector::new("name", comparison, vec![name.into()]).expect(name).matches(&view))
        };
        assert_eq!(holds(Comparison::AtLeast), [true, true, false]);
        assert_eq!(holds(Comparison::AtMost), [false, true, true]);
    }

    #[test]
    fn wildcard_matches_any_characters() {
        for wanted in ["web-1", "web-*", "*-1", "w*b*1", "*", "**", "web-1*"] {
            assert!(is_like("web-1", wanted), "{wanted}");
        }
        for wanted in ["", "web", "*2", "x*", "web-1*1", "w*x*1", "web-11"] {
            assert!(!is_like("web-1", wanted), "{wanted}");
        }
    }

    #[test]
    fn rejects_invalid_selectors() {
        for bad in ["", "spec", "spec.", "spec..a", "name.x", "stats", "slots"] {
            assert!(Selector::new(bad, Comparison::Equal, vec![String::new()]).is_err(), "{bad}");
        }
        let is_on_reports =
            |path| Selector::new(path, Comparison::Equal, vec![String::new()]).expect(path).is_on_reports();
        assert!(is_on_reports("status.state") && !["name", "uid", "spec.node"].into_iter().any(is_on_reports));
        assert!(Selector::new("spec.cpus", Comparison::AtLeast, vec!["two".into()]).is_err());
        assert!(Selector::new("spec.cpus", Comparison::Equal, vec![]).is_err());
        assert!(Selector::check_count(16).is_ok() && Selector::check_count(17).is_err());
    }
}
