//! The figures of benchmarks: as a benchmark reports them, and as `tests/benchmarks.tsv` stores them.

use std::fs;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;

use crate::command::workspace;

/// The last figures of each benchmark. Only `test --long` writes this file.
pub(crate) const FILE: &str = "tests/benchmarks.tsv";

const HEADER: &str = "bench\tfigure\tours\tpeer\tratio\tlimit\tunit\tholds\tcommit\tdate\tprocessors";

/// Units of figures for which more is better. For all others, less is.
const RATES: [&str; 8] = ["1/s", "KiB/s", "MB/s", "calls/s", "per second", "reads/s", "req/s", "writes/s"];

/// The output of a benchmark.
#[derive(Debug, Deserialize)]
pub(super) struct Report {
    pub(super) bench: String,
    pub(super) figures: Vec<Figure>,
}

/// One measured value.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) ours: f64,
    pub(super) peer: Option<f64>,
    /// `ours` divided by `peer`, rounded
    pub(super) ratio: Option<f64>,
    /// Limits `ours` or `ratio`, as `docs/speed.md` says
    #[serde(rename = "limit")]
    pub(super) goal: Option<f64>,
    pub(super) unit: String,
    #[serde(rename = "holds")]
    pub(super) meets_goal: bool,
    /// Factor by which two runs may differ, if the benchmark knows it. It is not stored.
    pub(super) noise: Option<f64>,
    /// Whether the peer is ACP itself with a smaller input. It is not stored.
    #[serde(default)]
    pub(super) is_growth: bool,
}

impl Figure {
    pub(super) fn is_rate(&self) -> bool {
        RATES.contains(&self.unit.as_str())
    }
}

/// A stored figure.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Row {
    pub(super) bench: String,
    pub(super) figure: Figure,
    pub(super) commit: String,
    pub(super) date: String,
    /// Their number and model, or empty if unknown
    pub(super) processors: String,
}

impl Report {
    pub(super) fn rows(&self, commit: &str, date: &str, processors: &str) -> Vec<Row> {
        let row = |figure: &Figure| Row {
            bench: self.bench.clone(),
            figure: figure.clone(),
            commit: commit.to_owned(),
            date: date.to_owned(),
            processors: processors.to_owned(),
        };
        self.figures.iter().map(row).collect()
    }
}

/// Formats a number that may be missing.
pub(super) fn cell(number: Option<f64>) -> String {
    number.map(|number| number.to_string()).unwrap_or_default()
}

pub(super) fn load() -> Result<Vec<Row>> {
    let text = fs::read_to_string(workspace().join(FILE)).with_context(|| format!("cannot read {FILE}"))?;
    parse(&text).with_context(|| format!("{FILE} is damaged"))
}

/// Replaces the figures of a benchmark, and drops those of benchmarks that do not exist.
pub(super) fn store(new: &[Row], benchmarks: &[String]) -> Result<()> {
    let text = text(&merged(&load()?, new, benchmarks));
    fs::write(workspace().join(FILE), text).with_context(|| format!("cannot write {FILE}"))
}

fn merged(stored: &[Row], new: &[Row], benchmarks: &[String]) -> Vec<Row> {
    let rows_of = |bench: &String| {
        let source = if new.iter().any(|row| row.bench == *bench) { new } else { stored };
        source.iter().filter(|row| row.bench == *bench).cloned().collect::<Vec<_>>()
    };
    benchmarks.iter().flat_map(rows_of).collect()
}

fn parse(text: &str) -> Result<Vec<Row>> {
    let lines = text.lines().filter(|line| *line != HEADER);
    lines.map(|line| parse_line(line).with_context(|| format!("cannot read the line {line:?}"))).collect()
}

fn parse_line(line: &str) -> Result<Row> {
    let cells: Vec<&str> = line.split('\t').collect();
    let [bench, name, ours, peer, ratio, goal, unit, holds, commit, date, processors] = cells[..] else {
        bail!("eleven columns are expected")
    };
    let number = |cell: &str| (!cell.is_empty()).then(|| cell.parse::<f64>()).transpose();
    let figure = Figure {
        name: name.to_owned(),
        ours: ours.parse()?,
        peer: number(peer)?,
        ratio: number(ratio)?,
        goal: number(goal)?,
        unit: unit.to_owned(),
        meets_goal: holds == "yes",
        noise: None,
        is_growth: false,
    };
    Ok(Row {
        bench: bench.to_owned(),
        figure,
        commit: commit.to_owned(),
        date: date.to_owned(),
        processors: processors.to_owned(),
    })
}

fn text(rows: &[Row]) -> String {
    let mut text = format!("{HEADER}\n");
    for Row { bench, figure, commit, date, processors } in rows {
        let Figure { name, unit, .. } = figure;
        let numbers = [Some(figure.ours), figure.peer, figure.ratio, figure.goal].map(cell).join("\t");
        let holds = if figure.meets_goal { "yes" } else { "no" };
        text += &format!("{bench}\t{name}\t{numbers}\t{unit}\t{holds}\t{commit}\t{date}\t{processors}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_replaces_only_the_figures_of_its_benchmark() {
        let report = r#"{"bench": "b", "figures": [
            {"name": "idle", "ours": 146.5, "peer": null, "ratio": null, "limit": 80.0, "unit": "MB", "holds": false}
        ]}"#;
        let new = serde_json::from_str::<Report>(report).unwrap().rows("c2", "day2", "2 cores");
        let old = |bench: &str| format!("{bench}\told\t1\t2\t0.5\t\tms\tyes\tc1\tday1\t\n");
        let stored = parse(&["a", "b", "deleted"].map(old).concat()).unwrap();
        let expected = format!("{HEADER}\n{}b\tidle\t146.5\t\t\t80\tMB\tno\tc2\tday2\t2 cores\n", old("a"));
        assert_eq!(text(&merged(&stored, &new, &["a", "b"].map(String::from))), expected);
    }

    #[test]
    fn the_stored_figures_are_written_as_they_were_read() {
        assert_eq!(text(&load().unwrap()), fs::read_to_string(workspace().join(FILE)).unwrap());
    }
}
