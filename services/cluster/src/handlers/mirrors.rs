//! Handlers for mirrors, and the checks of a new one that need facts from its nodes.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, Name};
use acp_core_cdb::{Key, Record, Spec, State};
use acp_core_placement::{RejectReason, System, failover_obstacle};
use acp_core_storage::mirror::status::MirroredSystem;
use acp_io_daemon::{Call, boot_now};
use acp_wire_api::{
    Empty,
    cluster::{ListMirrors, ListMirrorsReply, PromoteMirror, PromoteMirrorRequest, SetMirror, SetMirrorRequest},
    storage::{CheckMirror, CheckMirrorRequest},
};
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
    mirror::{CopyStatus, MirrorHealth, MirrorSummary},
    system::SystemSpec,
};

use super::{
    App,
    lost_quorum::{catch_up, check_silent, record_down, take_over},
};

/// Time limit for a node to say whether it could store a copy.
const CHECK_LIMIT: Duration = Duration::from_secs(12);

pub(super) async fn set(app: Arc<App>, call: Call<SetMirror>) -> Result<Empty, Failure> {
    let SetMirrorRequest { system, version, phase } = call.request;
    let node = app.database.get(Kind::Node, Key::Name(app.here().to_string())).await?.view.uid;
    app.order_for(&call, &Action::SetMirror { system, node, version, phase }).await.map(|_index| Empty {})
}

pub(super) async fn list(app: Arc<App>, call: Call<ListMirrors>) -> Result<ListMirrorsReply, Failure> {
    let mut mirrors = Vec::new();
    for system in app.database.look(mirrored).await? {
        let own = app.copy_on(&system.mirror.pool, Some(&system.spec.node)).await?;
        let partner = app.copy_on(&system.mirror.pool, system.spec.partner.as_ref()).await?;
        mirrors.push(system.summarize(own.as_ref(), partner.as_ref()));
    }
    if !mirrors.is_empty() {
        let view = app.placer.view().await?.for_failover();
        // Without a quorum, nobody records that a node is down, so its last report would count for ever.
        let no_quorum = app.following.status().degraded;
        for mirror in mirrors.iter_mut().filter(|mirror| mirror.state == MirrorHealth::Protected) {
            let Some((system, partner)) = view.system(&mirror.system).zip(mirror.partner.as_ref()) else { continue };
            if !no_quorum.is_empty() {
                mirror.state = MirrorHealth::Degraded;
                mirror.detail = format!("it cannot fail over: {no_quorum}");
            } else if let Some(reason) = failover_obstacle(&view, system, partner) {
                mirror.state = MirrorHealth::Degraded;
                mirror.detail = format!("both copies are current, but it cannot fail over: {partner} {reason}");
            }
        }
    }
    let visible = |tenant: crate::tenancy::Tenant<'_>, mirror: MirrorSummary| {
        tenant.sees(Kind::System, mirror.system.as_str(), u64::MAX).then_some(mirror)
    };
    let mirrors = super::secrets::Viewer::new(&call.caller).map(&app.database, mirrors, visible, Some).await?;
    Ok(ListMirrorsReply { mirrors: mirrors.into_iter().flatten().collect() })
}

fn mirrored(state: &State) -> Vec<MirroredSystem> {
    state.objects(Kind::System).filter_map(|system| system.mirrored()).collect()
}

pub(super) async fn promote(app: Arc<App>, call: Call<PromoteMirror>) -> Result<Empty, Failure> {
    let request = &call.request;
    let no_quorum = catch_up(&app).await?;
    // A promotion that would be refused must not replace the voters.
    if let (Some(other), _action) = prepare(&app, request).await? {
        match no_quorum {
            Some(no_quorum) => take_over(&app, (&other, &request.target), &request.powered_off, no_quorum).await?,
            None => check_silent(&app, &other).await?,
        }
        record_down(&app, &call, &other).await?;
    }
    app.order_for(&call, &prepare(&app, request).await?.1).await.map(|_index| Empty {})
}

/// Checks a promotion against this node's state. Returns the other node of the mirror, and the entry.
async fn prepare(app: &App, request: &PromoteMirrorRequest) -> Result<(Option<Name>, Action), Failure> {
    let PromoteMirrorRequest { target, system: name, powered_off } = request;
    let found = app.database.get(Kind::System, Key::Name(name.to_string())).await?.view;
    let no_copy = || Failure::precondition(format!("{target} has no copy of {name}; see: acpctl mirror list"));
    let system = found
        .record
        .as_ref()
        .and_then(|record| record.mirrored())
        .filter(|system| system.spec.floating)
        .ok_or_else(no_copy)?;
    let (node, other) = match system.mirror.partner {
        _ if system.spec.node == *target => (system.mirror.owner, system.spec.partner),
        Some(partner) if system.spec.partner.as_ref() == Some(target) => (partner, Some(system.spec.node)),
        _ => return Err(no_copy()),
    };
    if !app.copy_on(&system.mirror.pool, Some(target)).await?.is_some_and(|copy| copy.is_usable) {
        return Err(Failure::precondition(format!(
            "the copy of {name} on {target} is incomplete, or that node does not answer; to restore a backup: acpctl backup list"
        )));
    }
    if let Some(other) = other.as_ref().filter(|other| !powered_off.contains(other)) {
        return Err(Failure::precondition(format!("powered_off: power off {other}, and confirm that")));
    }
    Ok((other, Action::PromoteMirror { system: found.uid, node, version: system.mirror.version }))
}

impl App {
    /// Returns the report of an online node about its copy.
    pub(super) async fn copy_on(&self, pool: &Name, node: Option<&Name>) -> Result<Option<CopyStatus>, Failure> {
        let Some(node) = node.cloned() else { return Ok(None) };
        let reporter = format!("storage@{node}");
        let is_online = move |state: &State| {
            state.find(Kind::Node, node.as_str()).is_some_and(|node| state.verdict(node.uid) == NodeVerdict::Online)
        };
        let Ok(pool) = self.database.get(Kind::Pool, Key::Name(pool.to_string())).await else { return Ok(None) };
        let slots = pool.view.to_object(boot_now()).slots;
        let copy = slots.iter().filter(|slot| slot.reporter == reporter).find_map(|slot| slot.data.get("mirror"));
        let copy = copy.and_then(|copy| serde_json::from_value(copy.clone()).ok()).unwrap_or_default();
        Ok(self.database.look(is_online).await?.then_some(copy))
    }

    /// Returns a system whose copy on this node is connected to that on the other one. Reports of other nodes may be old.
    pub(super) async fn connected_mirror(&self, other: &Name) -> Result<Option<Name>, Failure> {
        let here = self.here();
        for MirroredSystem { name, spec, mirror } in self.database.look(mirrored).await? {
            let pair = [Some(&spec.node), spec.partner.as_ref()];
            if pair.contains(&Some(other))
                && pair.contains(&Some(&here))
                && self.copy_on(&mirror.pool, Some(&here)).await?.is_some_and(|copy| copy.is_connected)
            {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Refuses a new mirror or partner with everything that the nodes lack. The log checks everything else.
    pub(super) async fn check_mirror(&self, action: &Action) -> Result<(), Failure> {
        let (Action::Create { kind: Kind::System, spec, .. } | Action::Update { kind: Kind::System, patch: spec, .. }) =
            action
        else {
            return Ok(());
        };
        if ["copies", "partner", "floating"].iter().all(|field| spec.get(field).is_none()) {
            return Ok(());
        }
        let asked = action.clone();
        let Ok(Some(preview)) = self.database.look(move |state| state.preview(&asked)).await? else { return Ok(()) };
        let (old, Some((record, new))) =
            (preview.before.as_deref().and_then(system), preview.after.as_deref().and_then(system))
        else {
            return Ok(());
        };
        let was_wanted = old.is_some_and(|(_record, old)| old.wants_mirror());
        let mut reasons = Vec::new();
        if (was_wanted || new.wants_mirror()) && spec["floating"] == !new.wants_mirror() {
            reasons.push("it is floating exactly while it has two copies: leave out --floating".to_owned());
        }
        if new.wants_mirror() && !was_wanted {
            let (replicas, _index) = self.database.list(vec![Kind::Replica]).await?;
            let names = replicas.iter().map(|replica| replica.to_object(boot_now()).name);
            let own =
                names.filter(|name| name.split_once('/').is_some_and(|(_node, system)| system == record.name.as_str()));
            reasons.extend(own.map(|name| format!("it has a replica: acpctl replica delete {name}")));
        }
        if new.wants_mirror()
            && (!was_wanted || old.is_some_and(|(_record, old)| old.partner != new.partner && old.node == new.node))
        {
            reasons.extend(self.obstacles_of_nodes(record, new).await?);
        }
        // A copy that may be stale or lost would become the only one, or the source for the new partner.
        let gives_up_copy = |old: &SystemSpec| {
            (old.partner != new.partner && old.node == new.node) || (old.floating && !new.wants_mirror())
        };
        if let Some(mirror) = &record.runtime.mirror
            && old.is_some_and(|(_record, old)| gives_up_copy(old))
            && !self
                .copy_on(&mirror.pool, Some(&new.node))
                .await?
                .is_some_and(|own| own.version == mirror.version && own.is_usable && own.state != MirrorHealth::Blocked)
        {
            reasons.push(format!("the copy on {} is not known to be current; see: acpctl mirror list", new.node));
        }
        match reasons.is_empty() {
            true => Ok(()),
            false => Err(Failure::precondition(format!(
                "cannot change the copies of {}: {}",
                record.name,
                reasons.join("; ")
            ))),
        }
    }

    async fn obstacles_of_nodes(&self, record: &Record, spec: &SystemSpec) -> Result<Vec<String>, Failure> {
        let (Some(pool), Some(partner)) = (record.mirror_place(), &spec.partner) else { return Ok(Vec::new()) };
        let volumes =
            spec.disks.0.values().filter_map(|disk| disk.place()).map(|(pool, volume)| format!("{pool}/{volume}"));
        let request = CheckMirrorRequest { pool: pool.clone(), volumes: volumes.collect() };
        let (mut reasons, mut needed) = (Vec::new(), None);
        for node in [&spec.node, partner] {
            let client = self.maintainer.client.on(Some(node).filter(|node| **node != self.here()));
            match client.service("storage").deadline(CHECK_LIMIT).call::<CheckMirror>(request.clone()).await {
                Ok(reply) => {
                    let needed = *needed.get_or_insert(reply.used_bytes);
                    let has_copy = *node == spec.node && record.runtime.mirror.is_some();
                    let lacks_room = reply.obstacles.is_empty() && !has_copy && reply.free_bytes < needed;
                    let free = reply.free_bytes;
                    reasons.extend(lacks_room.then(|| {
                        format!("{node} has {free} free in pool {pool}, and needs {needed}: free space, or enlarge it")
                    }));
                    reasons.extend(reply.obstacles.iter().map(|obstacle| format!("{node} {obstacle}")));
                }
                Err(failure) => reasons.push(format!("{node} does not answer: {}", failure.message)),
            }
        }
        // The log has checked the pools, and the partner is not yet a node of the mirror's own.
        let spec = SystemSpec { floating: true, ..spec.clone().without_mirror(record.runtime.mirror.as_ref()) };
        let system = System { name: record.name.clone(), spec: Arc::new(spec), is_on: true };
        let mut view = self.placer.view().await?.for_failover();
        view.put(system.clone());
        reasons.extend(
            failover_obstacle(&view, &system, partner)
                .filter(|reason| !matches!(reason, RejectReason::Away(_)))
                .map(|reason| format!("{partner} {reason}")),
        );
        Ok(reasons)
    }
}

const fn system(record: &Record) -> Option<(&Record, &SystemSpec)> {
    match &record.spec {
        Spec::System(spec) => Some((record, spec)),
        _ => None,
    }
}
