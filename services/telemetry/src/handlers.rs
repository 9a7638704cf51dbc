//! Handlers for the methods of `acp.telemetry`.

mod test_message;

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure};
use acp_io_daemon::{Call, Caller, Context, Router};
use acp_wire_api::{
    Empty, Scope,
    principal::PrincipalKind,
    telemetry::{Deliver, DeliverReply, Delivery, Replay as ReplayMethod, Send, SendReply, SendTest, TestPipeline},
};
use acp_wire_model::{message::Message, pipeline::PipelineState};
use futures_util::future::join_all;
use tokio::{
    sync::{Mutex, mpsc, oneshot, watch},
    time::{Instant, sleep, timeout_at},
};

use crate::{
    intake::Intake,
    link,
    pipelines::{Pipeline, PipelineMap, check_type},
    refusal::Refusal,
    report::{Part, Report},
    service::{Replay, Targets},
    target::Target,
};

/// Maximum number of messages in one call.
const MESSAGES_MAX: usize = 1_000;

/// Maximum size of a message's body in bytes, as JSON.
const BODY_BYTES_MAX: usize = 64 << 10;

/// Maximum length of the name of a source in bytes. Object names have the same limit.
pub(crate) const SOURCE_BYTES_MAX: usize = 128;

/// Part of the caller's time limit that is reserved for the answer.
const MARGIN: Duration = Duration::from_millis(500);

/// State that all handlers share.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    pub(crate) known: watch::Receiver<Option<PipelineMap>>,
    pub(crate) intake: Intake,
    pub(crate) targets: Targets,
    pub(crate) replays: mpsc::Sender<Replay>,
    pub(crate) context: Context,
    /// Held while an address without a pipeline is tested.
    pub(crate) unsaved_test: Arc<Mutex<()>>,
}

/// Creates the router with every method of the interface.
pub(crate) fn router(handlers: &Handlers) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(handlers);
    routes.once::<Send, _>(|own, call| own.send(call));
    routes.once::<Deliver, _>(|own, call| own.deliver(call));
    routes.once::<ReplayMethod, _>(|own, call| own.replay(call));
    routes.once::<TestPipeline, _>(|own, call| own.test(call));
    routes.once::<SendTest, _>(|own, call| own.send_test(call));
    router
}

impl Handlers {
    /// Returns the pipelines. Waits until the cluster service has sent them.
    async fn known(&mut self, until: Instant) -> Result<PipelineMap, Failure> {
        let unknown = || Failure::unavailable("this node does not know the cluster's pipelines yet: try again");
        let known = timeout_at(until, self.known.wait_for(Option::is_some)).await.map_err(|_late| unknown())?;
        known.ok().and_then(|known| known.clone()).ok_or_else(unknown)
    }

    async fn send(mut self, call: Call<Send>) -> Result<SendReply, Failure> {
        let known = self.known(call.context.deadline).await?;
        let messages = call.request.messages;
        check_count(messages.len())?;
        let is_alone = messages.len() == 1;
        let sender = Sender::of(&call.caller);
        let is_admin = call.caller.principal().is_some_and(|principal| principal.scope == Some(Scope::Admin));
        let admit = |(index, message): (usize, Message)| {
            // Admins can sign off any source, because a device that is gone cannot do that itself.
            let is_for_other = is_admin && message.is_bye() && !message.source.is_empty();
            let sender = if is_for_other { &Sender::Anybody } else { &sender };
            let admitted = check_type(&known, &message.r#type).and_then(|()| sender.admit(message));
            admitted.map_err(|failure| if is_alone { failure } else { failure.context(format!("messages[{index}]")) })
        };
        let messages = messages.into_iter().enumerate().map(admit).collect::<Result<_, _>>()?;
        self.intake.take(messages).await
    }

    async fn deliver(mut self, call: Call<Deliver>) -> Result<DeliverReply, Failure> {
        let known = self.known(call.context.deadline).await?;
        let mut request = call.request;
        check_count(request.messages.len())?;
        link::add(&self.context.client, &mut request.messages).await;
        let is_asked =
            |pipeline: &&Arc<Pipeline>| request.pipelines.as_ref().is_none_or(|asked| asked.contains(&pipeline.name));
        let within = call.context.deadline.saturating_duration_since(Instant::now()).saturating_sub(MARGIN);
        // Messages from another node are not forwarded again.
        let is_carried = call.caller.principal().is_some();
        let targets = self.targets.lock().clone();
        let deliveries = known.values().filter(is_asked).filter_map(|pipeline| {
            let messages: Vec<Message> =
                request.messages.iter().filter(|message| pipeline.takes(message)).cloned().collect();
            let (target, report) = targets.get(&pipeline.uid)?.clone();
            let is_away = is_carried && matches!(target, Target::Elsewhere(..));
            (!messages.is_empty() && !is_away).then(|| hand_over(pipeline, (target, report), messages, within))
        });
        Ok(DeliverReply { deliveries: join_all(deliveries).await })
    }

    async fn replay(mut self, call: Call<ReplayMethod>) -> Result<Empty, Failure> {
        let known = self.known(call.context.deadline).await?;
        let name = &call.request.pipeline;
        let found = known.values().find(|pipeline| pipeline.name == *name);
        let uid = found.ok_or_else(|| Failure::not_found(format!("there is no pipeline {name}")))?.uid;
        let ending = || Failure::unavailable("the telemetry service is ending");
        let (answer, answered) = oneshot::channel();
        let replay = Replay { uid, since_ms: call.request.since_ms, answer };
        self.replays.send(replay).await.map_err(|_unsent| ending())?;
        answered.await.map_err(|_dropped| ending())??;
        Ok(Empty {})
    }
}

/// Delivers messages, and splits a batch that is rejected: many chat services limit the length of a text or the rate of
/// messages. If only some messages are rejected, returns their number and no error, because a retry would send the
/// accepted ones again.
pub(crate) async fn in_parts(
    pipeline: &Pipeline,
    target: &Target,
    messages: Vec<Message>,
    within: Duration,
) -> Result<u64, Failure> {
    // The other node splits the batch itself.
    if matches!(target, Target::Elsewhere(..)) {
        return target.deliver(pipeline, messages, within).await.map(|()| 0);
    }
    let until = Instant::now() + within;
    let (mut parts, mut is_taken, mut rejected, mut count) = (vec![messages], false, None, 0);
    while let Some(mut part) = parts.pop() {
        let Err(failure) = target.deliver(pipeline, part.clone(), within).await else {
            is_taken = true;
            continue;
        };
        match Refusal::of(&failure) {
            Refusal::Busy(wait) if Instant::now() + wait < until => {
                sleep(wait).await;
                parts.push(part);
            }
            Refusal::Busy(_) | Refusal::Away => return Err(failure),
            Refusal::Rejected if part.len() > 1 => {
                let second = part.split_off(part.len() / 2);
                parts.extend([second, part]);
            }
            Refusal::Rejected => {
                tracing::warn!(pipeline = %pipeline.name, %failure, "skipping a message that the receiver has rejected");
                (rejected, count) = (Some(failure), count + 1);
            }
        }
    }
    rejected.filter(|_| !is_taken).map_or(Ok(count), Err)
}

async fn hand_over(
    pipeline: &Pipeline,
    (target, report): (Target, Report),
    messages: Vec<Message>,
    within: Duration,
) -> Delivery {
    let is_here = !matches!(target, Target::Elsewhere(..));
    let delivered = tokio::time::timeout(within, in_parts(pipeline, &target, messages, within)).await;
    let reason = match delivered {
        Ok(Ok(_rejected)) => String::new(),
        Ok(Err(failure)) => failure.message,
        Err(_late) => format!("it did not take them within {} s", within.as_secs()),
    };
    if is_here {
        // Set the state here, because no message remains in the queue whose later success would do this.
        let (name, is_taken) = (&pipeline.name, reason.is_empty());
        let told = format!("the last alarm was not taken: {reason}; to try again: acpctl pipeline start {name}");
        let (state, told) = if is_taken { (PipelineState::Idle, String::new()) } else { (PipelineState::Failed, told) };
        report.set_state(Part::Alarms, state, &told);
    }
    Delivery { pipeline: pipeline.name.clone(), is_accepted: reason.is_empty(), reason }
}

fn check_count(count: usize) -> Result<(), Failure> {
    if (1..=MESSAGES_MAX).contains(&count) {
        return Ok(());
    }
    Err(Failure::invalid(format!("messages: {count} of them; a call has 1 to {MESSAGES_MAX}")))
}

/// Sources for which a caller may send messages.
#[derive(Debug)]
enum Sender {
    /// Any source: root on this node.
    Anybody,
    /// Its own name, and names that start with it and a slash.
    Own(String),
}

impl Sender {
    fn of(caller: &Caller) -> Self {
        match caller.principal() {
            Some(principal) if principal.kind == PrincipalKind::Key => {
                Self::Own(principal.name.clone().unwrap_or_default())
            }
            Some(_) => Self::Own(caller.actor()),
            None if caller.uid == 0 => Self::Anybody,
            None => Self::Own(caller.daemon().map_or_else(|| format!("uid-{}", caller.uid), str::to_owned)),
        }
    }

    /// Returns the message with its source, if the caller may send it.
    fn admit(&self, message: Message) -> Result<Message, Failure> {
        let bytes = message.body.to_string().len();
        if bytes > BODY_BYTES_MAX {
            return Err(Failure::invalid(format!("body: it has {bytes} bytes; at most {BODY_BYTES_MAX} are taken")));
        }
        let source = match self {
            Self::Own(name) if message.source.is_empty() => name.clone(),
            Self::Anybody if message.source.is_empty() => "root".to_owned(),
            Self::Own(name) if message.source != *name && !message.source.starts_with(&format!("{name}/")) => {
                let text = format!(
                    "source: this key speaks for {name:?} and {:?} alone, not for {:?}",
                    format!("{name}/..."),
                    message.source
                );
                return Err(Failure::new(Code::PermissionDenied, text));
            }
            Self::Own(_) | Self::Anybody => message.source,
        };
        if source.len() > SOURCE_BYTES_MAX || source.chars().any(char::is_control) {
            return Err(Failure::invalid(format!(
                "source: it has 1 to {SOURCE_BYTES_MAX} bytes, none of them a control character"
            )));
        }
        Ok(Message { source, ..message })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use acp_base::Uid;
    use serde_json::{Value, json};

    use super::*;
    use crate::refusal::{REJECTED, WAIT};

    #[tokio::test(start_paused = true)]
    async fn rate_limited_receiver_that_rejects_batches_gets_every_message() {
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        static TAKEN: AtomicUsize = AtomicUsize::new(0);
        fn answer(messages: &[Message]) -> Result<(), Failure> {
            let is_busy = CALLS.fetch_add(1, Ordering::Relaxed) % 2 == 1;
            if is_busy {
                return Err(Failure::precondition(format!("{WAIT}1 s")));
            }
            if messages.len() > 1 {
                return Err(Failure::precondition(REJECTED));
            }
            TAKEN.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
        let r#type: acp_base::Name = "alarm".parse().expect("a name");
        let spec = serde_json::from_value(json!({ "inputs": ["alarm"] })).expect("a spec");
        let pipeline = Pipeline { uid: Uid::from_u128(1), name: r#type.clone(), version: 1, spec };
        let message = Message { r#type, source: String::new(), sequence: None, time: None, body: json!({}) };
        let target = Target::Played(answer);
        let taken = in_parts(&pipeline, &target, vec![message.clone(); 5], Duration::from_secs(30)).await;
        assert!(taken.is_ok() && TAKEN.load(Ordering::Relaxed) == 5, "{taken:?}");
        let late = in_parts(&pipeline, &target, vec![message; 5], Duration::from_millis(900)).await;
        assert!(late.is_err(), "whoever waits for an answer gets one in time");
    }

    fn admitted(sender: &Sender, source: &str, body: Value) -> Result<String, Code> {
        let r#type = "m".parse().expect("a name");
        let message = Message { r#type, source: source.to_owned(), sequence: None, time: None, body };
        sender.admit(message).map(|message| message.source).map_err(|failure| failure.code)
    }

    #[test]
    fn key_can_send_only_from_its_own_source_and_sub_sources() {
        let key = Sender::Own("miner".to_owned());
        assert_eq!(admitted(&key, "", json!({})), Ok("miner".to_owned()));
        assert_eq!(admitted(&key, "miner/7", json!({})), Ok("miner/7".to_owned()));
        assert_eq!(admitted(&key, "miner-7", json!({})), Err(Code::PermissionDenied));
        assert_eq!(admitted(&Sender::Anybody, "miner-7", json!({})), Ok("miner-7".to_owned()));
        assert_eq!(admitted(&key, "miner/\n", json!({})), Err(Code::InvalidArgument));
        assert_eq!(admitted(&key, "", json!("x".repeat(BODY_BYTES_MAX))), Err(Code::InvalidArgument));
    }
}
