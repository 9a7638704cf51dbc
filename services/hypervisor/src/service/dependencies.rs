//! Dependencies of containers. When its node starts, a container waits for them without a time limit, and its status
//! says why.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::dependency::{self, Readiness};
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{
    Kind, Object,
    container::{DependencyCondition, DependencySpec},
};

use super::{Message, Owner};
use crate::service::entry::Entry;

/// Systems of other nodes that containers of this node wait for, by name; `None`: the system does not exist.
pub(crate) type RemoteSystems = BTreeMap<Name, Option<Object>>;

impl Owner {
    /// Returns why a container cannot start with its node yet.
    pub(super) fn unmet_dependency(&self, entry: &Entry) -> Option<String> {
        let mut all = entry.spec.container.depends_on.0.iter();
        all.find_map(|(name, wanted)| dependency::obstacle(name, wanted, &self.readiness(entry, name, wanted)))
    }

    /// Returns the same reason for the status of a system, while it waits to start with its node.
    pub(super) fn queue_reason(&self, uid: Uid) -> Option<String> {
        self.unmet_dependency(self.entries.get(&uid).filter(|entry| entry.system.is_queued())?)
    }

    fn readiness(&self, entry: &Entry, name: &Name, wanted: &DependencySpec) -> Readiness {
        if let Some(other) = self.find(name) {
            return dependency::readiness(wanted.condition, other.published.as_ref());
        }
        match self.remote_systems.get(name) {
            None => Readiness::Pending,
            Some(None) => Readiness::Failed("it does not exist".to_owned()),
            Some(Some(other)) => match other.status_as() {
                // The node of a completed job may be lost. A floating container has already been started after the job.
                None if entry.spec.floating && wanted.condition == DependencyCondition::Completed => Readiness::Met,
                status => dependency::readiness(wanted.condition, status.as_ref()),
            },
        }
    }

    /// Refuses to start a container before a job of this node that it needs has completed. Its program would see data
    /// that is half migrated.
    pub(super) fn check_jobs(&self, entry: &Entry) -> Result<(), Failure> {
        let is_job = |(name, wanted): &(&Name, &DependencySpec)| {
            wanted.condition == DependencyCondition::Completed && !entry.is_held() && self.find(name).is_some()
        };
        for (job, wanted) in entry.spec.container.depends_on.0.iter().filter(is_job) {
            if let Some(waits) = dependency::obstacle(job, wanted, &self.readiness(entry, job, wanted)) {
                return Err(Failure::precondition(format!(
                    "system {name} {waits}; start it after that job has succeeded, or remove the dependency: acpctl \
                     system set {name} --unset depends-on.{job}",
                    name = entry.name
                )));
            }
        }
        Ok(())
    }

    /// Reads the systems of other nodes that containers wait for. The replica of the database has their status.
    pub(super) fn read_remote_dependencies(&mut self) {
        let waiting = self.entries.values().filter(|entry| entry.system.is_queued());
        let names = waiting.flat_map(|entry| entry.spec.container.depends_on.0.keys());
        let names: BTreeSet<Name> = names.filter(|name| self.find(name).is_none()).cloned().collect();
        if names.is_empty() {
            return self.remote_systems.clear();
        }
        let (cluster, inbox) = (self.client.service("cluster"), self.inbox.clone());
        self.context.spawn("dependencies", async move {
            let mut found = RemoteSystems::new();
            for name in names {
                match cluster.call::<Get>(GetRequest::named(Kind::System, &name)).await {
                    Ok(reply) => drop(found.insert(name, Some(reply.object))),
                    Err(failure) if failure.code == Code::NotFound => drop(found.insert(name, None)),
                    Err(failure) => tracing::debug!(system = %name, %failure, "cannot read a dependency"),
                }
            }
            // The owner task may have ended.
            drop(inbox.send(Message::Dependencies(found)).await);
        });
    }
}
