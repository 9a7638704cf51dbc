//! Measures the cost of replication per node, depending on the number of nodes, while all nodes change their slots. The
//! CPU time of the simulation itself is not measured, because it includes all nodes.

use std::{collections::BTreeSet, time::Duration};

use acp_core_status_sync::Config;
use rustix::time::{ClockId, clock_gettime};

use crate::{
    network::Loss,
    world::{ReceivedMessages, World},
};

/// Number of slots per node. Each node changes all of them every second.
pub const SLOTS: u64 = 5;

/// Size of a slot's value in bytes: a state with a few fields.
pub const VALUE_BYTES: usize = 150;

/// Time until new nodes know each other. They query their neighbours for 8 s.
const WARM_MS: u64 = 10_000;

/// Duration of the measurement.
const SECONDS: u64 = 4;

/// Interval at which the replicas are compared, and the time limit until they are equal.
const LOOK_MS: u64 = 20;
const EQUAL_MAX_MS: u64 = 60_000;

/// Maximum number of nodes whose replicas are compared.
const COMPARED: usize = 32;

/// Result of a measurement.
#[derive(Clone, Debug)]
pub struct Cost {
    /// Bytes sent per node and second, on average. A multicast message counts once.
    pub bytes: f64,
    /// Datagrams sent per node and second, on average.
    pub datagrams: f64,
    /// Milliseconds until all replicas contained the last changes.
    pub equal_ms: u64,
    /// Number of slots from other nodes in a replica, and the size of their values in bytes.
    pub held: (usize, usize),
    /// CPU time of one node to decode and apply the datagrams of one second.
    pub receive: Duration,
    /// Datagrams that this node has received, each with its sender.
    pub received: ReceivedMessages,
}

/// Creates a domain whose nodes know each other.
pub fn domain(nodes: usize) -> World {
    let mut world = World::new(9, nodes, Config::default());
    (0..nodes).for_each(|index| (0..SLOTS).for_each(|slot| world.publish(index, slot, VALUE_BYTES)));
    world.run_for(WARM_MS);
    settle(&mut world);
    world
}

/// Measures the domain with this loss in percent.
///
/// # Errors
/// The difference, if the replicas do not become equal.
pub fn measure(world: &mut World, loss_percent: u64) -> Result<Cost, String> {
    world.network.loss = if loss_percent == 0 { Loss::None } else { Loss::Percent(loss_percent) };
    let nodes = world.nodes.len();
    let before: Vec<_> = world.nodes.iter().map(|node| node.sent).collect();
    world.tap(0);
    for _second in 0..SECONDS {
        // Publish at different times, like real nodes.
        for part in 0..20 {
            for index in (part..nodes).step_by(20) {
                (0..SLOTS).for_each(|slot| world.publish(index, slot, VALUE_BYTES));
            }
            world.run_for(1_000 / 20);
        }
    }
    let (received, spent) = world.untap();
    let sent = world.nodes.iter().zip(before);
    let (bytes, datagrams) = sent.fold((0, 0), |(bytes, datagrams), (node, before)| {
        (bytes + node.sent.bytes - before.bytes, datagrams + node.sent.datagrams - before.datagrams)
    });
    let each = (nodes as u64 * SECONDS) as f64;
    let equal_ms = settle(world);
    if let Some(difference) = world.difference_of(&compared(nodes)) {
        return Err(format!("{nodes} nodes at {loss_percent} % loss: {difference}"));
    }
    let held = world.nodes[0].sync.as_ref().map(acp_core_status_sync::Sync::used).unwrap_or_default();
    Ok(Cost {
        bytes: bytes as f64 / each,
        datagrams: datagrams as f64 / each,
        equal_ms,
        held,
        receive: spent / u32::try_from(SECONDS).unwrap_or(1),
        received,
    })
}

/// Runs the simulation until the replicas are equal, and returns the elapsed milliseconds.
fn settle(world: &mut World) -> u64 {
    let compared = compared(world.nodes.len());
    let mut waited = 0;
    while waited < EQUAL_MAX_MS && world.difference_of(&compared).is_some() {
        world.run_for(LOOK_MS);
        waited += LOOK_MS;
    }
    waited
}

fn compared(nodes: usize) -> BTreeSet<usize> {
    (0..nodes).step_by(nodes.div_ceil(COMPARED).max(1)).collect()
}

/// Runs a function and adds its CPU time to `spent`.
pub(crate) fn timed<T>(spent: &mut Duration, work: impl FnOnce() -> T) -> T {
    let began = thread_time();
    let done = work();
    *spent += thread_time().saturating_sub(began);
    done
}

fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;

    use super::*;

    #[test]
    fn a_domain_is_measured_with_and_without_loss() {
        let mut world = domain(8);
        let calm = measure(&mut world, 0).expect("they come to hold the same");
        // The changes of a node need one datagram per second, in addition to its digests.
        assert!((1.0..20.0).contains(&calm.datagrams) && calm.bytes > SLOTS as f64 * VALUE_BYTES as f64, "{calm:?}");
        assert_eq!(calm.held.0, 7 * usize::try_from(SLOTS).expect("small"));
        let heard: BTreeSet<Uid> = calm.received.iter().map(|(from, _)| *from).collect();
        assert_eq!(heard.len(), 7, "of every other node");
        let lossy = measure(&mut world, 10).expect("they come to hold the same");
        // Lost datagrams are sent again.
        assert!(lossy.bytes > calm.bytes, "{lossy:?} after {calm:?}");
    }
}
