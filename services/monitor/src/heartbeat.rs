//! Heartbeats for external services. If they stop, the external service can report that the monitors themselves have
//! failed.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::Name;
use acp_io_daemon::every;
use acp_io_rpc::Client;
use acp_wire_api::monitor::Score;
use acp_wire_model::message::{ALARM, ALIVE, Message};
use serde_json::json;
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
};

use crate::{notifications::hand_over, primary_task::PrimaryState};

/// Interval at which the task checks which heartbeats are due. The shortest interval of a pipeline is ten times this.
const PERIOD: Duration = Duration::from_secs(1);

/// Sends heartbeats while this monitor is the primary. Runs until it is dropped.
pub(crate) async fn send_heartbeats(
    client: Client,
    acting: watch::Receiver<Option<Arc<PrimaryState>>>,
    scores: watch::Receiver<Option<Arc<Score>>>,
) {
    let mut given: BTreeMap<Name, Instant> = BTreeMap::new();
    // Each heartbeat has its own task, so a slow receiver does not delay the others.
    let mut signs: JoinSet<()> = JoinSet::new();
    let mut under_way: BTreeMap<Name, AbortHandle> = BTreeMap::new();
    let mut period = every(PERIOD);
    loop {
        period.tick().await;
        let (cluster, receivers) = {
            let acting = acting.borrow();
            acting.as_ref().map(|acting| (acting.cluster.clone(), acting.receivers.clone())).unwrap_or_default()
        };
        let wanted = receivers.into_iter().filter_map(|(pipeline, receiver)| Some((pipeline, receiver.alive?)));
        let wanted: BTreeMap<Name, Duration> = wanted.collect();
        given.retain(|pipeline, _| wanted.contains_key(pipeline));
        while signs.try_join_next().is_some() {}
        under_way.retain(|_pipeline, sign| !sign.is_finished());
        let is_due = |pipeline: &Name, every: Duration| {
            !under_way.contains_key(pipeline) && given.get(pipeline).is_none_or(|at| at.elapsed() >= every)
        };
        let due = wanted.into_iter().filter(|(pipeline, every)| is_due(pipeline, *every)).map(|(pipeline, _)| pipeline);
        let due: Vec<Name> = due.collect();
        let Some(score) = scores.borrow().clone().filter(|_| !due.is_empty()) else { continue };
        given.extend(due.iter().map(|pipeline| (pipeline.clone(), Instant::now())));
        for pipeline in due {
            let (client, message, to) = (client.clone(), heartbeat_message(&cluster, &score), vec![pipeline.clone()]);
            let giving = signs.spawn(async move {
                // A lost heartbeat needs no retry: the external service notices that it is missing, which is its
                // purpose.
                if let Err(failure) = hand_over(&client, vec![message], Some(to)).await {
                    tracing::debug!(%failure, "cannot send a heartbeat");
                }
            });
            under_way.insert(pipeline, giving);
        }
    }
}

fn heartbeat_message(cluster: &str, score: &Score) -> Message {
    let text = format!("ACP watches over the cluster: {} of 100. {}", score.score, score.summary);
    let title = format!("[{cluster}] {text}");
    let body = json!({
        "state": ALIVE, "severity": score.state, "text": text, "title": title, "cluster": cluster, "score": score.score,
    });
    let r#type = ALARM.parse().expect("a name");
    Message { r#type, source: String::new(), sequence: None, time: Some(score.at_ms), body }
}
