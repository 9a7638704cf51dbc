//! A call to the site, and its reply.

use std::{collections::BTreeSet, sync::LazyLock};

use acp_base::{Failure, Name};
use acp_wire_api::{Method, backup, cluster, hub, hypervisor, jobs, storage, vmm};
use serde_json::Value;

/// Names of the methods that can change the site.
static CHANGES: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let interfaces = [
        backup::interface(),
        cluster::interface(),
        hub::interface(),
        hypervisor::interface(),
        jobs::interface(),
        storage::interface(),
        vmm::interface(),
    ];
    let methods = interfaces.iter().flat_map(|interface| &interface.methods);
    methods.filter(|method| method.is_change()).map(|method| method.name).collect()
});

/// The rights with which the orchestrator calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// The rights of the daemon.
    Own,
    /// The rights of a caller whose request it checks.
    Caller,
    /// The rights of a job.
    Job,
}

/// A call to a service of the site.
#[derive(Clone, Debug)]
pub struct Call {
    /// Full name of the method.
    pub method: String,
    /// Rights of the connection.
    pub rights: Rights,
    pub(super) node: Name,
    pub(super) service: String,
    pub(super) request_id: String,
    pub(super) is_plan: bool,
    pub(super) parameters: Value,
}

impl Call {
    /// Returns whether the call can change the site.
    pub fn is_change(&self) -> bool {
        !self.is_plan && self.parameters["only_check"] != true && CHANGES.contains(self.method.as_str())
    }

    pub(super) fn interface(&self) -> &str {
        self.method.rsplit_once('.').map_or("", |(interface, _method)| interface)
    }

    pub(super) fn request<M: Method>(&self) -> Result<M::Request, Failure> {
        M::read_request(&self.parameters.to_string()).map_err(|error| Failure::invalid(format!("{}: {error}", M::NAME)))
    }
}

/// The only reply to a call.
#[derive(Debug)]
pub struct Reply {
    pub(super) parameters: Value,
    pub(super) output: Option<(Channel, Vec<u8>)>,
}

/// The stream for the bytes that follow a reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Channel {
    /// The upgraded connection.
    Connection,
    /// The file descriptor of the call with this index.
    Descriptor(usize),
}

impl From<Value> for Reply {
    fn from(parameters: Value) -> Self {
        Self { parameters, output: None }
    }
}
