//! Dead-man timer of a virtual machine: it stops the guest if the lease is not renewed.
//!
//! **Invariant**: the processors are paused from `pause_at` on, and the machine is killed at `kill_at`, unless the
//! lease was extended before with the same or a higher term. A kill is final.

use std::time::Duration;

use acp_base::BootInstant;

use crate::{Timing, timing::TTL_MAX};

/// Deadlines of a virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// Term of the lease.
    pub term: u64,
    /// Time when the processors are paused.
    pub pause_at: BootInstant,
    /// Time when the machine is killed.
    pub kill_at: BootInstant,
}

impl Deadlines {
    /// Calculates the deadlines for a renewal that was sent at this time.
    pub fn counted_from(sent: BootInstant, term: u64, timing: &Timing) -> Self {
        Self { term, pause_at: sent + timing.pause(), kill_at: sent + timing.kill() }
    }

    /// Whether the deadlines are longer than any normal renewal. Such deadlines are only given while failover is off.
    pub fn rests(&self, now: BootInstant) -> bool {
        self.kill_at.since(now) > TTL_MAX
    }

    /// Returns the action that is due at this time.
    pub fn due(&self, now: BootInstant) -> DeadManAction {
        match () {
            () if now >= self.kill_at => DeadManAction::Kill,
            () if now >= self.pause_at => DeadManAction::Pause,
            () => DeadManAction::Run,
        }
    }
}

/// Action for the virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeadManAction {
    /// The machine may run.
    Run,
    /// The processors must be paused.
    Pause,
    /// The machine must be killed.
    Kill,
}

/// Error: the extension has an older term than the known one, so its sender is outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("term {given} is older than term {known}, with which the virtual machine runs")]
pub struct OldTerm {
    /// Term of the extension.
    pub given: u64,
    /// The known term.
    pub known: u64,
}

/// The timer. The driver calls [`DeadMan::due`] whenever it wakes up, and at [`DeadMan::next_deadline`].
#[derive(Clone, Copy, Debug, Default)]
pub struct DeadMan {
    deadlines: Option<Deadlines>,
    has_killed: bool,
}

impl DeadMan {
    /// Creates a timer with the deadlines from before a restart of the driver.
    pub const fn resumed(deadlines: Deadlines) -> Self {
        Self { deadlines: Some(deadlines), has_killed: false }
    }

    /// Sets new deadlines. They may be earlier than the previous ones, if the lease is about to be lost.
    pub fn extend(&mut self, deadlines: Deadlines) -> Result<(), OldTerm> {
        if let Some(known) = self.deadlines.map(|known| known.term).filter(|known| deadlines.term < *known) {
            return Err(OldTerm { given: deadlines.term, known });
        }
        self.deadlines = Some(deadlines);
        Ok(())
    }

    /// Returns the due action. A machine without deadlines runs without a lease.
    pub fn due(&mut self, now: BootInstant) -> DeadManAction {
        let due = self.deadlines.map_or(DeadManAction::Run, |deadlines| deadlines.due(now));
        self.has_killed |= due == DeadManAction::Kill;
        if self.has_killed { DeadManAction::Kill } else { due }
    }

    /// Returns the current deadlines.
    pub const fn deadlines(&self) -> Option<Deadlines> {
        self.deadlines
    }

    /// Returns the time until the next action.
    pub fn next_deadline(&self, now: BootInstant) -> Option<Duration> {
        let deadlines = self.deadlines.filter(|_| !self.has_killed)?;
        let next = [deadlines.pause_at, deadlines.kill_at].into_iter().find(|at| *at > now)?;
        Some(next.since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(millis: u64) -> BootInstant {
        BootInstant::from_millis(millis)
    }

    fn deadlines(term: u64, sent: u64) -> Deadlines {
        Deadlines::counted_from(at(sent), term, &Timing::DEFAULT)
    }

    #[test]
    fn pauses_and_kills_at_the_deadlines() {
        let mut timer = DeadMan::default();
        assert_eq!(
            (timer.due(at(1 << 40)), timer.next_deadline(at(0))),
            (DeadManAction::Run, None),
            "no lease, no end"
        );
        timer.extend(deadlines(1, 1_000)).expect("the first");
        assert_eq!(timer.due(at(3_999)), DeadManAction::Run);
        assert_eq!(timer.next_deadline(at(3_999)), Some(Duration::from_millis(1)));
        assert_eq!(timer.due(at(4_000)), DeadManAction::Pause);
        assert_eq!(timer.next_deadline(at(4_000)), Some(Duration::from_millis(1_500)));
        assert_eq!(timer.due(at(5_499)), DeadManAction::Pause);
        assert_eq!(timer.due(at(5_500)), DeadManAction::Kill);
        assert_eq!(timer.next_deadline(at(5_500)), None);
    }

    #[test]
    fn an_extension_takes_effect_only_before_the_kill() {
        let mut timer = DeadMan::resumed(deadlines(1, 0));
        assert_eq!(timer.due(at(4_000)), DeadManAction::Pause);
        timer.extend(deadlines(1, 3_800)).expect("the same term");
        assert_eq!(timer.due(at(4_000)), DeadManAction::Run);
        assert_eq!(timer.due(at(60_000)), DeadManAction::Kill, "a suspended machine is late for both");
        timer.extend(deadlines(2, 60_000)).expect("a newer term");
        assert_eq!(timer.due(at(60_000)), DeadManAction::Kill, "what was killed stays killed");
    }

    #[test]
    fn an_older_term_is_refused_and_changes_nothing() {
        let mut timer = DeadMan::resumed(deadlines(3, 0));
        assert_eq!(timer.extend(deadlines(2, 3_000)), Err(OldTerm { given: 2, known: 3 }));
        assert_eq!(timer.due(at(4_000)), DeadManAction::Pause);
    }
}
