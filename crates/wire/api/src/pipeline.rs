//! `acp.pipeline`: the process of one pipeline on a node. Only the telemetry service calls it.

use acp_base::Name;
use acp_wire_model::{
    message::Message,
    pipeline::{PipelineSpec, PipelineState},
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::Empty;

interface! {
    /// Process of one pipeline on a node. It runs the pipeline's program or sends messages to its address, as a
    /// separate user. So a program that hangs or uses up resources does not affect other pipelines, and it keeps
    /// running when the telemetry service restarts.
    "acp.pipeline";
    /// Sets the configuration of the pipeline. The same one again changes nothing; a different one restarts the
    /// program.
    Once Configure(ConfigureRequest) -> Empty, Internal, ["telemetry"];
    /// Returns the output and the state of the program, immediately if there is anything new, otherwise after a while.
    /// The output is kept until a later call confirms that it is on disk. A program that prints faster than this has to
    /// wait.
    Once Fetch(FetchRequest) -> FetchReply, Internal, ["telemetry"];
    /// Delivers messages to the program or the address. Replies when all of them were accepted, or none.
    Once Take(TakeRequest) -> TakeReply, Internal, ["telemetry"];
}

/// See [`Configure`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ConfigureRequest {
    /// The pipeline's name.
    pub name: Name,
    /// Its spec, with secrets.
    pub spec: PipelineSpec,
}

/// See [`Fetch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FetchRequest {
    /// The `last` of the reply whose lines are on disk; 0: none yet.
    pub stored: u64,
    /// Maximum time to wait for new output, in milliseconds.
    pub wait_ms: u64,
}

/// See [`Fetch`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct FetchReply {
    /// New output of the program.
    pub lines: Vec<Line>,
    /// Number of the last line.
    pub last: u64,
    /// State of the program.
    pub state: PipelineState,
    /// Error message; empty if there is no error.
    pub reason: String,
    /// Number of starts.
    pub runs: u64,
}

/// Line of output. Its number and time do not change, so that duplicates can be detected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct Line {
    /// Number of the line in this process.
    pub number: u64,
    /// Time in milliseconds since 1970.
    pub time_ms: u64,
    /// The line without its end.
    pub text: String,
}

/// See [`Take`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TakeRequest {
    /// The messages, at most 1,000.
    pub messages: Vec<Message>,
}

/// See [`Take`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct TakeReply {
    /// Recipients whom the mail server has refused, each with the status. The others have got the messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
}
