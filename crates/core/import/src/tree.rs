//! A description of any format as a tree of keys, and the account of what a reader has done with each.
//!
//! **Invariant**: a key is taken only by a reader that understands its value. Every other key is ignored for a reason in
//! `ignored.txt`, or it is a difference that the operator must accept.

use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
    str::FromStr,
};

use acp_wire_api::orchestrator::import::ImportDifference;

/// Keys that have no effect on a guest, by format.
const IGNORED: &str = include_str!("ignored.txt");

/// Maximum length of a key, and of a value, in a message.
const SHOWN_CHARS_MAX: usize = 80;

/// A setting, an element or an attribute. Names are compared without regard to case.
#[derive(Debug, Default)]
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) children: Vec<Self>,
    is_taken: Cell<bool>,
    change: OnceCell<String>,
}

impl Key {
    pub(crate) fn new(name: &str, value: &str) -> Self {
        Self { name: name.trim().to_owned(), value: value.trim().to_owned(), ..Self::default() }
    }

    pub(crate) fn with(self, children: Vec<Self>) -> Self {
        Self { children, ..self }
    }

    pub(crate) fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// Lists the children with this name.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.is(name))
    }

    /// Lists the keys with this name at any depth.
    pub(crate) fn below(&self, name: &str) -> Vec<&Self> {
        self.children
            .iter()
            .flat_map(|child| child.is(name).then_some(child).into_iter().chain(child.below(name)))
            .collect()
    }

    /// Finds a key by a path like `source/file`. The empty path means this key.
    pub(crate) fn find(&self, path: &str) -> Option<&Self> {
        path.split_terminator('/').try_fold(self, |key, name| key.children.iter().find(|child| child.is(name)))
    }

    /// Returns a value without taking it; empty if there is none.
    pub(crate) fn peek(&self, path: &str) -> &str {
        self.find(path).map_or("", |key| &key.value)
    }

    /// Takes a value of which every form has the same meaning, like a name.
    pub(crate) fn take(&self, path: &str) -> &str {
        self.read(path, Some).unwrap_or_default()
    }

    /// Takes a value if `understand` returns a result for it.
    pub(crate) fn read<'a, T>(&'a self, path: &str, understand: impl FnOnce(&'a str) -> Option<T>) -> Option<T> {
        let key = self.find(path)?;
        understand(&key.value).inspect(|_meaning| key.is_taken.set(true))
    }

    pub(crate) fn parse<T: FromStr>(&self, path: &str) -> Option<T> {
        self.read(path, |text| text.parse().ok())
    }

    /// Takes a value that is one of these words, and returns its meaning.
    pub(crate) fn one_of<T: Copy>(&self, path: &str, words: &[(&str, T)]) -> Option<T> {
        let is_it = |text: &str, words: &str| words.split('|').any(|word| word.eq_ignore_ascii_case(text));
        self.read(path, |text| {
            words.iter().find(|(words, _meaning)| is_it(text, words)).map(|(_words, meaning)| *meaning)
        })
    }

    pub(crate) fn flag(&self, path: &str) -> Option<bool> {
        self.one_of(path, &[("true|1|yes|on", true), ("false|0|no|off", false)])
    }

    /// Takes a key with all below it, because it does not apply: a device that is absent, or another variant of the hardware.
    pub(crate) fn skip(&self) {
        self.is_taken.set(true);
        self.children.iter().for_each(Self::skip);
    }

    /// Records how the meaning of a key, with all below it, changes. Returns whether the key exists.
    pub(crate) fn change(&self, path: &str, text: &str) -> bool {
        self.find(path).map(|key| key.change.get_or_init(|| text.to_owned())).is_some()
    }

    /// Lists the keys below this one that are changed or unknown. `format` is a section of `ignored.txt`.
    pub(crate) fn differences(&self, format: &str) -> Vec<ImportDifference> {
        let mut found = Vec::new();
        self.account("", &IgnoredKeys::of(format), false, &mut found);
        found
    }

    /// Returns whether anything below this key is known.
    fn account(&self, path: &str, ignored: &IgnoredKeys, is_ignored: bool, found: &mut Vec<ImportDifference>) -> bool {
        let mut counts = BTreeMap::<&str, (usize, usize)>::new();
        self.children.iter().for_each(|child| counts.entry(&child.name).or_default().0 += 1);
        let mut is_any_known = false;
        for child in &self.children {
            let (all, number) = counts.entry(&child.name).or_default();
            *number += 1;
            let number = if *all > 1 { number.to_string() } else { String::new() };
            // A key is pasted into a shell.
            let name = child.name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-:".contains(c), "_");
            let key = format!("{path}{}{name:.SHOWN_CHARS_MAX$}{number}", if path.is_empty() { "" } else { "." });
            if let Some(text) = child.change.get() {
                found.push(ImportDifference { key, text: text.clone() });
                is_any_known = true;
                continue;
            }
            let (is_ignored, before) = (is_ignored || ignored.has_all_of(&key), found.len());
            let has_known = child.account(&key, ignored, is_ignored, found);
            let is_known = is_ignored || child.is_taken.get() || ignored.has(&key, &child.value);
            if !has_known && !is_known {
                found.truncate(before);
            }
            if !is_known && (!has_known || !child.value.is_empty()) {
                found.push(unknown(key, &child.value));
            }
            is_any_known |= has_known || is_known;
        }
        is_any_known
    }
}

/// Beginning of the text of a difference that no reader has understood.
pub(crate) const UNKNOWN: &str = "ACP does not know this setting";

fn unknown(key: String, value: &str) -> ImportDifference {
    let is_secret = ["passw", "secret"].iter().any(|word| key.to_lowercase().contains(word));
    let value: String = value.chars().take(SHOWN_CHARS_MAX).collect();
    let shown = if is_secret || value.is_empty() { String::new() } else { format!(" with the value {value:?}") };
    ImportDifference { key, text: format!("{UNKNOWN}{shown}") }
}

/// A section of `ignored.txt`: the values of each key, or none for all.
struct IgnoredKeys(BTreeMap<String, Option<&'static str>>);

impl IgnoredKeys {
    fn of(format: &str) -> Self {
        let lines = IGNORED.lines().skip_while(|line| *line != format!("[{format}]")).skip(1);
        let lines = lines.take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
        let mut keys = BTreeMap::new();
        for line in lines {
            // `a b: c d` stands for `a.c`, `a.d`, `b.c` and `b.d`.
            let (parents, entries) = line.split_once(": ").unwrap_or(("", line));
            let devices = crate::ovf::RESOURCES.iter().map(|(_number, name)| *name).chain(["other"]);
            let parents: Vec<&str> = if parents == "device" { devices.collect() } else { parents.split(' ').collect() };
            for entry in entries.split_whitespace() {
                let (key, values) = entry.split_once('=').map_or((entry, None), |(key, values)| (key, Some(values)));
                let full = |parent: &str| pattern(format!("{parent}.{key}").trim_start_matches('.'));
                keys.extend(parents.iter().map(|parent| (full(parent), values)));
            }
        }
        Self(keys)
    }

    fn has(&self, key: &str, value: &str) -> bool {
        let is_listed = |values: &str| values.split('|').any(|one| one.eq_ignore_ascii_case(value));
        self.0.get(&pattern(key)).is_some_and(|values| values.is_none_or(is_listed))
    }

    fn has_all_of(&self, key: &str) -> bool {
        let key = pattern(key) + ".";
        key.match_indices('.').any(|(at, _dot)| self.0.contains_key(&format!("{}*", &key[..=at])))
    }
}

/// Removes the numbers of devices from a key.
fn pattern(key: &str) -> String {
    key.chars().filter(|c| !c.is_ascii_digit() && *c != ':').flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_wildcard_covers_a_disk_or_a_network_interface() {
        let probes = [
            ("ovf", "disk1 ethernet1 processor memory cd scsi-controller other disk1.backing"),
            ("vmx", "scsi0:0 sata0:0 ide0:0 nvme0:0 scsi0 ethernet0 serial0 usb"),
            ("proxmox", "scsi0 virtio0 sata0 ide0 net0 efidisk0 tpmstate0"),
            ("libvirt", "devices.disk devices.disk.driver devices.interface devices.controller devices"),
        ];
        for (format, devices) in probes {
            let ignored = IgnoredKeys::of(format);
            assert!(!ignored.0.is_empty(), "{format}");
            devices
                .split(' ')
                .for_each(|device| assert!(!ignored.has_all_of(&format!("{device}.new")), "{format} {device}"));
        }
    }
}
