//! Configuration files in the syntax of systemd (`systemd.syntax(7)`). Comments are not kept.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The sections of a file with their keys and values, in order. A section and a key can occur several times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitFile(Vec<(String, Vec<(String, String)>)>);

impl UnitFile {
    /// Reads a file, or a file followed by its drop-ins. Lines that systemd would ignore are left out.
    pub fn parse(text: &str) -> Self {
        let mut sections: Vec<(String, Vec<_>)> = Vec::new();
        for line in text.replace("\\\n", " ").lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                sections.push((name.to_owned(), Vec::new()));
            } else if let Some(((key, value), (_name, pairs))) = line.split_once('=').zip(sections.last_mut()) {
                pairs.push((key.trim().to_owned(), value.trim().to_owned()));
            }
        }
        Self(sections)
    }

    /// Returns all values of a key.
    pub fn all<'a>(&'a self, section: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
        let pairs = self.0.iter().filter(move |(name, _pairs)| name == section).flat_map(|(_name, pairs)| pairs);
        pairs.filter(move |(name, _value)| name == key).map(|(_name, value)| value.as_str())
    }

    /// Returns the last value of a key.
    pub fn get<'a>(&'a self, section: &'a str, key: &'a str) -> Option<&'a str> {
        self.all(section, key).last()
    }

    /// Adds a value to a key.
    pub fn add(&mut self, section: &str, key: &str, value: impl ToString) {
        match self.0.iter_mut().rfind(|(name, _pairs)| name == section) {
            Some((_name, pairs)) => pairs.push((key.to_owned(), value.to_string())),
            None => self.add_section(section, [(key, value.to_string())]),
        }
    }

    /// Adds another section, like a second `[Route]`.
    pub fn add_section<'a>(&mut self, section: &str, pairs: impl IntoIterator<Item = (&'a str, String)>) {
        self.0.push((section.to_owned(), pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()));
    }

    /// Replaces all values of a key.
    pub fn set(&mut self, section: &str, key: &str, value: impl ToString) {
        if self.all(section, key).ne([value.to_string()]) {
            self.remove(section, key);
            self.add(section, key, value);
        }
    }

    /// Removes a key.
    pub fn remove(&mut self, section: &str, key: &str) {
        self.take(|name, other, _value| (name, other) == (section, key));
    }

    /// Removes the sections with this name for which `is_meant` is true. It gets each as a file of its own.
    pub fn remove_sections(&mut self, section: &str, is_meant: impl Fn(&Self) -> bool) {
        self.0.retain(|one| one.0 != section || !is_meant(&Self(vec![one.clone()])));
    }

    /// Removes the values for whose section, key and value `is_meant` is true, and returns them.
    pub fn take(&mut self, is_meant: impl Fn(&str, &str, &str) -> bool) -> Self {
        let mut taken = Vec::new();
        for (name, pairs) in &mut self.0 {
            let meant: Vec<_> = pairs.extract_if(.., |(key, value)| is_meant(name, key, value)).collect();
            taken.extend((!meant.is_empty()).then(|| (name.clone(), meant)));
        }
        self.0.retain(|(_name, pairs)| !pairs.is_empty());
        Self(taken)
    }

    /// Appends the sections of another file.
    pub fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

impl fmt::Display for UnitFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, pairs) in &self.0 {
            writeln!(f, "\n[{name}]")?;
            pairs.iter().try_for_each(|(key, value)| writeln!(f, "{key}={value}"))?;
        }
        Ok(())
    }
}
