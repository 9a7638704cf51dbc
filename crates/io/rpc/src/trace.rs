//! Traces of calls.

use std::{fmt, sync::Arc, time::Duration};

use acp_io_varlink::Trace;
use acp_wire_api::agent::Hop;

use crate::{Conversation, service::CallInProgress, verb::Verb};

/// Trace of an answered call.
#[derive(Clone, Debug, PartialEq)]
pub struct CallTrace {
    /// Full name of the method.
    pub method: &'static str,
    /// Steps to the service, in order; empty if the call went directly to its socket on this node.
    pub way: Vec<Hop>,
    /// Whether the conversation was reused. In this case, the steps are from the call that opened it.
    pub is_reused: bool,
    /// Service that answered, and its processing time, as reported by the service; `None` if it does not report this.
    pub answered: Option<Trace<'static>>,
    /// Time from the start of the call to its reply, or to the first reply of a stream.
    pub total: Duration,
}

impl CallTrace {
    /// Creates the trace of the call whose reply was received last.
    pub(crate) fn of(verb: Verb, begun: CallInProgress, conversation: &mut Conversation, is_reused: bool) -> Self {
        Self {
            method: verb.name,
            way: conversation.way.clone().unwrap_or_default(),
            is_reused,
            answered: conversation.trace.take(),
            total: begun.started.elapsed(),
        }
    }
}

/// Receiver of traces.
#[derive(Clone)]
pub(crate) struct Sink(Arc<dyn Fn(CallTrace) + Send + Sync>);

impl Sink {
    pub(crate) fn new(sink: impl Fn(CallTrace) + Send + Sync + 'static) -> Self {
        Self(Arc::new(sink))
    }

    pub(crate) fn record(&self, trace: CallTrace) {
        (self.0)(trace);
    }
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink")
    }
}
