//! Destination of a pipeline's messages: its process on this node, a dashboard, or the same pipeline on another node.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_rpc::Client;
use acp_wire_api::telemetry::{Deliver, DeliverRequest};
use acp_wire_model::message::Message;

use crate::{dashboard::Dashboard, pipelines::Pipeline, process::Process};

/// Destination of messages.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    /// Process of the pipeline.
    Process(Arc<Process>),
    /// Dashboard, for all clients that watch sources.
    Dashboard(Dashboard),
    /// First of these nodes that answers. The order depends on the name of this node but never changes, so the messages
    /// of a source stay in order.
    Elsewhere(Client, Arc<Vec<Name>>),
    /// Function of a test.
    #[cfg(test)]
    Played(fn(&[Message]) -> Result<(), Failure>),
}

impl Target {
    /// Creates a target for these nodes. The name of this node determines which one is first.
    pub(crate) fn elsewhere(client: Client, here: &Name, nodes: &[Name]) -> Self {
        let sum: usize = here.as_str().bytes().map(usize::from).sum();
        let first = if nodes.is_empty() { 0 } else { sum % nodes.len() };
        Self::Elsewhere(client, Arc::new(nodes[first..].iter().chain(&nodes[..first]).cloned().collect()))
    }

    /// Delivers messages. Returns when all of them were accepted.
    pub(crate) async fn deliver(
        &self,
        pipeline: &Pipeline,
        messages: Vec<Message>,
        within: Duration,
    ) -> Result<(), Failure> {
        match self {
            Self::Process(process) => process.take(messages, within).await.map(drop),
            Self::Dashboard(dashboard) => {
                dashboard.show(messages);
                Ok(())
            }
            #[cfg(test)]
            Self::Played(answer) => answer(&messages),
            Self::Elsewhere(client, nodes) => {
                let mut last = Failure::unavailable("it is on no node");
                for node in nodes.iter() {
                    match forward(client, node, pipeline, messages.clone(), within).await {
                        // The node is not available, so try the next one.
                        Err(failure) if matches!(failure.code, Code::Unavailable | Code::NotFound) => last = failure,
                        answer => return answer,
                    }
                }
                Err(last)
            }
        }
    }

    /// Stops a process that is only needed for messages, if none arrived for this time.
    pub(crate) async fn rest(&self, idle: Duration) {
        if let Self::Process(process) = self
            && let Err(failure) = process.rest(idle).await
        {
            tracing::debug!(%failure, "cannot stop an idle process");
        }
    }
}

async fn forward(
    client: &Client,
    node: &Name,
    pipeline: &Pipeline,
    messages: Vec<Message>,
    within: Duration,
) -> Result<(), Failure> {
    let request = DeliverRequest { messages, pipelines: Some(vec![pipeline.name.clone()]) };
    let reply = client.on(Some(node)).service("telemetry").deadline(within).call::<Deliver>(request).await?;
    match reply.deliveries.into_iter().find(|delivery| delivery.pipeline == pipeline.name) {
        Some(delivery) if delivery.is_accepted => Ok(()),
        Some(delivery) => Err(Failure::precondition(format!("{node}: {}", delivery.reason))),
        None => Err(Failure::unavailable(format!("{node} does not know the pipeline yet"))),
    }
}
