//! Assigns each test to its tier (ADR 0036).

use std::{fmt, fs};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{is_in_gate, plan::Runner};
use crate::command::workspace;

/// The list of long tests.
const FILE: &str = "tests/long.toml";

/// A set of tests with one command and one budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    Gate,
    All,
    Long,
}

impl Tier {
    /// Returns whether the command of this tier runs the tests of another.
    pub(super) fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::All, Self::Gate)
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Gate => "test",
            Self::All => "test --all",
            Self::Long => "test --long",
        })
    }
}

/// Content of [`FILE`].
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LongTests {
    #[serde(rename = "part")]
    parts: Vec<Part>,
}

/// Long tests of one subject.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Part {
    /// Words, of which the name of each test contains one
    tests: Vec<String>,
    /// Sources after whose change the tests are due
    paths: Vec<String>,
}

impl Part {
    fn contains(&self, name: &str) -> bool {
        self.tests.iter().any(|word| name.contains(word.as_str()))
    }
}

impl LongTests {
    pub(super) fn load() -> Result<Self> {
        let text = fs::read_to_string(workspace().join(FILE)).with_context(|| format!("cannot read {FILE}"))?;
        toml::from_str(&text).with_context(|| format!("{FILE} is invalid"))
    }

    pub(super) fn tier(&self, name: &str) -> Tier {
        if Runner::of(name) == Runner::Nextest && is_in_gate(name) {
            Tier::Gate
        } else if self.parts.iter().any(|part| part.contains(name)) {
            Tier::Long
        } else {
            Tier::All
        }
    }

    /// Returns the sources after whose change a long test is due.
    pub(super) fn paths(&self, name: &str) -> Vec<&str> {
        let parts = self.parts.iter().filter(|part| part.contains(name));
        parts.flat_map(|part| &part.paths).map(String::as_str).collect()
    }

    /// Fails if a word selects none of these tests, or a path does not exist.
    pub(super) fn check(&self, names: &[String]) -> Result<()> {
        for word in self.parts.iter().flat_map(|part| &part.tests) {
            let is_selected = |name: &String| name.contains(word.as_str()) && self.tier(name) == Tier::Long;
            ensure!(names.iter().any(is_selected), "{FILE}: no test outside the gate has {word:?} in its name");
        }
        for path in self.parts.iter().flat_map(|part| &part.paths) {
            ensure!(workspace().join(path).exists(), "{FILE}: {path} does not exist");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn long(tests: &str, path: &str) -> LongTests {
        toml::from_str(&format!("[[part]]\ntests = {tests}\npaths = ['{path}']")).unwrap()
    }

    #[test]
    fn the_list_takes_no_test_out_of_the_gate() {
        let long = long("['zfs', 'bench ']", "tests");
        let names = ["a zfs::x", "a alone::zfs", "bench disk", "a slow::x", "journey shop", "task doc"];
        let expected = [Tier::Gate, Tier::Long, Tier::Long, Tier::All, Tier::All, Tier::All];
        assert_eq!(names.map(|name| long.tier(name)), expected);
        assert_eq!([long.paths("bench disk"), long.paths("task doc")], [vec!["tests"], vec![]]);
    }

    #[test]
    fn a_stale_entry_is_an_error() {
        let names = ["a zfs::x", "bench disk"].map(String::from);
        assert!(long("['bench ']", "tests").check(&names).is_ok());
        assert!(long("['zfs']", "tests").check(&names).is_err());
        assert!(long("['bench ']", "gone").check(&names).is_err());
    }
}
