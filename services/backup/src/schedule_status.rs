//! Reports the last result of the schedules for backups and replicas on this node.
//!
//! The hypervisor reports whether the filter of a schedule makes sense, and which version of it has been applied.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;
use acp_wire_model::{Kind, object::Facet, schedule::ScheduleStatus};

use crate::api::Api;

/// Status of each schedule, by its id.
pub(crate) type Statuses = BTreeMap<Uid, ScheduleStatus>;

/// Ids of the schedules that a task has reported.
#[derive(Debug, Default)]
pub(crate) struct ScheduleReports(BTreeSet<Uid>);

impl ScheduleReports {
    /// Reports these schedules, and withdraws the reports about all others.
    pub(crate) fn replace(&mut self, api: &Api, statuses: &Statuses) {
        for ended in self.0.iter().filter(|schedule| !statuses.contains_key(schedule)) {
            api.reporter.remove(Kind::Schedule, *ended);
        }
        for (schedule, status) in statuses {
            api.reporter.put(Kind::Schedule, *schedule, None, Facet::Status, status);
        }
        self.0 = statuses.keys().copied().collect();
    }
}
