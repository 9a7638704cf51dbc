//! Handlers for the recovery of a lost node. Which copy is best is decided in `acp_core_placement`.

use acp_wire_model::{notes::NOTES, repository::LOST_SITE};
use std::{collections::BTreeMap, sync::Arc};

use acp_base::{Failure, Name, Uid};
use acp_core_placement::{SystemCopy, recover};
use acp_io_daemon::{Call, boot_now};
use acp_wire_api::{
    Empty,
    backup::{BackupsRequest, ListBackups},
    cluster::{ConfirmNodeOff, FindCopies, FindCopiesRequest, RecoveryPlan, RecoverySource},
};
use acp_wire_model::{
    Kind, Object, entry::NodeVerdict, object::Facet, replica::ReplicaStatus, repository::BackupStatus,
};

use super::{App, lost_quorum};

pub(super) async fn find_copies(app: Arc<App>, call: Call<FindCopies>) -> Result<RecoveryPlan, Failure> {
    app.plan_recovery(&call.request, true).await
}

pub(super) async fn confirm_off(app: Arc<App>, call: Call<ConfirmNodeOff>) -> Result<Empty, Failure> {
    let node = &call.request.node;
    match lost_quorum::catch_up(&app).await? {
        Some(no_quorum) => {
            lost_quorum::take_over(&app, (node, &app.here()), std::slice::from_ref(node), no_quorum).await?
        }
        None => lost_quorum::check_silent(&app, node).await?,
    }
    lost_quorum::record_down(&app, &call, node).await.map(|()| Empty {})
}

impl App {
    /// Plans a recovery from the replicas and backups that the nodes report. With `may_ask`, the repositories are asked for
    /// the backups of the other systems: the lost node may have been the only one that reported them.
    pub(super) async fn plan_recovery(
        &self,
        request: &FindCopiesRequest,
        may_ask: bool,
    ) -> Result<RecoveryPlan, Failure> {
        let view = self.placer.view().await?.for_failover();
        if let Some(unknown) = request.on.iter().chain(&request.nodes).find(|node| view.node(node).is_none()) {
            return Err(Failure::not_found(format!("there is no node {unknown}; see: acpctl node list")));
        }
        let names = request.systems.clone();
        let ids = self.database.look(move |state| {
            let with_id = |name: Name| Some((state.find(Kind::System, name.as_str())?.uid, name));
            names.into_iter().filter_map(with_id).collect::<BTreeMap<Uid, Name>>()
        });
        let (ids, (objects, _index)) =
            (ids.await?, self.database.list(vec![Kind::Repository, Kind::Backup, Kind::Replica, Kind::Node]).await?);
        let objects: Vec<Object> = objects.iter().map(|object| object.to_object(boot_now())).collect();
        let mut copies: BTreeMap<Name, Vec<SystemCopy>> = ids.values().map(|name| (name.clone(), Vec::new())).collect();
        for (system, copy) in copies_in(&objects) {
            ids.get(&system).and_then(|name| copies.get_mut(name)).into_iter().for_each(|all| all.push(copy.clone()));
        }
        let is_reader = |node: &Name| {
            !request.nodes.contains(node) && view.node(node).is_some_and(|node| node.standing == NodeVerdict::Online)
        };
        for repository in objects.iter().filter(|object| may_ask && object.kind == Kind::Repository) {
            if view.node(&self.here()).is_some_and(|here| here.is_witness) {
                return Err(Failure::precondition("a witness cannot read backups; give this command on a server"));
            }
            let nodes: Vec<Name> = readers(repository).into_iter().filter(is_reader).collect();
            let Ok(repository) = repository.name.parse::<Name>() else { continue };
            for (system, all) in &mut copies {
                if all.iter().all(|copy| copy.source.repository.as_ref() != Some(&repository)) {
                    all.extend(self.ask_repository(&repository, system, &nodes).await);
                }
            }
        }
        let successor = |lost: &Name| {
            let node = objects.iter().find(|object| object.kind == Kind::Node && object.name == lost.as_str())?;
            node.spec[NOTES]["tags"][LOST_SITE].as_str()?.parse().ok().filter(is_reader)
        };
        let lost = request.nodes.iter().map(|node| (node.clone(), successor(node))).collect();
        Ok(RecoveryPlan { systems: recover(view, &lost, &copies, request.on.as_ref()) })
    }

    /// Returns the newest backup of a system, if this node is one of those that can read it.
    async fn ask_repository(&self, repository: &Name, system: &Name, nodes: &[Name]) -> Option<SystemCopy> {
        // A node may not read the backups of another one.
        let there = nodes.contains(&self.here()).then(|| self.maintainer.client.on(None))?;
        let request = BackupsRequest { repository: repository.clone(), system: system.clone(), from: None, kind: None };
        let newest = there.service("backup").call::<ListBackups>(request).await.ok()?.backups.pop()?;
        let source = RecoverySource {
            repository: Some(repository.clone()),
            restore_point: None,
            taken_ms: newest.state.taken_ms,
        };
        Some(SystemCopy { source, nodes: nodes.to_vec(), was_running: newest.state.was_running })
    }
}

/// Lists the newest complete state of each replica and of each series of backups, with the id of its system.
fn copies_in(objects: &[Object]) -> Vec<(Uid, SystemCopy)> {
    let of_kind = |kind: Kind| objects.iter().filter(move |object| object.kind == kind);
    let replicas = of_kind(Kind::Replica).filter_map(|replica| {
        let status: ReplicaStatus = replica.status_as()?;
        let source =
            RecoverySource { repository: None, restore_point: Some(status.restore_point?), taken_ms: status.taken_ms? };
        Some((status.system_uid, SystemCopy { source, nodes: vec![status.node], was_running: false }))
    });
    let backups = of_kind(Kind::Backup).filter_map(|series| {
        // The lost node may have reported them too.
        let reports =
            series.slots.iter().filter_map(|slot| serde_json::from_value::<BackupStatus>(slot.data.clone()).ok());
        let status = reports.filter(|status| status.from.is_none()).max_by_key(|status| status.sequence)?;
        let nodes = readers(of_kind(Kind::Repository).find(|one| one.name == status.repository.as_str())?);
        let source =
            RecoverySource { repository: Some(status.repository), restore_point: None, taken_ms: status.taken_ms? };
        Some((status.system_uid, SystemCopy { source, nodes, was_running: status.was_running }))
    });
    replicas.chain(backups).collect()
}

/// Lists the nodes that can use a repository.
fn readers(repository: &Object) -> Vec<Name> {
    let ready = repository.slots.iter().filter(|slot| slot.facet == Facet::Status && slot.data["state"] == "ready");
    ready.filter_map(|slot| slot.node()?.parse().ok()).collect()
}
