//! Status of a pipeline on this node, combined from the states of its parts.

use std::sync::Arc;

use acp_base::Mutex;
use acp_io_rpc::Reporter;
use acp_wire_model::{
    Kind,
    object::Facet,
    pipeline::{PipelineState, PipelineStats, PipelineStatus},
};

use crate::{pipelines::Pipeline, progress::Progress};

/// Part of a pipeline that reports a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Program,
    Receiver,
    /// Alarms, which the monitor delivers directly and not through the queue.
    Alarms,
    /// Events, which are read from the cluster log.
    Events,
    /// Recipients of the last mail.
    Recipients,
}

#[derive(Debug, Default)]
struct PartStates {
    program: Option<(PipelineState, String)>,
    receiver: Option<(PipelineState, String)>,
    alarms: Option<(PipelineState, String)>,
    events: Option<(PipelineState, String)>,
    recipients: Option<(PipelineState, String)>,
    event_cursor: Option<String>,
    runs: u64,
}

/// Publishes the status of a pipeline. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    reporter: Reporter,
    pipeline: Arc<Pipeline>,
    said: Arc<Mutex<PartStates>>,
}

impl Report {
    pub(crate) fn new(reporter: Reporter, pipeline: Arc<Pipeline>) -> Self {
        Self { reporter, pipeline, said: Arc::default() }
    }

    /// Sets the state of a part. Any state also shows that this node has applied the current version of the spec.
    pub(crate) fn set_state(&self, part: Part, state: PipelineState, reason: &str) {
        let mut said = self.said.lock();
        let place = match part {
            Part::Program => &mut said.program,
            Part::Receiver => &mut said.receiver,
            Part::Alarms => &mut said.alarms,
            Part::Events => &mut said.events,
            Part::Recipients => &mut said.recipients,
        };
        *place = Some((state, reason.to_owned()));
        let parts = [&said.program, &said.receiver, &said.alarms, &said.events, &said.recipients];
        let parts = || parts.into_iter().flatten();
        // The first part with a reason determines the status, or else a part that is running.
        let worst = parts().find(|(_, reason)| !reason.is_empty());
        let busiest = parts().max_by_key(|(state, _)| *state == PipelineState::Running);
        let (state, reason) = worst.or(busiest).cloned().unwrap_or_default();
        let status =
            PipelineStatus { state, reason, event_cursor: said.event_cursor.clone(), observed: self.pipeline.version };
        self.reporter.put(Kind::Pipeline, self.pipeline.uid, None, Facet::Status, &status);
    }

    /// Returns the problem with the recipients of the last mail.
    pub(crate) fn recipients_problem(&self) -> Option<String> {
        self.said.lock().recipients.clone().map(|(_state, reason)| reason).filter(|reason| !reason.is_empty())
    }

    /// Sets the position in the cluster log that the next state is published with.
    pub(crate) fn set_event_cursor(&self, cursor: &str) {
        self.said.lock().event_cursor = Some(cursor.to_owned());
    }

    /// Sets the number of runs of the program.
    pub(crate) fn runs(&self, runs: u64) {
        self.said.lock().runs = runs;
    }

    /// Publishes the counters and the number of waiting messages.
    pub(crate) fn measure(&self, progress: Progress, end: u64) {
        let stats = PipelineStats {
            runs_total: self.said.lock().runs,
            produced_total: progress.given,
            received_total: progress.accepted,
            lost_total: progress.lost,
            waiting: if self.pipeline.spec.inputs.is_empty() { 0 } else { end.saturating_sub(progress.next) },
        };
        self.reporter.put(Kind::Pipeline, self.pipeline.uid, None, Facet::Stats, &stats);
    }
}
