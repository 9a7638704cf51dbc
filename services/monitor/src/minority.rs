//! Notifications about a lost quorum, sent by the monitors that are cut off from the majority of the controllers.
//!
//! Other alarms are not sent from here. Alarms are entries of the cluster log, which cannot be written without a
//! quorum. They are sent when it is available again.
//!
//! **Invariant**: of the monitors that can reach each other, only the first by name sends these notifications.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, Name, WallTime};
use acp_core_health::{Alarm, MAJORITY, is_muted, message, unwritten};
use acp_io_daemon::{Context, Reconciler};
use acp_io_rpc::Client;
use acp_wire_api::{
    cluster::{Get, GetRequest},
    monitor::Score,
};
use acp_wire_model::{Kind, alarm::PRIMARY, message::Message};
use serde_json::json;
use tokio::sync::watch;

use crate::{
    notifications::hand_over,
    polling::{Nodes, each},
    primary_task::living,
};

/// Interval at which the quorum is checked and failed notifications are repeated.
pub(crate) const PERIOD: Duration = Duration::from_secs(5);

/// Time without a quorum after which a notification is sent. An election takes only seconds.
const PATIENCE: Duration = Duration::from_secs(30);

/// Maximum number of attempts to send the notification about the end.
const TRIES_MAX: u32 = 100;

/// Loss of the quorum that is being reported.
#[derive(Debug)]
struct QuorumLoss {
    /// Name of the cluster.
    cluster: String,
    alarm: (Name, Alarm),
    /// Pipelines that have accepted the notification about the beginning.
    taken: Vec<Name>,
    /// Pipelines that have not accepted it; `None` before the first attempt.
    left: Option<Vec<Name>>,
    /// Number of attempts to report the end.
    tries: u32,
}

/// Sends notifications until the daemon stops.
pub(crate) async fn send_notifications(
    mut reconciler: Reconciler,
    context: Context,
    haste: u32,
    scores: watch::Receiver<Option<Arc<Score>>>,
    nodes: watch::Receiver<Arc<Nodes>>,
) {
    let (client, mut told) = (&context.client, None::<QuorumLoss>);
    while reconciler.due().await {
        let score = scores.borrow().clone();
        let now = WallTime(score.as_ref().map_or(0, |score| score.at_ms));
        let has_lasted = |(_, alarm): &(Name, Alarm)| {
            Duration::from_millis(now.0.saturating_sub(alarm.spec.since_ms)) >= PATIENCE / haste
        };
        let offered = match score.and_then(|score| lost(&score)) {
            Some(alarm) if has_lasted(&alarm) => {
                let cluster = nodes.borrow().cluster.clone();
                let fresh = QuorumLoss { cluster, alarm, taken: Vec::new(), left: None, tries: 0 };
                begun(client, &context.node(), told.get_or_insert(fresh), now).await
            }
            Some(_) => Ok(()),
            None => match told.take() {
                Some(mut loss) => {
                    let offered = over(client, &mut loss, now).await;
                    told = Some(loss).filter(|loss| !loss.taken.is_empty() && loss.tries < TRIES_MAX);
                    offered
                }
                None => Ok(()),
            },
        };
        reconciler.done(offered);
    }
}

/// Returns an alarm if the score reports that there is no quorum.
fn lost(score: &Score) -> Option<(Name, Alarm)> {
    let line = score.groups.iter().find(|line| line.rule == MAJORITY)?;
    line.problems.first().map(|problem| unwritten(line, problem))
}

async fn begun(client: &Client, here: &Name, loss: &mut QuorumLoss, now: WallTime) -> Result<(), Failure> {
    let is_done = loss.left.as_ref().is_some_and(Vec::is_empty);
    if is_done || !is_first(client, here).await? || is_silenced(client, &loss.alarm, now).await? {
        return Ok(());
    }
    tracing::warn!("there is no quorum: this monitor sends a notification");
    let (taken, left) = hand_over(client, vec![to_message(loss, None)], loss.left.clone()).await?;
    loss.taken.extend(taken);
    loss.left = Some(left);
    Ok(())
}

/// Notifies the pipelines that know of the loss that it is over.
async fn over(client: &Client, loss: &mut QuorumLoss, now: WallTime) -> Result<(), Failure> {
    loss.tries += 1;
    if !loss.taken.is_empty() {
        let end = to_message(loss, Some(now));
        loss.taken = hand_over(client, vec![end], Some(loss.taken.clone())).await?.1;
    }
    Ok(())
}

/// Creates the message for the alarm, marked as sent by a minority.
fn to_message(QuorumLoss { cluster, alarm: (name, alarm), .. }: &QuorumLoss, ended: Option<WallTime>) -> Message {
    let mut alarm = alarm.clone();
    alarm.spec.ended_ms = ended.map(|ended| ended.0);
    let mut message = message(cluster, name, &alarm, false);
    message.body["minority"] = json!(true);
    // The alarm has no log entry with a count that would distinguish one loss from the next. So the ID contains its
    // time.
    let state = message.body["state"].as_str().unwrap_or_default();
    message.body["id"] = json!(format!("{name}-{}-{state}", alarm.spec.since_ms));
    message
}

/// Returns whether this monitor is the first by name of those that it can reach.
async fn is_first(client: &Client, here: &Name) -> Result<bool, Failure> {
    let look = GetRequest { local: Some(false), ..GetRequest::named(Kind::Primary, PRIMARY) };
    let primary = client.service("cluster").call::<Get>(look).await?.object;
    Ok(living(&primary).first().is_some_and(|first| *first == here.as_str()))
}

async fn is_silenced(client: &Client, (name, alarm): &(Name, Alarm), now: WallTime) -> Result<bool, Failure> {
    let mut mutes = Vec::new();
    each(client, Kind::Mute, Vec::new(), |mute| mutes.extend(mute.spec_as().ok())).await?;
    Ok(is_muted(name, alarm, now, &mutes))
}
