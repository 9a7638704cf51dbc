//! The task of one copy. Its parts run side by side, because each can wait for a disk or for the log, and the rules must never wait
//! for I/O that only they can release.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{ByteSize, Failure, Mutex, Name, Uid};
use acp_core_storage::mirror::{DiskState, device::DeviceState};
use acp_io_rpc::{Helper, Unit};
use acp_wire_api::{
    Empty,
    cluster::{GetDomain, GetStatus},
    worker::{RemoveMirror, RemoveMirrorRequest},
};
use acp_wire_model::{
    Kind,
    mirror::{CopyStatus, MirrorHealth, MirrorPhase},
};
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use super::{
    CopyRecord, CopyReport, CopyReports, DeclaredMirror, attachment, disk_moves, file_system,
    helper::{self, Devices, Operation},
    replication, verification,
};
use crate::{api::Api, view::View};

/// Interval of the reports, and of work that is not urgent.
pub(super) const SLOW_PACE: Duration = Duration::from_secs(1);

/// Time that is added to the intervals of a copy that needs nothing.
const IDLE_PACE: Duration = Duration::from_secs(10);

/// Interval at which the state of DRBD is read. Guests wait this much longer when their partner is lost.
pub(super) const FAST_PACE: Duration = Duration::from_millis(250);

/// Interval of the checks while a migrated guest waits for its files.
pub(super) const HANDOVER_PACE: Duration = Duration::from_millis(20);

/// Pause before a copy that is no longer used is checked again.
const UNUSED_PACE: Duration = Duration::from_secs(5);

/// Round trip to the partner from which the operator is warned, in milliseconds.
const ROUND_TRIP_MAX_MS: u64 = 5;

/// State that the parts of the task share.
#[derive(Debug, Default)]
pub(super) struct CopyState {
    /// The last failure of each part.
    problems: BTreeMap<&'static str, String>,
    pub(super) is_mounted: bool,
    pub(super) is_formatted: bool,
    /// Whether the file system has to be unmounted, although this node is the primary.
    pub(super) is_deposed: bool,
    /// Whether the file system is large enough for all disks.
    pub(super) has_room: bool,
    pub(super) has_images: bool,
    /// Whether the local data has diverged, and has to be set aside.
    pub(super) has_diverged: bool,
    pub(super) last_resync_bytes: ByteSize,
    pub(super) superseded: Vec<String>,
    /// The partner, and the shortest round trip to it in milliseconds.
    round_trip: Option<(Name, u64)>,
}

/// The copy of a mirror on this node.
#[derive(Debug)]
pub(super) struct MirrorCopy {
    pub(super) api: Api,
    pub(super) here: Uid,
    pub(super) devices: Devices,
    pub(super) state: Mutex<CopyState>,
    pub(super) record: Mutex<CopyRecord>,
    /// Wakes the other parts after a step of one.
    pub(super) changed: Notify,
    /// See [`Self::check_idle`].
    is_idle: watch::Sender<bool>,
    reports: CopyReports,
}

impl MirrorCopy {
    pub(super) fn new(api: Api, here: Uid, record: CopyRecord, reports: CopyReports) -> Self {
        let devices = Devices { mirror: record.mirror, number: record.number };
        let state = CopyState { is_mounted: devices.is_mounted(), ..CopyState::default() };
        Self {
            api,
            here,
            devices,
            state: Mutex::new(state),
            record: Mutex::new(record),
            changed: Notify::new(),
            is_idle: watch::Sender::new(false),
            reports,
        }
    }

    /// Runs until the copy is deleted.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            tokio::select! {
                biased;
                () = self.report_while_used() => {}
                () = replication::run(&self) => {}
                () = attachment::run(&self) => {}
                () = attachment::watch_disk(&self) => {}
                () = verification::run_monthly(&self) => {}
                () = file_system::run(&self) => {}
                () = disk_moves::run(&self) => {}
                () = disk_moves::keep_images(&self) => {}
            }
            self.reports.send_if_modified(|all| all.remove(&self.devices.mirror).is_some());
            match self.remove_if_unused().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(failure) => {
                    tracing::info!(mirror = %self.devices.mirror, %failure, "cannot remove the copy of a mirror yet")
                }
            }
            self.api.wait_for(UNUSED_PACE, |view| self.is_used(view)).await;
        }
    }

    fn is_used(&self, view: &View) -> bool {
        let mirror = view.mirrors.get(&self.devices.mirror).map(|declared| &declared.system.mirror);
        mirror.is_some_and(|mirror| mirror.owner == self.here || mirror.partner == Some(self.here))
    }

    /// Returns the mirror, if this node is one of its two.
    pub(super) fn declared(&self) -> Option<Arc<DeclaredMirror>> {
        self.api.look(|view| view.mirrors.get(&self.devices.mirror).filter(|_| self.is_used(view)).cloned())
    }

    /// Returns the last report of the other node. It may be old.
    pub(super) fn other_copy(&self, declared: &DeclaredMirror) -> Option<CopyStatus> {
        let spec = &declared.system.spec;
        let other = if declared.system.mirror.owner == self.here { spec.partner.as_ref()? } else { &spec.node };
        self.api.look(|view| view.remote_copies.get(&self.devices.mirror)?.get(other.as_str()).cloned())
    }

    /// Returns a helper for one part of the task.
    pub(super) fn helper(&self, part: &str) -> Helper {
        helper_of(&self.api, self.devices.mirror, part)
    }

    /// Notes whether this copy needs nothing, from the text with the states of all devices. Its parts then rest, so that the load of
    /// a node does not grow with its mirrors.
    pub(super) fn check_idle(&self, states: &str) {
        let (device, declared) = (self.devices.state_in(states), self.declared());
        let is_idle = declared.is_some_and(|declared| {
            let (system, state) = (&declared.system, self.state.lock());
            let is_owner = system.mirror.owner == self.here;
            device.needs_nothing(is_owner)
                && system.mirror.phase == MirrorPhase::Both
                && system.spec.floating
                && system.spec.wants_mirror()
                && state.problems.is_empty()
                && state.is_mounted == is_owner
                && if is_owner { state.has_room } else { state.has_images }
        });
        if is_idle != *self.is_idle.borrow() {
            self.is_idle.send_replace(is_idle);
            // Each part sees the final state before it rests.
            self.changed.notify_waiters();
        }
    }

    /// Waits for a step of another part or a change of the log, but not longer than this. An idle copy then rests until its
    /// system, its size or the other copy changes.
    pub(super) async fn pause(&self, limit: Duration) {
        let inputs = |view: &View| {
            let declared = view.mirrors.get(&self.devices.mirror).cloned();
            let size = declared.as_ref().map(|declared| attachment::wanted_size(view, declared));
            (declared, size, view.remote_copies.get(&self.devices.mirror).cloned())
        };
        let version = |view: &View| view.mirrors.get(&self.devices.mirror).map(|one| one.system.mirror.version);
        let (first, before) = self.api.look(|view| (version(view), inputs(view)));
        let (mut view, mut is_idle) = (self.api.watch(), self.is_idle.subscribe());
        let news = async {
            let is_over = timeout(limit, view.wait_for(|view| version(view) != first)).await.is_err();
            if is_over && limit >= FAST_PACE {
                tokio::select! {
                    _busy = timeout(IDLE_PACE, is_idle.wait_for(|is_idle| !is_idle)) => {}
                    _changed = view.wait_for(|view| inputs(view) != before) => {}
                }
            }
        };
        tokio::select! {
            () = self.changed.notified() => {}
            () = news => {}
        }
    }

    /// Records the result of a part.
    pub(super) fn note<T>(&self, part: &'static str, result: &Result<T, Failure>) {
        let mut state = self.state.lock();
        match result {
            Ok(_) => drop(state.problems.remove(part)),
            Err(failure) if state.problems.insert(part, failure.message.clone()).as_ref() != Some(&failure.message) => {
                tracing::info!(mirror = %self.devices.mirror, part, %failure, "a step of a mirror has failed");
            }
            Err(_known) => {}
        }
    }

    /// Changes the stored record.
    pub(super) fn save(&self, change: impl FnOnce(&mut CopyRecord)) -> Result<(), Failure> {
        let mut record = self.record.lock();
        let mut new = record.clone();
        change(&mut new);
        if new != *record {
            self.api
                .records
                .set_mirror(&new)
                .map_err(|error| Failure::unavailable(format!("cannot record the mirror: {error}")))?;
            *record = new;
        }
        Ok(())
    }

    /// Measures the round trip to the partner. The shortest one counts, because a resync fills the queues of the link.
    pub(super) async fn check_distance(&self, declared: &DeclaredMirror) {
        let peers = self.api.cluster().call::<GetDomain>(Empty {}).await.into_iter().flat_map(|domain| domain.peers);
        for peer in peers.filter(|peer| Some(&peer.node) == declared.system.spec.partner.as_ref()) {
            let mut state = self.state.lock();
            let earlier = state.round_trip.take().filter(|(node, _ms)| *node == peer.node).map(|(_node, ms)| ms);
            let shortest = earlier.into_iter().chain(peer.round_trip_us.map(|us| us / 1_000)).min();
            state.round_trip = shortest.map(|ms| (peer.node, ms));
        }
    }

    async fn report_while_used(&self) {
        while let Some(declared) = self.declared() {
            let device = self.devices.state();
            if !device.is_in_sync() {
                let mut state = self.state.lock();
                state.last_resync_bytes =
                    device.partner().map_or(device.out_of_sync, |_| state.last_resync_bytes.max(device.out_of_sync));
            }
            self.report(&declared, device);
            self.pause(SLOW_PACE).await;
        }
    }

    pub(super) fn report(&self, declared: &DeclaredMirror, device: DeviceState) {
        let (health, detail) = declared.system.judge(device, self.other_copy(declared).as_ref());
        let (state, is_owner) = (self.state.lock(), declared.system.mirror.owner == self.here);
        let problem = state.problems.values().cloned().collect::<Vec<_>>().join("; ");
        let kept = state.superseded.iter().map(|file| {
            format!("a takeover has superseded the copy in {file}; mount it with `-o loop,nouuid` to save data, then delete it")
        });
        let own = (is_owner && health != MirrorHealth::Protected).then(|| detail.clone());
        let parts: Vec<String> =
            own.into_iter().chain([problem.clone()]).chain(kept).filter(|part| !part.is_empty()).collect();
        let reason = if parts.is_empty() {
            String::new()
        } else {
            format!("mirror of {}: {}", declared.system.name, parts.join("; "))
        };
        let status = CopyStatus {
            version: declared.system.mirror.version,
            is_attached: device.disk != DiskState::Diskless && !state.has_diverged,
            is_usable: device.disk > DiskState::Inconsistent,
            is_connected: device.partner().is_some(),
            has_images: state.has_images,
            size_bytes: self.devices.file_size(),
            state: health,
            detail: match (health, &state.round_trip) {
                _ if !is_owner => String::new(),
                (MirrorHealth::Protected, Some((partner, ms))) if *ms > ROUND_TRIP_MAX_MS => {
                    format!("each write waits {ms} ms for {partner}; a replica suits a slow link better")
                }
                _ => detail,
            },
            problem,
            out_of_sync_bytes: ByteSize(device.out_of_sync.0.next_multiple_of(ByteSize::mib(1).0)),
            last_resync_bytes: state.last_resync_bytes,
            superseded: state.superseded.clone(),
        };
        let report = CopyReport { status, is_mounted: state.is_mounted, reason };
        self.reports.send_if_modified(|all| all.insert(self.devices.mirror, report.clone()).as_ref() != Some(&report));
    }

    /// Releases and deletes a copy that the log no longer has. A former partner keeps its data until the new one has all of it.
    async fn remove_if_unused(&self) -> Result<bool, Failure> {
        let mirror = self.devices.mirror;
        let is_deleted = match self.api.look(|view| view.mirrors.get(&mirror).cloned()) {
            _ if self.declared().is_some() => return Ok(false),
            Some(declared) => declared.system.mirror.phase == MirrorPhase::Both,
            None if self.api.find_newest(Kind::Pool, mirror).await?.is_none()
                && self.epoch().await? == self.record.lock().epoch =>
            {
                true
            }
            None => return Ok(false),
        };
        disk_moves::start_again(self).await?;
        let mut helper = self.helper("device");
        self.devices.call(&mut helper, Operation::Remove).await?;
        for part in helper::PARTS {
            Unit::new(&self.api.context.client, helper::TEMPLATE, format!("{}-{part}", mirror.simple()))
                .erase()
                .await?;
        }
        *self.state.lock() = CopyState::default();
        if is_deleted {
            // A takeover or a restore of the cluster may have chosen an older copy.
            let is_replaced = self.api.look(|view| view.mirrors.contains_key(&mirror));
            let CopyRecord { may_be_newer, epoch, .. } = self.record.lock().clone();
            self.remove_files(is_replaced && (may_be_newer || self.epoch().await? != epoch)).await?;
            self.api.records.forget_mirror(mirror);
        }
        Ok(is_deleted)
    }

    pub(super) async fn remove_files(&self, sets_aside: bool) -> Result<(), Failure> {
        let (pool, request) =
            (self.record.lock().local_pool.clone(), RemoveMirrorRequest { mirror: self.devices.mirror, sets_aside });
        // The files of a deleted pool stay.
        if sets_aside || self.api.look(|view| view.pools.get(&pool).is_some()) {
            self.api.await_reply(&pool, self.api.worker(&pool).call::<RemoveMirror>(request)).await?;
            self.api.changed(&pool).await;
        }
        Ok(())
    }

    pub(super) async fn epoch(&self) -> Result<String, Failure> {
        Ok(self.api.cluster().call::<GetStatus>(Empty {}).await?.epoch)
    }
}

pub(super) fn helper_of(api: &Api, mirror: Uid, part: &str) -> Helper {
    Helper::new(Unit::new(&api.context.client, helper::TEMPLATE, format!("{}-{part}", mirror.simple())))
}
