//! `acp.telemetry`: messages, and the pipelines that process them.

use acp_base::Name;
use acp_wire_model::{message::Message, pipeline::Form, resource::Secret};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Empty;

interface! {
    /// Messages, and the pipelines that produce, process and forward them. Pipelines are declared and read as objects
    /// of kind `pipeline`.
    "acp.telemetry";
    /// Stores messages. Replies when they are on disk. Either all are accepted or none. No message is lost if the
    /// sender keeps it until then. Repeated messages with a sequence are stored once.
    Once Send(SendRequest) -> SendReply, Send, [], node;
    /// Delivers messages to receivers immediately, without the queue, and returns the result for each. The caller must
    /// repeat failed deliveries. A pipeline that does not run on this node is called on one of its nodes.
    Once Deliver(DeliverRequest) -> DeliverReply, Internal, ["monitor", "telemetry", "node"];
    /// Lets a pipeline process the messages in this node's queue again, starting at a given time.
    Once Replay(ReplayRequest) -> Empty, Admin, [], pipeline pipeline => POST replayPipeline "/pipelines/{name}/replay";
    /// Sends a test message from every node, through a pipeline or to an address that is not saved yet. Returns the result of each node.
    Once TestPipeline(TestPipelineRequest) -> TestPipelineReply, Admin, [], cluster => POST testPipeline "/pipeline-test";
    /// Sends the test message from this node.
    Once SendTest(TestPipelineRequest) -> Empty, Internal, ["telemetry", "node"];
}

/// See [`TestPipeline`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TestPipelineRequest {
    /// A pipeline that takes alarms; absent: the other fields describe the receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<Name>,
    /// Address of the receiver, as in a pipeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Secret>,
    /// Format of the message. Default: `messages`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#as: Option<Form>,
    /// Sender of a mail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
}

/// See [`TestPipeline`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TestPipelineReply {
    /// One result for each node that is not parked.
    pub nodes: Vec<TestDelivery>,
}

/// Result of a test on one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TestDelivery {
    /// The node.
    pub node: Name,
    /// Whether the receiver has confirmed the message.
    pub is_accepted: bool,
    /// Error message; empty if there is no error.
    pub reason: String,
    /// Duration in milliseconds.
    pub took_ms: u64,
}

/// See [`Send`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct SendRequest {
    /// At most 1,000, of at most 64 KiB each.
    pub messages: Vec<Message>,
}

/// See [`Send`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SendReply {
    /// Number of new messages that were written to disk.
    pub accepted: u32,
    /// Number of messages that were already there.
    pub repeated: u32,
}

/// See [`Deliver`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct DeliverRequest {
    /// At most 1,000 messages. Each receiver gets its messages together, for example in one mail or one request.
    pub messages: Vec<Message>,
    /// Names of the pipelines; absent: all that take one of the messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipelines: Option<Vec<Name>>,
}

/// See [`Deliver`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct DeliverReply {
    /// One result per pipeline that takes any of the messages.
    pub deliveries: Vec<Delivery>,
}

/// Result of a delivery to one pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Delivery {
    /// The pipeline.
    pub pipeline: Name,
    /// Whether the receiver has confirmed the messages.
    pub is_accepted: bool,
    /// Error message; empty if there is no error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// See [`Replay`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplayRequest {
    /// The pipeline.
    pub pipeline: Name,
    /// Start time in milliseconds since 1970.
    pub since_ms: u64,
}
