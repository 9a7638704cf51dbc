//! Calls to one service.

use std::{path::PathBuf, pin::Pin, sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure};
use acp_io_platform::OwnedFd;
use acp_io_varlink::{CallContext, IncomingReply, UpgradedStream};
use acp_wire_api::{
    Method, MethodDescription,
    cluster::{List, ListRequest},
    plan::Plan,
};
use acp_wire_model::Object;
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};
use tokio::time::{Instant, timeout_at};

use crate::{
    Backoff, CallTrace, Client, Conversation, Replies,
    conversation::{CallError, read, refusal},
    replies::WrittenReplies,
    route::Route,
    verb::{Verb, written},
};

/// Future of a reply with its file descriptors.
type ReplyFuture<'a> = Pin<Box<dyn Future<Output = Result<(IncomingReply, Vec<OwnedFd>), Failure>> + Send + 'a>>;

/// Default time limit of a call.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);

/// Returns the default time limit of calls to a service. A change of a shared pool waits for the changes of other nodes, so `storage`
/// has longer. That service limits the wait for each pool itself.
pub fn default_deadline(noun: &str) -> Duration {
    if noun == "storage" { Duration::from_secs(180) } else { DEADLINE_DEFAULT }
}

/// Delays before a call is sent again because its service or agent disconnected.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Client for one service.
#[derive(Clone, Debug)]
pub struct ServiceClient {
    pub(crate) client: Client,
    pub(crate) route: Arc<Route>,
    /// Socket of the service, if it is on this node.
    pub(crate) socket: PathBuf,
    peer: String,
    deadline: Duration,
    /// Actor on whose behalf calls are made; empty for the caller itself.
    by: String,
}

/// A call in progress. It keeps its ID and its deadline when it is sent again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallInProgress {
    number: u64,
    pub(crate) started: Instant,
    pub(crate) deadline: Instant,
}

impl ServiceClient {
    pub(crate) fn new(client: Client, route: Route) -> Self {
        let socket = route.socket(client.run_dir());
        let peer = route.peer(route.node.as_ref().map(acp_base::Name::as_str));
        let deadline = default_deadline(&route.service);
        Self { client, route: Arc::new(route), socket, peer, deadline, by: String::new() }
    }

    /// Sets the time limit of each call. The limit includes the time to connect to the service.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets the actor on whose behalf a daemon makes the calls. The log then contains this actor.
    #[must_use]
    pub fn by(mut self, actor: &str) -> Self {
        actor.clone_into(&mut self.by);
        self
    }

    /// Marks the conversations as bulk transfers. Each of them gets its own connection to the other node, so that it
    /// does not delay other calls.
    #[must_use]
    pub fn bulk(mut self) -> Self {
        self.route = Arc::new(Route { bulk: true, ..Route::clone(&self.route) });
        self
    }

    /// Returns a client for the service on any controller, unless a node is selected. Only controllers may change
    /// objects that concern several nodes.
    #[must_use]
    pub fn of_controller(&self) -> Self {
        let route = Route { controller: true, ..Route::clone(&self.route) };
        Self { deadline: self.deadline, by: self.by.clone(), ..Self::new(self.client.clone(), route) }
    }

    /// Calls a method and waits for its reply.
    pub async fn call<M: Method>(&self, request: M::Request) -> Result<M::Reply, Failure> {
        let verb = Verb::of::<M>();
        let (reply, _fds) = self.call_written(verb, M::write_request(&request), Vec::new()).await?;
        read(verb, &reply, M::read_reply)
    }

    /// Calls a method with file descriptors, and returns the file descriptors in the reply. File descriptors cannot be
    /// sent to other nodes.
    pub async fn call_fds<M: Method>(
        &self,
        request: M::Request,
        fds: Vec<OwnedFd>,
    ) -> Result<(M::Reply, Vec<OwnedFd>), Failure> {
        let verb = Verb::of::<M>();
        let (reply, fds) = self.call_written(verb, M::write_request(&request), fds).await?;
        Ok((read(verb, &reply, M::read_reply)?, fds))
    }

    /// Returns the plan of a call. Changes nothing.
    ///
    /// # Errors
    /// The error that the call would have.
    pub async fn plan<M: Method>(&self, request: M::Request) -> Result<Plan, Failure> {
        self.plan_written(Verb::of::<M>(), M::write_request(&request), Vec::new()).await
    }

    /// Does the same, but also returns a plan that has obstacles.
    pub async fn plan_with_obstacles<M: Method>(&self, request: M::Request) -> Result<Plan, Failure> {
        self.plan::<M>(request).await.or_else(|failure| Plan::in_failure(&failure).ok_or(failure))
    }

    async fn plan_written(
        &self,
        verb: Verb,
        request: serde_json::Result<Box<RawValue>>,
        fds: Vec<OwnedFd>,
    ) -> Result<Plan, Failure> {
        if !verb.has_plan {
            return Err(verb.no_plan());
        }
        let (reply, _fds) = self.call_written(verb.planned(), request, fds).await?;
        read(verb, &reply, |text| serde_json::from_str(text))
    }

    /// Rejects a stream that could change something if the client only plans.
    fn check_stream(&self, verb: Verb) -> Result<(), Failure> {
        match self.client.is_planning && verb.is_change {
            true => Err(verb.no_plan()),
            false => Ok(()),
        }
    }

    /// Lists objects of the cluster service.
    pub async fn list(&self, request: ListRequest) -> Result<Vec<Object>, Failure> {
        let (mut replies, mut objects) = (self.stream::<List>(request).await?.bounded(), Vec::new());
        while let Some(reply) = replies.next().await {
            objects.extend(reply?.objects);
        }
        Ok(objects)
    }

    /// Calls a method by its description, with its request and reply as JSON.
    pub async fn call_described(&self, method: &MethodDescription, request: &Value) -> Result<Value, Failure> {
        let is_question = acp_wire_api::is_question(method.name, method.access);
        let verb = Verb {
            name: method.name,
            flavor: method.flavor,
            is_question,
            is_change: method.is_change(),
            has_plan: method.has_plan,
            is_plan: false,
        };
        let (reply, _fds) = self.call_written(verb, to_raw_value(request), Vec::new()).await?;
        read(verb, &reply, |text| serde_json::from_str(text))
    }

    /// Executes the call. The future is boxed to keep the futures of callers small.
    fn call_written(
        &self,
        verb: Verb,
        request: serde_json::Result<Box<RawValue>>,
        fds: Vec<OwnedFd>,
    ) -> ReplyFuture<'_> {
        Box::pin(async move {
            if self.client.is_planning && verb.is_change && !verb.is_plan {
                return Err(self.plan_written(verb, request, fds).await?.into_interruption());
            }
            if verb.is_change && self.route.lacks_handle() {
                let route = Arc::new(Route { needs_handle: true, ..Route::clone(&self.route) });
                return Self { route, ..self.clone() }.call_written(verb, request, fds).await;
            }
            let request = written(verb, request)?;
            let begun = self.begin();
            let mut pause = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
            loop {
                let (mut conversation, is_reused) = self.obtain(begun).await?;
                let exchange = conversation.exchange_written(verb, &request, &fds, self.context(begun));
                let Ok(result) = timeout_at(begun.deadline, exchange).await else { return Err(self.too_late(verb)) };
                let error = match result {
                    // The reused conversation may lead to a former controller. Ask again on a new conversation.
                    Ok((reply, _fds)) if is_reused && self.route.is_anywhere() && may_be_elsewhere(&reply) => {
                        self.client.shared.idle.forget(&self.route);
                        continue;
                    }
                    Ok(answer) => {
                        self.answered(verb, begun, conversation, is_reused);
                        return Ok(answer);
                    }
                    Err(error) => error,
                };
                let may_repeat = match &error {
                    // The idle connection was closed, or its service restarted before it received the call.
                    CallError::NotSent(_) if is_reused => continue,
                    CallError::Lost(_) if verb.is_question && is_reused => continue,
                    CallError::NotSent(_) => error.is_unheard(),
                    // The service disconnected while it processed a read-only call. Ask again after it has restarted.
                    CallError::Lost(failure) => verb.is_question && failure.code == Code::Unavailable,
                    CallError::Answered(_) => false,
                };
                if !may_repeat || !pause.until(begun.deadline).await {
                    return Err(error.into_failure(verb));
                }
            }
        })
    }

    /// Calls a method that sends a stream of replies.
    pub async fn stream<M: Method>(&self, request: M::Request) -> Result<Replies<M>, Failure> {
        self.stream_fds::<M>(request, Vec::new()).await
    }

    /// Calls a streaming method with file descriptors, which cannot be sent to other nodes.
    pub async fn stream_fds<M: Method>(&self, request: M::Request, fds: Vec<OwnedFd>) -> Result<Replies<M>, Failure> {
        let verb = Verb::of::<M>();
        self.stream_written(verb, written(verb, M::write_request(&request))?, fds).await.map(Replies::new)
    }

    fn stream_written(
        &self,
        verb: Verb,
        request: Box<RawValue>,
        fds: Vec<OwnedFd>,
    ) -> Pin<Box<dyn Future<Output = Result<WrittenReplies, Failure>> + Send + '_>> {
        Box::pin(async move {
            self.check_stream(verb)?;
            let begun = self.begin();
            let conversation = self.ask(verb, &request, &fds, begun).await?;
            let again = (verb.is_question && fds.is_empty()).then(|| (self.clone(), request));
            Ok(WrittenReplies::new(verb, conversation, begun, again, self.client.sink.clone()))
        })
    }

    /// Sends a streaming call on a new conversation.
    pub(crate) async fn ask(
        &self,
        verb: Verb,
        request: &RawValue,
        fds: &[OwnedFd],
        begun: CallInProgress,
    ) -> Result<Conversation, Failure> {
        let mut pause = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        loop {
            let mut conversation = self.reach(begun).await?;
            let context = CallContext { deadline_ms: None, ..self.context(begun) };
            match conversation.send(verb, request, fds, context, true).await {
                Ok(()) => return Ok(conversation),
                Err(error) if error.is_unheard() && pause.until(begun.deadline).await => {}
                Err(error) => return Err(error.into_failure(verb)),
            }
        }
    }

    /// Calls a method after which the connection carries raw bytes. The service may need hours to prepare the data, so
    /// this call can have a long deadline. Connecting to the service is still limited to the default time limit.
    pub async fn upgrade<M: Method>(&self, request: M::Request) -> Result<(M::Reply, UpgradedStream), Failure> {
        let verb = Verb::of::<M>();
        self.check_stream(verb)?;
        let begun = self.begin();
        let mut pause = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        loop {
            let soon = begun.deadline.min(Instant::now() + DEADLINE_DEFAULT);
            let mut conversation = self.reach(CallInProgress { deadline: soon, ..begun }).await?;
            let exchange = conversation.exchange::<M>(&request, &[], self.context(begun));
            let Ok(result) = timeout_at(begun.deadline, exchange).await else { return Err(self.too_late(verb)) };
            let error = match result {
                Ok((reply, _fds)) => {
                    self.trace(verb, begun, &mut conversation, false);
                    return Ok((reply, conversation.into_upgraded()));
                }
                Err(error) => error,
            };
            if matches!(error, CallError::Answered(_)) {
                self.trace(verb, begun, &mut conversation, false);
            }
            if !error.is_unheard() || !pause.until(begun.deadline).await {
                return Err(error.into_failure(verb));
            }
        }
    }

    /// Opens a conversation for callers that need to notice when the service disconnects.
    pub async fn conversation(&self) -> Result<Conversation, Failure> {
        self.reach(self.begin()).await
    }

    fn begin(&self) -> CallInProgress {
        let started = Instant::now();
        CallInProgress { number: self.client.next_number(), started, deadline: started + self.deadline }
    }

    /// Returns an idle conversation, or opens a new one. The flag is true for an idle one.
    async fn obtain(&self, begun: CallInProgress) -> Result<(Conversation, bool), Failure> {
        while let Some(mut idle) = self.client.shared.idle.take(&self.route) {
            // If the remote end of a forwarded conversation has closed it, sending does not fail. So check this first.
            if idle.is_carried() && !idle.is_idle() {
                continue;
            }
            return Ok((idle, true));
        }
        self.reach(begun).await.map(|conversation| (conversation, false))
    }

    async fn reach(&self, begun: CallInProgress) -> Result<Conversation, Failure> {
        timeout_at(begun.deadline, self.connect(begun)).await.unwrap_or_else(|_elapsed| {
            let text = format!("{} could not be reached within {:?}", self.peer, self.deadline);
            Err(Failure::new(Code::DeadlineExceeded, text))
        })
    }

    async fn connect(&self, begun: CallInProgress) -> Result<Conversation, Failure> {
        if self.client.is_remote() || self.route.needs_agent(self.client.shared.here()) {
            return self.open(begun).await;
        }
        Conversation::connect(&self.socket, &self.peer, begun.deadline).await
    }

    /// Reports the trace of an answered call, and returns the conversation to the pool.
    fn answered(&self, verb: Verb, begun: CallInProgress, mut conversation: Conversation, is_reused: bool) {
        self.trace(verb, begun, &mut conversation, is_reused);
        self.client.shared.idle.keep(&self.route, conversation);
    }

    fn trace(&self, verb: Verb, begun: CallInProgress, conversation: &mut Conversation, is_reused: bool) {
        if let Some(sink) = &self.client.sink {
            sink.record(CallTrace::of(verb, begun, conversation, is_reused));
        }
    }

    pub(crate) fn context(&self, begun: CallInProgress) -> CallContext {
        let left = begun.deadline.saturating_duration_since(Instant::now()).as_millis();
        CallContext {
            id: self.client.request_id(begun.number),
            deadline_ms: Some(u64::try_from(left).unwrap_or(u64::MAX)),
            trace: self.client.sink.is_some(),
            by: self.by.clone(),
        }
    }

    fn too_late(&self, verb: Verb) -> Failure {
        let text = format!("{} did not answer {} within {:?}", self.peer, verb.name, self.deadline);
        let failure = Failure::new(Code::DeadlineExceeded, text);
        if verb.is_question { failure } else { failure.changed(Change::Unknown) }
    }
}

/// Returns whether another controller may accept this call: it was rejected without any change, with an error that
/// depends on the controller. A former controller rejects everything.
fn may_be_elsewhere(reply: &IncomingReply) -> bool {
    let codes = [Code::FailedPrecondition, Code::PermissionDenied];
    refusal(reply).is_some_and(|failure| failure.changed == Change::None && codes.contains(&failure.code))
}
