//! **Invariant**: deleted or replaced values never come back, not even for a moment.

use crate::sim::script::Simulations;

pub(crate) fn nothing_deleted_returns(all: &Simulations) {
    all.expect_none(|life| life.wrong.get("deleted"));
    all.expect_faults(500, "was deleted", |life| life.gone);
}
