//! Pauses guests whose disks grow in a full pool, and resumes them when there is space again. The guests never see a
//! failed write.
//!
//! QEMU pauses a guest by itself before the guest sees a failed write; this module resumes it. A pause that a user has
//! requested ends only with `resume`, or with the shutdown of a container.

use std::collections::BTreeMap;

use acp_base::{Name, Uid};
use acp_io_rpc::Mirror;
use acp_wire_api::{
    Empty, Method,
    vmm::{Pause, Resume},
};
use acp_wire_model::{
    Kind, Object,
    pool::{PoolState, PoolStatus},
    system::SystemState,
};
use tokio::time::{Duration, Instant};

use super::Owner;
use crate::{names::VMM, persist::PauseReason, service::entry::Entry};

/// Time for which a requested pause may still take effect. Until then, the reason is kept even if there is space again,
/// so that the guest is resumed.
const PAUSE_LANDS_MAX: Duration = Duration::from_secs(60);

impl Owner {
    /// Returns the last status of each pool, by its ID.
    fn pool_statuses(&self) -> BTreeMap<Name, PoolStatus> {
        let pools = self
            .objects
            .objects()
            .filter(|object| object.kind == Kind::Pool)
            .filter_map(|object| Some((object.uid.to_string().parse().ok()?, object.status_as::<PoolStatus>()?)));
        pools.collect()
    }

    /// Returns whether the pools of all disks of a guest can take writes.
    pub(super) fn has_pool_space(&self, entry: &Entry) -> bool {
        are_pools_ready(entry, &self.pool_statuses())
    }

    /// Compares the disks of all guests with the last status of the pools.
    pub(super) fn check_pool_space(&mut self) {
        let pools = self.pool_statuses();
        let at_work = self.entries.values().filter(|entry| entry.suspending_job().is_none());
        let due: Vec<(Uid, Due)> = at_work.filter_map(|entry| Some((entry.uid, due(entry, &pools)?))).collect();
        // Their reason depends on the state of the pool.
        let is_shared = |pool: &Name| {
            pool.as_str()
                .parse()
                .ok()
                .and_then(|uid| self.objects.get(uid))
                .is_some_and(|pool| pool.spec["shared"] == true)
        };
        let has_failed =
            |pool: &&Name| pools.get(*pool).is_some_and(|status| status.state == PoolState::Failed) && is_shared(pool);
        let affected = self.entries.values_mut().filter_map(|entry| {
            let failed = entry.run().disks.0.values().filter_map(|disk| disk.pool.as_ref()).find(has_failed).cloned();
            let is_changed = std::mem::replace(&mut entry.guest.failed_pool, failed) != entry.guest.failed_pool;
            (is_changed || entry.guest.is_stuck).then_some(entry.uid)
        });
        for uid in affected.collect::<Vec<_>>() {
            self.publish_system(uid);
        }
        for (uid, due) in due {
            match due {
                // The reason is recorded first: a guest paused for an unknown reason would never be resumed.
                Due::Pause(pool) => {
                    self.set_pause_reason(uid, Some(PauseReason::Full(pool)));
                    if let Some(entry) = self.entries.get_mut(&uid) {
                        entry.full_since = Instant::now();
                    }
                    self.press::<Pause>(uid);
                }
                Due::Resume => self.press::<Resume>(uid),
                Due::Forget => self.set_pause_reason(uid, None),
            }
        }
    }

    /// Records the reason why a guest is paused, or that it is not.
    pub(super) fn set_pause_reason(&mut self, uid: Uid, still: Option<PauseReason>) {
        let Some(entry) = self.entries.get_mut(&uid).filter(|entry| entry.still != still) else { return };
        entry.still = still;
        self.save_now(uid);
        self.publish_system(uid);
    }

    /// Sends a command to the machine monitor. A failed command is repeated at the next check.
    fn press<M: Method<Request = Empty>>(&self, uid: Uid) {
        let monitor = self.client.instance(VMM, &uid.simple());
        self.context.spawn("space for disks", async move {
            if let Err(failure) = monitor.call::<M>(Empty {}).await {
                tracing::info!(%uid, method = M::NAME, %failure, "cannot pause or resume a guest yet");
            }
        });
    }
}

/// Action that a guest needs.
#[derive(Debug)]
enum Due {
    /// Pause it: one of its disks grows in this pool, which is full.
    Pause(Name),
    /// Resume it: there is space again.
    Resume,
    /// Forget the reason for the pause: the guest is running.
    Forget,
}

fn are_pools_ready(entry: &Entry, pools: &BTreeMap<Name, PoolStatus>) -> bool {
    let mut statuses = entry.run().disks.0.values().filter_map(|disk| pools.get(disk.place()?.0));
    statuses.all(|status| status.state == PoolState::Ready)
}

fn due(entry: &Entry, pools: &BTreeMap<Name, PoolStatus>) -> Option<Due> {
    let disks = entry.run().disks.0.values().filter_map(|disk| disk.place());
    let disks: Vec<_> = disks.filter_map(|(pool, volume)| Some((pool, volume, pools.get(pool)?))).collect();
    let has_room = are_pools_ready(entry, pools);
    let was_full = matches!(entry.still, Some(PauseReason::Full(_)));
    match entry.report.as_ref()?.state {
        SystemState::Running if was_full && has_room => {
            (entry.full_since.elapsed() > PAUSE_LANDS_MAX).then_some(Due::Forget)
        }
        SystemState::Running => {
            let growing = disks.iter().find(|(_, volume, status)| status.growing.contains(volume));
            growing.map(|(pool, ..)| Due::Pause((*pool).clone()))
        }
        SystemState::Paused if entry.guest.is_stuck && entry.still.is_none() && !has_room => {
            let full = disks.iter().find(|(_, _, status)| status.state == PoolState::Full);
            full.map(|(pool, ..)| Due::Pause((*pool).clone()))
        }
        SystemState::Paused => {
            let is_ours = was_full || (entry.guest.is_stuck && entry.still.is_none());
            (is_ours && has_room).then_some(Due::Resume)
        }
        _ => None,
    }
}

/// Explains why a guest is paused; empty if a user has requested it. `objects` has the names of the pools.
pub(super) fn reason(entry: &Entry, objects: &Mirror) -> String {
    let lease = entry.lease.borrow().reason.clone();
    match &entry.still {
        _ if !lease.is_empty() => lease,
        Some(PauseReason::Full(pool)) => {
            format!(
                "its pool {} is full: it continues automatically when there is free space",
                pool_name(pool, objects)
            )
        }
        Some(PauseReason::Asked) => String::new(),
        None if entry.guest.is_stuck => {
            let error = named_disk_error(entry, objects).unwrap_or_else(|| entry.guest.said.clone());
            // A new machine monitor has not seen the error.
            let error = if error.is_empty() { "a disk has an I/O error" } else { &error };
            let mut pools =
                entry.run().disks.0.values().filter_map(|disk| objects.get(disk.pool.as_ref()?.as_str().parse().ok()?));
            let has_failed =
                |pool: &Object| pool.status_as::<PoolStatus>().is_some_and(|status| status.state == PoolState::Failed);
            if let Some(pool) = pools.clone().find(|pool| has_failed(pool) && pool.spec["shared"] != true) {
                return format!("{error}: the pool has failed; for the remedy: acpctl pool show {}", pool.name);
            }
            // In a shared pool, an open file never works again after its locks were lost.
            let unless = match pools.any(|pool| pool.spec["shared"] == true) {
                true => {
                    "; if it stays paused while the pool is ready, the storage has evicted this node: stop and start the system"
                }
                false => "",
            };
            format!("{error}: it continues automatically when the problem is solved{unless}")
        }
        None => entry.report.as_ref().map(|report| report.reason.clone()).unwrap_or_default(),
    }
}

/// Returns the name of a pool that is given by its ID or its name.
pub(super) fn pool_name<'a>(pool: &'a Name, objects: &'a Mirror) -> &'a str {
    let known = pool.as_str().parse().ok().and_then(|uid| objects.get(uid));
    known.map_or(pool.as_str(), |pool| &pool.name)
}

/// Returns QEMU's I/O error with the names of the disk and its pool. QEMU only knows the node, such as `disk2.-1`.
fn named_disk_error(entry: &Entry, objects: &Mirror) -> Option<String> {
    let (node, error) = entry.guest.said.strip_prefix("disk disk")?.split_once(": ")?;
    let slot: u32 = node.split('.').next()?.parse().ok()?;
    let (name, disk) =
        entry.run().disks.0.iter().find(|(_name, disk)| disk.slot.is_some_and(|its| its.get() == slot))?;
    Some(format!("disk {name} in pool {}: {error}", pool_name(disk.pool.as_ref()?, objects)))
}
