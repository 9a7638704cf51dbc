//! Checks that each guarantee of `docs/promises.md` cites tests that exist, and that one of them passes.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use super::{
    TIERS, is_in_gate,
    plan::Runner,
    record::{Outcome, Record},
};
use crate::command::workspace;

const PAGE: &str = "docs/promises.md";

/// Number of characters with which a finding names its guarantee.
const QUOTED_MAX: usize = 60;

/// A test, in the forms in which a guarantee can cite it.
#[derive(Debug)]
struct Candidate {
    /// Its path with and without its tier, with `::` around each segment
    paths: [String; 2],
    /// Whether its last run has passed. The gate runs its own tests, and fails if one of them does.
    passes: bool,
}

impl Candidate {
    fn new(name: &str, record: &Record) -> Self {
        let is_function = Runner::of(name) == Runner::Nextest;
        let own_name = if is_function { name.rsplit(' ').next().unwrap_or(name) } else { name };
        let path = format!("::{own_name}::");
        let without_tier = TIERS.iter().fold(path.clone(), |path, tier| path.replace(&format!("::{tier}::"), "::"));
        let has_passed = record.get(name).is_some_and(|entry| entry.outcome == Outcome::Pass);
        Self { paths: [without_tier, path], passes: has_passed || is_function && is_in_gate(name) }
    }

    /// Returns whether a citation matches a run of segments. `*` matches any text.
    fn matches(&self, citation: &str) -> bool {
        let pattern = format!("::{}::", citation.trim_matches(':'));
        self.paths.iter().any(|path| {
            pattern.split('*').try_fold(path.as_str(), |rest, part| Some(rest.split_once(part)?.1)).is_some()
        })
    }
}

/// Fails if a guarantee cites a test that is not among these, or none that passes.
pub(super) fn check(names: &[String], record: &Record) -> Result<()> {
    let page = fs::read_to_string(workspace().join(PAGE)).with_context(|| format!("cannot read {PAGE}"))?;
    let findings = findings(&page, names, record);
    ensure!(findings.is_empty(), "{PAGE}:\n{}", findings.join("\n"));
    Ok(())
}

fn findings(page: &str, names: &[String], record: &Record) -> Vec<String> {
    let tests: Vec<Candidate> = names.iter().map(|name| Candidate::new(name, record)).collect();
    let mut findings = Vec::new();
    for (guarantee, citations) in guarantees(page) {
        let mut is_proven = false;
        for citation in citations {
            let cited: Vec<&Candidate> = tests.iter().filter(|test| test.matches(citation)).collect();
            if cited.is_empty() {
                findings.push(format!("there is no test `{citation}`"));
            }
            is_proven |= cited.iter().any(|test| test.passes);
        }
        if !is_proven {
            findings.push(format!("\"{guarantee:.QUOTED_MAX$}\" cites no test with a recorded pass"));
        }
    }
    findings
}

/// Returns the text and the citations of each row in the tables of guarantees.
fn guarantees(page: &str) -> Vec<(&str, Vec<&str>)> {
    let lines: Vec<&str> = page.lines().collect();
    let tables = lines.split(|line| !line.starts_with('|'));
    let rows = tables.filter_map(|table| table.strip_prefix(&["| guarantee | test |", "|---|---|"])).flatten();
    let cells = rows.filter_map(|row| row.trim_matches(['|', ' ']).rsplit_once(" | "));
    cells
        .map(|(text, tests)| (text, tests.split('`').skip(1).step_by(2).filter(|span| is_citation(span)).collect()))
        .collect()
}

/// Returns whether a code span is a name like `journey shop`, a path of modules, or a name in snake case.
fn is_citation(span: &str) -> bool {
    let is_path = span.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_' | ':' | '*'));
    Runner::of(span) != Runner::Nextest || is_path && (span.contains("::") || span.contains('_'))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{super::record::Run, *};

    #[test]
    fn tests_are_cited_in_the_last_column_of_guarantees() {
        let page = "| guarantee | test |\n|---|---|\n| `a_b` | `c::*`, `d_e` in `f/g_h`, `acpctl`, `journey i` |\n\n| j | `k_l` |\n";
        assert_eq!(guarantees(page), [("`a_b`", vec!["c::*", "d_e", "journey i"])]);
    }

    #[test]
    fn a_citation_matches_whole_segments() {
        let test = Candidate::new("acp-e2e::e2e snapshots::slow::a_merge_works", &Record::default());
        for citation in ["snapshots::", "snapshots::*", "snapshots::a_merge_*", "slow::a_*_works", "a_merge_works"] {
            assert!(test.matches(citation), "{citation}");
        }
        for citation in ["shots::*", "a_merge", "merge_*", "snapshots::alone::*", "a_merge_works::*"] {
            assert!(!test.matches(citation), "{citation}");
        }
    }

    #[test]
    fn a_guarantee_needs_a_test_of_the_gate_or_a_recorded_pass() {
        let names = ["a in_gate", "a slow::never_run", "journey good", "journey bad"].map(String::from);
        let mut record = Record::default();
        for (name, outcome) in [("journey good", Outcome::Pass), ("journey bad", Outcome::Fail)] {
            record.set(name, &Run { commit: "c", date: "day1", was_busy: false }, outcome, Duration::ZERO);
        }
        let unproven = "\"It holds.\" cites no test with a recorded pass";
        for (cited, expected) in [
            ("`in_gate`", None),
            ("`journey good`, `never_run`", None),
            ("`never_run`, `journey bad`", Some(unproven)),
            ("by hand", Some(unproven)),
            ("`in_gate`, `journey goo`", Some("there is no test `journey goo`")),
        ] {
            let page = format!("| guarantee | test |\n|---|---|\n| It holds. | {cited} |\n");
            assert_eq!(findings(&page, &names, &record), Vec::from_iter(expected), "{cited}");
        }
    }
}
