//! Tests of the state machines of a system.

mod grid;
mod lease;
mod moving;
mod paused;
mod power;
mod prevented;
mod properties;
mod work;
