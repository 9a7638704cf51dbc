//! Decides when a container gets its stop signal. A paused program cannot handle it, so the container is resumed first.
//!
//! **Invariant**: a container is never resumed while a snapshot copies its files, or while one of its pools cannot take
//! writes. Its machine monitor refuses to resume it without a lease.

/// State of a container that is to shut down.
#[derive(Clone, Copy, Debug)]
pub struct Container {
    /// Whether it stays paused until the hypervisor resumes it.
    pub is_paused: bool,
    /// Whether the pools of its disks can take writes.
    pub has_room: bool,
    /// Whether a snapshot copies files that must not change meanwhile.
    pub is_being_copied: bool,
    /// Whether its stop time cannot be extended, because its node shuts down or another system needs its memory.
    pub is_urgent: bool,
}

/// Next action of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send the signal. The stop time begins.
    Signal,
    /// Resume the container, and decide again.
    Resume,
    /// Decide again later, so that the pause does not use up the stop time.
    Wait,
    /// Cancel the snapshot, and decide again later. Otherwise the program would be killed without its signal.
    CancelCopy,
}

impl Container {
    /// Returns the next action. In a full pool, the container ends without running, because that may be the only way to
    /// free space.
    pub const fn next_action(self) -> Action {
        if self.is_being_copied && self.is_urgent {
            Action::CancelCopy
        } else if self.is_being_copied {
            Action::Wait
        } else if self.is_paused && self.has_room {
            Action::Resume
        } else {
            Action::Signal
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_resumed_only_if_it_may_write() {
        let paused = Container { is_paused: true, has_room: true, is_being_copied: false, is_urgent: false };
        let running = Container { is_paused: false, ..paused };
        assert_eq!(paused.next_action(), Action::Resume);
        assert_eq!(running.next_action(), Action::Signal);
        assert_eq!(Container { has_room: false, ..paused }.next_action(), Action::Signal);
        for container in [paused, running] {
            assert_eq!(Container { is_being_copied: true, ..container }.next_action(), Action::Wait);
        }
    }

    #[test]
    fn an_urgent_stop_cancels_a_snapshot_before_the_container_runs() {
        let copied = Container { is_paused: true, has_room: true, is_being_copied: true, is_urgent: true };
        assert_eq!(copied.next_action(), Action::CancelCopy);
        assert_eq!(Container { is_being_copied: false, ..copied }.next_action(), Action::Resume);
    }
}
