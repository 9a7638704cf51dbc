//! Keeps `docs/promises.md` true: generates its measured values, and checks that the tests that it names exist.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{command::workspace, test::TIERS};

pub(crate) const PAGE: &str = "docs/promises.md";

/// The page that charts the ratios of some benchmarks.
pub(crate) const CHART_PAGE: &str = "docs/speed.md";
const CHARTED: [&str; 9] =
    ["disk", "migration", "backup", "container", "boot-storm", "footprint", "large-site", "mirror", "web-list"];

/// Characters of a bar for equal speed, and the most.
const BAR_EQUAL: u8 = 10;
const BAR_MAX: u8 = 30;

/// The last figures of each benchmark. Only `test --all` writes this file.
pub(crate) const FIGURES: &str = "tests/benchmarks.tsv";

const HEADER: &str = "bench\tfigure\tours\tpeer\tratio\tlimit\tunit\tholds\tcommit\tdate";

/// Comments before and after the generated part of the page.
const MARKERS: [&str; 2] = ["<!-- generated from tests/benchmarks.tsv -->\n", "<!-- end of the generated part -->\n"];

/// Converts a benchmark's report to rows of [`FIGURES`].
pub(crate) fn rows(report: &Value, commit: &str, date: &str) -> Vec<String> {
    let cell = |value: &Value| match value {
        Value::Null => String::new(),
        Value::Bool(holds) => String::from(if *holds { "yes" } else { "no" }),
        Value::String(text) => text.clone(),
        number => number.to_string().trim_end_matches(".0").to_owned(),
    };
    let row = |figure: &Value| {
        let cells = ["name", "ours", "peer", "ratio", "limit", "unit", "holds"].map(|key| cell(&figure[key]));
        format!("{}\t{}\t{commit}\t{date}", cell(&report["bench"]), cells.join("\t"))
    };
    report["figures"].as_array().into_iter().flatten().map(row).collect()
}

/// Replaces the figures of a benchmark, drops those of benchmarks that do not exist, and updates the page.
pub(crate) fn store(rows: &[String], benchmarks: &[String]) -> Result<()> {
    let text = merged(&figures(), rows, benchmarks);
    fs::write(workspace().join(FIGURES), text).with_context(|| format!("cannot write {FIGURES}"))?;
    generate()
}

fn merged(stored: &str, rows: &[String], benchmarks: &[String]) -> String {
    fn bench_of(row: &str) -> &str {
        row.split('\t').next().unwrap_or_default()
    }
    let mut lines = vec![HEADER];
    for bench in benchmarks {
        let count = lines.len();
        lines.extend(rows.iter().map(String::as_str).filter(|row| bench_of(row) == bench));
        if lines.len() == count {
            lines.extend(stored.lines().filter(|row| bench_of(row) == bench));
        }
    }
    lines.join("\n") + "\n"
}

/// Formats rows of [`FIGURES`] as a Markdown table.
pub(crate) fn table(rows: &str) -> String {
    let mut text = "| benchmark | figure | ours | peer | ratio | limit | unit | holds | measured |\n".to_owned();
    text += "|---|---|---|---|---|---|---|---|---|\n";
    for row in rows.lines().filter(|row| *row != HEADER) {
        let cells: Vec<&str> = row.split('\t').collect();
        let [bench, figure, ours, peer, ratio, limit, unit, holds, commit, date] = cells[..] else { continue };
        let holds = match (limit, holds) {
            (_, "no") => "**no**",
            ("", _) => "",
            _ => holds,
        };
        let day = date.split('T').next().unwrap_or(date);
        let values = [figure, ours, peer, ratio, limit, unit, holds].join(" | ");
        text += &format!("| `{bench}` | {values} | {day}, `{commit}` |\n");
    }
    text
}

/// Draws the ratios in rows of [`FIGURES`]. A longer bar is always better.
fn chart(rows: &str) -> String {
    let mut text = "| benchmark | figure | ours | peer | unit | ours is better by | | target |\n".to_owned();
    text += "|---|---|---|---|---|---|---|---|\n";
    for row in rows.lines() {
        let cells: Vec<&str> = row.split('\t').collect();
        let [bench, figure, ours, peer, _ratio, limit, unit, holds, ..] = cells[..] else { continue };
        let (true, Ok(own), Ok(other)) = (CHARTED.contains(&bench), ours.parse::<f64>(), peer.parse::<f64>()) else {
            continue;
        };
        let factor = match (bench, unit) {
            (_, "per second" | "KiB/s") => own / other,
            // Its peer has a tenth of the systems.
            ("large-site", _) => other * 10.0 / own,
            _ => other / own,
        };
        let bar = "█".repeat((0..BAR_MAX).filter(|at| f64::from(*at) + 0.5 < factor * f64::from(BAR_EQUAL)).count());
        let target = match (limit, holds) {
            ("", _) => "",
            (_, "no") => "**missed**",
            _ => "met",
        };
        text += &format!("| `{bench}` | {figure} | {ours} | {peer} | {unit} | {factor:.2} | {bar} | {target} |\n");
    }
    text
}

/// Returns each generated page with the text that it must have.
fn pages() -> Result<Vec<(&'static str, String)>> {
    let generated = [(PAGE, table(&figures())), (CHART_PAGE, chart(&figures()))];
    generated.into_iter().map(|(path, part)| Ok((path, with_part(&read(path)?, &part).context(path)?))).collect()
}

fn figures() -> String {
    fs::read_to_string(workspace().join(FIGURES)).unwrap_or_default()
}

fn read(page: &str) -> Result<String> {
    fs::read_to_string(workspace().join(page)).with_context(|| format!("cannot read {page}"))
}

fn with_part(page: &str, part: &str) -> Result<String> {
    let [begin, end] = MARKERS;
    let parts = page.split_once(begin).zip(page.split_once(end));
    let ((before, _), (_, after)) = parts.with_context(|| format!("it lacks one of the lines {MARKERS:?}"))?;
    Ok(format!("{before}{begin}\n{part}\n{end}{after}"))
}

/// Writes the stored figures into the pages.
pub(crate) fn generate() -> Result<()> {
    let write = |(page, text)| fs::write(workspace().join(page), text).with_context(|| format!("cannot write {page}"));
    pages()?.into_iter().try_for_each(write)
}

/// Returns a finding for `tidy` if a page does not show the stored figures.
pub(crate) fn finding() -> Result<Option<String>> {
    let stale = pages()?.into_iter().find(|(page, text)| read(page).ok().as_ref() != Some(text));
    Ok(stale.map(|(page, _text)| format!("{page}: the measured values differ from {FIGURES}; run `cargo xtask fix`")))
}

/// Fails if a guarantee names a test that is not among these.
pub(crate) fn check_tests(names: &[String]) -> Result<()> {
    let page = read(PAGE)?;
    let paths: Vec<String> = names.iter().flat_map(|name| paths(name)).collect();
    let mut missing = named_tests(&page);
    missing.retain(|pattern| !is_matched(pattern, &paths));
    ensure!(missing.is_empty(), "{PAGE} names tests that do not exist:\n{}", missing.join("\n"));
    Ok(())
}

/// Returns the code spans in the column `test` that are paths or names in snake case.
fn named_tests(page: &str) -> Vec<&str> {
    let is_test = |span: &&str| {
        let is_path = span.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_' | ':' | '*'));
        is_path && (span.contains("::") || span.contains('_'))
    };
    let (mut found, mut is_in_table) = (Vec::new(), false);
    for line in page.lines() {
        is_in_table = line == "| guarantee | test |" || (is_in_table && line.starts_with('|'));
        if is_in_table {
            let cell = line.rsplit('|').nth(1).unwrap_or_default();
            found.extend(cell.split('`').skip(1).step_by(2).filter(is_test));
        }
    }
    found
}

/// Returns the path of a test with and without its tier, with `::` around each segment.
fn paths(name: &str) -> [String; 2] {
    let path = format!("::{}::", name.rsplit(' ').next().unwrap_or(name));
    [TIERS.iter().fold(path.clone(), |path, tier| path.replace(&format!("::{tier}::"), "::")), path]
}

/// Returns whether a pattern matches a run of segments in one of the paths. `*` matches any text.
fn is_matched(pattern: &str, paths: &[String]) -> bool {
    let pattern = format!("::{}::", pattern.trim_matches(':'));
    paths.iter().any(|path| {
        pattern.split('*').try_fold(path.as_str(), |rest, part| rest.split_once(part).map(|(_, rest)| rest)).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_replaces_only_the_figures_of_its_benchmark() {
        let report = r#"{"bench": "b", "figures": [
            {"name": "idle", "ours": 146.5, "peer": null, "ratio": null, "limit": 80.0, "unit": "MB", "holds": false}
        ]}"#;
        let rows = rows(&serde_json::from_str(report).unwrap(), "c1", "2026-12-31T02:24Z");
        assert_eq!(rows, ["b\tidle\t146.5\t\t\t80\tMB\tno\tc1\t2026-12-31T02:24Z"]);
        let stored = format!("{HEADER}\na\tkept\nb\told\ndeleted\told\n");
        let text = merged(&stored, &rows, &["a", "b"].map(String::from));
        assert_eq!(text, format!("{HEADER}\na\tkept\n{}\n", rows[0]));
        assert!(table(&text).ends_with("| `b` | idle | 146.5 |  |  | 80 | MB | **no** | 2026-12-31, `c1` |\n"));
    }

    #[test]
    fn a_longer_bar_is_better_for_rates_and_for_times() {
        let rows = "disk\ta\t50\t100\t0.5\t0.9\tper second\tno\nbackup\tb\t50\t100\t0.5\t1\tms\tyes\nwatch\tc\t1\t1\t1\t\tms\tyes";
        let bars: Vec<usize> = chart(rows).lines().skip(2).map(|line| line.matches('█').count()).collect();
        assert_eq!(bars, [5, 20]);
    }

    #[test]
    fn only_the_part_between_the_markers_is_generated() {
        let page = with_part(&format!("before\n{}stale\n{}after\n", MARKERS[0], MARKERS[1]), "").unwrap();
        assert!(page.starts_with("before\n") && page.ends_with("after\n") && !page.contains("stale"), "{page}");
        assert_eq!(with_part(&page, "").unwrap(), page);
        assert!(with_part("no markers", "").is_err());
    }

    #[test]
    fn tests_are_named_in_the_last_column_of_guarantees() {
        let page = "| guarantee | test |\n|---|---|\n| `a_b` | `c::*`, `d_e` in `f/g_h`, `acpctl` |\n\n| i | `j_k` |\n";
        assert_eq!(named_tests(page), ["c::*", "d_e"]);
    }

    #[test]
    fn a_pattern_matches_whole_segments() {
        let paths = paths("acp-e2e::e2e snapshots::slow::a_merge_works");
        for pattern in ["snapshots::", "snapshots::*", "snapshots::a_merge_*", "slow::a_*_works", "a_merge_works"] {
            assert!(is_matched(pattern, &paths), "{pattern}");
        }
        for pattern in ["shots::*", "a_merge", "merge_*", "snapshots::alone::*", "a_merge_works::*"] {
            assert!(!is_matched(pattern, &paths), "{pattern}");
        }
    }
}
