//! S2: every node loses packets.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use crate::fixtures::{
    five::{Five, NODES, name},
    times,
};

cases! {
    slow {
        a_short_ten_percent_packet_loss_changes_no_verdict: |five: &Five| a_tenth(five, SHORT);
        a_short_thirty_percent_packet_loss_takes_no_node_down: |five: &Five| three_tenths(five, SHORT);
        ten_percent_packet_loss_changes_no_verdict: |five: &Five| a_tenth(five, LONG);
        thirty_percent_packet_loss_takes_no_node_down: |five: &Five| three_tenths(five, LONG);
    }
}

/// Duration of the packet loss in a short and in a full run.
pub(super) const SHORT: Duration = Duration::from_secs(45);
pub(super) const LONG: Duration = Duration::from_secs(300);
/// Interval at which the conclusions are checked.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Conclusions of the rings and hubs of all nodes so far.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct DetectionCounts {
    /// Nodes that a ring has declared dead or suspect.
    ring_down: f64,
    suspected: f64,
    /// Nodes that the leading hub has declared dead, or anything other than online.
    pub(super) down: f64,
    not_online: f64,
}

impl DetectionCounts {
    pub(super) fn so_far(five: &Five) -> Result<Self> {
        let mut sum = Self::default();
        for number in NODES {
            let ring = |held: &str| five.metric(number, "cluster", "acp_cluster_ring_changes_total", held);
            sum.ring_down += ring("\"down\"")?;
            sum.suspected += ring("\"suspect\"")?;
            let verdicts = |word: &str| five.metric(number, "hub", "acp_hub_verdicts_total", word);
            sum.down += verdicts("\"down\"")?;
            sum.not_online += verdicts("verdict")? - verdicts("\"online\"")?;
        }
        Ok(sum)
    }

    pub(super) fn since(self, before: Self) -> Self {
        Self {
            ring_down: self.ring_down - before.ring_down,
            suspected: self.suspected - before.suspected,
            down: self.down - before.down,
            not_online: self.not_online - before.not_online,
        }
    }
}

/// Every node loses this share of its packets in both directions. Meanwhile, the conclusions must fulfil the condition.
fn lossy(five: &Five, percent: u8, length: Duration, is_fine: impl Fn(&DetectionCounts) -> bool) -> Result<()> {
    super::wait_multicast(five)?;
    let before = DetectionCounts::so_far(five)?;
    for number in NODES {
        five.lab().lose(name(number)?, format!("{percent}%").parse()?)?;
    }
    let (since, length) = (Instant::now(), length * times()?);
    while since.elapsed() < length {
        thread::park_timeout(LOOK_EVERY.min(length));
        let concluded = DetectionCounts::so_far(five)?.since(before);
        ensure!(is_fine(&concluded), "{concluded:?} after {:?}", since.elapsed());
    }
    five.heal()?;
    // Connections that have lost too many packets end a moment later, and a change that they carry fails.
    for number in NODES {
        let set = || five.run(number, &["node", "set", "n1", "--description", &format!("{percent} {number}")]);
        acp_dev_testkit::wait_for("a change", crate::fixtures::five::LIMIT, || {
            set().map_err(|error| format!("{error:#}"))
        })?;
    }
    Ok(())
}

/// Loses one packet in ten between each pair of nodes: both ends lose one in twenty.
fn a_tenth(five: &Five, length: Duration) -> Result<()> {
    lossy(five, 5, length, |seen| seen.not_online == 0.0 && seen.ring_down == 0.0 && seen.suspected == 0.0)
}

/// Loses three packets in ten: both ends lose one in six.
fn three_tenths(five: &Five, length: Duration) -> Result<()> {
    lossy(five, 16, length, |seen| seen.down == 0.0)
}
