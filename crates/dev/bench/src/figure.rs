//! Measured figures and their output.

use std::time::Duration;

use serde::Serialize;

/// Noise of a figure that rests on a few of the slowest samples.
const TAIL_NOISE: f64 = 3.0;

/// A measured figure.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figure {
    /// Name of the figure
    pub name: String,
    /// Our result, in `unit`
    pub ours: f64,
    /// The other program's result, if there is one to compare with
    pub peer: Option<f64>,
    /// Our result divided by the other program's
    pub ratio: Option<f64>,
    /// The goal, if there is one. The constructors describe what it limits.
    pub limit: Option<f64>,
    /// Unit of `ours` and `peer`, and of `limit` unless that limits the ratio
    pub unit: &'static str,
    /// Whether the goal is met
    pub holds: bool,
    /// Factor by which two runs may differ, if that is more than usual
    pub noise: Option<f64>,
}

impl Figure {
    /// Limits the ratio of our result to the peer's.
    pub fn ratio_at_most(name: &str, ours: f64, peer: f64, limit: f64, unit: &'static str) -> Self {
        Self { limit: Some(limit), holds: ours / peer <= limit, ..Self::shown(name, ours, peer, unit) }
    }

    /// Requires a minimum ratio of our result to the peer's, for figures where more is better.
    pub fn ratio_at_least(name: &str, ours: f64, peer: f64, limit: f64, unit: &'static str) -> Self {
        Self { limit: Some(limit), holds: ours / peer >= limit, ..Self::shown(name, ours, peer, unit) }
    }

    /// Limits our result to the peer's plus a constant.
    pub fn at_most_more(name: &str, ours: f64, peer: f64, more: f64, unit: &'static str) -> Self {
        let limit = peer + more;
        Self { limit: Some(rounded(limit)), holds: ours <= limit, ..Self::shown(name, ours, peer, unit) }
    }

    /// Limits our result, without a peer.
    pub fn at_most(name: &str, ours: f64, limit: f64, unit: &'static str) -> Self {
        Self { limit: Some(rounded(limit)), holds: ours <= limit, ..Self::measured(name, ours, unit) }
    }

    /// Records a result without a limit or peer.
    pub fn measured(name: &str, ours: f64, unit: &'static str) -> Self {
        let name = name.to_owned();
        Self { name, ours: rounded(ours), peer: None, ratio: None, limit: None, unit, holds: true, noise: None }
    }

    /// Compares two results without a limit.
    pub fn shown(name: &str, ours: f64, peer: f64, unit: &'static str) -> Self {
        Self { peer: Some(rounded(peer)), ratio: Some(rounded(ours / peer)), ..Self::measured(name, ours, unit) }
    }

    /// Compares the slowest samples of two programs, like their 99th percentiles.
    pub fn tails(name: &str, ours: f64, peer: f64, unit: &'static str) -> Self {
        Self { noise: Some(TAIL_NOISE), ..Self::shown(name, ours, peer, unit) }
    }
}

/// All figures of a benchmark.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// Name of the benchmark
    pub bench: &'static str,
    pub figures: Vec<Figure>,
}

impl Report {
    /// Formats the report as one line of JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("figures are plain numbers and words")
    }
}

/// Rounds to three decimal places. These measurements are not more precise.
fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

/// Returns the value that `share` of the samples do not exceed.
pub fn percentile(samples: &mut [f64], share: f64) -> f64 {
    assert!(!samples.is_empty(), "a percentile needs samples");
    samples.sort_by(f64::total_cmp);
    let mut rank = 0;
    // The count is far below the 52 bits that a float can represent exactly.
    while rank + 1 < samples.len() && rank_share(rank + 1, samples.len()) <= share {
        rank += 1;
    }
    samples[rank]
}

fn rank_share(rank: usize, count: usize) -> f64 {
    let exact = |value: usize| f64::from(u32::try_from(value).expect("a bench takes far fewer samples"));
    exact(rank) / exact(count)
}

/// Converts a duration to microseconds.
pub fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

/// Converts a duration to milliseconds.
pub fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// Converts bytes to megabytes of 10^6 bytes, the unit of the promises.
pub fn megabytes(bytes: u64) -> f64 {
    Duration::from_micros(bytes).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_of_a_known_series() {
        let mut samples: Vec<f64> = (1..=100).rev().map(f64::from).collect();
        assert_eq!(percentile(&mut samples, 0.0), 1.0);
        assert_eq!(percentile(&mut samples, 0.5), 51.0);
        assert_eq!(percentile(&mut samples, 1.0), 100.0);
        assert_eq!(percentile(&mut [7.0], 0.5), 7.0);
    }

    #[test]
    fn each_limit_applies_to_its_own_value() {
        assert!(Figure::ratio_at_most("a", 19.0, 10.0, 2.0, "us").holds);
        assert!(!Figure::ratio_at_most("a", 21.0, 10.0, 2.0, "us").holds);
        assert!(Figure::ratio_at_least("a", 61.0, 100.0, 0.6, "MB/s").holds);
        assert!(!Figure::ratio_at_least("a", 59.0, 100.0, 0.6, "MB/s").holds);
        assert!(Figure::at_most_more("b", 159.0, 100.0, 60.0, "ms").holds);
        assert!(!Figure::at_most_more("b", 161.0, 100.0, 60.0, "ms").holds);
        assert!(!Figure::at_most("c", 8.1, 8.0, "MB").holds);
    }

    #[test]
    fn a_report_is_one_line_of_json() {
        let report = Report { bench: "x", figures: vec![Figure::at_most("c", 2_500_000.0 / 1e6, 8.0, "MB")] };
        let json = report.to_json();
        assert!(!json.contains('\n') && json.contains("\"ours\":2.5") && json.contains("\"peer\":null"), "{json}");
    }

    #[test]
    fn megabytes_are_decimal() {
        assert!((megabytes(70_500_000) - 70.5).abs() < 1e-9);
    }
}
