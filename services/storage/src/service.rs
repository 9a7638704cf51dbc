//! Central task of the daemon. It owns the state of pools and images, and publishes it.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use acp_base::{Name, Uid};
use acp_io_daemon::{Context, wall_settled};
use acp_io_rpc::{Change, Mirror, Reporter};
use acp_wire_api::worker::Keep;
use acp_wire_model::{
    Kind, Object,
    image::ImageSpec,
    object::Facet,
    pool::{PoolDriver, PoolSpec},
    system::{DiskSpec, SystemSpec},
};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    Config, metrics,
    mirrors::CopyReport,
    persist::Records,
    pool_monitor::{Finding, PoolMonitor, template},
    replicas,
    slots::{self, Slots},
    snapshots,
    users::Users,
    view::{ImageView, PoolView, Status, View},
    worker::Pool,
};

/// Maximum number of queued findings. Each monitor sends only one at a time.
const FINDINGS_MAX: usize = 64;

/// Follows specs and monitors, and publishes the view and the slots.
#[derive(Debug)]
pub(crate) struct Service {
    config: Config,
    context: Context,
    records: Records,
    slots: Slots,
    view: watch::Sender<View>,
    copies: watch::Receiver<BTreeMap<Uid, CopyReport>>,
    state: View,
    /// Images that this node should no longer have, with the uids of their pools, while their files still exist: other nodes may still have
    /// to fetch them.
    leaving: BTreeMap<Uid, Name>,
    /// Cancelling a token stops the monitor of the pool.
    monitors: BTreeMap<Uid, CancellationToken>,
    /// Cancelled when the last monitor of each pool has stopped. A monitor that is being removed stops its worker first.
    ending: BTreeMap<Uid, CancellationToken>,
}

impl Service {
    pub(crate) fn new(
        config: Config,
        context: Context,
        reporter: Reporter,
        records: Records,
        view: watch::Sender<View>,
        copies: watch::Receiver<BTreeMap<Uid, CopyReport>>,
    ) -> Self {
        Self {
            config,
            context,
            slots: Slots::new(reporter, Users::new(records.clone())),
            records,
            view,
            copies,
            state: View::default(),
            leaving: BTreeMap::new(),
            monitors: BTreeMap::new(),
            ending: BTreeMap::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        let drain = self.context.drain.clone();
        let kinds = vec![Kind::Pool, Kind::Image, Kind::System, Kind::Schedule];
        let mut objects = Mirror::new(self.context.client.clone(), kinds).on_node();
        let mut elsewhere = Mirror::new(self.context.client.clone(), vec![Kind::Pool]).on_node().of_all_nodes();
        let mut systems = Mirror::new(self.context.client.clone(), vec![Kind::System]).brief();
        let (findings, mut incoming) = mpsc::channel(FINDINGS_MAX);
        loop {
            tokio::select! {
                () = drain.cancelled() => return,
                change = objects.next() => {
                    self.state.here = objects.here().cloned();
                    self.on_change(change, &findings);
                }
                change = elsewhere.next() => {
                    self.adopt_shared_identity(&change, elsewhere.here());
                    self.state.follow_remote_copies(&change);
                }
                change = systems.next() => {
                    self.use_volumes(&change);
                    self.state.follow_mirrors(&change);
                }
                Ok(()) = self.copies.changed() => self.follow_copies(),
                Some(finding) = incoming.recv() => self.on_finding(finding),
            }
            self.view.send_replace(self.state.clone());
        }
    }

    fn on_change(&mut self, change: Change, findings: &mpsc::Sender<Finding>) {
        match change {
            Change::Put(object) => self.put(&object, findings),
            Change::Ended(object) => {
                self.plan_removal(object.uid);
                self.delete(object.uid);
            }
            Change::Missing(object) => self.delete(object.uid),
            Change::Whole => {
                self.state.is_synced = true;
                self.publish_snapshots();
            }
        }
    }

    fn put(&mut self, object: &Object, findings: &mpsc::Sender<Finding>) {
        let Ok(name) = object.name.parse::<Name>() else { return };
        match object.kind {
            Kind::Pool => match object.spec_as::<PoolSpec>() {
                Ok(spec) => self.put_pool(name, object, &spec, findings),
                Err(error) => tracing::error!(pool = %name, %error, "cannot read the spec of a pool"),
            },
            Kind::Image => match object.spec_as::<ImageSpec>() {
                Ok(spec) => self.put_image(object.uid, ImageView { name, version: object.version, spec }),
                Err(error) => tracing::error!(image = %name, %error, "cannot read the spec of an image"),
            },
            Kind::System => {
                self.state.restoring.retain(|_volume, system| *system != object.uid);
                let disks = object.spec_as::<SystemSpec>().map(|spec| spec.disks.0).unwrap_or_default();
                self.set_reserved(object.uid, disks.values());
                let restoring =
                    disks.into_values().filter(DiskSpec::is_restoring).filter_map(|disk| disk.pool.zip(disk.volume));
                self.state.restoring.extend(restoring.map(|volume| (volume, object.uid)));
                let is_changed = self.state.systems.get(&object.uid) != Some(&name);
                if is_changed && Arc::make_mut(&mut self.state.systems).insert(object.uid, name).is_none() {
                    self.adopt_replicas();
                }
                self.publish_snapshots();
            }
            Kind::Schedule => {
                self.state.schedules.insert(object.uid);
            }
            _ => {}
        }
    }

    /// Records the reserved disks of a system, and requests the scans that pass them to the workers.
    fn set_reserved<'a>(&mut self, system: Uid, disks: impl Iterator<Item = &'a DiskSpec>) {
        let now: Vec<_> =
            disks.filter(|disk| disk.reserve).filter_map(|disk| disk.pool.clone().zip(disk.volume.clone())).collect();
        let before = self.state.reserved.remove(&system).unwrap_or_default();
        self.state.reserved.extend((!now.is_empty()).then(|| (system, now.clone())));
        if before != now {
            self.view.send_replace(self.state.clone());
            let pools = before.iter().chain(&now).filter_map(|(pool, _volume)| self.state.pools.get(pool));
            pools.for_each(|pool| pool.monitor.suspect());
        }
    }

    /// Updates the assignment of volumes to the systems of all nodes.
    fn use_volumes(&mut self, change: &Change) {
        let pools = match change {
            Change::Put(object) => self.slots.users.put(object),
            Change::Ended(object) | Change::Missing(object) => self.slots.users.end(object.uid),
            Change::Whole => {
                self.slots.users.set_whole();
                self.state.pools.keys().cloned().collect()
            }
        };
        for pool in pools {
            self.publish(&pool);
        }
    }

    /// Takes over the reports of the mirrors. The files of one that is no longer mounted are forgotten.
    fn follow_copies(&mut self) {
        let (reports, mut changed) = (self.copies.borrow_and_update().clone(), Vec::new());
        for (name, pool) in
            self.state.pools.iter_mut().filter(|(_name, pool)| pool.copy.as_ref() != reports.get(&pool.uid))
        {
            let was_unmounted = pool.is_unmounted_mirror();
            pool.copy = reports.get(&pool.uid).cloned();
            if pool.is_unmounted_mirror() {
                pool.status = Status::Starting;
            }
            changed.push((name.clone(), (was_unmounted && !pool.is_unmounted_mirror()).then(|| pool.monitor.clone())));
        }
        self.view.send_replace(self.state.clone());
        for (name, mounted) in changed {
            mounted.inspect(|monitor| monitor.suspect());
            self.publish(&name);
        }
    }

    /// Takes over the identity of a shared pool's directory as other nodes report it.
    fn adopt_shared_identity(&mut self, change: &Change, here: Option<&Name>) {
        let Change::Put(object) = change else { return };
        let Some(pool) = self.state.pools.values_mut().find(|pool| pool.uid == object.uid && pool.kept.shared) else {
            return;
        };
        let statuses = object.slots.iter().filter(|slot| slot.facet == Facet::Status);
        let seen = statuses.filter_map(|slot| {
            let node = slot.reporter.rsplit_once('@')?.1;
            let identity = slot.data["identity"].as_str()?;
            (Some(node) != here.map(Name::as_str)).then(|| (node.to_owned(), identity.to_owned()))
        });
        let seen = seen.collect();
        if std::mem::replace(&mut pool.elsewhere, seen) != pool.elsewhere {
            pool.monitor.suspect();
        }
    }

    /// Adds or updates a pool. A renamed pool keeps its monitor and its worker, so running copies and imports continue.
    fn put_pool(&mut self, name: Name, object: &Object, spec: &PoolSpec, findings: &mpsc::Sender<Finding>) {
        let (uid, version) = (object.uid, object.version);
        let (kept, here) = (self.kept(uid, spec), self.context.node_uid());
        let mut records = object.runtime.volumes.clone();
        records.retain(|record| record.volume.node.is_none() || record.volume.node == here);
        let known = self.state.pools.iter().filter(|(other, pool)| pool.uid == uid || **other == name);
        let known: Vec<_> = known.map(|(name, pool)| (name.clone(), pool.clone())).collect();
        for (before, pool) in known {
            if pool.kept == kept {
                self.state.pools.remove(&before);
                self.state.pools.insert(name.clone(), PoolView { version, records, ..pool });
                return self.publish(&name);
            }
            self.delete_pool(&before, pool.uid);
        }
        tracing::info!(pool = %name, path = %kept.path.display(), "starting the monitor of a pool");
        let (removed, ended) = (CancellationToken::new(), CancellationToken::new());
        self.ending.retain(|_, ended| !ended.is_cancelled());
        let predecessor = self.ending.insert(uid, ended.clone());
        let monitor = PoolMonitor {
            config: self.config.clone(),
            context: self.context.clone(),
            records: self.records.clone(),
            pool: kept.clone(),
            view: self.view.subscribe(),
            findings: findings.clone(),
            removed: removed.clone(),
            ended,
            predecessor,
        };
        let (status, monitor) = (Status::Starting, monitor.start());
        let (growing, elsewhere, since, deleted) = Default::default();
        let copy = self.copies.borrow().get(&uid).cloned();
        let view = PoolView { uid, version, kept, status, growing, elsewhere, since, monitor, records, deleted, copy };
        self.monitors.insert(uid, removed);
        self.state.pools.insert(name.clone(), view);
        if spec.driver == PoolDriver::Mirror {
            self.publish(&name);
        }
    }

    /// Builds the configuration of a pool's worker. A pool without a path gets a directory that is named by its uid, so that no pool uses the
    /// directory of another one.
    fn kept(&self, uid: Uid, spec: &PoolSpec) -> Pool {
        let own = || self.context.paths.state.join("pools").join(uid.to_string());
        Pool {
            uid,
            driver: spec.driver,
            path: spec.source_on(&self.here()).map_or_else(own, Into::into),
            shared: spec.shared,
            reserve_bytes: spec.reserve_bytes,
            provision_max_percent: spec.provision_max_percent.map(|percent| percent.get()),
            is_prepared: false,
            was_format_1: false,
            only_joins: spec.driver == PoolDriver::Lvm && spec.nodes.iter().flatten().min() != Some(&self.here()),
            host_id: spec.host_ids.0.get(&self.here()).copied().unwrap_or_default(),
        }
    }

    fn put_image(&mut self, uid: Uid, image: ImageView) {
        let (pool, version) = (image.spec.pool.clone(), image.version);
        self.leaving.remove(&uid);
        let known = self.state.images.insert(uid, image);
        if known.is_none_or(|known| known.version != version) {
            self.publish(&pool);
        }
    }

    /// Plans the removal of an image's file after the image was deleted, even if this node has only just received its copy. An image that
    /// is merely missing keeps its file.
    fn plan_removal(&mut self, uid: Uid) {
        let Some(image) = self.state.images.remove(&uid) else { return };
        let pool = self.state.pools.id(&image.spec.pool);
        if let Err(error) = self.records.plan_removal(uid, &pool) {
            tracing::warn!(image = %image.name, %error, "cannot record the removal of a deleted image's file");
        }
        self.leaving.insert(uid, pool.clone());
        self.publish_leaving(&pool);
    }

    fn delete(&mut self, uid: Uid) {
        // The systems of all other nodes arrive here too, and each change copies the map.
        if self.state.systems.contains_key(&uid) {
            Arc::make_mut(&mut self.state.systems).remove(&uid);
        }
        self.state.reserved.remove(&uid);
        self.state.restoring.retain(|_volume, system| *system != uid);
        if self.state.schedules.remove(&uid) {
            self.publish_snapshots();
        }
        if self.state.images.remove(&uid).is_some() {
            self.slots.withdraw_image(uid);
        }
        let pool = self.state.pools.iter().find(|(_, pool)| pool.uid == uid).map(|(name, _)| name.clone());
        if let Some(name) = pool {
            let id = self.state.pools.id(&name);
            self.delete_pool(&name, uid);
            self.publish_leaving(&id);
            self.records.forget_pool(uid);
        }
    }

    fn delete_pool(&mut self, name: &Name, uid: Uid) {
        tracing::info!(pool = %name, "stopping the monitor of a pool");
        if let Some(removed) = self.monitors.remove(&uid) {
            removed.cancel();
        }
        self.state.pools.remove(name);
        self.slots.withdraw(uid);
        self.report_health();
    }

    fn on_finding(&mut self, finding: Finding) {
        let here = self.here();
        let pool =
            self.state.pools.iter_mut().find(|(_, pool)| pool.uid == finding.pool && !pool.is_unmounted_mirror());
        if let Some((name, pool)) = pool {
            let name = name.clone();
            let result = finding.result.and_then(|scan| pool.strays(here.as_str(), &scan).map(|()| scan));
            if let Ok(scan) = &result {
                pool.growing = pool.grown(scan);
                pool.since.get_or_insert_with(Instant::now);
            }
            note(&name, &mut pool.status, result);
            metrics::pool(name.as_str(), slots::ready_scan(&pool.status));
            self.publish(&name);
            self.report_health();
            self.settle_snapshots();
            self.adopt_replicas();
        }
        // Callers that wait for the finding read the view next.
        self.view.send_replace(self.state.clone());
        if finding.published.send(()).is_err() {
            tracing::debug!("a monitor stopped before its finding was published");
        }
    }

    /// Returns the name of this node in the specs.
    fn here(&self) -> Name {
        self.state.here.clone().unwrap_or_else(|| self.context.node())
    }

    fn publish(&mut self, name: &Name) {
        let (here, name) = (self.here(), &self.state.pools.name(name));
        if let Some(pool) = self.state.pools.get_mut(name) {
            let had_none = pool.deleted.volumes.is_empty();
            pool.deleted = self.slots.deleted_volumes(name, pool, &here);
            // The monitor scans more often from now on.
            if had_none && !pool.deleted.volumes.is_empty() {
                pool.monitor.suspect();
            }
        }
        if let Some(pool) = self.state.pools.get(name) {
            self.slots.publish(name, pool, &self.state.images, &self.here());
            self.publish_leaving(name);
            self.publish_snapshots();
        }
    }

    fn publish_leaving(&mut self, name: &Name) {
        let planned = self.records.removals().unwrap_or_default();
        let is_left_out = |(image, _): &(Uid, Name)| !self.state.images.contains_key(image);
        self.leaving.extend(planned.into_iter().filter(is_left_out));
        let (slots, pool, id) = (&mut self.slots, self.state.pools.get(name), self.state.pools.id(name));
        self.leaving.retain(|image, lies_in| *lies_in != id || slots.publish_leaving(*image, pool));
    }

    fn publish_snapshots(&mut self) {
        let mut snapshots = snapshots::all(&self.state);
        snapshots.retain(|_uid, snapshot| !acp_wire_model::deletion::is_reserved_name(snapshot.system.as_str()));
        self.slots.publish_snapshots(&snapshots);
        if let Some(node) = self.context.node_uid() {
            let replicas = replicas::all(&self.state, &self.slots.users, &self.here());
            self.slots.publish_replicas(node, &replicas);
        }
    }

    /// Completes or undoes snapshots that were interrupted while their disks were being labelled.
    fn settle_snapshots(&self) {
        let orders = wall_settled().map(|now| snapshots::settle(&self.state, now)).unwrap_or_default();
        for (pool, order) in orders {
            let Some(PoolView { uid, kept, .. }) = self.state.pools.get(&pool) else { continue };
            let worker = self.context.client.instance(template(kept.driver), &uid.simple());
            let worker = worker.deadline(self.config.call_limit(kept.driver));
            self.context.tasks.spawn("interrupted snapshot", async move {
                let (volume, layer, is_whole) = (order.volume.clone(), order.layer, order.label.is_some());
                match worker.call::<Keep>(order).await {
                    Ok(_done) => {
                        tracing::info!(%pool, volume, layer, is_whole, "an interrupted snapshot was completed or undone")
                    }
                    // This is retried after the next scan of the pool.
                    Err(failure) => {
                        tracing::warn!(%pool, volume, layer, %failure, "cannot complete or undo an interrupted snapshot yet")
                    }
                }
            });
        }
    }

    /// Makes the layers of replicas ordinary ones when their systems have come to this node.
    fn adopt_replicas(&self) {
        for (pool, order) in replicas::adopt(&self.state) {
            let Some(PoolView { uid, kept, monitor, .. }) = self.state.pools.get(&pool) else { continue };
            let worker = self.context.client.instance(template(kept.driver), &uid.simple());
            let (worker, monitor) = (worker.deadline(self.config.call_limit(kept.driver)), monitor.clone());
            self.context.tasks.spawn("replica", async move {
                match worker.call::<Keep>(order).await {
                    Ok(_done) => monitor.suspect(),
                    // This is retried after the next scan of the pool, unless an earlier call has done it.
                    Err(failure) => tracing::info!(%pool, %failure, "cannot take over a layer of a replica yet"),
                }
            });
        }
    }

    fn report_health(&self) {
        let failed = |(name, pool): (&Name, &PoolView)| match &pool.status {
            Status::Failed { reason, .. } => Some(format!("pool {name}: {reason}")),
            Status::Ready(scan) if scan.is_full => Some(format!("pool {name}: {}", slots::full(pool))),
            Status::Starting | Status::Ready(_) => None,
        };
        let failures: Vec<_> = self.state.pools.iter().filter_map(failed).collect();
        self.context.health.degrade(failures.join("; "));
    }
}

/// Updates the status of a pool with the result of a scan, and logs changes.
fn note(name: &Name, status: &mut Status, result: Result<Arc<acp_wire_api::worker::ScanReply>, String>) {
    let next = match result {
        Ok(scan) => Status::Ready(scan),
        Err(reason) => {
            let last = match status {
                Status::Ready(scan) => Some(scan.clone()),
                Status::Failed { last, .. } => last.clone(),
                Status::Starting => None,
            };
            Status::Failed { reason, last }
        }
    };
    match (&*status, &next) {
        (Status::Starting | Status::Failed { .. }, Status::Ready(_)) => tracing::info!(pool = %name, "pool ready"),
        (Status::Starting | Status::Ready(_), Status::Failed { reason, .. }) => {
            tracing::error!(pool = %name, reason, "pool failed");
        }
        _ => {}
    }
    *status = next;
}
