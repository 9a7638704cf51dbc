//! Writes the stored figures into `docs/speed.md`.

use std::fs;

use anyhow::{Context as _, Result};

use super::figures::{self, Row, cell};
use crate::command::workspace;

pub(crate) const PAGE: &str = "docs/speed.md";

/// Comments before and after the generated part of the page.
const MARKERS: [&str; 2] = ["<!-- generated from tests/benchmarks.tsv -->\n", "<!-- end of the generated part -->\n"];

/// Formats the figures of one benchmark as a Markdown table.
pub(super) fn table(rows: &[Row]) -> String {
    let mut text = "| figure | ACP | beside | unit | ratio | goal |\n|---|---|---|---|---|---|\n".to_owned();
    for Row { figure, .. } in rows {
        let verdict = if figure.meets_goal { "met" } else { "**missed**" };
        let goal = figure.goal.map(|goal| format!("{goal}, {verdict}")).unwrap_or_default();
        let cells = [cell(Some(figure.ours)), cell(figure.peer), figure.unit.clone(), cell(figure.ratio), goal];
        text += &format!("| {} | {} |\n", figure.name, cells.join(" | "));
    }
    text
}

/// Formats a section for each benchmark.
fn sections(rows: &[Row]) -> String {
    let section = |rows: &[Row]| {
        let Row { bench, commit, date, processors, .. } = &rows[0];
        let day = date.split('T').next().unwrap_or(date);
        let hardware = if processors.is_empty() { String::new() } else { format!(", with {processors}") };
        format!("### `{bench}`\n\nMeasured on {day}, at `{commit}`{hardware}.\n\n{}\n", table(rows))
    };
    rows.chunk_by(|one, other| one.bench == other.bench).map(section).collect()
}

fn read() -> Result<String> {
    fs::read_to_string(workspace().join(PAGE)).with_context(|| format!("cannot read {PAGE}"))
}

/// Returns the text that the page must have.
fn expected() -> Result<String> {
    with_part(&read()?, &sections(&figures::load()?)).context(PAGE)
}

fn with_part(page: &str, part: &str) -> Result<String> {
    let [begin, end] = MARKERS;
    let parts = page.split_once(begin).zip(page.split_once(end));
    let ((before, _), (_, after)) = parts.with_context(|| format!("it lacks one of the lines {MARKERS:?}"))?;
    Ok(format!("{before}{begin}\n{part}{end}{after}"))
}

/// Writes the stored figures into the page.
pub(crate) fn generate() -> Result<()> {
    fs::write(workspace().join(PAGE), expected()?).with_context(|| format!("cannot write {PAGE}"))
}

/// Returns a finding for `tidy` if the page does not show the stored figures.
pub(crate) fn finding() -> Result<Option<String>> {
    let is_stale = read()? != expected()?;
    Ok(is_stale.then(|| format!("{PAGE}: the measured values differ from {}; run `cargo xtask fix`", figures::FILE)))
}

#[cfg(test)]
mod tests {
    use super::{super::figures::Report, *};

    #[test]
    fn a_missed_goal_is_shown() {
        let report = r#"{"bench": "b", "figures": [
            {"name": "idle", "ours": 146.5, "limit": 80.0, "unit": "MB", "holds": false},
            {"name": "start", "ours": 1, "peer": 2, "ratio": 0.5, "unit": "s", "holds": true}
        ]}"#;
        let text =
            sections(&serde_json::from_str::<Report>(report).unwrap().rows("c1", "2026-12-31T02:24Z", "2 cores"));
        assert!(text.starts_with("### `b`\n\nMeasured on 2026-12-31, at `c1`, with 2 cores.\n"), "{text}");
        assert!(
            text.ends_with("| idle | 146.5 |  | MB |  | 80, **missed** |\n| start | 1 | 2 | s | 0.5 |  |\n\n"),
            "{text}"
        );
    }

    #[test]
    fn only_the_part_between_the_markers_is_generated() {
        let page = with_part(&format!("before\n{}stale\n{}after\n", MARKERS[0], MARKERS[1]), "").unwrap();
        assert!(page.starts_with("before\n") && page.ends_with("after\n") && !page.contains("stale"), "{page}");
        assert_eq!(with_part(&page, "").unwrap(), page);
        assert!(with_part("no markers", "").is_err());
    }

    #[test]
    fn the_page_describes_each_benchmark() {
        let page = read().unwrap();
        let goals = page.lines().skip_while(|line| !line.starts_with("| figure | goal |")).skip(2);
        let cells = goals.map_while(|line| line.rsplit('|').nth(1));
        let mut described: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        described.sort_unstable();
        described.dedup();
        let mut names = super::super::names().unwrap();
        names.sort();
        assert_eq!(names, described);
    }
}
