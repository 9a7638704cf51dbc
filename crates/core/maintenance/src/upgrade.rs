//! Rolling upgrades: the plan, the requests of operators, and the order in which nodes get their turns.
//!
//! A turn takes two log entries. The first marks the node as `working` in the upgrade and gives the turn a number. The
//! second begins the maintenance in the node's spec. The turn lasts until that spec names it as ended. Each entry is
//! written on condition that its object is unchanged, so any controller can continue an upgrade at any moment.
//!
//! **Invariants**: at most one node has a turn, unless an operator skips a node that is offline. No turn begins before the
//! previous node has been free of new errors for its time. A voter gets no turn if the quorum depends on it because
//! another voter is absent.

mod coordinator;
mod plan;
mod request;

pub use coordinator::{Coordinator, Decision, Facts, HealthError};
pub use plan::{NodePackages, Options, Plan, plan};
pub use request::{abort, back, may_maintain, may_start, pause, resume, skip};
