//! **Invariant**: the reported age of a slot differs from its true age only by the transmission time, even if it was
//! relayed.

use crate::sim::script::Simulations;

pub(crate) fn ages_do_not_lie(all: &Simulations) {
    all.expect_none(|life| life.wrong.get("age"));
    all.expect_faults(100, "was relayed", |life| life.relayed);
}
