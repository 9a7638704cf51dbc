//! The table of all metrics, and their text format. Alerts and dashboards of operators depend on these names.

use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
};

use acp_wire_model::project::{DEFAULT, suffix};

/// A family of metrics. It is a counter if its name ends in `_total`, and otherwise a gauge.
#[derive(Debug)]
pub struct Metric {
    pub name: &'static str,
    pub help: &'static str,
}

macro_rules! table {
    ($($constant:ident $name:literal $help:literal;)*) => {
        $(pub(super) const $constant: Metric = Metric { name: $name, help: $help };)*

        /// All metrics.
        pub const METRICS: &[Metric] = &[$($constant),*];
    };
}

table! {
    // Each node exports these for itself and its guests.
    QUORUM "acp_quorum" "1 if the node is in contact with a quorum of the voters.";
    BUILD_INFO "acp_build_info" "Always 1. The label has the version of ACP.";
    DAEMON_RESTARTS "acp_daemon_restarts_total" "Unplanned restarts of a daemon.";
    NODE_CPU "acp_node_cpu_seconds_total" "Time that all processors of the node together have been busy.";
    NODE_MEMORY_USED "acp_node_memory_used_bytes" "Memory of the node that is not available for new programs.";
    NODE_MEMORY_SIZE "acp_node_memory_size_bytes" "Memory of the node.";
    SYSTEM_CPU "acp_system_cpu_seconds_total" "Processor time that a running system has used.";
    SYSTEM_MEMORY_USED "acp_system_memory_used_bytes" "Memory of the node that the system uses, without the file cache.";
    SYSTEM_MEMORY_SIZE "acp_system_memory_size_bytes" "Memory that the system has.";
    SYSTEM_DISK_READ "acp_system_disk_read_bytes_total" "Data that the system has read from storage.";
    SYSTEM_DISK_WRITTEN "acp_system_disk_written_bytes_total" "Data that the system has written to storage.";
    SYSTEM_RECEIVE "acp_system_network_receive_bytes_total" "Data that the guest has received on an interface.";
    SYSTEM_TRANSMIT "acp_system_network_transmit_bytes_total" "Data that the guest has sent on an interface.";

    // Each voter with a quorum exports these for the whole cluster.
    NODE_UP "acp_node_up" "1 if the node is online.";
    NODE_MAINTENANCE "acp_node_maintenance" "1 if the node is drained, parked, or in a planned reboot, shutdown or upgrade.";
    SYSTEM_RUNNING "acp_system_running" "1 if the node of the system reports that it runs.";
    SYSTEM_SHOULD_RUN "acp_system_should_run" "1 if the system was started, and not stopped or paused on purpose.";
    SYSTEM_HEALTHY "acp_system_healthy" "1 if the health check of a running container passes.";
    POOL_USED "acp_pool_used_bytes" "Used space of a pool on a node.";
    POOL_SIZE "acp_pool_size_bytes" "Size of a pool on a node.";
    MIRROR_PROTECTED "acp_mirror_protected" "1 if the second copy of a system could take over.";
    MIRROR_OUT_OF_SYNC "acp_mirror_out_of_sync_bytes" "Data in which the two copies of a system differ.";
    BACKUP_SUCCESS "acp_backup_last_success_timestamp_seconds" "Time of the newest scheduled backup; 0: never.";
    BACKUP_INTERVAL "acp_backup_interval_seconds" "Interval of the schedule, while a new backup is expected.";
    REPLICA_SUCCESS "acp_replica_last_success_timestamp_seconds" "Time of the replica on a node; 0: never.";
    REPLICA_INTERVAL "acp_replica_interval_seconds" "Interval of the schedule, while a new replica is expected.";
    CERTIFICATE_EXPIRY "acp_certificate_expiry_timestamp_seconds" "Time at which a certificate expires.";
    KEY_EXPIRY "acp_key_expiry_timestamp_seconds" "Time at which an API key expires.";
    QUOTA_USED "acp_project_quota_used" "What a project uses of a quota: systems, cpus, or bytes of memory or disk.";
    QUOTA_LIMIT "acp_project_quota_limit" "That quota.";
    ALARMS "acp_alarms" "Number of active alarms that are neither acknowledged nor muted.";
    SCORE "acp_score" "Health score of the cluster, from 0 to 100.";
}

/// Converts milliseconds to the unit of Prometheus.
pub(super) fn seconds(ms: u64) -> f64 {
    std::time::Duration::from_millis(ms).as_secs_f64()
}

/// The rows of one scrape.
#[derive(Debug)]
pub struct Lines {
    cluster: String,
    /// Names of the projects.
    pub(super) projects: Vec<String>,
    /// Rows by the name of their metric, because the format requires them in one group.
    rows: BTreeMap<&'static str, String>,
}

impl Lines {
    pub fn new(cluster: &str) -> Self {
        Self { cluster: cluster.to_owned(), projects: Vec::new(), rows: BTreeMap::new() }
    }

    /// Returns the value of the label `project` for an object with this name.
    pub(super) fn project_of<'a>(&self, name: &'a str) -> &'a str {
        suffix(name).filter(|suffix| self.projects.iter().any(|project| project == suffix)).unwrap_or(DEFAULT)
    }

    /// Adds a row. The values of labels are names, for which Rust's quoting equals that of Prometheus.
    pub(super) fn put(&mut self, metric: &Metric, labels: &[(&str, &str)], value: impl Display) {
        let rows = self.rows.entry(metric.name).or_default();
        write!(rows, "{}{{cluster={:?}", metric.name, self.cluster)
            .and_then(|()| labels.iter().try_for_each(|(label, text)| write!(rows, ",{label}={text:?}")))
            .and_then(|()| writeln!(rows, "}} {value}"))
            .expect("writing to a string cannot fail");
    }

    /// Adds a row if its value is known.
    pub(super) fn put_known(&mut self, metric: &Metric, labels: &[(&str, &str)], value: Option<impl Display>) {
        if let Some(value) = value {
            self.put(metric, labels, value);
        }
    }

    pub fn text(&self) -> String {
        let family = |Metric { name, help }: &Metric| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            Some(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{}", self.rows.get(name)?))
        };
        METRICS.iter().filter_map(family).collect()
    }
}
