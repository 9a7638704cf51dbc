//! Tests of the state machine of a unit.

mod behaviour;
mod grid;
mod properties;
