//! A whole site as one value, for tests of procedures: the real cluster database, and models of the other services.
//!
//! A [`Site`] answers calls without I/O, and a clone of it is independent. So a test can return to any earlier moment.
//! [`SiteServer`] puts it behind sockets, and [`Site::facts`] describes it for comparisons.
//!
//! Nodes apply a spec at once. A job of a service ends when somebody watches it, so a caller that has not waited finds it
//! running. Rights are not simulated, except for the list of methods that a job may call.

mod backup;
mod call;
mod cluster;
mod facts;
mod hypervisor;
mod jobs;
mod membership;
mod recovery;
mod server;
mod setup;
mod status;
mod storage;
mod units;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::State;
use acp_io_daemon::wall_now;
use acp_wire_api::{cluster::BatchPlan, delegation::DELEGABLE_METHODS, plan::Plan};
use acp_wire_model::entry::{Action, Entry};
use serde_json::json;

pub use self::{
    call::{Call, Reply, Rights},
    facts::Facts,
    server::SiteServer,
};

/// The records in a volume or a directory.
type Data = BTreeSet<String>;

/// The nodes `n1` and `n2` with all their services, except the orchestrator.
#[derive(Clone, Debug, Default)]
pub struct Site {
    state: State,
    log: Vec<Arc<Entry>>,
    clock_ms: u64,
    offline: BTreeSet<Name>,
    /// Until an upgrade is finished: the nodes that still run format 2.
    old_nodes: Option<BTreeSet<Name>>,
    delegations: BTreeSet<Uid>,
    jobs: Vec<jobs::ServiceJob>,
    guests: BTreeMap<Uid, hypervisor::Guest>,
    /// Snapshots by their system and name.
    snapshots: BTreeMap<(Uid, Name), hypervisor::Snapshot>,
    volumes: BTreeMap<storage::VolumeId, storage::Volume>,
    /// Files of shares by their node and path.
    directories: BTreeMap<(Name, String), Data>,
    /// Each with its node.
    failed_pools: BTreeSet<(Name, Name)>,
    /// Images whose files are lost, each after its node.
    lost_images: BTreeSet<(Name, Name)>,
    backups: Vec<backup::Backup>,
    /// IDs of the backups that were fetched for a takeover.
    fetched: BTreeSet<String>,
    /// Disks of the replicas on `n1`, by their system.
    replicas: BTreeMap<Uid, BTreeMap<Name, Data>>,
    /// Versions of the images in the registry, by their URL.
    registry: BTreeMap<String, u8>,
    /// Systems that balancing moves to `n2`.
    unbalanced: Vec<Name>,
    /// The plan and the entries of an undo or an approval that is not applied yet.
    batch: Option<(BatchPlan, Vec<Action>)>,
    /// Output of the units, by their name.
    unit_outputs: BTreeMap<String, String>,
    /// Calls that the site does not know, or that a job may not make. The caller may ignore their errors.
    rejected: BTreeSet<String>,
}

impl Site {
    /// Answers a call. A plan is a call to a clone.
    ///
    /// # Errors
    /// The error that the real service would return.
    pub fn answer(&mut self, call: &Call) -> Result<Reply, Failure> {
        if call.rights != Rights::Own && !DELEGABLE_METHODS.contains(&call.method.as_str()) {
            return Err(self.reject(call, Code::PermissionDenied, "is not in DELEGABLE_METHODS"));
        }
        if self.offline.contains(&call.node) {
            return Err(Failure::unavailable(format!("node {} cannot be reached", call.node)));
        }
        if !call.is_plan {
            return self.perform(call);
        }
        self.note_planned_start(call)?;
        let plan = match self.plan_restore(call)? {
            Some(plan) => plan,
            None => self.clone().perform(call).map(|_reply| Plan::default())?,
        };
        Ok(json!(plan).into())
    }

    fn perform(&mut self, call: &Call) -> Result<Reply, Failure> {
        match call.interface() {
            "acp.agent" | "acp.daemon" | "acp.hub" => self.answer_membership(call).map(Reply::from),
            "acp.backup" => self.answer_backup(call).map(Reply::from),
            "acp.cluster" => self.answer_cluster(call).map(Reply::from),
            "acp.framework" | "acp.vmm" => self.answer_unit(call),
            "acp.hypervisor" => self.answer_hypervisor(call).map(Reply::from),
            "acp.jobs" => self.answer_jobs(call).map(Reply::from),
            "acp.storage" => self.answer_storage(call),
            _ => Err(self.unknown(call)),
        }
    }

    fn unknown(&mut self, call: &Call) -> Failure {
        self.reject(call, Code::Unimplemented, "is missing in the fake site")
    }

    fn reject(&mut self, call: &Call, code: Code, reason: &str) -> Failure {
        let text = format!("{} {reason}", call.method);
        self.rejected.insert(text.clone());
        Failure::new(code, text)
    }

    /// Returns the time of an event. No two events have the same.
    fn next_ms(&mut self) -> u64 {
        self.clock_ms = wall_now().0.max(self.clock_ms + 1);
        self.clock_ms
    }
}
