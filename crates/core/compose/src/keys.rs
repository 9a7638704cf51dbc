//! Reads the keys of a project, and records a verdict for each.

use std::{cell::RefCell, collections::BTreeMap, str::FromStr};

use acp_wire_api::orchestrator::stack::{CheckedKey, KeyVerdict};
use serde_json::Value;

/// The verdicts so far, with their reasons.
#[derive(Debug, Default)]
pub(crate) struct Verdicts(RefCell<BTreeMap<Vec<String>, (KeyVerdict, String)>>);

/// A key with its value, which is null if the file lacks it. Reading a value gives it the verdict `same`.
#[derive(Clone, Debug)]
pub(crate) struct Key<'a> {
    path: Vec<String>,
    pub(crate) value: &'a Value,
    verdicts: &'a Verdicts,
}

impl<'a> Key<'a> {
    pub(crate) const fn top(value: &'a Value, verdicts: &'a Verdicts) -> Self {
        Self { path: Vec::new(), value, verdicts }
    }

    fn child(&self, name: String, value: &'a Value) -> Self {
        Self { path: self.path.iter().cloned().chain([name]).collect(), value, verdicts: self.verdicts }
    }

    pub(crate) fn get(&self, name: &str) -> Self {
        self.child(name.to_owned(), &self.value[name])
    }

    /// Returns the key at a path with dots.
    pub(crate) fn at(&self, path: &str) -> Self {
        path.split('.').fold(self.clone(), |key, name| key.get(name))
    }

    /// Returns the last part of its path.
    pub(crate) fn name(&self) -> &str {
        self.path.last().map_or("", String::as_str)
    }

    pub(crate) fn path(&self) -> String {
        self.path.join(".")
    }

    /// Returns the entries of a mapping, or the items of a list.
    pub(crate) fn children(&self) -> Vec<Self> {
        match self.value {
            Value::Object(all) => all.iter().map(|(name, value)| self.child(name.clone(), value)).collect(),
            Value::Array(all) => {
                all.iter().enumerate().map(|(index, value)| self.child(index.to_string(), value)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether it has a value other than `false` or an empty collection.
    pub(crate) fn is_set(&self) -> bool {
        match self.value {
            Value::Null | Value::Bool(false) => false,
            Value::Object(all) => !all.is_empty(),
            Value::Array(all) => !all.is_empty(),
            _ => true,
        }
    }

    fn record(&self, verdict: KeyVerdict, reason: String) {
        let mut all = self.verdicts.0.borrow_mut();
        let entry = all.entry(self.path.clone()).or_default();
        if verdict > entry.0 {
            *entry = (verdict, reason);
        }
    }

    /// Accepts it with everything below it.
    pub(crate) fn same(&self) {
        self.record(KeyVerdict::Same, String::new());
    }

    pub(crate) fn changed(&self, difference: impl Into<String>) {
        self.record(KeyVerdict::Changed, difference.into());
    }

    pub(crate) fn refuse(&self, reason: impl Into<String>) {
        self.record(KeyVerdict::Refused, reason.into());
    }

    pub(crate) fn text(&self) -> Option<String> {
        let text = match self.value {
            Value::String(text) => text.clone(),
            Value::Bool(_) | Value::Number(_) => self.value.to_string(),
            _ => return None,
        };
        self.same();
        Some(text)
    }

    /// Returns the texts of a list, or a single text.
    pub(crate) fn texts(&self) -> Vec<String> {
        self.text().into_iter().chain(self.children().iter().filter_map(Self::text)).collect()
    }

    /// Returns the entries of a mapping that have a value.
    pub(crate) fn pairs(&self) -> BTreeMap<String, String> {
        self.children().iter().filter_map(|entry| Some((entry.name().to_owned(), entry.text()?))).collect()
    }

    pub(crate) fn is_true(&self) -> bool {
        self.text().is_some_and(|text| text == "true")
    }

    pub(crate) fn parsed<T: FromStr<Err: std::fmt::Display>>(&self) -> Option<T> {
        self.text()?.parse().map_err(|error| self.refuse(format!("this value is not supported: {error}"))).ok()
    }

    /// Returns a time like `1m30s` in whole seconds, rounded up.
    pub(crate) fn seconds(&self) -> Option<u64> {
        let text = self.text()?;
        let numbers = text.split(char::is_alphabetic).filter(|part| !part.is_empty());
        let units = text.split(|letter: char| !letter.is_alphabetic()).filter(|part| !part.is_empty());
        let factors = [("h", 3600.0), ("m", 60.0), ("s", 1.0), ("ms", 1e-3), ("µs", 1e-6), ("ns", 1e-9)];
        let part = |(number, unit): (&str, &str)| {
            Some(number.parse::<f64>().ok()? * factors.iter().find(|(known, _factor)| *known == unit)?.1)
        };
        let seconds = numbers.zip(units).map(part).sum::<Option<f64>>().and_then(whole);
        if seconds.is_none() {
            self.refuse("write a time like 1m30s");
        }
        seconds
    }

    /// Lists the verdicts of this key and those below it. `is_known` says that a key above it was accepted.
    pub(crate) fn list(&self, is_known: bool, all: &mut Vec<CheckedKey>) {
        let recorded = self.verdicts.0.borrow().get(&self.path).cloned();
        // The second level has the names of services, networks and volumes.
        let is_known = is_known
            || recorded.is_some()
            || (self.name().starts_with("x-") && self.name() != "x-acp" && self.path.len() != 2);
        let (verdict, reason) = match recorded {
            Some((verdict, reason)) if verdict > KeyVerdict::Same => (verdict, reason),
            _ if self.value.is_object() || self.value.is_array() => {
                return self.children().iter().for_each(|child| child.list(is_known, all));
            }
            _ if self.value.is_null() => return,
            _ if is_known => (KeyVerdict::Same, String::new()),
            _ => (KeyVerdict::Refused, "ACP does not support this key; remove it".to_owned()),
        };
        all.push(CheckedKey { path: self.path(), verdict, reason, is_accepted: false });
    }
}

/// Rounds up. Returns `None` for a negative number.
pub(crate) fn whole(number: f64) -> Option<u64> {
    format!("{}", number.ceil().abs()).parse().ok().filter(|_| number >= 0.0)
}

/// Parses a size like `512m` or `1.5GB`, whose units are powers of 1,024.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit = unit.to_lowercase();
    let (_unit, power) =
        ["", "k", "m", "g", "t"].into_iter().zip(0..).find(|(known, _)| *known == unit.trim_end_matches(['b', 'i']))?;
    whole(number.trim().parse::<f64>().ok()? * 1024_f64.powi(power))
}
