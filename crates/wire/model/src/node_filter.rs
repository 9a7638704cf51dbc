//! The field `only` of a system: conditions on the tags of its node, separated by spaces.
//!
//! A condition is `TAG`, `TAG=A,B` or `TAG!=A,B`. As in `--where`, `tag=ssd` stands for the tag `ssd` with any value. A node
//! that lacks a tag matches `TAG!=A`.

use acp_base::Name;

use crate::resource::Named;

/// Maximum length of all conditions together, in bytes.
const BYTES_MAX: usize = 1_024;

/// Left side of a condition whose right side lists names of tags.
const ANY_TAG: &str = "tag";

struct Condition<'a> {
    tag: &'a str,
    is_negated: bool,
    values: &'a str,
}

impl<'a> Condition<'a> {
    fn parse(word: &'a str) -> Self {
        let (left, values) = word.split_once('=').unwrap_or((ANY_TAG, word));
        Self { tag: left.strip_suffix('!').unwrap_or(left), is_negated: left.ends_with('!'), values }
    }

    fn is_valid(&self) -> bool {
        let is_name = |text: &str| text.parse::<Name>().is_ok();
        let is_value = |text: &str| !text.is_empty() && !text.starts_with('=') && !text.contains(char::is_control);
        is_name(self.tag)
            && self.values.split(',').all(|one| if self.tag == ANY_TAG { is_name(one) } else { is_value(one) })
    }

    /// Describes the tags of a node that does not match.
    fn mismatch(&self, tags: &Named<String>) -> Option<String> {
        let Self { tag, is_negated, values } = *self;
        let value_of =
            |tag: &str| tags.0.iter().find(|(name, _value)| name.as_str() == tag).map(|(_name, value)| value);
        if tag == ANY_TAG {
            return match (values.split(',').find(|one| value_of(one).is_some()), is_negated) {
                (Some(found), true) => Some(format!("it has the tag {found}")),
                (None, false) => Some(format!("it has no tag {}", values.replace(',', " or "))),
                _ => None,
            };
        }
        let value = value_of(tag);
        let is_listed = value.is_some_and(|value| values.split(',').any(|one| one == value));
        (is_listed == is_negated).then(|| match value {
            None => format!("it has no tag {tag}"),
            Some(value) if value.is_empty() => format!("its tag {tag} has no value"),
            Some(value) => format!("it has {tag}={value}"),
        })
    }
}

/// Checks the syntax of the conditions.
///
/// # Errors
/// A sentence that names the invalid condition.
pub fn check(only: &str) -> Result<(), String> {
    if only.len() > BYTES_MAX {
        return Err(format!("the text has {} bytes; the maximum is {BYTES_MAX}", only.len()));
    }
    if only.trim().is_empty() {
        return Err("there is no condition; to allow all nodes, unset the field".to_owned());
    }
    match only.split_whitespace().find(|word| !Condition::parse(word).is_valid()) {
        None => Ok(()),
        Some(word) => Err(format!("{word:?} is not a condition on tags; write it like ssd, zone=a,b or rack!=2")),
    }
}

/// Returns the first condition that these tags do not match. The text follows the name of the node.
pub fn mismatch(only: &str, tags: &Named<String>) -> Option<String> {
    only.split_whitespace().find_map(|word| {
        Condition::parse(word).mismatch(tags).map(|reason| format!("does not match --node-selector {word} ({reason})"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_mismatch_names_the_condition_and_the_tag_of_the_node() {
        let tags = serde_json::from_value(json!({"ssd": "", "zone": "a"})).expect("tags");
        for only in ["ssd", "tag=ssd", "gpu,ssd", "zone=b,a ssd", "zone!=b", "rack!=2", "tag!=gpu"] {
            assert_eq!((check(only), mismatch(only, &tags)), (Ok(()), None), "{only}");
        }
        for (word, reason) in [
            ("gpu", "it has no tag gpu"),
            ("rack=2", "it has no tag rack"),
            ("ssd=yes", "its tag ssd has no value"),
            ("zone=b", "it has zone=a"),
            ("zone!=a,b", "it has zone=a"),
            ("tag!=ssd", "it has the tag ssd"),
        ] {
            assert_eq!(
                mismatch(&format!("ssd {word}"), &tags),
                Some(format!("does not match --node-selector {word} ({reason})"))
            );
        }
    }

    #[test]
    fn other_syntax_is_rejected() {
        for only in ["", " ", "=a", "zone=", "zone==a", "zone=a,", "rack>=2", "!ssd", "zone = a", &"a ".repeat(600)] {
            assert!(check(only).is_err(), "{only}");
        }
    }
}
