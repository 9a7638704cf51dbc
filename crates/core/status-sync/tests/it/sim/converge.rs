//! **Invariant**: when the faults have ended, all replicas hold the current slots of each node, and the same slots of
//! dead nodes.

use crate::sim::script::Simulations;

pub(crate) fn replicas_converge(all: &Simulations) {
    all.expect_none(|life| life.difference.as_ref());
    all.expect_faults(1_000, "was lost or late", |life| life.stale + life.repeats);
}
