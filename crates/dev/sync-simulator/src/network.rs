//! Simulated network.

use acp_dev_seeded_rng::Random;
use std::collections::BTreeSet;

/// Loss of datagrams, in addition to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No loss.
    None,
    /// Random loss of this percentage.
    Percent(u64),
    /// Each node receives nothing for 2 s in every 10 s, at different times.
    Bursts,
}

/// Network between nodes, which are identified by their index.
#[derive(Debug)]
pub struct Network {
    /// Loss of datagrams.
    pub loss: Loss,
    /// Nodes on the other side of a partition; `None` if there is no partition.
    pub side: Option<BTreeSet<usize>>,
    /// Whether the other side can still receive from this side.
    pub one_way: bool,
    /// Pairs of nodes, the lower index first, between which multicast does not work.
    pub deaf: BTreeSet<(usize, usize)>,
    /// Whether datagrams are reordered and duplicated.
    pub is_unruly: bool,
}

impl Network {
    /// Creates a network without loss, delays and partitions.
    pub const fn calm() -> Self {
        Self { loss: Loss::None, side: None, one_way: false, deaf: BTreeSet::new(), is_unruly: false }
    }

    /// Returns the delays in microseconds after which the copies of a datagram arrive.
    pub(crate) fn pass(&self, random: &mut Random, now_us: u64, from: usize, to: usize, multicast: bool) -> Vec<u64> {
        let is_deaf = multicast && self.deaf.contains(&(from.min(to), from.max(to)));
        if is_deaf || self.is_cut(from, to) || self.is_lost(random, now_us, to) {
            return Vec::new();
        }
        let copies = if self.is_unruly && random.once_in(20) { 2 } else { 1 };
        (0..copies).map(|_| self.delay_us(random)).collect()
    }

    fn delay_us(&self, random: &mut Random) -> u64 {
        let usual = 50 + random.below(400);
        if self.is_unruly && random.once_in(10) { usual + random.below(50_000) } else { usual }
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        let Some(side) = &self.side else { return false };
        let crosses = side.contains(&from) != side.contains(&to);
        crosses && !(self.one_way && side.contains(&to))
    }

    fn is_lost(&self, random: &mut Random, now_us: u64, to: usize) -> bool {
        match self.loss {
            Loss::None => false,
            Loss::Percent(percent) => random.below(100) < percent,
            Loss::Bursts => (now_us / 1_000 + 1_370 * to as u64) % 10_000 < 2_000,
        }
    }
}
