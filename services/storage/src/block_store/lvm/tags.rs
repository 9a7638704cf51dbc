//! Metadata as tags of LVM, like `file=name=volumes/db#4000000001.qcow2:generation=7:size=512`.
//!
//! A byte that LVM does not allow is written as `#` and two hexadecimal digits. A long value continues in `KEY!1=`, `KEY!2=` and so on.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum length of the value in a tag. LVM allows 1,024 bytes together with the key.
const PART_BYTES: usize = 768;

/// Returns the options of LVM that replace one value with another.
pub(super) fn changes(key: &str, old: Option<&str>, new: Option<&str>) -> Vec<String> {
    let [old, new] = [old, new].map(|value| value.map(|value| format(key, value)).unwrap_or_default());
    let removed = old.difference(&new).map(|tag| format!("--deltag={tag}"));
    removed.chain(new.difference(&old).map(|tag| format!("--addtag={tag}"))).collect()
}

/// Parses tags that are separated by commas. Those without a value are left out.
pub(super) fn parse(tags: &str) -> BTreeMap<String, String> {
    let parts = tags.split(',').filter_map(|tag| {
        let (key, part) = tag.split_once('=')?;
        let (key, number) = key.split_once('!').unwrap_or((key, "0"));
        Some((key, number.parse::<usize>().ok()?, part))
    });
    let mut values = BTreeMap::<&str, String>::new();
    for (key, _number, part) in parts.collect::<BTreeSet<_>>() {
        values.entry(key).or_default().push_str(part);
    }
    values.into_iter().map(|(key, value)| (unescape(key), unescape(&value))).collect()
}

fn format(key: &str, value: &str) -> BTreeSet<String> {
    let (key, value) = (escape(key), escape(value));
    let parts = value.as_bytes().chunks(PART_BYTES).map(String::from_utf8_lossy).enumerate();
    parts
        .map(|(number, part)| if number == 0 { format!("{key}={part}") } else { format!("{key}!{number}={part}") })
        .collect()
}

fn escape(text: &str) -> String {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_+.-/=:".contains(&byte);
    text.bytes().map(|byte| if is_allowed(byte) { char::from(byte).into() } else { format!("#{byte:02x}") }).collect()
}

fn unescape(text: &str) -> String {
    let mut parts = text.split('#');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(2)) {
        bytes.extend(u8::from_str_radix(digits, 16).into_iter().chain(rest.bytes()));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_value_survives_as_short_tags_in_any_order() {
        let (key, value) = ("volumes/a@00000001.label", "{\"note\": \"größer, #1!\"}".repeat(400));
        let tags: Vec<String> = format(key, &value).into_iter().rev().collect();
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_+.-/=!:&#".contains(c);
        assert!(tags.len() > 10 && tags.iter().all(|tag| tag.len() <= 1_024 && tag.chars().all(is_allowed)));
        assert_eq!(parse(&format!("backup,{}", tags.join(","))), BTreeMap::from([(key.to_owned(), value)]));
    }

    #[test]
    fn a_part_that_stays_is_neither_removed_nor_added() {
        let start = "a".repeat(PART_BYTES);
        let options = changes("file", Some(&format!("{start}1")), Some(&format!("{start}2")));
        assert_eq!(options, ["--deltag=file!1=1", "--addtag=file!1=2"]);
    }
}
