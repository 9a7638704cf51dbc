//! Handles one connection: its calls are processed one after the other.

use acp_wire_api::plan::PLAN_PARAMETER;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::{
    borrow::Cow,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_io_varlink::{
    Account, IncomingCall, OutgoingReply, Peer, Purpose, ReadError, Reader, Trace, Writer, for_request,
};
use acp_wire_api::{Empty, Flavor, Method as _, Scope, daemon::ActFor, error, is_question, jobs};
use serde_json::Value;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tracing::Instrument as _;

use super::{
    CALL_BYTES_MAX, Shared,
    closing_errors::{self, REFUSAL_TIMEOUT},
    varlink_service,
};
use crate::{
    Caller,
    router::{self, CallContext, EncodedReply, Handler, QueuedReply, RawRequest, Route},
};

/// Default time limit of a call.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(60);
/// Maximum time limit that a caller can request. Creating a file from a disk of many TiB can take that long before the
/// transfer starts. Other long operations are jobs.
const DEADLINE_MAX: Duration = Duration::from_secs(6 * 3600);
/// Time limit for a caller to read a reply. After that, the connection is closed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum length of a request ID, in bytes. The ID is stored with the changes of the request. IDs of common tracing
/// systems fit.
const REQUEST_ID_BYTES_MAX: usize = 256;

/// Error: the connection is closed, and no further reply can be sent.
#[derive(Debug)]
struct ConnectionClosed;

#[derive(Debug)]
pub(super) struct Connection {
    reader: Reader,
    writer: Writer,
    caller: Caller,
    account: Arc<Account>,
    /// Time at which the current call was read, if it asks for a trace.
    traced: Option<Instant>,
    shared: Arc<Shared>,
}

/// Runs a connection until one side closes it.
pub(super) async fn converse(mut connection: Connection) {
    let account = Arc::clone(&connection.account);
    let upgrade = tokio::select! {
        biased;
        upgrade = connection.serve() => upgrade,
        () = account.evicted() => return connection.leave().await,
    };
    if let Some(upgrade) = upgrade {
        connection.hand_over(upgrade).await;
    }
}

impl Connection {
    pub(super) fn new(socket: OwnedFd, peer: Peer, shared: Arc<Shared>) -> io::Result<Self> {
        let account = shared.budget.open(peer.uid);
        let (reader, writer) = acp_io_varlink::split(socket, CALL_BYTES_MAX, Some(Arc::clone(&account)))?;
        let caller = Caller::new(peer, &shared.context.identities);
        Ok(Self { reader, writer, caller, account, traced: None, shared })
    }

    /// Processes calls until one of them takes over the raw connection, or the connection ends.
    async fn serve(&mut self) -> Option<Upgrade> {
        loop {
            let (call, fds) = match self.next_call().await {
                Ok(next) => next,
                Err(error) => {
                    self.reject_and_close(&error).await;
                    return None;
                }
            };
            match self.answer_counted(call, fds).await {
                Ok(None) => {}
                Ok(upgrade) => return upgrade,
                Err(ConnectionClosed) => return None,
            }
            if self.reader.has_message() {
                // Let other connections proceed before the next call of a client that does not wait for replies.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Processes a call. Its parameters and file descriptors count towards the memory limit until it ends.
    async fn answer_counted(
        &mut self,
        call: IncomingCall,
        fds: Vec<OwnedFd>,
    ) -> Result<Option<Upgrade>, ConnectionClosed> {
        let bytes = call.parameters.as_ref().map_or(0, |parameters| parameters.get().len());
        let held = acp_io_varlink::weight(bytes, fds.len());
        if held == 0 {
            return self.answer(call, fds).await;
        }
        self.account.hold(Purpose::Answering, held);
        let answered = self.answer(call, fds).await;
        self.account.hold(Purpose::Answering, 0);
        answered
    }

    async fn next_call(&mut self) -> Result<(IncomingCall, Vec<OwnedFd>), ReadError> {
        tokio::select! {
            next = self.reader.call() => next,
            () = self.shared.context.drain.cancelled() => Err(ReadError::Closed),
        }
    }

    /// Closes a connection that uses too much memory.
    async fn leave(mut self) {
        metrics::counter!("acp_connections_evicted_total").increment(1);
        self.refuse_rest(&closing_errors::holds_too_much(self.shared.budget.max())).await;
    }

    /// Reports an invalid message, then closes the connection: data after an invalid message cannot be trusted.
    async fn reject_and_close(&mut self, error: &ReadError) {
        if let Some(failure) = closing_errors::unreadable(error) {
            self.refuse_rest(&failure).await;
        }
    }

    /// Sends the reason for which the connection is being closed. The caller may not read it.
    async fn refuse_rest(&mut self, failure: &Failure) {
        metrics::counter!("acp_messages_refused_total").increment(1);
        if let Some(omitted) = self.shared.refusals.admit() {
            tracing::info!(caller = self.caller.actor(), reason = %failure, omitted, "message refused");
        }
        match timeout(REFUSAL_TIMEOUT, self.fail(failure)).await {
            Ok(Ok(())) => {}
            Ok(Err(ConnectionClosed)) | Err(_) => {
                tracing::debug!("the caller did not read the reason for the rejection")
            }
        }
    }

    async fn answer(&mut self, call: IncomingCall, fds: Vec<OwnedFd>) -> Result<Option<Upgrade>, ConnectionClosed> {
        self.shared.calls.fetch_add(1, Ordering::Relaxed);
        self.traced = call.context.trace.then(Instant::now);
        let Some(route) = self.shared.router.get(&call.method).cloned() else {
            return self.answer_standard(&call).await.map(|()| None);
        };
        if let Err(failure) = self.admit(&call, &route) {
            metrics::counter!("acp_calls_refused_total", "code" => failure.code.name()).increment(1);
            return if call.oneway { Ok(None) } else { self.fail(&failure).await.map(|()| None) };
        }
        if call.method == ActFor::NAME {
            return self.act_for(&call).await.map(|()| None);
        }
        let started = Instant::now();
        let asked = call.context.deadline_ms.map_or(DEADLINE_DEFAULT, Duration::from_millis);
        let deadline = started + asked.min(DEADLINE_MAX);
        let (method, oneway, more) = (call.method, call.oneway, call.more);
        let by = if self.caller.may_speak_for_others() { call.context.by } else { String::new() };
        let (span, id) =
            (tracing::info_span!("request", id = call.context.id), Arc::<str>::from(call.context.id.as_str()));
        let (parameters, is_plan) = if route.has_plan { take_plan(call.parameters) } else { (call.parameters, false) };
        let changes = !is_plan
            && (Scope::Operate..=Scope::Admin).contains(&route.access.scope)
            && !is_question(&method, route.access);
        let asks = if by.is_empty() { self.caller.person() } else { Some(by.clone()) };
        if let Some(by) = asks.filter(|_| changes) {
            span.in_scope(|| tracing::info!(method, by, "called"));
        }
        let context = CallContext { id: call.context.id, deadline, by, is_plan };
        let request = RawRequest { parameters, fds, caller: self.caller.clone(), context };
        self.run(&method, route, request, (span, id), (oneway, more, asked)).await
    }

    /// Checks the caller's rights on the objects of a call, and runs its handler.
    async fn run(
        &mut self,
        method: &str,
        route: Route,
        request: RawRequest,
        (span, id): (tracing::Span, Arc<str>),
        (oneway, more, asked): (bool, bool, Duration),
    ) -> Result<Option<Upgrade>, ConnectionClosed> {
        let (shared, deadline) = (Arc::clone(&self.shared), request.context.deadline);
        let question = match shared.authorize(method, &route, &request).await {
            Ok(question) => question,
            Err(_failure) if oneway => return Ok(None),
            Err(failure) => return self.fail(&failure).await.map(|()| None),
        };
        match route.handler {
            Handler::Once(handler) => {
                let rights = self.caller.principal().and_then(|principal| principal.rights.as_ref());
                let is_filtered = method == jobs::List::NAME && rights.is_some_and(|rights| !rights.reads_cluster());
                let tenant = is_filtered.then(|| (request.caller.clone(), request.context.clone()));
                let answer = for_request(id, handler(request)).instrument(span);
                let answer = Box::pin(async move {
                    match (answer.await?, tenant) {
                        (reply, Some((caller, context))) => shared.filter_jobs(&caller, &context, reply).await,
                        (reply, None) => Ok(reply),
                    }
                });
                self.answer_once(method, answer, deadline, oneway).await.map(|()| None)
            }
            Handler::Stream(handler) => {
                let (outgoing, incoming) = mpsc::channel(1);
                let answer = for_request(id, handler(request, outgoing)).instrument(span);
                let answer = Box::pin(async move {
                    tokio::select! {
                        last = answer => last,
                        failure = shared.revoked(question) => Err(failure),
                    }
                });
                self.answer_many(answer, incoming, more).await.map(|()| None)
            }
            Handler::Upgrade(handler) => {
                let handler = |request| for_request(id, handler(request)).instrument(span);
                let answered = tokio::select! {
                    biased;
                    answered = tokio::time::timeout_at(deadline, handler(request)) => answered,
                    // Preparing the reply can take hours. Cancel it if the caller disconnects.
                    () = self.reader.hung_up(), if asked > DEADLINE_DEFAULT => return Err(ConnectionClosed),
                };
                match answered {
                    Ok(Ok((reply, continuation))) => {
                        self.reply(reply, false).await?;
                        Ok(Some(Upgrade(continuation, question)))
                    }
                    Ok(Err(failure)) => self.fail(&failure).await.map(|()| None),
                    Err(_elapsed) => self.fail(&closing_errors::too_late(method)).await.map(|()| None),
                }
            }
        }
    }

    /// Handles the method that changes the identity of the connection.
    async fn act_for(&mut self, call: &IncomingCall) -> Result<(), ConnectionClosed> {
        let named = router::parameters::<ActFor>(call.parameters.as_deref())
            .and_then(|request| self.caller.act_for(request.principal))
            .and_then(|()| router::encode::<ActFor>(&Empty {}, Vec::new()));
        match named {
            Ok(reply) => self.reply(reply, false).await,
            Err(failure) => self.fail(&failure).await,
        }
    }

    fn admit(&self, call: &IncomingCall, route: &Route) -> Result<(), Failure> {
        let allowed =
            self.caller.check_delegable(&call.method).and_then(|()| self.caller.check(&call.method, route.access));
        allowed.inspect_err(|failure| {
            if let Some(omitted) = self.shared.refusals.admit() {
                let (caller, method) = (self.caller.actor(), &call.method);
                tracing::warn!(caller, method, reason = %failure, omitted, "call refused");
            }
        })?;
        if call.context.id.len().max(call.context.by.len()) > REQUEST_ID_BYTES_MAX {
            return Err(Failure::invalid(format!("acp.ctx: an id or a name has at most {REQUEST_ID_BYTES_MAX} bytes")));
        }
        let flavor = match route.handler {
            Handler::Once(_) => Flavor::Once,
            Handler::Stream(_) => Flavor::Stream,
            Handler::Upgrade(_) => Flavor::Upgrade,
        };
        if call.upgrade != (flavor == Flavor::Upgrade) {
            let word = if call.upgrade { "cannot" } else { "must" };
            return Err(Failure::invalid(format!("{} {word} be called with upgrade", call.method)));
        }
        Ok(())
    }

    async fn answer_once(
        &mut self,
        method: &str,
        answer: router::BoxFuture<Result<EncodedReply, Failure>>,
        deadline: Instant,
        oneway: bool,
    ) -> Result<(), ConnectionClosed> {
        let answer = match tokio::time::timeout_at(deadline, answer).await {
            Ok(answer) => answer,
            Err(_elapsed) => Err(closing_errors::too_late(method)),
        };
        match answer {
            _ if oneway => Ok(()),
            Ok(reply) => self.reply(reply, false).await,
            Err(failure) => self.fail(&failure).await,
        }
    }

    /// Forwards the replies of the handler, and cancels the handler as soon as the caller disconnects. If the call does
    /// not have the flag `more`, only the first reply is sent.
    async fn answer_many(
        &mut self,
        mut answer: router::BoxFuture<Result<EncodedReply, Failure>>,
        mut incoming: mpsc::Receiver<QueuedReply>,
        more: bool,
    ) -> Result<(), ConnectionClosed> {
        let mut has_next = self.reader.has_message();
        loop {
            tokio::select! {
                biased;
                Some(outgoing) = incoming.recv() => {
                    self.reply(outgoing.reply, more).await?;
                    if !more {
                        return Ok(());
                    }
                    if outgoing.written.send(()).is_err() {
                        tracing::trace!("the handler no longer waits for this reply to be sent");
                    }
                }
                last = &mut answer => {
                    return match last {
                        Ok(reply) => self.reply(reply, false).await,
                        Err(failure) => self.fail(&failure).await,
                    };
                }
                arrival = self.reader.arrival(), if !has_next => match arrival {
                    // The next call is processed after this one. Further data stays in the kernel.
                    Ok(()) => has_next = true,
                    Err(error) => {
                        self.reject_and_close(&error).await;
                        return Err(ConnectionClosed);
                    }
                },
                () = self.shared.context.drain.cancelled() => {
                    return self.fail(&Failure::unavailable(format!("{} is stopping", self.shared.context.noun))).await;
                }
            }
        }
    }

    async fn answer_standard(&mut self, call: &IncomingCall) -> Result<(), ConnectionClosed> {
        let parameters = call.parameters.as_ref().and_then(|raw| serde_json::from_str::<Value>(raw.get()).ok());
        let parameters = parameters.unwrap_or_default();
        let interfaces = Arc::clone(&self.shared.context.interfaces);
        let product = format!("acp-{}", self.shared.context.noun);
        let answer = varlink_service::answer(&call.method, &parameters, &product, &interfaces)
            .unwrap_or_else(|| Err(varlink_service::unknown(&call.method, &interfaces)));
        let (error, parameters) = match answer {
            Ok(parameters) => (None, parameters),
            Err((name, parameters)) => (Some(name), parameters),
        };
        if call.oneway {
            return Ok(());
        }
        self.write(error.as_deref(), &parameters, false, &[]).await
    }

    async fn reply(&mut self, reply: EncodedReply, continues: bool) -> Result<(), ConnectionClosed> {
        self.write(None, &reply.parameters, continues, &reply.fds).await
    }

    async fn fail(&mut self, failure: &Failure) -> Result<(), ConnectionClosed> {
        if failure.code == Code::Internal {
            tracing::error!(caller = self.caller.actor(), reason = %failure, "call failed by a defect");
        }
        metrics::counter!("acp_calls_failed_total", "code" => failure.code.name()).increment(1);
        let parameters = error::parameters(failure);
        let name = error::error_name(failure.code);
        self.write(Some(&name), &parameters, false, &[]).await
    }

    async fn write<P: serde::Serialize>(
        &mut self,
        error: Option<&str>,
        parameters: &P,
        continues: bool,
        fds: &[OwnedFd],
    ) -> Result<(), ConnectionClosed> {
        let fds: Vec<_> = fds.iter().map(AsFd::as_fd).collect();
        let trace = self.traced.map(|read| Trace {
            node: Cow::Owned(self.shared.context.node().to_string()),
            service: Cow::Borrowed(self.shared.context.noun),
            took_us: u64::try_from(read.elapsed().as_micros()).unwrap_or(u64::MAX),
        });
        let reply = OutgoingReply { error, parameters, continues, trace };
        match timeout(WRITE_TIMEOUT, self.writer.send(&reply, &fds)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_gone)) => Err(ConnectionClosed),
            Err(_elapsed) => {
                if let Some(omitted) = self.shared.refusals.admit() {
                    tracing::info!(caller = self.caller.actor(), omitted, "a caller that reads no replies was dropped");
                }
                Err(ConnectionClosed)
            }
        }
    }

    async fn hand_over(self, Upgrade(continuation, question): Upgrade) {
        let upgraded = self.reader.into_upgraded(self.writer);
        tokio::select! {
            () = continuation(upgraded) => {}
            _reason = self.shared.revoked(question) => {}
            () = self.shared.context.drain.cancelled() => {}
        }
    }
}

/// Continuation that takes over the raw connection.
struct Upgrade(
    Box<dyn FnOnce(acp_io_varlink::UpgradedStream) -> router::BoxFuture<()> + Send>,
    Option<super::authorization::Question>,
);

/// Removes the parameter that asks for a plan, and returns its value. The handler rejects parameters that are not valid.
fn take_plan(parameters: Option<Box<RawValue>>) -> (Option<Box<RawValue>>, bool) {
    let take = |parameters: &RawValue| {
        let mut others: BTreeMap<String, &RawValue> = serde_json::from_str(parameters.get()).ok()?;
        let is_plan = serde_json::from_str(others.remove(PLAN_PARAMETER)?.get()).ok()?;
        Some((Some(serde_json::value::to_raw_value(&others).ok()?), is_plan))
    };
    parameters.as_deref().and_then(take).unwrap_or((parameters, false))
}
