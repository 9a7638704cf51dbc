//! Shuts down the systems that a drain leaves behind, and brings back systems at the end of a maintenance.
//!
//! **Invariants**: a system is recorded in the log before it is shut down or migrated. A node starts or migrates a system
//! for another node only if the log says so.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::Spec;
use acp_core_maintenance::finish;
use acp_io_daemon::wall_now;
use acp_io_rpc::until;
use acp_wire_api::{
    cluster::{RestoreSystem, RestoreSystemRequest},
    hypervisor::{CheckMove, MoveSystem, MoveSystemRequest, ShutdownSystem, ShutdownSystemRequest, StartSystem},
};
use acp_wire_model::{
    Kind,
    maintenance::{Maintenance, MaintenanceStep},
};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{Maintainer, NodeRecord, RETRY_PAUSE};

/// Time limit for a node to accept a system that returns. Its pools and networks may still be starting.
const READY_LIMIT: Duration = Duration::from_secs(60);

/// Time limit for a system to return, including the copy of its disks. The migration continues afterwards.
const RETURN_LIMIT: Duration = Duration::from_secs(6 * 3600);

/// A system as the log declares it.
#[derive(Clone, Debug)]
pub(super) struct DeclaredSystem {
    pub(super) uid: Uid,
    name: Name,
    node: Name,
    start_order: u32,
}

impl Maintainer {
    /// Shuts down these systems in reverse start order. Records the reason for each one that keeps running.
    pub(super) async fn shut_down(&self, maintenance: &Maintenance, names: &[Name]) -> Result<(), Failure> {
        let mut groups: BTreeMap<u32, Vec<DeclaredSystem>> = BTreeMap::new();
        for name in names {
            if let Some(system) = self.declared(name.to_string()).await? {
                groups.entry(system.start_order).or_default().push(system);
            }
        }
        for group in groups.into_values().rev() {
            self.update(maintenance, |now| {
                now.stopped.retain(|uid| !group.iter().any(|system| system.uid == *uid));
                now.stopped.extend(group.iter().map(|system| system.uid));
            })
            .await?;
            join_all(group.iter().map(|system| self.shut_down_one(&system.name))).await;
        }
        self.update(maintenance, |now| now.stop = false).await
    }

    async fn shut_down_one(&self, name: &Name) {
        let request = ShutdownSystemRequest { name: name.clone(), within_ms: None, force: false };
        let result = async { self.ended(self.hypervisor().call::<ShutdownSystem>(request).await?).await }.await;
        if let Err(failure) = &result {
            tracing::warn!(system = %name, %failure, "cannot shut down a system for the drain");
        }
        self.progress.send_modify(|progress| {
            for stay in progress.unmovable.iter_mut().filter(|stay| stay.system == *name) {
                stay.is_on = result.is_err();
                if let Err(failure) = &result {
                    stay.reason = format!("{}; {}", stay.reason, failure.message);
                }
            }
        });
    }

    /// Brings back the systems of a maintenance in their start order, then ends it.
    pub(super) async fn restore(&self, own: &NodeRecord, maintenance: &Maintenance) -> Result<(), Failure> {
        let stopped = maintenance.stopped.iter().filter(|_| !maintenance.stays_drained);
        let (mut systems, mut problem) = (Vec::new(), Vec::new());
        for uid in stopped.chain(maintenance.moved.iter().map(|moved| &moved.system)) {
            systems.extend(self.declared(uid.to_string()).await?);
        }
        systems.sort_by_key(|system| system.start_order);
        for DeclaredSystem { uid, name, node, .. } in systems {
            let request = RestoreSystemRequest { node: own.uid, version: own.version, system: uid };
            let there = self.client.on(Some(&node)).service("cluster").deadline(RETURN_LIMIT);
            let ask = || async {
                if node == own.name {
                    return Ok(self.restore_system(request.clone()).await);
                }
                match there.call::<RestoreSystem>(request.clone()).await {
                    Err(failure) if failure.code == Code::Unavailable => Err(failure),
                    answer => Ok(answer.map(drop)),
                }
            };
            let answer = until(Instant::now() + READY_LIMIT, RETRY_PAUSE, "the node of a system", ask).await;
            if let Err(failure) = answer.and_then(|result| result) {
                let what =
                    if maintenance.stopped.contains(&uid) { "has not started again" } else { "has not returned" };
                problem.push(format!("system {name} on {node} {what}: {}", failure.message));
            }
        }
        // Tags may have changed meanwhile. The systems must not be started a second time because of that.
        let now = self.own().await?;
        if now.spec.maintenance.as_ref() == Some(maintenance) {
            self.specs.write(&now, &finish(&now.spec, &problem, wall_now()), self.actor()).await?;
        }
        Ok(())
    }

    /// Starts a system of this node or migrates it back, as far as the ending maintenance of a node lists it.
    pub(crate) async fn restore_system(&self, request: RestoreSystemRequest) -> Result<(), Failure> {
        self.database.reach(request.version).await?;
        let node = self.specs.get(request.node).await?;
        let ending = node.spec.maintenance.filter(|maintenance| maintenance.step == MaintenanceStep::Restore);
        let system = self.declared(request.system.to_string()).await?;
        let Some((ending, DeclaredSystem { uid, name, node: home, .. })) = ending.zip(system) else { return Ok(()) };
        let limit = Instant::now() + READY_LIMIT;
        if ending.stopped.contains(&uid) {
            let start = || async { self.hypervisor().call::<StartSystem>(name.clone().into()).await };
            self.ended(until(limit, RETRY_PAUSE, "the start of a system", start).await?).await?;
        }
        if !ending.moved.iter().any(|moved| moved.system == uid && moved.to == home) {
            return Ok(());
        }
        let reason = Some(format!("the {} of node {} is over", ending.action.word(), node.name));
        let request = MoveSystemRequest { name, to: node.name, reason, pause_max_ms: None };
        let depart = || async {
            let obstacles = self.hypervisor().call::<CheckMove>(request.clone()).await?.obstacles;
            if !obstacles.is_empty() {
                return Err(Failure::precondition(obstacles.join("; ")));
            }
            self.hypervisor().call::<MoveSystem>(request.clone()).await
        };
        self.ended(until(limit, RETRY_PAUSE, "the return of a system", depart).await?).await
    }

    /// Returns the system with this name or ID.
    pub(super) async fn declared(&self, key: String) -> Result<Option<DeclaredSystem>, Failure> {
        let system = self.database.look(move |state| {
            let record = state.find(Kind::System, &key).or_else(|| state.get(key.parse().ok()?))?;
            let Spec::System(spec) = &record.spec else { return None };
            let (name, node) = (record.name.clone(), spec.node.clone());
            Some(DeclaredSystem { uid: record.uid, name, node, start_order: spec.start_order() })
        });
        system.await
    }
}
