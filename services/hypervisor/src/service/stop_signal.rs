//! Collects the facts by which a paused container is resumed for its shutdown.

use acp_base::Uid;
use acp_core_system::{
    stop_signal::{Action, Container},
    work::Work,
};

use super::Owner;

impl Owner {
    /// Returns the next action of a shutdown. A virtual machine only gets its power button pressed.
    pub(super) fn shutdown_action(&self, uid: Uid) -> Action {
        let Some(entry) = self.entries.get(&uid).filter(|entry| entry.spec.is_container()) else {
            return Action::Signal;
        };
        let is_paused = entry.still.is_some();
        // The snapshot of a stack pauses all containers, because they write to the volumes of each other.
        let is_being_copied = entry.is_active(Work::Snapshot) || (is_paused && self.writes_to_copied_disk(entry));
        Container { is_paused, has_room: self.has_pool_space(entry), is_being_copied }.next_action()
    }

    /// Returns whether a system can shut down cleanly even if it is paused now.
    pub(super) fn can_resume_for_shutdown(&self, uid: Uid) -> bool {
        self.entries.get(&uid).is_some_and(|entry| entry.spec.is_container() && self.has_pool_space(entry))
    }
}
