//! The simulated network: packet loss and delays.

use crate::sim::world::{Micros, SECOND_US};
use acp_dev_seeded_rng::Random;

/// A node that is cut off regularly: duration and interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bursts {
    pub(crate) node: usize,
    pub(crate) length_us: Micros,
    pub(crate) period_us: Micros,
}

/// The network between the nodes, and between nodes and hub.
#[derive(Debug, Default)]
pub(crate) struct Network {
    pub(crate) loss_percent: u64,
    pub(crate) bursts: Option<Bursts>,
    /// A node whose datagrams are all dropped, while its connection to the hub works.
    pub(crate) without_datagrams: Option<usize>,
    /// Nodes with an index below this one cannot reach the others.
    pub(crate) cut_at: Option<usize>,
}

impl Network {
    /// Returns the delay of a datagram, or `None` if it is lost.
    pub(crate) fn carry_datagram(&self, now: Micros, from: usize, to: usize, random: &mut Random) -> Option<Micros> {
        let dropped = [from, to].map(Some).contains(&self.without_datagrams);
        self.carry(now, from, to, random).filter(|_| !dropped)
    }

    /// Returns the delay of a packet, or `None` if it is lost.
    fn carry(&self, now: Micros, from: usize, to: usize, random: &mut Random) -> Option<Micros> {
        let lost = random.below(100) < self.loss_percent;
        let cut = self.cut_at.is_some_and(|cut| (from < cut) != (to < cut));
        let silent = self.is_silent(now, from) || self.is_silent(now, to);
        (!lost && !cut && !silent).then(|| 200 + random.below(600))
    }

    /// Returns the delay of a packet between a node and the hub, which is on the same side as the nodes from `cut_at`
    /// on.
    pub(crate) fn carry_hub(&self, now: Micros, node: usize, random: &mut Random) -> Option<Micros> {
        self.carry(now, node, usize::MAX, random)
    }

    fn is_silent(&self, now: Micros, node: usize) -> bool {
        self.bursts.is_some_and(|bursts| {
            bursts.node == node && now > 10 * SECOND_US && now % bursts.period_us < bursts.length_us
        })
    }
}
