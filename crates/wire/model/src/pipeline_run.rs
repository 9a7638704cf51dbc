//! Runs of a pipeline's program. They are not stored separately: the pipeline's log has a marker before and after each run.

use serde::Serialize;

/// Start of a marker. The ID of the run follows, which is its start time in milliseconds since 1970.
const MARKER: &str = "[run ";

/// Maximum number of runs in a list.
const RUNS_MAX: usize = 50;

/// One run of a pipeline's program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PipelineRun {
    /// ID of the run.
    pub id: String,
    /// Start time in milliseconds since 1970.
    pub started_ms: u64,
    /// Duration in milliseconds; absent: the log contains no end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// How it ended, for example `exit status: 0`; empty: the log contains no end.
    pub result: String,
    /// The lines that it wrote to the log.
    pub log: Vec<String>,
}

/// Returns the marker before a run.
pub fn start_marker(started_ms: u64) -> String {
    format!("{MARKER}{started_ms} started]")
}

/// Returns the marker after a run.
pub fn end_marker(started_ms: u64, took_ms: u128, result: &str) -> String {
    format!("{MARKER}{started_ms} ended after {took_ms} ms: {result}]")
}

/// Content of a marker.
#[derive(Debug)]
struct Marker<'a> {
    /// Output of the program before the marker, if its last line has no line break.
    before: &'a str,
    started_ms: u64,
    /// Duration and result, if the marker is an end.
    end: Option<(u64, &'a str)>,
}

fn marker(line: &str) -> Option<Marker<'_>> {
    let (before, rest) = line.rsplit_once(MARKER)?;
    let (id, rest) = rest.strip_suffix(']')?.split_once(' ')?;
    let end = match rest {
        "started" => None,
        _ => {
            let (took, result) = rest.strip_prefix("ended after ")?.split_once(" ms: ")?;
            Some((took.parse().ok()?, result))
        }
    };
    Some(Marker { before, started_ms: id.parse().ok()?, end })
}

/// Returns the latest runs in these lines of a log, oldest first. The lines may begin in the middle of a run.
pub fn runs(lines: &[String]) -> Vec<PipelineRun> {
    let (mut runs, mut log, mut open) = (Vec::new(), Vec::new(), None);
    let run = |started_ms: u64, end: Option<(u64, &str)>, log| PipelineRun {
        id: started_ms.to_string(),
        started_ms,
        took_ms: end.map(|(took, _result)| took),
        result: end.map(|(_took, result)| result.to_owned()).unwrap_or_default(),
        log,
    };
    for line in lines {
        let Some(Marker { before, started_ms, end }) = marker(line) else {
            log.push(line.clone());
            continue;
        };
        log.extend((!before.is_empty()).then(|| before.to_owned()));
        let (log, earlier) = (std::mem::take(&mut log), open.take());
        if end.is_some() {
            runs.push(run(started_ms, end, log));
        } else {
            runs.extend(earlier.map(|started_ms| run(started_ms, None, log)));
            open = Some(started_ms);
        }
    }
    runs.extend(open.map(|started_ms| run(started_ms, None, log)));
    runs.split_off(runs.len().saturating_sub(RUNS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_found_although_their_markers_are_incomplete() {
        let lines = [
            "its start was rotated away".to_owned(),
            end_marker(1, 5, "exit status: 0"),
            "between runs".to_owned(),
            start_marker(2),
            "its worker is killed".to_owned(),
            start_marker(3),
            "[run away]".to_owned(),
            format!("no line break{}", end_marker(3, 7, "exit status: 1")),
            start_marker(4),
        ];
        let found: Vec<String> = runs(&lines)
            .iter()
            .map(|run| format!("{} {:?} {} {:?}", run.id, run.took_ms, run.result, run.log))
            .collect();
        let expected = [
            r#"1 Some(5) exit status: 0 ["its start was rotated away"]"#,
            r#"2 None  ["its worker is killed"]"#,
            r#"3 Some(7) exit status: 1 ["[run away]", "no line break"]"#,
            "4 None  []",
        ];
        assert_eq!(found, expected);
        let many = runs(&(1..=60).map(start_marker).collect::<Vec<_>>());
        assert_eq!((many.len(), many[0].started_ms), (RUNS_MAX, 11));
    }
}
