//! Collects the facts by which a paused container is resumed for its shutdown.

use acp_base::Uid;
use acp_core_system::{
    stop_signal::{Action, Container},
    work::Work,
};

use super::{Owner, entry::Entry};

impl Owner {
    /// Returns the next action of a shutdown. A virtual machine only gets its power button pressed.
    pub(super) fn shutdown_action(&self, uid: Uid) -> Action {
        let Some(entry) = self.entries.get(&uid).filter(|entry| entry.spec.is_container()) else {
            return Action::Signal;
        };
        let is_paused = entry.still.is_some();
        // The snapshot of a stack pauses all containers, because they write to the volumes of each other.
        let is_being_copied =
            entry.is_active(Work::Snapshot) || (is_paused && self.copying_for(entry).next().is_some());
        let is_urgent = entry.system.is_stop_urgent();
        Container { is_paused, has_room: self.has_pool_space(entry), is_being_copied, is_urgent }.next_action()
    }

    /// Cancels the snapshots that keep a container paused: its own, and those of the disks that it writes to.
    pub(super) fn cancel_copies(&self, uid: Uid) {
        let Some(entry) = self.entries.get(&uid) else { return };
        self.copying_for(entry).chain([entry]).for_each(Entry::cancel_copy);
    }

    /// Returns whether a system can shut down cleanly even if it is paused now.
    pub(super) fn can_resume_for_shutdown(&self, uid: Uid) -> bool {
        self.entries.get(&uid).is_some_and(|entry| entry.spec.is_container() && self.has_pool_space(entry))
    }
}
