//! Scheduled snapshots of the systems on this node. They continue without a quorum.
//!
//! `acp-core-system` computes when a snapshot is due, and the owner task takes it.
//!
//! **Invariant**: the newest snapshot of a schedule is never deleted before there is a newer one.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_client::conditions;
use acp_core_storage::has_room;
use acp_core_system::{coverage, retention::RestorePoint, schedule};
use acp_io_daemon::{Context, wall_now};
use acp_io_rpc::{Mirror, Reporter};
use acp_wire_api::{
    cluster::{ListRequest, Selector, SelectorOp},
    storage::{DeleteSnapshot, DeleteSnapshotRequest, OpenVolume, OpenVolumeRequest},
};
use acp_wire_model::{
    Kind, Object,
    object::{DeclaredObject, Facet},
    schedule::{ScheduleSpec, ScheduleStatus},
    share::mounts_disk_of,
    snapshot::SnapshotStatus,
    system::{DiskSpec, SystemSpec, SystemStatus},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::MissedTickBehavior,
};

use crate::{operations::snapshots::LayerOperation, service::Message};

/// Interval between two checks. Failed snapshots are tried again at the next check.
const PERIOD: Duration = Duration::from_secs(30);

/// Number of consecutive failures that count as a problem. While a system is being changed, its snapshot may be a
/// little late.
const FAILURES_MAX: u32 = 3;

/// Maximum number of names in a filter that are checked one by one.
const NAMES_CHECKED_MAX: usize = 64;

/// IDs of a schedule and a system.
type Pair = (Uid, Uid);

/// Task that takes the scheduled snapshots.
#[derive(Debug)]
pub(crate) struct Schedules {
    context: Context,
    owner: mpsc::Sender<Message>,
    reporter: Reporter,
    /// Time of the last snapshot that this process has taken. The storage service reports snapshots with a short delay.
    taken: BTreeMap<Pair, WallTime>,
    /// Number of consecutive failures.
    failures: BTreeMap<Pair, u32>,
    /// Schedules whose last snapshot of a system needed the layer of an older one.
    limited: BTreeSet<Pair>,
    /// Number of layers when a snapshot was deleted to make room for one that is still missing.
    awaited_room: BTreeMap<Pair, usize>,
}

/// Snapshots and volumes that the storage service reports on this node.
#[derive(Debug)]
struct Disks {
    snapshots: Vec<SnapshotStatus>,
    /// As `POOL/VOLUME`.
    volumes: BTreeSet<String>,
    /// Through shares, containers mount the volumes of others.
    shares: Vec<Object>,
}

/// System that matches a schedule.
#[derive(Clone, Debug)]
struct ScheduledSystem {
    uid: Uid,
    name: Name,
    /// Existing snapshots of the schedule.
    own: Vec<RestorePoint<Name>>,
    /// Whether the current interval has no snapshot yet.
    is_time: bool,
    /// Whether the next snapshot is due.
    is_due: bool,
    disks: Vec<DiskSpec>,
}

/// Returns the names and specs of systems.
fn specs(systems: &[Object]) -> Vec<(String, SystemSpec)> {
    systems.iter().filter_map(|system| Some((system.name.clone(), system.spec_as().ok()?))).collect()
}

/// Returns the snapshots of a schedule to delete now, so that a system has at most `room`.
fn to_forget(schedule: &DeclaredObject<ScheduleSpec>, room: u32, system: &ScheduledSystem) -> Vec<Name> {
    let now = wall_now();
    let recent = schedule::recent_since(&schedule.spec, now, WallTime::offset_ms);
    schedule::to_forget(&schedule.spec.keep, room, (recent, now), system.own.clone())
}

impl Schedules {
    pub(crate) fn new(context: &Context, owner: mpsc::Sender<Message>, reporter: Reporter) -> Self {
        Self {
            context: context.clone(),
            owner,
            reporter,
            taken: BTreeMap::new(),
            failures: BTreeMap::new(),
            limited: BTreeSet::new(),
            awaited_room: BTreeMap::new(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let mut schedules = Mirror::new(self.context.client.clone(), vec![Kind::Schedule]);
        let (mut told, mut rounds) = (BTreeSet::new(), tokio::time::interval(PERIOD));
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = schedules.changed() => {}
                _instant = rounds.tick() => {}
            }
            let all = schedules.all::<ScheduleSpec>();
            let present: BTreeSet<Uid> = all.iter().map(|schedule| schedule.uid).collect();
            for ended in std::mem::replace(&mut told, present.clone()).difference(&present) {
                self.reporter.remove(Kind::Schedule, *ended);
            }
            self.taken.retain(|(schedule, _), _| present.contains(schedule));
            self.limited.retain(|(schedule, _)| present.contains(schedule));
            self.awaited_room.retain(|(schedule, _), _| present.contains(schedule));
            if let Err(failure) = self.round(&all).await {
                tracing::debug!(%failure, "cannot check which snapshots are due");
            }
        }
    }

    async fn round(&mut self, schedules: &[DeclaredObject<ScheduleSpec>]) -> Result<(), Failure> {
        // The backup service follows the schedules for backups and replicas.
        let (backups, schedules): (Vec<_>, Vec<_>) =
            schedules.iter().partition(|schedule| !schedule.spec.takes_snapshots());
        for schedule in backups {
            let reason = match self.systems(schedule).await {
                Ok(systems) => self.obstacle(schedule, &systems).await?,
                Err(failure) if failure.code == Code::InvalidArgument => failure.message,
                Err(failure) => return Err(failure),
            };
            let status = ScheduleStatus { taken_ms: None, reason, observed: schedule.version };
            self.reporter.put(Kind::Schedule, schedule.uid, None, Facet::Status, &status);
        }
        if schedules.is_empty() {
            return Ok(());
        }
        let disks = self.disks().await?;
        let (mut found, mut wanted) = (Vec::new(), BTreeMap::<Uid, u32>::new());
        for schedule in schedules {
            let systems = self.systems_and_holders(schedule, &disks.shares).await;
            for system in systems.iter().flatten() {
                *wanted.entry(system.uid).or_default() += schedule.spec.keep.total();
            }
            found.push((schedule, systems));
        }
        for (schedule, systems) in found {
            let reason = match systems {
                Ok(systems) => match self.keep(schedule, &systems, &disks, &wanted).await {
                    problem if problem.is_empty() => self.obstacle(schedule, &systems).await?,
                    problem => problem,
                },
                Err(failure) => failure.message,
            };
            let taken = self.taken.iter().filter(|((of, _), _)| *of == schedule.uid).map(|(_, taken)| taken.0);
            let own = disks.snapshots.iter().filter(|status| status.schedule == Some(schedule.uid));
            let taken_ms = taken.chain(own.map(|status| status.taken_ms)).max();
            let status = ScheduleStatus { taken_ms, reason, observed: schedule.version };
            self.reporter.put(Kind::Schedule, schedule.uid, None, Facet::Status, &status);
        }
        Ok(())
    }

    /// Takes snapshots that are due, and deletes old ones. Returns the first problem: a snapshot that failed
    /// repeatedly, or a limit below the requested number of snapshots.
    async fn keep(
        &mut self,
        schedule: &DeclaredObject<ScheduleSpec>,
        systems: &[Object],
        disks: &Disks,
        wanted: &BTreeMap<Uid, u32>,
    ) -> String {
        let (mut problems, mut short) = (Vec::new(), Vec::new());
        let all = self.look_at_all(schedule, disks, systems);
        // The snapshots of containers that share a volume get the same name.
        let now = wall_now();
        for mut kept in all {
            let (keep, all) = (schedule.spec.keep.total(), wanted.get(&kept.uid).copied().unwrap_or_default());
            let room = schedule::room(keep, all);
            if room < keep {
                let (name, most) = (&kept.name, schedule::KEPT_MAX);
                short.push(format!(
                    "keeps only {room} of {keep} snapshots of system {name}: its schedules ask for {all} in total, and the limit is {most}; to \
                     accept that: acpctl schedule set {} --keep {room}",
                    schedule.name
                ));
            }
            if kept.is_due
                && let Err(failure) = self.take_due(schedule, &mut kept, now).await
            {
                tracing::warn!(schedule = %schedule.name, system = %kept.name, %failure, "cannot take a scheduled snapshot");
                let failures = self.failures.entry((schedule.uid, kept.uid)).or_default();
                *failures = failures.saturating_add(1);
                if *failures >= FAILURES_MAX {
                    problems.push(format!("cannot take snapshots of {}: {}", kept.name, failure.message));
                }
            }
            let old = to_forget(schedule, room, &kept);
            let left = kept.own.iter().filter(|point| point.is_complete).count() - old.len();
            if self.limited.contains(&(schedule.uid, kept.uid))
                && left < usize::try_from(room.min(keep)).unwrap_or(usize::MAX)
            {
                let name = &kept.name;
                short.push(format!(
                    "keeps {left} of {keep} snapshots: {name} has reached its layer limit; to make room: acpctl snapshot list --where system={name}"
                ));
            }
            if !old.is_empty() {
                self.forget(schedule, &kept, old).await;
                self.merge(kept.name).await;
            }
        }
        problems.into_iter().chain(short).next().unwrap_or_default()
    }

    /// Takes a snapshot. If the disks have no layer left for schedules, deletes one of the schedule's snapshots and tries
    /// again.
    async fn take_due(
        &mut self,
        schedule: &DeclaredObject<ScheduleSpec>,
        kept: &mut ScheduledSystem,
        named: WallTime,
    ) -> Result<(), Failure> {
        let (pair, now) = ((schedule.uid, kept.uid), wall_now());
        let mut taken = self.take(schedule, kept, named).await;
        let is_full = taken.as_ref().is_err_and(|failure| failure.code == Code::ResourceExhausted);
        // If the pool is full instead, deleting a snapshot would not help.
        let layers = if is_full { self.layers_at_limit(&kept.disks).await? } else { 0 };
        let is_limited = layers > 0;
        let complete = kept.own.iter().filter(|point| point.is_complete).count();
        if is_limited && schedule::may_make_room(complete, layers, self.awaited_room.insert(pair, layers)) {
            let old = to_forget(schedule, u32::try_from(complete - 1).unwrap_or(u32::MAX), kept);
            kept.own.retain(|point| !old.contains(&point.id));
            self.forget(schedule, kept, old).await;
            taken = self.take(schedule, kept, named).await;
        }
        kept.own.push(RestorePoint { taken: now, is_complete: true, id: taken? });
        if is_limited {
            self.limited.insert(pair);
        } else {
            self.limited.remove(&pair);
        }
        self.taken.insert(pair, now);
        self.failures.remove(&pair);
        self.awaited_room.remove(&pair);
        Ok(())
    }

    /// Lists the systems on this node that match a schedule.
    async fn systems(&self, schedule: &DeclaredObject<ScheduleSpec>) -> Result<Vec<Object>, Failure> {
        let mut selectors = conditions(Kind::System, &schedule.spec.filter())?;
        let here = vec![self.context.node().to_string()];
        selectors.push(Selector { path: "spec.node".to_owned(), op: SelectorOp::Eq, values: here });
        self.list(Kind::System, selectors).await
    }

    /// Lists the same systems, and the containers whose volumes they mount.
    async fn systems_and_holders(
        &self,
        schedule: &DeclaredObject<ScheduleSpec>,
        shares: &[Object],
    ) -> Result<Vec<Object>, Failure> {
        let mut systems = self.systems(schedule).await?;
        if !shares.is_empty() {
            let holders = schedule::volume_holders(&systems, shares, self.list(Kind::System, Vec::new()).await?);
            systems.extend(holders);
        }
        Ok(systems)
    }

    /// Explains why a schedule does not protect what its filter names; empty if it does. `here` are its systems on this node.
    async fn obstacle(&self, schedule: &DeclaredObject<ScheduleSpec>, here: &[Object]) -> Result<String, Failure> {
        let (name, spec, here) = (&schedule.name, &schedule.spec, specs(here));
        if !here.iter().any(|(_name, system)| coverage::applies_to(spec, system))
            && let Some(reason) = coverage::idle_reason(name, spec, &specs(&self.anywhere(&spec.filter()).await?))
        {
            return Ok(reason);
        }
        for part in coverage::listed_names(&spec.systems).into_iter().take(NAMES_CHECKED_MAX) {
            if self.anywhere(&ScheduleSpec { systems: part.to_owned(), ..spec.clone() }.filter()).await?.is_empty() {
                return Ok(format!(
                    "{part} in its filter matches no system; to change that: acpctl schedule set {name} --systems FILTER"
                ));
            }
        }
        let mut has_repository = true;
        if let Some(repository) = &spec.backup {
            let node = self.context.node();
            let is_here = |found: &Object| {
                found.spec["nodes"].as_array().is_none_or(|nodes| nodes.iter().any(|one| one == node.as_str()))
            };
            let all = self.list(Kind::Repository, Vec::new()).await?;
            has_repository = all.iter().filter(|found| found.name == repository.as_str()).all(is_here);
        }
        Ok(coverage::skip_reason(spec, &here, has_repository).unwrap_or_default())
    }

    /// Lists the systems of the whole cluster that match a filter.
    async fn anywhere(&self, filter: &str) -> Result<Vec<Object>, Failure> {
        let selectors = conditions(Kind::System, filter)?;
        let request = ListRequest { kind: Some(Kind::System), selectors, min_index: None, local: Some(false) };
        self.context.client.service("cluster").list(request).await
    }

    /// Does the same as [`Self::look`] for all systems of a schedule.
    fn look_at_all(
        &self,
        schedule: &DeclaredObject<ScheduleSpec>,
        disks: &Disks,
        systems: &[Object],
    ) -> Vec<ScheduledSystem> {
        let look = |system| Some((system, self.look(schedule, disks, system)?));
        let found: Vec<(&Object, ScheduledSystem)> = systems.iter().filter_map(look).collect();
        let due = || found.iter().filter(|(_system, kept)| kept.is_due);
        // A restore finds the data of a mounted volume by the name of the snapshot, so an unchanged one needs it too.
        let with_users = |(system, kept): &(&Object, ScheduledSystem)| {
            let is_needed = kept.is_time && due().any(|(user, _kept)| mounts_disk_of(user, system, &disks.shares));
            ScheduledSystem { is_due: kept.is_due || is_needed, ..kept.clone() }
        };
        found.iter().map(with_users).collect()
    }

    /// Returns the schedule's snapshots of a system, and whether the next one is due. None is due if the system has
    /// not changed since the last one, because the snapshot would replace an older one.
    fn look(&self, schedule: &DeclaredObject<ScheduleSpec>, disks: &Disks, system: &Object) -> Option<ScheduledSystem> {
        let (name, spec) = (system.name.parse::<Name>().ok()?, system.spec_as::<SystemSpec>().ok()?);
        let is_known = |(pool, volume): (&Name, &Name)| disks.volumes.contains(&format!("{pool}/{volume}"));
        // Until the storage service has reported all disks, the existing snapshots are unknown.
        let are_known = spec.disks.0.values().filter_map(DiskSpec::place).all(is_known);
        if !spec.has_volumes() || spec.is_restoring() || !are_known {
            return None;
        }
        let own = disks.snapshots.iter().filter(|status| status.system_uid == system.uid);
        let own = own.filter(|status| status.schedule == Some(schedule.uid));
        let own = own.map(|status| RestorePoint {
            taken: WallTime(status.taken_ms),
            is_complete: status.reason.is_empty(),
            id: status.snapshot.clone(),
        });
        let own: Vec<_> = own.collect();
        let remembered = self.taken.get(&(schedule.uid, system.uid)).copied();
        let now = wall_now();
        let last = schedule::last(now, own.iter().map(|point| point.taken).chain(remembered));
        let status = system.status_as::<SystemStatus>()?;
        let is_unchanged = last.is_some_and(|last| status.is_unchanged_since(last.0));
        // The disks of a paused guest do not change either.
        let is_paused = status.state == acp_wire_model::system::SystemState::Paused && !spec.is_container();
        let is_unchanged = is_unchanged || (is_paused && last.is_some_and(|last| status.since_ms < last.0));
        let is_time = schedule::is_due(&schedule.spec, now, last, WallTime::offset_ms);
        let (is_due, disks) = (is_time && !is_unchanged, spec.disks.0.into_values().collect());
        Some(ScheduledSystem { uid: system.uid, name, own, is_time, is_due, disks })
    }

    async fn take(
        &self,
        schedule: &DeclaredObject<ScheduleSpec>,
        kept: &ScheduledSystem,
        now: WallTime,
    ) -> Result<Name, Failure> {
        let snapshot = schedule::name(&schedule.name, now).ok_or_else(|| {
            let name = &schedule.name;
            Failure::invalid(format!(
                "the name of schedule {name} is too long for its snapshots; to shorten it: acpctl schedule rename {name} NEW"
            ))
        })?;
        let ending = || Failure::unavailable("the hypervisor is ending");
        let (reply, answer) = oneshot::channel();
        let schedule = Some(schedule.uid);
        let deed = LayerOperation::Take { snapshot: snapshot.clone(), keep: None, memory: false, schedule };
        let order = Message::ChangeLayers { name: kept.name.clone(), deed, is_wanted: false, reply };
        self.owner.send(order).await.map_err(|_closed| ending())?;
        answer.await.map_err(|_dropped| ending())??;
        Ok(snapshot)
    }

    /// Counts the layers of those disks that have no room for another layer of a schedule.
    async fn layers_at_limit(&self, disks: &[DiskSpec]) -> Result<usize, Failure> {
        let mut layers = 0;
        for (pool, volume) in disks.iter().filter_map(DiskSpec::place) {
            let (pool, volume) = (pool.clone(), volume.clone());
            let request = OpenVolumeRequest { pool, volume, is_incoming: true, created_for: None, owner: None };
            let (opened, _fds) =
                self.context.client.service("storage").call_fds::<OpenVolume>(request, Vec::new()).await?;
            let labels = opened.layers.iter().filter_map(|layer| layer.label.as_ref());
            let bases = labels.filter(|label| label.is_only_base()).count();
            let free = usize::try_from(schedule::LAYERS_FREE).unwrap_or_default();
            if !has_room(opened.layers.len(), bases, free) {
                layers += opened.layers.len();
            }
        }
        Ok(layers)
    }

    /// Deletes snapshots. A failed deletion is repeated at the next check.
    async fn forget(&self, schedule: &DeclaredObject<ScheduleSpec>, kept: &ScheduledSystem, old: Vec<Name>) {
        for snapshot in old {
            let request = DeleteSnapshotRequest { system: kept.name.clone(), snapshot };
            if let Err(failure) = self.context.client.service("storage").call::<DeleteSnapshot>(request).await {
                tracing::warn!(schedule = %schedule.name, %failure, "cannot delete an old snapshot; trying again later");
            }
        }
    }

    /// Requests a merge of unused layers without waiting for it. Otherwise the disks would reach the maximum number of
    /// layers after some weeks.
    async fn merge(&self, name: Name) {
        let (reply, _nobody) = oneshot::channel();
        let order = Message::ChangeLayers { name, deed: LayerOperation::Merge, is_wanted: false, reply };
        if self.owner.send(order).await.is_err() {
            tracing::debug!("the hypervisor is ending; layers are merged after the next snapshot");
        }
    }

    async fn disks(&self) -> Result<Disks, Failure> {
        let snapshots = self.list(Kind::Snapshot, Vec::new()).await?;
        let volumes = self.list(Kind::Volume, Vec::new()).await?;
        Ok(Disks {
            snapshots: snapshots.iter().filter_map(Object::status_as).collect(),
            volumes: volumes.into_iter().map(|volume| volume.name).collect(),
            shares: self.list(Kind::Share, Vec::new()).await?,
        })
    }

    /// Lists the objects of a kind, with the status that the services of this node report.
    async fn list(&self, kind: Kind, selectors: Vec<Selector>) -> Result<Vec<Object>, Failure> {
        let request = ListRequest { kind: Some(kind), selectors, min_index: None, local: Some(true) };
        self.context.client.service("cluster").list(request).await
    }
}
