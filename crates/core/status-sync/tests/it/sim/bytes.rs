//! **Invariant**: without packet loss, the traffic of a node depends on its own changes, and not on the number of
//! nodes.

use acp_core_status_sync::Config;

use crate::sim::world::World;

/// Returns the number of bytes sent by the busiest node. All nodes know each other and publish the same number of
/// changes.
fn most_sent(nodes: usize) -> u64 {
    let mut world = World::new(5, nodes, Config::default());
    (0..nodes).for_each(|index| (0..5).for_each(|slot| world.publish(index, slot, 100)));
    world.run_for(9_000);
    let before: Vec<u64> = world.nodes.iter().map(|node| node.sent.bytes).collect();
    for _ in 0..12 {
        for index in 0..nodes {
            (0..5).for_each(|slot| world.publish(index, slot, 100));
        }
        world.run_for(500);
    }
    assert_eq!(world.difference(), None);
    world.nodes.iter().zip(before).map(|(node, before)| node.sent.bytes - before).max().unwrap_or_default()
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    fn bytes_do_not_grow_with_nodes() {
        let (few, many) = (most_sent(17), most_sent(34));
        // Digests and summaries have jitter. A summary is full from 16 nodes on.
        assert!(many < few + few / 8, "{few} bytes at 17 nodes, {many} at 34");
    }
}
