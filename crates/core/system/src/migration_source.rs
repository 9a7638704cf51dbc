//! The source node of a migration: which action comes next, whatever fails and whichever node crashes.
//!
//! [`crate::work`] decides whether the system may leave, and the driver copies its disks and its memory.
//!
//! **Invariants**, each held by a simulation in which both nodes crash at random:
//! - once the target may have everything, nothing of the system runs or is deleted here before the log has said where the system is;
//! - the guest resumes here only after the log has ordered its system to stay, so that no earlier order can take it away.

use acp_base::{Code, Failure, Uid};

/// Maximum number of times that the handover is repeated because the spec has changed.
const CHANGES_MAX: u32 = 3;

/// Maximum number of attempts to resume the guest of a system that stays. After that, an operator must resume it.
const UNDO_MAX: u32 = 300;

/// Location of a system according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// Node of the system.
    pub node: Uid,
    /// Version of the system's spec.
    pub version: u64,
    /// Version of the spec with which the system left its previous node; 0 if it has always been on the same node.
    pub moved_at_version: u64,
}

/// An action of the driver. There is one at a time: the next one replaces it. An action that has failed and is returned again is repeated after
/// a pause.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Copy the disks, then the memory, until the guest is paused.
    Carry,
    /// Send the rest of both. In parallel, record that the target may have everything, and check that the log responds.
    /// Otherwise, the guest would be paused until it does.
    Offer,
    /// Record this version, and make the target record that it has everything for an order of this version.
    AskToKeep { version: u64 },
    /// Assign the system to a node in the log, if its spec has this version. If this is the own node, the system stays
    /// and its version increases.
    Order { to: Uid, version: u64 },
    /// Query the log for the location of the system, which needs a quorum.
    Locate,
    /// Abort the migration and resume the guest.
    Undo,
    /// Remove the units on this node.
    RemoveUnits,
    /// Remove the units and the disks on this node.
    RemoveAll,
    /// The migration is complete.
    End(End),
}

/// The result of a migration, on the source node.
#[derive(Clone, Debug, PartialEq)]
pub enum End {
    /// The system is on another node.
    Gone,
    /// The system stays on this node.
    Stays(Failure),
    /// The system is on this node again after it has run elsewhere. It boots from its disks.
    Returned(Failure),
}

/// An event.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The last action has ended. If an order has failed, the log may have accepted it anyway.
    Done(Result<(), Failure>),
    /// Answer to [`Action::Locate`]; `None` if the system no longer exists in the log.
    Located(Option<Location>),
    /// The migration is cancelled.
    Cancel,
}

/// Current action and its purpose.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "a migration has one stage")]
enum Stage {
    Carrying,
    Offering,
    Keeping,
    Ordering,
    Locating,
    OrderingToStay,
    Undoing { failures: u32 },
    Removing { act: Action, then: End },
}

/// A migration to another node.
#[derive(Clone, Debug, PartialEq)]
pub struct MigrationSource {
    here: Uid,
    to: Uid,
    /// Version of the spec for which the log must assign the system to the target.
    version: u64,
    /// Whether the disks are copied. Otherwise, both nodes share them.
    takes_disks: bool,
    stage: Stage,
    changes: u32,
    /// Reason why the system stays, if it does.
    failure: Failure,
}

impl MigrationSource {
    /// Creates a migration for this version of the spec. The first action is [`Action::Carry`].
    pub fn new(here: Uid, to: Uid, version: u64, takes_disks: bool) -> Self {
        let failure = Failure::new(Code::Cancelled, "cancelled");
        Self { here, to, version, takes_disks, stage: Stage::Carrying, changes: 0, failure }
    }

    /// Continues after a restart of the service. The system stays, unless the log has already assigned it to another
    /// node. `is_offered` tells whether [`Action::Offer`] has recorded that the target may have everything.
    pub fn resume(mut self, is_offered: bool) -> (Self, Action) {
        self.failure = Failure::unavailable("the hypervisor was restarted meanwhile: try again");
        self.changes = CHANGES_MAX;
        let act = if is_offered { self.locate() } else { self.undo() };
        (self, act)
    }

    /// Returns whether the migration can still be cancelled.
    pub const fn can_cancel(&self) -> bool {
        matches!(self.stage, Stage::Carrying | Stage::Offering)
    }

    /// Processes an input and returns the next action, or `None` if the current one continues.
    pub fn step(&mut self, input: Input) -> Option<Action> {
        match input {
            Input::Cancel => self.can_cancel().then(|| self.undo()),
            Input::Located(location) => (self.stage == Stage::Locating).then(|| self.located(location)),
            Input::Done(result) => Some(self.done(result)),
        }
    }

    fn done(&mut self, result: Result<(), Failure>) -> Action {
        match (&self.stage, result) {
            (Stage::Carrying, Ok(())) => self.enter(Stage::Offering, Action::Offer),
            (Stage::Offering, Ok(())) => self.hand_over(),
            (Stage::Carrying | Stage::Offering, Err(failure)) => {
                self.failure = failure;
                self.undo()
            }
            (Stage::Keeping, Ok(())) => {
                self.enter(Stage::Ordering, Action::Order { to: self.to, version: self.version })
            }
            (Stage::Ordering, Ok(())) => self.remove(self.takes_disks, End::Gone),
            // The target may have written its record, and the log may have accepted the order.
            (Stage::Keeping | Stage::Ordering, Err(failure)) => {
                self.failure = failure;
                self.locate()
            }
            (Stage::Locating, _) | (Stage::OrderingToStay, Err(_)) => self.locate(),
            (Stage::OrderingToStay, Ok(())) => self.undo(),
            (Stage::Undoing { failures }, Err(_)) if *failures < UNDO_MAX => {
                let failures = failures + 1;
                self.enter(Stage::Undoing { failures }, Action::Undo)
            }
            (Stage::Undoing { .. }, _) => Action::End(End::Stays(self.failure.clone())),
            (Stage::Removing { act, .. }, Err(_)) => act.clone(),
            (Stage::Removing { then, .. }, Ok(())) => Action::End(then.clone()),
        }
    }

    /// Continues according to the location in the log, which alone is authoritative.
    fn located(&mut self, location: Option<Location>) -> Action {
        match location {
            Some(at) if at.node == self.here && at.moved_at_version >= self.version => {
                self.remove(false, End::Returned(self.failure.clone()))
            }
            // The target still has everything, and is asked to keep it for an order of the new version.
            Some(at) if at.node == self.here && at.version != self.version && self.changes < CHANGES_MAX => {
                (self.version, self.changes) = (at.version, self.changes + 1);
                self.hand_over()
            }
            Some(at) if at.node == self.here => {
                self.enter(Stage::OrderingToStay, Action::Order { to: self.here, version: at.version })
            }
            Some(at) if at.node == self.to && at.moved_at_version == self.version => {
                self.remove(self.takes_disks, End::Gone)
            }
            // The system is on a third node or was deleted. It is unknown here which node has its disks.
            Some(_) | None => self.remove(false, End::Gone),
        }
    }

    fn hand_over(&mut self) -> Action {
        self.enter(Stage::Keeping, Action::AskToKeep { version: self.version })
    }

    fn locate(&mut self) -> Action {
        self.enter(Stage::Locating, Action::Locate)
    }

    fn undo(&mut self) -> Action {
        self.enter(Stage::Undoing { failures: 0 }, Action::Undo)
    }

    fn remove(&mut self, with_disks: bool, then: End) -> Action {
        let act = if with_disks { Action::RemoveAll } else { Action::RemoveUnits };
        self.enter(Stage::Removing { act: act.clone(), then }, act)
    }

    fn enter(&mut self, stage: Stage, act: Action) -> Action {
        self.stage = stage;
        act
    }
}
