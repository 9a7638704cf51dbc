//! Data that one agent sends to another when it opens a connection to a service.

use acp_base::{Failure, Uid};
use acp_io_node_link::{Conversation, ConversationHeader};
use acp_wire_api::agent::Hop;
use serde::{Deserialize, Serialize};

/// Target and caller of a connection.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// ID of the target node. A new node does not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<Uid>,
    /// Secret of an API key, or a session token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    /// Address of the caller outside the cluster, for the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<String>,
    /// Calling daemon on the source node, if there is no key. `None` stands for root or the agent itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) daemon: Option<String>,
    /// Whether the orchestrator of the source node uses the key for its caller.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) is_delegated: bool,
    /// Whether the orchestrator may act for the caller.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) needs_handle: bool,
    /// Job of the source node, if there is no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) job: Option<acp_wire_api::delegation::JobAccess>,
    /// ID of the request.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) id: String,
    /// Whether the connection is forwarded by another node. Then it has only the permissions of its key.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) relayed: bool,
    /// Whether a member forwards the connection for a node that has only a token.
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) is_joining: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde asks for")]
fn is_false(value: &bool) -> bool {
    !value
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context").field("node", &self.node).field("id", &self.id).finish_non_exhaustive()
    }
}

impl Context {
    /// Reads the context of a request to open a connection.
    pub(crate) fn read(opening: &ConversationHeader) -> Result<Self, Failure> {
        let bad = |error| Failure::invalid(format!("the conversation's context cannot be read: {error}"));
        serde_json::from_value(opening.context.clone()).map_err(bad)
    }

    /// Returns the request to open a connection to this service.
    pub(crate) fn opening(&self, service: &str, instance: Option<&str>) -> ConversationHeader {
        ConversationHeader {
            service: service.to_owned(),
            instance: instance.map(str::to_owned),
            context: serde_json::to_value(self).expect("a context is JSON"),
        }
    }
}

/// Answer of the agent that accepts the connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AcceptReply {
    /// The following steps of the route, in order.
    #[serde(default)]
    pub(crate) hops: Vec<Hop>,
}

impl AcceptReply {
    /// Reads the answer of this connection. If it is missing or unknown, only the trace is incomplete.
    pub(crate) fn of(conversation: &Conversation) -> Self {
        serde_json::from_value(conversation.answer().clone()).unwrap_or_default()
    }

    /// Returns whether the agent that has accepted this connection has format 1, which has `how` in place of
    /// [`Hop::transport`]. The replies of its hub to a join look like those of format 2.
    pub(crate) fn is_of_format_1(conversation: &Conversation) -> bool {
        conversation.answer().pointer("/hops/0/how").is_some()
    }
}

/// Returns one step of the route.
pub(crate) fn hop(node: impl ToString, service: &str, how: &str, since: std::time::Instant) -> Hop {
    let took_us = u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX);
    Hop { node: node.to_string(), service: service.to_owned(), transport: how.to_owned(), took_us }
}
