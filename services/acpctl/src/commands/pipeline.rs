//! `acpctl pipeline`: starts, stops and tests pipelines, shows their logs and runs, and replays messages.

use acp_base::{Code, Failure, Name};
use acp_client::pipeline_patch;
use acp_wire_api::telemetry::{Replay, ReplayRequest, TestDelivery, TestPipeline};
use acp_wire_model::{Kind, pipeline::PipelineSpec, pipeline_run::PipelineRun};
use futures_util::{StreamExt as _, stream};
use serde_json::json;

use super::{declare, in_turn, service, short_id::select};
use crate::{
    args::{PipelineVerb, Span},
    error,
    output::{Column, Style, age, now_ms, to_value},
    session::Session,
};

/// Number of nodes that are asked at the same time.
const AT_ONCE: usize = 16;

const RUNS: &[Column] = &[
    Column("ID", "/id", Style::Plain),
    Column("STARTED", "/started_ms", Style::Since),
    Column("TOOK", "/took", Style::Plain),
    Column("LINES", "/lines", Style::Plain),
    Column("RESULT", "/result", Style::Plain),
];

pub(super) async fn run(session: &mut Session, verb: PipelineVerb) -> Result<u8, Failure> {
    match verb {
        PipelineVerb::Start(pipelines) => turn(session, &pipelines.names, true).await,
        PipelineVerb::Stop(pipelines) => turn(session, &pipelines.names, false).await,
        PipelineVerb::Runs { name } => runs(session, &name).await,
        PipelineVerb::Log { name, run: Some(id), .. } => log_of_run(session, &name, &id).await,
        PipelineVerb::Log { name, lines, follow, run: None } => {
            go_to(session, &name).await?;
            service::log(session, &format!("pipeline@{name}"), lines, follow).await
        }
        PipelineVerb::Test { name, to, form, sender } => {
            test(session, json!({ "pipeline": name, "to": to, "as": form, "sender": sender })).await
        }
        PipelineVerb::Replay { pipelines, since } => {
            let replay = async |session: &mut Session, name: &Name| replay(session, name, since).await;
            in_turn(session, Kind::Pipeline, &pipelines.names, replay).await
        }
    }
}

async fn test(session: &mut Session, request: serde_json::Value) -> Result<u8, Failure> {
    let request = serde_json::from_value(declare::with_secrets(Kind::Pipeline, request)?);
    let request = request.map_err(|error| Failure::invalid(error.to_string()))?;
    let reply = session.call_patiently::<TestPipeline>("telemetry", request).await?;
    let line = |one: &TestDelivery| match one.is_accepted {
        true => format!("{}: accepted after {} ms", one.node, one.took_ms),
        false => format!("{}: {}", one.node, one.reason),
    };
    session.out.done(&reply.nodes.iter().map(line).collect::<Vec<_>>().join("\n"), &reply)?;
    match reply.nodes.iter().filter(|one| !one.is_accepted).count() {
        0 => Ok(crate::DONE),
        failed => Err(Failure::precondition(format!("the test has failed on {failed} of {} nodes", reply.nodes.len()))),
    }
}

async fn runs(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    go_to(session, name).await?;
    let runs = session.acp().pipeline_runs(name).await?;
    let row = |run: &PipelineRun| {
        let took = run.took_ms.map(|ms| format!("{}.{:03}s", ms / 1_000, ms % 1_000));
        json!({ "id": run.id, "started_ms": run.started_ms, "took": took, "lines": run.log.len(), "result": run.result })
    };
    if session.out.is_for_people() {
        session.out.list(&runs.iter().map(row).collect::<Vec<_>>(), RUNS)?;
        let node = service::node(session).await?;
        error::say(&format!("these are the runs on {node}; --node selects another node"));
    } else {
        session.out.value(&to_value(&runs)?)?;
    }
    Ok(crate::DONE)
}

async fn log_of_run(session: &mut Session, name: &Name, id: &str) -> Result<u8, Failure> {
    go_to(session, name).await?;
    let runs = session.acp().pipeline_runs(name).await?;
    let ids: Vec<&str> = runs.iter().map(|run| run.id.as_str()).collect();
    let id = match ids.last() {
        Some(last) if id == "last" => last,
        _ => select(&ids, id, "run", &format!("pipeline runs {name}"))?,
    };
    for line in runs.iter().filter(|run| run.id == id).flat_map(|run| &run.log) {
        session.out.item(line, &json!({ "line": line }))?;
    }
    Ok(crate::DONE)
}

/// Sends stored messages through a pipeline again. Messages are stored on the nodes that received them, so all nodes
/// are asked unless `--node` selects one.
async fn replay(session: &mut Session, name: &Name, since: Span) -> Result<u8, Failure> {
    let since_ms = now_ms().saturating_sub(since.millis());
    let mut nodes: Vec<Name> = match session.acp().node() {
        Some(chosen) => vec![chosen.clone()],
        None => {
            let members = session.list(Kind::Node, Vec::new()).await?;
            members.iter().filter_map(|member| member.name.parse().ok()).collect()
        }
    };
    if nodes.is_empty() {
        nodes.push(session.acp().here().await?);
    }
    let request = ReplayRequest { pipeline: name.clone(), since_ms };
    let asked = stream::iter(&nodes).map(|node| ask(session, node, request.clone())).buffered(AT_ONCE);
    let mut failures: Vec<(&Name, Failure)> = asked.filter_map(std::future::ready).collect().await;
    if failures.len() == nodes.len() {
        return Err(failures.remove(0).1);
    }
    for (node, failure) in &failures {
        error::say(&format!("messages that {node} received are not sent again: {failure}"));
    }
    let done = format!("pipeline {name} sends again the messages of the last {}", age(since.millis()));
    session.out.done(&done, &json!({ "name": name, "since_ms": since_ms }))?;
    Ok(if failures.is_empty() { crate::DONE } else { Code::Unavailable.exit_status() })
}

/// Returns the failure if a node cannot replay its messages.
async fn ask<'a>(session: &Session, node: &'a Name, request: ReplayRequest) -> Option<(&'a Name, Failure)> {
    let answer = session.acp().on(Some(node)).call::<Replay>("telemetry", request).await;
    answer.err().map(|failure| (node, failure))
}

async fn turn(session: &mut Session, names: &[Name], on: bool) -> Result<u8, Failure> {
    let done = if on { "started" } else { "stopped" };
    let turn = async |session: &mut Session, name: &Name| {
        let patch = pipeline_patch(&session.get(Kind::Pipeline, name.as_str()).await?, on, now_ms());
        let (written, _done) = declare::change(session, Kind::Pipeline, name, &patch, true).await?;
        session.out.done(&format!("pipeline {name} is {done}"), &declare::fields(name, &written))?;
        Ok(crate::DONE)
    };
    in_turn(session, Kind::Pipeline, names, turn).await
}

/// Switches to the first node of a pipeline that does not run on this one, unless `--node` is given.
async fn go_to(session: &mut Session, name: &Name) -> Result<(), Failure> {
    if session.acp().node().is_some() {
        return Ok(());
    }
    let spec: Option<PipelineSpec> = session.get(Kind::Pipeline, name.as_str()).await?.spec_as().ok();
    let nodes = spec.and_then(|spec| spec.nodes).unwrap_or_default();
    match nodes.first() {
        Some(first) if !nodes.contains(&session.acp().here().await?) => session.go_to(first).await,
        _ => Ok(()),
    }
}
