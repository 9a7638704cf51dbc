//! The only source of random decisions.

use acp_dev_seeded_rng::Random;

/// A pseudo-random number generator.
#[derive(Debug)]
pub(crate) struct Dice(Random);

impl Dice {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    /// Returns a number below `bound`, which must not be 0.
    pub(crate) const fn roll(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// Returns true with a probability of one in `times`.
    pub(crate) const fn once_in(&mut self, times: u64) -> bool {
        self.0.once_in(times)
    }

    /// Returns a random element, if there is one.
    pub(crate) fn pick(&mut self, among: &[usize]) -> Option<usize> {
        let count = u64::try_from(among.len()).ok().filter(|count| *count > 0)?;
        among.get(usize::try_from(self.roll(count)).ok()?).copied()
    }

    /// Returns the number of a random node.
    pub(crate) fn node(&mut self) -> usize {
        usize::try_from(self.roll(crate::node::NODES as u64)).unwrap_or_default()
    }
}
