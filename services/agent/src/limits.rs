//! Limits of the agent, with their reasons. The links have their own.

use std::time::Duration;

/// Maximum number of connections from all peers: three for each of a thousand members, and some that are about to be
/// closed.
pub(crate) const LINKS_MAX: usize = 4_096;

/// Maximum number of connections of one class from one peer. One is enough, but a peer that was killed connects again
/// before its old connection is detected as dead. Then the oldest one is closed.
pub(crate) const LINKS_PER_PEER_MAX: usize = 4;

/// Maximum number of bulk connections from one peer: enough migrations and disk copies to saturate a network card.
pub(crate) const BULKS_PER_PEER_MAX: usize = 64;

/// Maximum number of bulk connections from all peers.
pub(crate) const BULKS_MAX: usize = 128;

/// Maximum number of connections of new nodes. A further one replaces the oldest, because anyone can open them.
pub(crate) const JOINS_MAX: usize = 16;

/// Maximum duration of a connection for joining or renewal while it is idle. These need only two calls.
pub(crate) const JOIN_LIMIT: Duration = Duration::from_secs(30);

/// Maximum time that a new node can wait for an operator, over one or several connections. The hub's interface has the
/// same limit.
pub(crate) const REQUEST_MAX: Duration = Duration::from_secs(3_600);

/// Time limit for a call that switches the cluster service to another log: enough for a snapshot of 100,000 objects and
/// the objects of this node.
pub(crate) const ENTER_LIMIT: Duration = Duration::from_secs(60);

/// Time for which a new member retries this switch if no controller answers. A controller that does not know the new
/// member yet rejects it, and may be the only one.
pub(crate) const ENTER_PATIENCE: Duration = Duration::from_secs(5);

/// Time limit for a call to the cluster service.
pub(crate) const CLUSTER_LIMIT: Duration = Duration::from_secs(10);

/// Time that the agent waits at its start for the cluster service to return the node's id. The cluster service reads
/// its store first.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(30);

/// Maximum number of systems that a new node can name: more than a host runs.
pub(crate) const SYSTEMS_MAX: usize = 10_000;

/// Maximum number of open streams from one peer, over all its links.
pub(crate) const CONVERSATIONS_PER_PEER_MAX: usize = 512;

/// Maximum number of open streams from all peers. Each needs two buffers and a socket.
pub(crate) const CONVERSATIONS_MAX: usize = 2_048;

/// Time limit for a local service to accept the caller's identity. It may be restarting.
pub(crate) const SOCKET_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for the agent's own calls to the hub.
pub(crate) const HUB_LIMIT: Duration = Duration::from_secs(10);

/// Maximum silence of a hub on a watch before another controller is tried. It sends something at least every 2 s.
pub(crate) const HUB_SILENCE_MAX: Duration = Duration::from_secs(3);

/// Time without contact to any controller after which the node reports this. By then, two controllers have been tried.
pub(crate) const HUB_MISSED: Duration = Duration::from_secs(6);

/// Time limit for one of several controllers to open a stream before the next one is tried. It allows for three round
/// trips around the world on a busy host, and several attempts fit into any caller's deadline.
pub(crate) const CONTROLLER_LIMIT: Duration = Duration::from_millis(1_500);

/// Time limit for the direct route if there is another one. Hubs that look for each other wait 2 s in total.
pub(crate) const DIRECT_LIMIT: Duration = Duration::from_secs(1);

/// Time for which a member is tried before the control plane is asked whether it is offline. A member that is online
/// answers within milliseconds.
pub(crate) const OFFLINE_ASK_AFTER: Duration = Duration::from_millis(300);

/// Time limit for that request.
pub(crate) const OFFLINE_LIMIT: Duration = Duration::from_secs(3);

/// Minimum time for which a member has to be offline before calls to it fail immediately. Daemons that restart are back
/// by then.
pub(crate) const OFFLINE_MIN: Duration = Duration::from_secs(5);

/// Time for which a failed controller is tried after the others.
pub(crate) const SHUN: Duration = Duration::from_secs(10);

/// Time for which a new controller is tried after the others. The log arrives at its hub within 1 or 2 s.
pub(crate) const ARRIVAL_MAX: Duration = Duration::from_secs(3);

/// Interval at which a node looks for a better controller if it does not use the preferred one, or if its controller
/// cannot make changes.
pub(crate) const BETTER_PERIOD: Duration = Duration::from_secs(5);

/// Maximum number of controllers with a reverse link: the maximum number of voters, and some that are being replaced.
pub(crate) const REVERSE_MAX: usize = 8;

/// Maximum size of a hub's answer in bytes. A directory with a thousand members and a thousand keys is a tenth of it.
pub(crate) const HUB_ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Pauses between attempts to connect or to listen. They double from the first value to the second.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(100);
/// See [`PAUSE_MIN`].
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Interval at which a waiting call checks whether the control plane is back.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// Time before the caller's deadline at which waiting ends, so that the reason still arrives.
pub(crate) const ANSWER_MARGIN: Duration = Duration::from_millis(200);

/// Time after which an outgoing link without streams is closed. The next call opens it again.
pub(crate) const LINK_IDLE_MAX: Duration = Duration::from_secs(600);

/// Interval at which idle links are closed and the node's health is checked.
pub(crate) const TIDY_PERIOD: Duration = Duration::from_secs(1);

/// When the agent is drained, a connection without a pending answer is closed after it was idle for this time.
pub(crate) const QUIET: Duration = Duration::from_millis(100);

/// When the agent is drained, a connection without any data yet is kept open for this time. On a busy machine, the
/// caller may need it between opening the connection and its first call.
pub(crate) const FIRST_WORD: Duration = Duration::from_secs(1);

/// Time window in which a rejection is logged once per reason and origin.
pub(crate) const REFUSAL_WINDOW: Duration = Duration::from_secs(600);

/// Maximum number of remembered reasons and origins. Beyond that, rejections are only counted.
pub(crate) const REFUSALS_MAX: usize = 1_024;

/// Pauses between attempts to renew the certificate. They double from the first value to the second.
pub(crate) const RENEWAL_PAUSE_MIN: Duration = Duration::from_secs(1);
/// See [`RENEWAL_PAUSE_MIN`].
pub(crate) const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(300);

/// Maximum sleep until a time of the wall clock, because the clock may be changed meanwhile.
pub(crate) const CLOCK_LOOK: Duration = Duration::from_secs(10);

/// Maximum number of bytes that `Measure` transfers in each direction.
pub(crate) const MEASURE_BYTES_MAX: u64 = 1 << 40;
