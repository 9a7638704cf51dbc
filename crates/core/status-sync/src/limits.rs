//! Limits and intervals of slot replication, each with its reason.

use std::time::Duration;

/// Size of a message. The encrypted datagram stays below Ethernet's 1,500 bytes, including its headers and those of a
/// tunnel.
pub const MTU_BYTES: usize = 1_330;

/// Size of a received message. A sender with another version may use jumbo frames.
pub const MESSAGE_BYTES_MAX: usize = 9_000;

/// Size of a value inside an item. Larger values are announced by hash and fetched. An item of this size fits into a
/// message even with the longest reporter name and the largest numbers.
pub const INLINE_BYTES_MAX: usize = 1_080;

/// Size of a value: the limit of the database for one slot. Each of the 64 parts has one bit in a
/// [`crate::wire::Fetch`].
pub const VALUE_BYTES_MAX: usize = PART_BYTES * 64;

/// Size of a part of a large value: 65 KiB are 64 parts. A part fits into a message with the longest reporter name.
pub const PART_BYTES: usize = 1_040;

/// Length of a reporter's short name: the name of a service, with a reserve.
pub const REPORTER_BYTES_MAX: usize = 32;

/// Reporters of one node: its services, with a reserve. Their names fit into one digest.
pub const REPORTERS_MAX: usize = 24;

/// Largest accepted sequence and incarnation, far below an overflow.
pub const NUMBER_MAX: u64 = 1 << 62;

/// Nesting depth of a message, with a reserve for fields of newer versions.
pub const DEPTH_MAX: usize = 16;

/// Ranges of received sequences that are remembered for an origin. Deltas that would exceed it are ignored, and
/// requested again later.
pub const RANGES_MAX: usize = 64;

/// Ranges in one NACK, so that it fits into a small datagram. The rest is requested afterwards.
pub const NACK_RANGES_MAX: usize = 24;

/// Number of requested sequences up to which the answer goes to the group, because several nodes usually lose the same
/// datagrams. A node that requests more, usually because it is joining, gets its own answer.
pub const GROUP_REPEAT_MAX: u64 = 256;

/// Tombstones that a publisher keeps, with 100 bytes each. The oldest ones are deleted first, which raises the horizon.
pub const TOMBSTONES_MAX: usize = 8_192;

/// Tombstones kept for each other node. The oldest ones are deleted first as well.
pub const TOMBSTONES_HELD_MAX: usize = 1_024;

/// Lifetime of a tombstone. It is longer than any interruption after which a node does not count as dead.
pub const TOMBSTONE_KEPT: Duration = Duration::from_secs(600);

/// Delay between two flushes, in which further changes are collected in the same datagram. It is not noticeable for a
/// reporter that publishes changes one by one, and limits a flood to 4,000 datagrams per second.
pub const FLUSH_DELAY: Duration = Duration::from_micros(250);

/// Datagrams with changes or repetitions sent at once: the socket buffer of current kernels has room for them.
pub const DATAGRAMS_PER_WAKE: usize = 32;

/// Pause between two such batches.
pub const PACE: Duration = Duration::from_millis(4);

/// Time for which a publisher collects NACKs before it answers them together.
pub const REPEAT_DELAY: Duration = Duration::from_millis(3);

/// Time for which a slot is not sent to the group again, because other NACKs for it may still arrive.
pub const REPEAT_HOLD: Duration = Duration::from_millis(40);

/// Pending answers, each for one origin and one receiver. A joining node may need all origins. If there is no room, the
/// node has to ask again.
pub const ASKED_MAX: usize = 1_024;

/// Interval of digests. With [`SPREAD_PERCENT`] of jitter, 1,000 nodes send 500 datagrams per second.
pub const DIGEST_PERIOD: Duration = Duration::from_secs(2);

/// Delay of an additional digest after the last change, which reveals the loss of the last datagram.
pub const DIGEST_SOON: Duration = Duration::from_millis(60);

/// Random variation of intervals in percent, so that nodes do not synchronise.
pub const SPREAD_PERCENT: u64 = 25;

/// Delay before a gap is requested, because datagrams may arrive out of order.
pub const NACK_DELAY: Duration = Duration::from_millis(5);

/// Maximum random addition to this delay. The node with the shortest delay sends the request for all.
pub const NACK_JITTER: Duration = Duration::from_millis(25);

/// Time after which an unanswered NACK is repeated. It doubles each time.
pub const NACK_RETRY: Duration = Duration::from_millis(100);

/// Maximum of this time.
pub const NACK_RETRY_MAX: Duration = Duration::from_secs(4);

/// Time after which a replica that differs from its origin without missing sequences is checked again. It doubles each
/// time. Such a difference exists as long as there is no room for a value.
pub const SWEEP_RETRY: Duration = Duration::from_secs(2);

/// Maximum of this time.
pub const SWEEP_RETRY_MAX: Duration = Duration::from_secs(120);

/// Maximum random delay before a node tells an origin that a higher incarnation is known.
pub const OVERTAKEN_JITTER: Duration = Duration::from_millis(300);

/// Range above the known incarnation from which a node chooses its next one at random. Incarnations are milliseconds,
/// so this is at most 4 s ahead of the clock.
pub const BEGUN_AGAIN_SPREAD: u64 = 4_096;

/// Time after which an origin without messages counts as silent. Its slots are then requested from other nodes.
pub const SILENT_AFTER: Duration = Duration::from_secs(7);

/// Interval of summaries, each of which compares some origins with one other node.
pub const SUMMARY_PERIOD: Duration = Duration::from_secs(4);

/// Interval of summaries while a node is joining.
pub const SUMMARY_PERIOD_JOINING: Duration = Duration::from_millis(300);

/// Time for which a new node counts as joining: several digests of each origin.
pub const JOINING_FOR: Duration = Duration::from_secs(8);

/// Origins in one summary, so that it fits into a datagram.
pub const SUMMARY_ORIGINS_MAX: usize = 15;

/// Large values that are fetched at the same time; the others wait.
pub const FETCHES_MAX: usize = 32;

/// Parts requested and sent at once, so that an answer does not fill the socket buffer.
pub const FETCH_PARTS_MAX: u32 = 16;

/// Time after which a fetch is repeated. It doubles each time up to [`NACK_RETRY_MAX`].
pub const FETCH_RETRY: Duration = Duration::from_millis(150);

/// Number of attempts after which a fetch is put back in the queue.
pub const FETCH_TRIES_MAX: u32 = 8;

/// Removed nodes that are remembered, so that other nodes do not bring their slots back. The oldest ones are dropped
/// first; all nodes have processed their removal by then.
pub const FORGOTTEN_MAX: usize = 1_024;

/// Digests in one message of a relay: the number of the shortest ones that fit into a datagram.
pub const DIGESTS_MAX: usize = 32;

/// Simultaneous links to relays of other domains: two for each other domain in a realistic cluster, with a reserve for
/// relays that are being replaced.
pub const LINKS_MAX: usize = 32;

/// Time for which the first relay collects data from other domains before it forwards them.
pub const HAND_ON_DELAY: Duration = Duration::from_millis(1);

/// Additional delay for each further relay, in which the previous relay can forward the same data. It is several times
/// the latency within the domain, and not noticeable for users.
pub const STAND_BY_DELAY: Duration = Duration::from_millis(40);

/// Time for which a digest forwarded by another relay is not forwarded again. It is shorter than the interval between
/// two digests of an origin.
pub const SPOKEN_FOR: Duration = Duration::from_millis(1_000);

/// Datagrams in one answer to a relay of another domain. The relay requests the rest again.
pub const ANSWER_MAX: usize = 64;

/// Rate limit for each reporter and facet: a token bucket in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Refill rate in bytes per second.
    pub bytes_per_second: u64,
    /// Capacity in bytes.
    pub burst_bytes: u64,
}

/// Limits of one node. The defaults are for a cluster of 1,000 nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// Rate limit for status. Every change matters, so this is one node's share of a gigabit network.
    pub status: Budget,
    /// Rate limit for measurements. Under load, only the newest values need to be sent.
    pub stats: Budget,
    /// Slots of this node.
    pub own_slots_max: usize,
    /// Total size of their values in bytes.
    pub own_bytes_max: usize,
    /// Number of other nodes.
    pub origins_max: usize,
    /// Slots of all other nodes together.
    pub slots_max: usize,
    /// Total size of their values in bytes.
    pub bytes_max: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            status: Budget { bytes_per_second: 4 << 20, burst_bytes: 1 << 20 },
            stats: Budget { bytes_per_second: 1 << 20, burst_bytes: 256 << 10 },
            own_slots_max: 100_000,
            own_bytes_max: 32 << 20,
            origins_max: 1_024,
            slots_max: 600_000,
            bytes_max: 64 << 20,
        }
    }
}
