//! Opens streams to another node, over this node's link or over the reverse link of the other node.

use std::{sync::Arc, time::Duration, time::Instant};

use acp_base::Failure;
use acp_io_daemon::Tasks;
use acp_io_node_link::{Class, Conversation, ConversationHeader, LinkError};
use acp_wire_api::{agent::Hop, hub};

use crate::{
    context::{AcceptReply, hop},
    dial::DialError,
    limits::DIRECT_LIMIT,
    member::Member,
};

/// An open stream, with its route.
#[derive(Debug)]
pub(crate) struct RoutedStream {
    pub(crate) conversation: Conversation,
    pub(crate) hops: Vec<Hop>,
}

impl RoutedStream {
    fn new(conversation: Conversation, first: Hop) -> Self {
        let mut hops = vec![first];
        hops.extend(AcceptReply::of(&conversation).hops);
        Self { conversation, hops }
    }
}

/// Opens a stream over this node's own link of the given class.
pub(crate) async fn directly(
    tasks: &Tasks,
    member: &Arc<Member>,
    to: &hub::Member,
    class: Class,
    opening: &ConversationHeader,
    limits: Limits,
) -> Result<RoutedStream, DialError> {
    let started = Instant::now();
    let time = if limits.has_other_way { limits.time.min(DIRECT_LIMIT) } else { limits.time };
    let deadline = started + time;
    loop {
        let linked = member.pool.link(member, to, class, tasks, limits.has_other_way);
        let late = |_late| Err(DialError::of(LinkError::TimedOut(crate::millis(time)), to));
        let way = tokio::time::timeout_at(deadline.into(), linked).await.unwrap_or_else(late)?;
        let first = hop(&to.name, "agent", if way.was_dialled { "new_link" } else { "link" }, started);
        match way.link.open(opening, deadline.saturating_duration_since(Instant::now())).await {
            Ok(conversation) => return Ok(RoutedStream::new(conversation, first)),
            // The link was closed without notice. Nothing was sent on it, so it is safe to connect again.
            Err(LinkError::Closed) if !way.was_dialled && Instant::now() < deadline => {
                member.pool.forget(to.uid, class);
            }
            Err(error) => return Err(DialError::of(error, to)),
        }
    }
}

/// Time limit for opening a stream, and whether the caller has another route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) time: Duration,
    pub(crate) has_other_way: bool,
}

/// Opens a stream over the node's reverse link, if there is one.
pub(crate) async fn backwards(
    member: &Member,
    to: &hub::Member,
    opening: &ConversationHeader,
    time: Duration,
) -> Option<Result<RoutedStream, Failure>> {
    let started = Instant::now();
    let link = member.peers.reverse(to.uid)?;
    let first = hop(&to.name, "agent", "relayed", started);
    let opened = link.open(opening, time).await;
    Some(
        opened
            .map(|conversation| RoutedStream::new(conversation, first))
            .map_err(|error| DialError::of(error, to).failure),
    )
}
