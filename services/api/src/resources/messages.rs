//! Messages of external programs, and operations on pipelines other than declaring them.

use acp_base::{Failure, Name};
use acp_client::pipeline_patch;
use acp_io_daemon::wall_now;
use acp_wire_api::{
    cluster::{Update, UpdateRequest},
    framework::ReadLog,
    telemetry::{Send, SendReply, SendRequest},
};
use acp_wire_model::{Kind, message::Message, pipeline_run::PipelineRun};
use serde_json::Value;
use utoipa::openapi::schema::{ArrayBuilder, OneOfBuilder};

use super::declared::written;
use crate::{
    call::{Call, decode},
    json::Strict,
    limits::MESSAGES_BYTES_MAX,
    operation::{BodySpec, Operation},
    response::{JSON, List, NoContent, OkResponse, collect, reference},
};

pub(super) fn operations() -> Vec<Operation> {
    let start = "Starts the pipeline on all its nodes.";
    let stop = "Stops the pipeline; its messages stay in the queue.";
    vec![
        sending(),
        Operation::get(
            "/pipelines/{name}/runs",
            "listPipelineRuns",
            "Lists the last 50 runs of its program on a node.",
            runs,
        )
        .paged()
        .calls::<ReadLog>()
        .of_node(),
        Operation::act("/pipelines/{name}/start", "startPipeline", start, |call| turn(call, true))
            .calls::<Update>()
            .declares(Kind::Pipeline),
        Operation::act("/pipelines/{name}/stop", "stopPipeline", stop, |call| turn(call, false))
            .calls::<Update>()
            .declares(Kind::Pipeline),
    ]
}

/// Returns the operation that accepts messages. The body is one message or a list of them, as JSON or MessagePack.
fn sending() -> Operation {
    let about = "Accepts a message, or a list of up to 1,000, and responds when they are written to disk.";
    let mut operation = Operation::act("/messages", "sendMessages", about, send).calls::<Send>();
    operation.schemas.push(collect::<Message>);
    let several = ArrayBuilder::new().items(reference::<Message>()).min_items(Some(1)).max_items(Some(1_000));
    let schema = OneOfBuilder::new().item(reference::<Message>()).item(several).into();
    operation.body = Some(BodySpec {
        schema,
        is_required: true,
        bytes_max: MESSAGES_BYTES_MAX,
        media_type: JSON,
        is_of_any_type: true,
    });
    operation
}

async fn runs(call: Call) -> Result<OkResponse<List<PipelineRun>>, Failure> {
    let runs = call.acp().pipeline_runs(&call.path("name")?).await?;
    Ok(OkResponse(List::part(&call, runs, |run| run.id.clone())?))
}

async fn send(call: Call) -> Result<OkResponse<SendReply>, Failure> {
    let messages = read(&call.body)?;
    call.ask::<Send>(SendRequest { messages }).await.map(OkResponse)
}

pub fn read(body: &[u8]) -> Result<Vec<Message>, Failure> {
    // All lists and maps of MessagePack start with such a byte, and no JSON text does.
    let value = if body.first().is_some_and(|first| *first >= 0x80) {
        rmp_serde::from_slice(body)
            .map_err(|error| Failure::invalid(format!("the body is not valid MessagePack: {error}")))?
    } else {
        let mut json = serde_json::Deserializer::from_slice(body);
        let Strict(value) = decode(&mut json)?;
        json.end().map_err(|_more| Failure::invalid("the body has data after the messages"))?;
        value
    };
    match value {
        Value::Array(_) => decode(value),
        Value::Object(_) => decode(value).map(|message| vec![message]),
        _ => Err(Failure::invalid(
            "the body must be a message like {\"type\": \"...\", \"body\": {...}}, or a list of messages",
        )),
    }
}

async fn turn(call: Call, on: bool) -> Result<NoContent, Failure> {
    let (name, wait): (Name, _) = (call.path("name")?, call.wait()?);
    let pipeline = super::views::read(&call, Kind::Pipeline, name.as_str(), None).await?;
    let patch = pipeline_patch(&pipeline, on, wall_now().0);
    let request = UpdateRequest { kind: Kind::Pipeline, uid: pipeline.uid, patch, runtime: None, if_version: None };
    let index = call.order::<Update>(request).await?.index;
    written(&call, Kind::Pipeline, name, index, wait).await.map(|_pipeline| NoContent)
}
