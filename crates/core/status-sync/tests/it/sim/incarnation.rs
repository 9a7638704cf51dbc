//! **Invariant**: an older incarnation never replaces a newer one.

use crate::sim::script::Simulations;

pub(crate) fn no_older_incarnation_wins(all: &Simulations) {
    all.expect_none(|life| life.wrong.get("incarnation"));
    all.expect_faults(0, "came of an earlier life", |life| life.stale);
    all.expect_faults(0, "was begun again: nobody came back with an old disk", |life| life.begun_again);
}
