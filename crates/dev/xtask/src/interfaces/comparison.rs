//! Finds the changes of an interface that break its callers.
//!
//! Input may accept more than before, and output may have more fields. An enumeration may get more values in both.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    model::{ANY, Form, Interface, Members, NULL, OUTPUT, Record, STRING, Type},
    text::is_name,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    Input,
    Output,
}

struct Comparison<'a> {
    old: &'a Interface,
    new: &'a Interface,
    /// Named records of the baseline, each with the record to which it was compared. Records can contain themselves.
    visited: BTreeSet<(&'a str, *const Record, Direction)>,
    breaks: BTreeMap<String, String>,
}

/// Members of a form that has lost them.
static EMPTY: Record = Record::new();

/// Returns the paths of the broken members, each with the reason.
///
/// A path begins at an entry point, or at the nearest record with a name in the baseline. Those names are not compared.
pub(super) fn breaks(old: &Interface, new: &Interface) -> BTreeMap<String, String> {
    let mut comparison = Comparison { old, new, visited: BTreeSet::new(), breaks: BTreeMap::new() };
    comparison.compare_members("", &old.root, &new.root, Direction::Input);
    comparison.breaks
}

impl<'a> Comparison<'a> {
    fn report(&mut self, path: &str, reason: impl Into<String>) {
        self.breaks.entry(path.trim_start().to_owned()).or_insert_with(|| reason.into());
    }

    fn compare_members(&mut self, path: &str, old: &'a Record, new: &'a Record, direction: Direction) {
        for (name, old) in old {
            let path = format!("{path} {name}");
            let direction = if name.contains(OUTPUT) { Direction::Output } else { direction };
            match new.get(name) {
                Some(new) => self.compare_types(&path, old, new, direction),
                None => self.report(&path, "was removed"),
            }
        }
    }

    fn compare_types(&mut self, path: &str, old: &'a Type, new: &'a Type, direction: Direction) {
        let (sent, understood) = if direction == Direction::Input { (old, new) } else { (new, old) };
        let is_understood = |form: &&Form| understood.0.iter().any(|other| is_same_label(&form.label, &other.label));
        match (sent.0.iter().find(|form| !is_understood(form)), direction) {
            (None, _) => {}
            (Some(form), Direction::Input) if form.label == NULL => self.report(path, "is now required"),
            (Some(form), Direction::Output) if form.label == NULL => self.report(path, "may now be missing"),
            (Some(_), _) => self.report(path, format!("has changed from {} to {}", labels(old), labels(new))),
        }
        for form in &old.0 {
            // Of several objects, like a result and a plan, take the one with the most members in common.
            let candidates = new.0.iter().filter(|other| other.label == form.label);
            if let Some(successor) = candidates.min_by_key(|other| self.count_missing(form, other)) {
                self.compare_forms(path, form, successor, direction);
            }
        }
    }

    fn count_missing(&self, old: &Form, new: &Form) -> usize {
        let (old, new) = (self.old.members(old).unwrap_or(&EMPTY), self.new.members(new).unwrap_or(&EMPTY));
        old.keys().filter(|name| !new.contains_key(*name)).count()
    }

    fn compare_forms(&mut self, path: &str, old: &'a Form, new: &'a Form, direction: Direction) {
        let (is_input, is_text) = (direction == Direction::Input, old.label.ends_with(STRING));
        let (old_members, new_members) = match (self.old.members(old), self.new.members(new)) {
            (None, Some(_)) if is_input && is_text => return self.report(path, "now accepts only some values"),
            (_, None) if is_input || is_text => return,
            (old, new) => (old.unwrap_or(&EMPTY), new.unwrap_or(&EMPTY)),
        };
        let path = match &old.members {
            Members::Reference(name) if is_name(name) => {
                if !self.visited.insert((name, new_members, direction)) {
                    return;
                }
                name
            }
            _ => path,
        };
        self.compare_members(path, old_members, new_members, direction);
        for (name, new) in new_members {
            if is_input && new.is_required() && !name.contains(OUTPUT) && !old_members.contains_key(name) {
                self.report(&format!("{path} {name}"), "is new and required");
            }
        }
    }
}

/// Returns whether two labels are equal, as far as their types are known.
fn is_same_label(one: &str, other: &str) -> bool {
    let covers =
        |open: &str, label: &str| label != NULL && open.strip_suffix(ANY).is_some_and(|start| label.starts_with(start));
    one == other || covers(one, other) || covers(other, one)
}

fn labels(Type(forms): &Type) -> String {
    forms.iter().map(|form| form.label.as_str()).filter(|label| *label != NULL).collect::<Vec<_>>().join(" or ")
}

#[cfg(test)]
mod tests {
    use super::{super::text::parse, *};

    fn found(old: &str, new: &str) -> Vec<String> {
        let [old, new] = [old, new].map(|text| parse(&text.replace(": ", "\t").replace("; ", "\n")).expect("valid"));
        breaks(&old, &new).into_iter().map(|(path, reason)| format!("{path} {reason}")).collect()
    }

    #[test]
    fn input_may_widen_and_output_may_narrow() {
        // The old and the new members, then the break of a request and that of a reply.
        for (old, new, of_input, of_output) in [
            ("a: string", "a: string; b: string | null", "", ""),
            ("a: string", "a: string; b: string", "b is new and required", ""),
            ("a: string; b: string | null", "a: string; c: string | null", "b was removed", "b was removed"),
            ("a: string | null", "a: string", "a is now required", ""),
            ("a: any | null", "a: any", "a is now required", ""),
            ("a: string", "a: string | null", "", "a may now be missing"),
            ("a: int", "a: int | string", "", "a has changed from int to int or string"),
            ("a: int", "a: []int", "a has changed from int to []int", "a has changed from int to []int"),
            ("a: []any", "a: []int", "", ""),
            ("a: string@2; @2; x", "a: string@2; @2; x; y", "", ""),
            ("a: string@2; @2; x; y", "a: string@2; @2; x", "a y was removed", "a y was removed"),
            ("a: string", "a: string@2; @2; x", "a now accepts only some values", ""),
            ("a: string@2; @2; x", "a: string", "", ""),
            ("a: object@2; @2; x: int", "a: object", "", "a x was removed"),
            ("a: object@2; @2; x: int", "a: object@3 | object@2; @2; x: int; @3; y: int", "", ""),
        ] {
            for (entry, expected) in [("call", of_input), ("call ->", of_output)] {
                let [old, new] = [old, new].map(|members| format!("{entry}: object@1; @1; {members}"));
                let expected = if expected.is_empty() { vec![] } else { vec![format!("{entry} {expected}")] };
                assert_eq!(found(&old, &new), expected, "{old} and {new}");
            }
        }
    }

    #[test]
    fn entry_points_may_be_added_but_not_removed() {
        assert_eq!(found("a: object; b: object", "b: object; c: object"), ["a was removed"]);
    }

    #[test]
    fn a_named_record_is_reported_once_and_may_be_renamed() {
        let old = "a ->: object@Tree; b ->: []object@Tree; @Tree; children: []object@Tree; size: int";
        assert!(found(old, &old.replace("Tree", "Node")).is_empty());
        assert_eq!(found(old, &old.replace("Tree", "Node").replace("size", "length")), ["Tree size was removed"]);
    }
}
