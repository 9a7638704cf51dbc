//! Supervision of one unit as a state machine: events are the input, actions are the output.
//!
//! Not part of this crate: processes, clocks, sockets and files (see `acp-io-supervised-process` and `services/framework`), and
//! anything about several units, except their start order ([`start_order`]).
//!
//! **Invariants**:
//!
//! - The process has ended ([`Input::Exited`] or [`Input::SpawnFailed`]) before the next [`Output::Spawn`], so a unit
//!   never has two main processes.
//! - A stopped unit is not started until there is a command to start it.
//! - Without commands by an operator, at most [`ENDS_MAX`] unplanned exits of kind [`Verdict::Bug`] or
//!   [`Verdict::Done`] happen within [`ENDS_WINDOW`].
//!
//! The reaction to every input in every state is defined in `tests/grid.txt`.
//!
//! `services/framework` owns one [`Machine`] for each unit, executes the outputs in order, and calls [`Machine::step`]
//! with [`Input::Tick`] at [`Machine::next_deadline`].

mod order;
mod policy;
mod unit_machine;

pub use order::{OrderError, start_order};
pub use policy::{
    ENDS_MAX, ENDS_WINDOW, KILL_REPEAT, PAUSE_MAX, PAUSE_MIN, Policy, READY_RESETS, Readiness, Restart, Verdict,
    describe, judge,
};
pub use unit_machine::{Input, Machine, Output, UnitHistory};
