//! The target node of a migration: which action comes next, whatever fails and whichever node crashes. The source node is in
//! [`crate::migration_source`].
//!
//! The driver checks whether this node can run the system, and receives its disks and its memory.
//!
//! **Invariants**, each held by a simulation in which both nodes crash at random:
//! - the received data is deleted only after the log has shown that the system stays elsewhere, and after the source
//!   has ended the call;
//! - the guest resumes from its memory only if it has not run elsewhere since the memory was sent.

use acp_base::{Failure, Uid};

use crate::migration_source::Location;

/// An action of the driver. There is one at a time: the next one replaces it. An action that is returned again is repeated after a pause, or when
/// the log says something about the system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Create the disks, and start the QEMU that receives the guest.
    MakeRoom,
    /// Wait until the guest is loaded.
    Load,
    /// Record that everything is here for an order of this version. The source gets its answer only afterwards.
    Keep { version: u64 },
    /// Query the log for the location of the system.
    Locate,
    /// Take over the system and resume the guest. A guest that needs a lease gets it first, and resumes only if the log
    /// still has the same location. The action fails if the system has run elsewhere in the meantime.
    TakeOver,
    /// Take over a system that has run elsewhere in the meantime, so it boots from its disks.
    TakeDisks,
    /// Remove the units on this node. The disks remain for an operator.
    RemoveUnits,
    /// Remove everything that was received.
    RemoveAll,
    /// The migration is complete.
    End,
}

/// An event.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The last action has ended.
    Done(Result<(), Failure>),
    /// Answer to [`Action::Locate`]; `None` if the system no longer exists in the log.
    Located(Option<Location>),
    /// The source has sent everything, and requests a record of this for an order of this version.
    KeepAsked { version: u64 },
    /// The source has ended the call to which this migration belongs, or is not reachable.
    Released,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    MakingRoom,
    /// Disks and memory are being received.
    Open,
    Loading,
    Keeping,
    /// Everything was received, and only the log determines the location of the system.
    Whole,
    /// Last action before the end.
    Ending(Action),
}

/// A migration to this node.
#[derive(Clone, Debug, PartialEq)]
pub struct MigrationTarget {
    here: Uid,
    /// Version of the spec for which the log must assign the system to this node.
    version: u64,
    stage: Stage,
    /// Whether the call of the source is still open.
    is_held: bool,
}

impl MigrationTarget {
    /// Creates a migration for this version of the spec. The first action is [`Action::MakeRoom`].
    pub const fn new(here: Uid, version: u64) -> Self {
        Self { here, version, stage: Stage::MakingRoom, is_held: true }
    }

    /// Continues after a restart of the service. `is_whole` tells whether [`Action::Keep`] has recorded that everything is
    /// here.
    pub const fn resume(here: Uid, version: u64, is_whole: bool) -> (Self, Action) {
        let (stage, act) = match is_whole {
            true => (Stage::Whole, Action::Locate),
            false => (Stage::Ending(Action::RemoveAll), Action::RemoveAll),
        };
        (Self { here, version, stage, is_held: false }, act)
    }

    /// Returns whether disks and memory can be received.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Processes an input and returns the next action, or `None` if the current one continues.
    pub fn step(&mut self, input: Input) -> Option<Action> {
        match input {
            Input::Done(result) => self.done(result.is_ok()),
            Input::Located(location) => (self.stage == Stage::Whole).then(|| self.located(location)),
            Input::KeepAsked { version } => self.keep(version),
            Input::Released => {
                self.is_held = false;
                // Other actions must end first. Otherwise, the removal would be too early for something that is still
                // being created.
                matches!(self.stage, Stage::Open | Stage::Loading).then(|| self.end(Action::RemoveAll))
            }
        }
    }

    fn done(&mut self, is_ok: bool) -> Option<Action> {
        match self.stage {
            Stage::MakingRoom if is_ok && self.is_held => self.open(),
            Stage::MakingRoom => Some(self.end(Action::RemoveAll)),
            Stage::Loading if is_ok => Some(self.enter(Stage::Keeping, Action::Keep { version: self.version })),
            // The source receives the error and ends the call.
            Stage::Loading => self.open(),
            // Continue even after an error, because the record may be on disk anyway.
            Stage::Keeping | Stage::Whole => Some(self.enter(Stage::Whole, Action::Locate)),
            Stage::Ending(_) if is_ok => Some(Action::End),
            // The system may have run elsewhere while it was waiting for its lease.
            Stage::Ending(Action::TakeOver) => Some(self.enter(Stage::Whole, Action::Locate)),
            Stage::Ending(act) => Some(act),
            Stage::Open => None,
        }
    }

    fn keep(&mut self, version: u64) -> Option<Action> {
        let (stage, act) = match self.stage {
            Stage::Open => (Stage::Loading, Action::Load),
            // The spec was changed before the log accepted the order.
            Stage::Whole => (Stage::Keeping, Action::Keep { version }),
            Stage::MakingRoom | Stage::Loading | Stage::Keeping | Stage::Ending(_) => return None,
        };
        self.version = version;
        Some(self.enter(stage, act))
    }

    /// Continues according to the location in the log, which alone is authoritative.
    fn located(&mut self, location: Option<Location>) -> Action {
        match location {
            // The source may be lost, and these may be the only disks.
            None => self.end(Action::RemoveUnits),
            Some(at) if at.node == self.here && at.moved_at_version == self.version => self.end(Action::TakeOver),
            Some(at) if at.node == self.here => self.end(Action::TakeDisks),
            Some(at) if at.version > self.version && !self.is_held => self.end(Action::RemoveAll),
            Some(_undecided) => Action::Locate,
        }
    }

    fn open(&mut self) -> Option<Action> {
        self.stage = Stage::Open;
        None
    }

    fn end(&mut self, act: Action) -> Action {
        self.enter(Stage::Ending(act), act)
    }

    fn enter(&mut self, stage: Stage, act: Action) -> Action {
        self.stage = stage;
        act
    }
}
