//! Alarms, mutes, custom alarm rules, and the monitor that sends notifications.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    message::Filter,
    resource::{NoStats, Resource},
};

/// Severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Severity {
    /// No problem.
    Healthy,
    /// The problem is not urgent.
    Warning,
    /// Something does not work.
    Error,
}

/// Name of the object that selects the active monitor.
pub const PRIMARY: &str = "monitor";

/// The node that runs a service which is active only once in the cluster. The object has the name of the service:
/// [`PRIMARY`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PrimarySpec {
    /// The node. If it is silent for 8 s, another one replaces it.
    pub node: Name,
}

/// Status of the primary, as reported by a monitor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PrimaryStatus {
    /// Latest known version of the spec.
    #[serde(default)]
    pub observed: u64,
}

/// Heartbeat of a monitor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PrimaryStats {
    /// Health score of the cluster.
    pub score: u32,
}

impl Resource for PrimarySpec {
    const KIND: Kind = Kind::Primary;
    const OWNER: &'static str = "monitor";
    type Status = PrimaryStatus;
    type Stats = PrimaryStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[("NODE", "/spec/node"), ("SCORE", "/stats/score")];
}

/// A problem that people are notified about. Monitors create alarms.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AlarmSpec {
    /// Version of the primary at the time of writing. Outdated monitors can only change who was notified.
    pub by: u64,
    /// The rule, for example `away` or `reason`.
    pub rule: String,
    /// The kind of the object.
    pub object_kind: Kind,
    /// The object's name.
    pub object: String,
    /// The affected node; absent: none in particular.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Name>,
    /// Severity.
    pub severity: Severity,
    /// The problem, as a sentence.
    pub text: String,
    /// Command that fixes it, with the host if it must run there.
    #[serde(default)]
    pub remedy: String,
    /// Start time in milliseconds since 1970.
    pub since_ms: u64,
    /// End time; absent: it is not over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<u64>,
    /// Number of times it has started.
    pub count: u32,
    /// The user who has acknowledged it. There are no more notifications until it is over or gets worse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<String>,
    /// Pipelines that were notified about its start.
    #[serde(default)]
    pub notified: Vec<Name>,
    /// Pipelines that were notified about its end.
    #[serde(default)]
    pub notified_resolved: Vec<Name>,
}

/// Status of an alarm or a mute, as reported by a monitor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlarmStatus {
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
    /// Time since which the problem of an active alarm no longer exists. The alarm ends 5 minutes later, unless the
    /// problem returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved_ms: Option<u64>,
}

impl Resource for AlarmSpec {
    const KIND: Kind = Kind::Alarm;
    const OWNER: &'static str = "monitor";
    type Status = AlarmStatus;
    type Stats = NoStats;
    const READ_ONLY: &'static [&'static str] = &[
        "by",
        "rule",
        "object_kind",
        "object",
        "at",
        "severity",
        "text",
        "remedy",
        "since_ms",
        "ended_ms",
        "count",
        "notified",
        "notified_resolved",
    ];
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("SEVERITY", "/spec/severity"),
        ("KIND", "/spec/object_kind"),
        ("OBJECT", "/spec/object"),
        ("AT", "/spec/at"),
        ("SINCE", "/spec/since_ms"),
        ("RESOLVED", "/status/resolved_ms"),
        ("ENDED", "/spec/ended_ms"),
        ("TIMES", "/spec/count"),
        ("NOTIFIED", "/spec/notified"),
        ("SEEN TO", "/spec/acknowledged"),
        ("TEXT", "/spec/text"),
    ];
}

/// Suppresses notifications for some alarms, for example during maintenance. Alarms that still exist afterwards are
/// sent then.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MuteSpec {
    /// Filter for alarms, for example `at=n3 severity=warning`. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Filter>,
    /// End time in milliseconds since 1970. Default: until you delete it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Reason, for other people.
    #[serde(default)]
    pub note: String,
}

impl Resource for MuteSpec {
    const KIND: Kind = Kind::Mute;
    const OWNER: &'static str = "monitor";
    type Status = AlarmStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] =
        &[("FILTER", "/spec/filter"), ("UNTIL", "/spec/until_ms"), ("NOTE", "/spec/note")];
}

/// A custom rule that detects problems.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RuleSpec {
    /// Kind of the objects that it checks.
    pub object_kind: Kind,
    /// Condition for a problem, in the syntax of `--where`, for example `cpu>=90` or `state=paused tag=prod`.
    pub condition: String,
    /// How long the condition must be true, for example `5m`.
    #[serde(default = "minute")]
    pub for_s: u32,
    /// Severity of the problem.
    #[serde(default = "warning")]
    pub severity: Severity,
    /// Text of the notification. Default: the condition.
    #[serde(default)]
    pub text: String,
    /// Command that fixes the problem.
    #[serde(default)]
    pub remedy: String,
}

const fn minute() -> u32 {
    60
}

const fn warning() -> Severity {
    Severity::Warning
}

/// Status of a rule, as reported by a monitor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RuleStatus {
    /// Why the rule does not work, as a sentence; empty if it does.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
}

impl Resource for RuleSpec {
    const KIND: Kind = Kind::Rule;
    const OWNER: &'static str = "monitor";
    type Status = RuleStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("KIND", "/spec/object_kind"),
        ("CONDITION", "/spec/condition"),
        ("FOR", "/spec/for_s"),
        ("SEVERITY", "/spec/severity"),
        ("REASON", "/status/reason"),
    ];
}
