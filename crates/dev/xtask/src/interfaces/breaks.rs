//! The list of intended breaks, whose steps must be in the changelog.

use anyhow::{Context as _, Result};
use serde::Deserialize;

pub(super) const LIST: &str = "tests/contract/breaks.toml";

/// A change that breaks programs which follow the last release.
#[derive(Debug)]
pub(super) struct Break {
    /// The interface, and the path in it.
    pub(super) name: String,
    pub(super) reason: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default, rename = "break")]
    entries: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    names: Vec<String>,
    /// The last cell of a row in the changelog.
    step: String,
}

/// Returns the breaks that are not listed, the listed ones that do not exist, and the steps that the changelog lacks.
pub(super) fn check(found: &[Break], list: &str, changelog: &str) -> Result<Vec<String>> {
    let List { entries } = toml::from_str(list).with_context(|| format!("cannot read {LIST}"))?;
    let listed: Vec<&String> = entries.iter().flat_map(|entry| &entry.names).collect();
    let unlisted = found.iter().filter(|one| !listed.contains(&&one.name));
    let mut findings: Vec<String> = unlisted.map(|Break { name, reason }| format!("\"{name}\" {reason}")).collect();
    if !findings.is_empty() {
        findings.push(format!(
            "this breaks programs that follow the last release: undo it, or add its step to CHANGELOG.md and name it in {LIST}"
        ));
    }
    let stale = listed.iter().filter(|name| found.iter().all(|one| one.name != ***name));
    findings.extend(stale.map(|name| format!("{LIST}: \"{name}\" is no break of the last release: delete it")));
    for Entry { step, .. } in &entries {
        if step.is_empty() || !changelog.lines().any(|row| row.ends_with(&format!(" | {step} |"))) {
            findings.push(format!("{LIST}: no row of CHANGELOG.md ends with the step \"{step}\""));
        }
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_break_needs_an_entry_whose_step_is_in_the_changelog() {
        let found = [Break { name: "commands: stop --now".to_owned(), reason: "was removed".to_owned() }];
        let changelog = "| `stop --now` | `stop --force` |\n";
        let list = |step: &str| format!("[[break]]\nnames = ['commands: stop --now']\nstep = '{step}'");
        let first = |found: &[Break], list: &str| check(found, list, changelog).expect("valid").into_iter().next();
        let says = |found: &[Break], list: &str, words: &str| first(found, list).is_some_and(|one| one.contains(words));
        assert_eq!(first(&found, &list("`stop --force`")), None);
        assert!(says(&found, "", "\"commands: stop --now\" was removed"));
        assert!(says(&[], &list("`stop --force`"), "is no break"));
        for step in ["`stop --kill`", "--force`", ""] {
            assert!(says(&found, &list(step), "no row of CHANGELOG.md"), "{step}");
        }
    }
}
