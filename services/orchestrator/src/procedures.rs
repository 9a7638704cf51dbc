//! The procedures, one module each. A module checks a request without changing anything, and implements the steps that
//! only it has.

pub(crate) mod backup_test;
pub(crate) mod balance;
pub(crate) mod batch;
pub(crate) mod build;
mod copies;
pub(crate) mod copy;
pub(crate) mod import;
pub(crate) mod launch;
pub(crate) mod prune;
pub(crate) mod rebuild;
pub(crate) mod recover;
pub(crate) mod recover_mirrors;
pub(crate) mod recover_pool;
pub(crate) mod recover_site;
pub(crate) mod schedule_run;
pub(crate) mod selftest;
pub(crate) mod stack;
pub(crate) mod undo_restart;
pub(crate) mod update;
pub(crate) mod vlan;

use acp_base::Uid;
use acp_wire_api::plan::Plan;
use acp_wire_model::Kind;

use crate::steps::Step;

/// A request that has passed its checks. All IDs are fixed, so that a rename cannot redirect its job.
#[derive(Debug)]
pub(crate) struct Procedure {
    /// Verb of the job.
    pub(crate) verb: &'static str,
    /// Kind and name of the object that the job shows.
    pub(crate) object: (Kind, String),
    /// Objects on which no other procedure may work meanwhile.
    pub(crate) objects: Vec<Uid>,
    /// The steps; none if there is nothing to do.
    pub(crate) steps: Vec<Step>,
    /// Beginning of the error message after a rollback.
    pub(crate) undone: Option<String>,
    pub(crate) plan: Plan,
}
