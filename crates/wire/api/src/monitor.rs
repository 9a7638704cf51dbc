//! `acp.monitor`: health of the cluster, with problems and the commands that fix them.

use acp_base::{Name, Remedy, Uid};
use acp_wire_model::Kind;
pub use acp_wire_model::alarm::Severity;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

interface! {
    /// Health of the cluster. This service runs on the controllers, and all of them give the same result.
    "acp.monitor";
    /// Returns the health score and all problems: their duration, points, and the commands that fix them.
    Once GetScore(ScoreRequest) -> Score, Read, [], cluster;
    /// Returns measurements of an object over time, for a chart.
    Once GetSeries(SeriesRequest) -> Series, Read, [], object name;
    /// Returns the processor time that systems have used in the last hour. Time without measurements counts as idle.
    Once GetCpuAverages(CpuAveragesRequest) -> CpuAverages, Read, ["node"], cluster;
}

/// Maximum number of systems in a [`CpuAveragesRequest`].
pub const AVERAGES_MAX: usize = 500;

/// See [`GetCpuAverages`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CpuAveragesRequest {
    /// At most 500 systems.
    pub systems: Vec<Uid>,
}

/// See [`GetCpuAverages`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct CpuAverages {
    /// One value for each system of the request, in its order. 100 is one processor.
    pub percent: Vec<f64>,
}

/// See [`GetSeries`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SeriesRequest {
    /// The object's kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// For an object on several nodes: the node; absent: the first one that measures it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<Name>,
    /// Names of the fields, for example `cpu_percent`; empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// Start, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// End; absent: now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_ms: Option<u64>,
    /// Maximum number of points, 1 to 2,000; absent: 700.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub points: Option<u32>,
}

/// See [`GetSeries`]: points at regular intervals.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Series {
    /// Time of the first point, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// Interval between two points in seconds.
    pub step_s: u64,
    /// The fields. A counter `x_total` is returned as `x_per_s`.
    pub fields: Vec<FieldSeries>,
    /// For a pool whose usage grows: days until it is full at the rate of the last week, rounded up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_in_days: Option<u32>,
}

/// Values of one field. Null where nothing was measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FieldSeries {
    /// The field.
    pub name: String,
    /// Average of each interval.
    pub average: Vec<Option<f64>>,
    /// Maximum of each interval.
    pub max: Vec<Option<f64>>,
}

/// See [`GetScore`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ScoreRequest {
    /// Include only objects of this kind; absent: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
}

/// Health score and problems of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Score {
    /// Time of the evaluation by the clocks of most nodes, in milliseconds since the Unix epoch; use it to compute
    /// ages. 0: unknown.
    #[serde(default)]
    pub at_ms: u64,
    /// 100 minus the points of all lines, at least 0.
    pub score: u32,
    /// Highest severity of all lines.
    pub state: Severity,
    /// Summary in one or two sentences.
    pub summary: String,
    /// Problems, the ones with most points first: one line for each rule and kind.
    pub groups: Vec<ProblemGroup>,
    /// Number of objects of each kind by health.
    pub kinds: Vec<KindHealth>,
}

/// Problems of the same rule and kind of object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProblemGroup {
    /// The rule, for example `away` or `reason`.
    pub rule: String,
    /// The kind of the objects.
    pub kind: Kind,
    /// Severity.
    pub severity: Severity,
    /// Points that it costs.
    pub penalty: u32,
    /// Number of affected objects.
    pub count: u32,
    /// Total number of objects of this kind.
    pub total: u32,
    /// The affected objects, the longest affected first; at most 20.
    pub problems: Vec<Problem>,
}

/// Problem of one object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problem {
    /// The object's name.
    pub name: String,
    /// Its identity.
    pub uid: Uid,
    /// The affected node; absent: none in particular.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The problem, as one clause.
    pub title: String,
    /// Observations and reasons, as clauses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    /// Start time, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// First start time if the problem has come and gone since; absent: it has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_ms: Option<u64>,
    /// The change that caused it, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// Objects that are affected as a consequence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affected: Vec<AffectedObjects>,
    /// Actions that fix or examine it: repairs first, ways to silence it last; empty: none is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<Remedy>,
}

impl Problem {
    /// Returns the title and the evidence as one sentence.
    pub fn text(&self) -> String {
        if self.evidence.is_empty() {
            self.title.clone()
        } else {
            format!("{}: {}", self.title, self.evidence.join("; "))
        }
    }
}

/// Objects that are affected by another object's problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AffectedObjects {
    /// Their kind.
    pub kind: Kind,
    /// Their number.
    pub count: u32,
}

/// A change of an object in the cluster log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Cause {
    /// Index of the log entry.
    pub index: u64,
    /// Time of the change, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The user and the change, as a sentence.
    pub text: String,
}

/// Number of objects of a kind by health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KindHealth {
    /// The kind.
    pub kind: Kind,
    /// Without problems.
    pub healthy: u32,
    /// With problems that can wait.
    pub warning: u32,
    /// With problems that need action now.
    pub error: u32,
    /// Without any report.
    pub unavailable: u32,
}

impl KindHealth {
    /// Whether there are no objects of this kind.
    pub const fn none(kind: Kind) -> Self {
        Self { kind, healthy: 0, warning: 0, error: 0, unavailable: 0 }
    }
}

impl Score {
    /// Computes the score from lines.
    pub fn of(groups: Vec<ProblemGroup>, kinds: Vec<KindHealth>) -> Self {
        let points = groups.iter().fold(0_u32, |sum, line| sum.saturating_add(line.penalty));
        let state = groups.iter().map(|line| line.severity).max().unwrap_or(Severity::Healthy);
        Self { at_ms: 0, score: 100_u32.saturating_sub(points), state, summary: summary(&groups), groups, kinds }
    }

    /// Returns the score of one kind.
    #[must_use]
    pub fn of_kind(&self, kind: Kind) -> Self {
        let lines = self.groups.iter().filter(|line| line.kind == kind).cloned().collect();
        let kinds = self.kinds.iter().filter(|health| health.kind == kind).copied().collect();
        Self { at_ms: self.at_ms, ..Self::of(lines, kinds) }
    }
}

/// Builds the summary, for example `2 systems and 1 node need attention. 1 problem can wait.`
fn summary(lines: &[ProblemGroup]) -> String {
    let errors = lines.iter().filter(|line| line.severity == Severity::Error);
    let mut counts: Vec<(Kind, u32)> = Vec::new();
    for line in errors {
        match counts.iter_mut().find(|(kind, _)| *kind == line.kind) {
            Some((_, count)) => *count += line.count,
            None => counts.push((line.kind, line.count)),
        }
    }
    let hit: Vec<String> = counts.into_iter().map(|(kind, count)| counted(count, kind.name())).collect();
    let waiting: u32 = lines.iter().filter(|line| line.severity != Severity::Error).map(|line| line.count).sum();
    let urgent = match hit.as_slice() {
        [] => None,
        [one] if one.starts_with("1 ") => Some(format!("{one} needs attention.")),
        [one] => Some(format!("{one} need attention.")),
        [first @ .., last] => Some(format!("{} and {last} need attention.", first.join(", "))),
    };
    let later = (waiting > 0).then(|| format!("{} can wait.", counted(waiting, "problem")));
    let said: Vec<String> = urgent.into_iter().chain(later).collect();
    if said.is_empty() { "All is well.".to_owned() } else { said.join(" ") }
}

/// Formats a number of objects: `1 system`, `2 systems`.
fn counted(count: u32, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
