//! Follows since when a system has not changed. Schedules skip a system that has not changed since its last backup or snapshot.
//!
//! **Invariant**: the time is not stored, so after a restart of this service every system counts as changed.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Name;
use acp_core_system::work::Work;
use acp_io_daemon::wall_now;
use acp_wire_model::{
    share::ShareSpec,
    system::{DiskSpec, SharedSpec, SystemState},
};

use super::{Owner, entry::Entry};

/// Pool and volume of the shares that are disks of containers, by the names of the shares.
pub(super) type SharedVolumes = BTreeMap<Name, (Name, Name)>;

impl Entry {
    fn is_stopped(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.state == SystemState::Stopped)
    }

    /// Lists the shares to which the system can write now.
    fn written_shares(&self) -> impl Iterator<Item = &Name> {
        let is_writable = |share: &SharedSpec| !share.read_only || share.also.0.values().any(|mount| !mount.read_only);
        let shares = self.run().shares.0.iter().filter(move |(_name, share)| !self.is_stopped() && is_writable(share));
        shares.map(|(name, _share)| name)
    }

    /// Returns whether the disks can change now. `written` are the volumes to which containers write through shares.
    fn can_change(&self, written: &BTreeSet<(&Name, &Name)>) -> bool {
        !self.is_stopped()
            || self.is_active(Work::Disks)
            || self.is_active(Work::Revert)
            || self.spec.disks.0.values().filter_map(DiskSpec::place).any(|place| written.contains(&place))
    }
}

impl Owner {
    /// Reads the declared shares again. A running container keeps its mounts, even those of a deleted or renamed share.
    pub(super) fn read_shares(&mut self) {
        let written: BTreeSet<&Name> = self.entries.values().flat_map(Entry::written_shares).collect();
        self.shared_volumes.retain(|share, _place| written.contains(share));
        let shares = self.objects.all::<ShareSpec>().into_iter();
        self.shared_volumes
            .extend(shares.filter_map(|share| Some((share.name, (share.spec.pool, share.spec.volume?)))));
    }

    /// Returns the systems whose snapshots are copying a disk to which a container writes through a share.
    pub(super) fn copying_for<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = &'a Entry> {
        let written = entry.written_shares().filter_map(|share| self.shared_volumes.get(share));
        let written: BTreeSet<(&Name, &Name)> = written.map(|(pool, volume)| (pool, volume)).collect();
        let copied = self.entries.values().filter(|other| other.is_active(Work::Snapshot));
        copied.filter(move |other| {
            other.spec.disks.0.values().filter_map(DiskSpec::place).any(|place| written.contains(&place))
        })
    }

    /// Publishes the systems that have begun or ceased to change.
    pub(super) fn follow_changes(&mut self) {
        let shares = self.entries.values().flat_map(Entry::written_shares);
        let written = shares.filter_map(|share| self.shared_volumes.get(share));
        let written: BTreeSet<(&Name, &Name)> = written.map(|(pool, volume)| (pool, volume)).collect();
        let mut outdated = Vec::new();
        for entry in self.entries.values_mut() {
            let since = (!entry.can_change(&written)).then(|| entry.unchanged_since.unwrap_or_else(wall_now));
            if std::mem::replace(&mut entry.unchanged_since, since) != since {
                outdated.push(entry.uid);
            }
        }
        for uid in outdated {
            self.publish_system(uid);
        }
    }
}
