//! A request on a prepared site, with the states that its job may leave.

use std::pin::Pin;

use acp_base::Failure;
use acp_dev_fakes::site::Site;
use acp_io_rpc::Conversation;
use acp_io_varlink::CallContext;
use acp_wire_api::{Method, jobs::StartedJob};
use serde_json::Value;

use crate::planned::PlanOf;

/// Time limit of a request. The paused clock runs on while another test holds a lock of the process.
const DEADLINE_MS: u64 = 3_600_000;

type Answer = Pin<Box<dyn Future<Output = Result<StartedJob, Failure>>>>;

fn call<M: Method<Reply = StartedJob>>(mut conversation: Conversation, text: &str) -> Answer {
    let request = M::read_request(text).expect("a valid request");
    let context = CallContext { deadline_ms: Some(DEADLINE_MS), ..CallContext::default() };
    Box::pin(async move { conversation.call::<M>(&request, context).await })
}

/// A call that starts a procedure.
pub(crate) struct Request {
    pub(crate) method: &'static str,
    parameters: Value,
    send: fn(Conversation, &str) -> Answer,
    plan: fn(Conversation, &str) -> Answer,
}

impl Request {
    fn new<M: Method<Reply = StartedJob>>(parameters: Value) -> Self {
        Self { method: M::NAME, parameters, send: call::<M>, plan: call::<PlanOf<M>> }
    }

    pub(crate) async fn send(&self, conversation: Conversation) -> Result<StartedJob, Failure> {
        (self.send)(conversation, &self.parameters.to_string()).await
    }

    /// Returns the sentences of the plan.
    pub(crate) async fn plan(&self, conversation: Conversation) -> Result<Vec<String>, Failure> {
        (self.plan)(conversation, &self.parameters.to_string()).await.map(|reply| reply.notes)
    }
}

/// An event before the request of a scenario.
pub(crate) enum Event {
    Change(fn(&mut Site)),
    Procedure(Request),
    /// A complete upload with this name and content.
    Upload(&'static str, &'static [u8]),
}

/// A site, and the events that bring it into the state before a request.
pub(crate) struct Given {
    pub(crate) site: Site,
    pub(crate) events: Vec<Event>,
}

impl Given {
    pub(crate) const fn new(site: Site) -> Self {
        Self { site, events: Vec::new() }
    }

    pub(crate) fn then(self, change: fn(&mut Site)) -> Self {
        self.with(Event::Change(change))
    }

    /// Runs another procedure first, without faults.
    pub(crate) fn after<M: Method<Reply = StartedJob>>(self, parameters: Value) -> Self {
        self.with(Event::Procedure(Request::new::<M>(parameters)))
    }

    pub(crate) fn upload(self, name: &'static str, content: &'static [u8]) -> Self {
        self.with(Event::Upload(name, content))
    }

    /// Returns the scenario of a procedure that succeeds, and that is undone after any failure.
    pub(crate) fn run<M: Method<Reply = StartedJob>>(self, parameters: Value) -> Scenario {
        Scenario {
            given: self,
            request: Request::new::<M>(parameters),
            meanwhile: |_site| {},
            error: None,
            changes: &[],
            leftovers: &[],
            omission: None,
            after_failure: AfterFailure::Undone,
        }
    }

    fn with(mut self, event: Event) -> Self {
        self.events.push(event);
        self
    }
}

/// The state that a failed or cancelled job promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterFailure {
    /// The state from before.
    Undone,
    /// The same, or the whole result once the step with this name has begun.
    UndoneBefore(&'static str),
    /// Each fact is as before, or as in the whole result.
    Partial,
    /// The same, and the whole result follows if the user repeats the request and starts what `health` reports as left off.
    Repeatable,
}

/// Facts are written as `SUBJECT: STATE`; see [`Site::facts`]. One that has ceased to exist has the state `gone`.
pub(crate) struct Scenario {
    pub(crate) given: Given,
    pub(crate) request: Request,
    pub(crate) meanwhile: fn(&mut Site),
    pub(crate) error: Option<&'static str>,
    pub(crate) changes: &'static [&'static str],
    pub(crate) leftovers: &'static [&'static str],
    pub(crate) omission: Option<&'static str>,
    pub(crate) after_failure: AfterFailure,
}

impl Scenario {
    /// Lists all facts that the job changes if there is no fault: its whole result.
    pub(crate) fn changes(self, changes: &'static [&'static str]) -> Self {
        Self { changes, ..self }
    }

    /// Lists further facts that a failed job may leave. A final `*` stands for any text.
    pub(crate) fn may_leave(self, leftovers: &'static [&'static str]) -> Self {
        Self { leftovers, ..self }
    }

    /// Lets a job succeed with a part of its result, if its summary has this text.
    pub(crate) fn may_omit_if_it_says(self, text: &'static str) -> Self {
        Self { omission: Some(text), ..self }
    }

    pub(crate) fn after_failure(self, after_failure: AfterFailure) -> Self {
        Self { after_failure, ..self }
    }

    /// Expects the job to fail even without a fault, with this text in its error.
    pub(crate) fn fails_with(self, error: &'static str) -> Self {
        Self { error: Some(error), ..self }
    }

    /// Changes the site between the request and the first step.
    pub(crate) fn meanwhile(self, meanwhile: fn(&mut Site)) -> Self {
        Self { meanwhile, ..self }
    }
}
