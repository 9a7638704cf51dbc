//! Sends a test message from every node, because any node may have to send an alarm.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty,
    agent::ListMembers,
    telemetry::{SendTest, TestDelivery, TestPipeline, TestPipelineReply, TestPipelineRequest},
};
use acp_wire_model::{
    message::{ALARM, Message},
    pipeline::{PipelineSpec, check_receiver},
};
use futures_util::future::join_all;
use serde_json::json;
use tokio::time::Instant;

use super::{Handlers, MARGIN, hand_over};
use crate::{
    link,
    pipelines::Pipeline,
    process::{Process, unit},
};

/// ID of the process that sends to an address without a pipeline. There is only one, so cancelled tests cannot pile up.
const UNSAVED: Uid = Uid::from_u128(0x7e57);

fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now()).saturating_sub(MARGIN)
}

/// Returns the result of a test. It passes only if every recipient has got the message.
fn outcome(problem: Option<String>) -> Result<Empty, Failure> {
    problem.map_or(Ok(Empty {}), |problem| Err(Failure::precondition(problem)))
}

impl Handlers {
    pub(super) async fn test(mut self, call: Call<TestPipeline>) -> Result<TestPipelineReply, Failure> {
        let pipeline = self.tested(&call.request, call.context.deadline).await?;
        let members = self.context.client.service("agent").call::<ListMembers>(Empty {}).await?.nodes;
        let (here, within) = (self.context.node(), time_left(call.context.deadline));
        let ask = async |node: Name| {
            let (begun, client) = (Instant::now(), self.context.client.on(Some(&node).filter(|node| **node != here)));
            let sent = client.service("telemetry").deadline(within).call::<SendTest>(call.request.clone()).await;
            let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
            let (is_accepted, reason) = (sent.is_ok(), sent.err().map(|failure| failure.message).unwrap_or_default());
            TestDelivery { node, is_accepted, reason, took_ms }
        };
        let nodes: Vec<Name> =
            members.into_iter().filter(|one| !one.parked && pipeline.is_on(&one.name)).map(|one| one.name).collect();
        if nodes.is_empty() {
            return Err(Failure::precondition(format!("all nodes of pipeline {} are parked", pipeline.name)));
        }
        Ok(TestPipelineReply { nodes: join_all(nodes.into_iter().map(ask)).await })
    }

    pub(super) async fn send_test(mut self, call: Call<SendTest>) -> Result<Empty, Failure> {
        let (deadline, client) = (call.context.deadline, self.context.client.clone());
        let pipeline = self.tested(&call.request, deadline).await?;
        let mut messages = vec![message(&self.context.node())];
        link::add(&client, &mut messages).await;
        if pipeline.uid == UNSAVED {
            let _turn = self.unsaved_test.lock().await;
            let sent = Process::new(client.clone(), pipeline, None).take(messages, time_left(deadline)).await;
            let erased = unit(&client, UNSAVED).erase().await;
            return sent.and_then(|problem| erased.and(outcome(problem)));
        }
        let target = self.targets.lock().get(&pipeline.uid).cloned();
        let stopped = || Failure::precondition(format!("it is stopped: acpctl pipeline start {}", pipeline.name));
        let (target, report) = target.ok_or_else(stopped)?;
        let delivery = hand_over(&pipeline, (target, report.clone()), messages, time_left(deadline)).await;
        outcome(if delivery.is_accepted { report.recipients_problem() } else { Some(delivery.reason) })
    }

    /// Returns the pipeline that a request names or describes.
    async fn tested(&mut self, request: &TestPipelineRequest, deadline: Instant) -> Result<Arc<Pipeline>, Failure> {
        let alarm: Name = ALARM.parse().expect("a name");
        match request.clone() {
            TestPipelineRequest { pipeline: Some(name), to: None, r#as: None, sender: None } => {
                let found = self.known(deadline).await?.values().find(|pipeline| pipeline.name == name).cloned();
                let found = found.ok_or_else(|| Failure::not_found(format!("there is no pipeline {name}")))?;
                match found.spec.inputs.contains(&alarm) {
                    true => Ok(found),
                    false => {
                        Err(Failure::precondition(format!("pipeline {name} takes no alarms, and the test is one")))
                    }
                }
            }
            TestPipelineRequest { pipeline: None, to: Some(to), r#as, sender } => {
                let r#as = r#as.unwrap_or_default();
                check_receiver(to.reveal(), r#as, sender.as_deref()).map_err(Failure::invalid)?;
                let spec = PipelineSpec { inputs: vec![alarm], to: Some(to), r#as, sender, ..PipelineSpec::default() };
                Ok(Arc::new(Pipeline { uid: UNSAVED, name: "test".parse().expect("a name"), version: 0, spec }))
            }
            _ => Err(Failure::invalid("give either a pipeline, or an address with its format and sender")),
        }
    }
}

fn message(node: &Name) -> Message {
    let text = format!("Test message from ACP on node {node}");
    let body = json!({ "state": "test", "at": node, "title": text, "text": text });
    let r#type = ALARM.parse().expect("a name");
    Message { r#type, source: node.to_string(), sequence: None, time: Some(wall_now().0), body }
}
