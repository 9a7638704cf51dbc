//! Checks whether a history of calls to shared objects is linearizable: whether each call can have taken effect at one
//! point in time between its start and its end.
//!
//! Each object is a separate register. Linearizability is a local property, so each object can be checked on its own.
//! The algorithm is that of Wing and Gong, with Lowe's cache of visited configurations, as in `porcupine`. The crate
//! `stateright` has a similar checker, but without this cache. Its run time grows exponentially for histories that
//! contain violations or calls with unknown results. It also depends on an HTTP server.
//!
//! All clients are threads of one process and share a clock.
//!
//! **Invariant**: a call with an unknown result may have been executed at any time after its start, or never. This does
//! not affect conclusions from known results.

mod check;
mod model;
mod recorder;

pub use check::{Violation, check};
pub use model::{Action, Operation};
pub use recorder::Recorder;
