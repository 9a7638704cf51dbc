//! The methods of the cluster service that choose another node for a system, or assign it to one.

use std::collections::BTreeMap;

use acp_base::{Failure, Name};
use acp_wire_api::{
    Method as _,
    cluster::{ConfirmNodeOff, FindCopies, FindMigrations, PromoteReplica, TakeOverSystem},
};
use acp_wire_model::{Kind, repository::BackupKind};
use serde_json::{Value, json};

use super::{Call, Data, Site, cluster::spec_of};

impl Site {
    pub(super) fn answer_recovery(&mut self, call: &Call) -> Result<Value, Failure> {
        match call.method.as_str() {
            FindMigrations::NAME => Ok(json!({ "nodes": [], "moves": self.migrations(), "remaining": [] })),
            FindCopies::NAME => {
                let systems = call.request::<FindCopies>()?.systems;
                let rows = systems.iter().map(|system| self.best_copy(system));
                Ok(json!({ "systems": rows.collect::<Result<Vec<_>, _>>()? }))
            }
            ConfirmNodeOff::NAME => Ok(json!({})),
            TakeOverSystem::NAME => {
                let request = call.request::<TakeOverSystem>()?;
                let id = request.backup.filter(|id| self.fetched.contains(id));
                let disks = self.backups.iter().find(|one| Some(&one.id) == id.as_ref()).map(|one| one.parts.clone());
                self.take_over(&request.name, &request.target, disks)
            }
            PromoteReplica::NAME => {
                let request = call.request::<PromoteReplica>()?;
                let disks = self.replicas.get(&self.find(Kind::System, &request.system)?.uid).cloned();
                self.take_over(&request.system, &request.target, disks)
            }
            _ => Err(self.unknown(call)),
        }
    }

    fn migrations(&self) -> Vec<Value> {
        let is_here =
            |name: &&Name| self.find(Kind::System, name).is_ok_and(|system| spec_of(&system).node == Self::here());
        let migration = |system: &Name| json!({ "system": system, "from": "n1", "to": "n2", "reason": "", "memory_bytes": 1, "disk_bytes": 1 });
        self.unbalanced.iter().filter(is_here).map(migration).collect()
    }

    fn best_copy(&self, name: &Name) -> Result<Value, Failure> {
        let system = self.find(Kind::System, name)?;
        let source = if self.replicas.contains_key(&system.uid) {
            json!({ "restore_point": system.uid, "taken_ms": 1 })
        } else if self.series(BackupKind::System, name).next().is_some() {
            json!({ "repository": "nas", "taken_ms": 1 })
        } else {
            return Ok(json!({ "name": name, "start": false, "problem": "it has no copy" }));
        };
        Ok(json!({ "name": name, "source": source, "target": Self::here(), "start": true, "problem": "" }))
    }

    fn take_over(
        &mut self,
        system: &Name,
        target: &Name,
        disks: Option<BTreeMap<Name, Data>>,
    ) -> Result<Value, Failure> {
        let system = self.find(Kind::System, system)?;
        let disks = disks.ok_or_else(|| Failure::precondition(format!("{target} has no copy of {}", system.name)))?;
        if !self.offline.contains(&spec_of(&system).node) {
            return Err(Failure::precondition(format!("the node of {} is online", system.name)));
        }
        self.stop_guest(system.uid);
        self.put_disks(&system, target, &disks);
        self.assign(&system, target, false).map(|()| json!({}))
    }
}
