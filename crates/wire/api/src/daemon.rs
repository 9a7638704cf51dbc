//! `acp.daemon`: identity, health and metrics of every daemon.

use acp_wire_model::resource::BoundedU32;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Empty, principal::Principal};

interface! {
    /// Identity, health and metrics. Every daemon has this interface.
    "acp.daemon";
    /// Returns the version and health of the daemon.
    Once GetHealth(Empty) -> Health, Read, ["node"], node;
    /// Returns the daemon's metrics in Prometheus' text format.
    Once GetMetrics(Empty) -> Metrics, Read, [], node;
    /// Changes the log level for some time, or until the next start: off, error, warn, info, debug or trace, or a filter such as
    /// `info,acp_cluster=debug`.
    Once SetLogLevel(SetLogLevelRequest) -> SetLogLevelReply, Admin, ["framework"], node;
    /// Sets the caller for all further calls on this connection. Possible only once.
    Once ActFor(ActForRequest) -> Empty, Internal, ["agent"];
}

/// Version and health of a daemon.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Health {
    /// Name of the service, for example `cluster`.
    pub service: String,
    /// Version of the program.
    pub version: String,
    /// Name of the node.
    pub node: String,
    /// Process id.
    pub pid: u32,
    /// Time since its start in milliseconds.
    pub uptime_ms: u64,
    /// Whether it works; if not, `reason` says why.
    pub ready: bool,
    /// Why it is not ready, or what it lacks; empty if there is no problem.
    pub reason: String,
    /// Number of open connections.
    pub connections: u64,
    /// Number of calls in progress.
    pub calls: u64,
    /// Highest feature level of the log that this version supports.
    pub feature_level: u32,
    /// Last run of each reconciler.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconcilers: Vec<ReconcilerRun>,
}

/// Last run of a reconciler: a task that repeatedly compares the desired with the actual state and fixes the difference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReconcilerRun {
    /// Name of the service.
    pub service: String,
    /// Name of the reconciler.
    pub name: String,
    /// Start of the last run, in milliseconds since the Unix epoch; absent before the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_run_ms: Option<u64>,
    /// Duration of the last run in milliseconds; absent while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// Why the desired state was not reached; empty if it was.
    pub reason: String,
    /// Time since which the desired state is not reached, in milliseconds since the Unix epoch; absent if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_since_ms: Option<u64>,
}

/// Metrics as text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Metrics {
    /// Prometheus' text format, version 0.0.4.
    pub text: String,
}

/// See [`SetLogLevel`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetLogLevelRequest {
    /// Log level or filter.
    pub level: String,
    /// Time in seconds after which the daemon returns to its configured level; absent: at its next start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_s: Option<BoundedU32<1, 604_800>>,
}

/// See [`SetLogLevel`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SetLogLevelReply {
    /// Previous filter.
    pub previous: String,
}

/// See [`ActFor`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ActForRequest {
    /// The caller.
    pub principal: Principal,
}
