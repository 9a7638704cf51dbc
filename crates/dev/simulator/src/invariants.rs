//! Invariants that are checked after every step.

mod chain;
mod committed;
mod leader;
mod leases;
mod memory;
mod placed;
mod state;

use crate::world::World;

/// Checks the invariants, and stores earlier observations for comparison.
#[derive(Debug, Default)]
pub struct InvariantChecker {
    leaders: leader::Leaders,
    committed: committed::CommittedLog,
    chain: chain::Chain,
    leases: leases::Exclusive,
}

impl InvariantChecker {
    /// Checks every invariant.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn look(&mut self, world: &World, now: u64) -> Result<(), String> {
        self.leaders.look(world)?;
        self.committed.look(world)?;
        self.chain.look(world)?;
        placed::leases_match_assignment(world)?;
        self.leases.look(world, now)?;
        memory::is_as_new_as_the_disk(world, now)
    }

    /// Checks the final state, long after the last fault.
    ///
    /// # Errors
    /// Returns the first expected result that is missing.
    pub fn end(&self, world: &World, now: u64) -> Result<(), String> {
        state::all_are_equal(world)?;
        placed::all_run(world, now)
    }

    /// Returns the number of steps in which guests ran, summed over all guests.
    pub const fn running(&self) -> u64 {
        self.leases.running()
    }
}
