//! Undoes the changes of a caller, or makes those of a proposal: stops systems, writes one entry, reverts disks, and starts systems.
//!
//! **Invariant**: until the entry is in the log, a failure starts the stopped systems again. Afterwards nothing is rolled back.

use acp_base::{Failure, Name, Uid};
use acp_client::{Connection, home::CLUSTER};
use acp_io_daemon::wall_now;
use acp_wire_api::{
    cluster::{ApplyBatch, ApproveProposalRequest, BatchRequest, PlanBatch, SystemSnapshot, UndoChangesRequest},
    hypervisor::{RevertSystem, RevertSystemRequest},
    orchestrator::UndoChanges,
    plan::Plan,
};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};

use super::{Procedure, update::snapshots::PlannedSnapshots};
use crate::{
    calls::{StepCalls, System, optional},
    steps::Step,
};

/// Mark of a job whose entry is in the log.
const WRITTEN: &str = "written";

/// A step of these procedures.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum BatchStep {
    Stop(Uid),
    /// With the summary of the job.
    Write(BatchRequest, String),
    Revert(SystemSnapshot),
    Start(Vec<Name>),
}

pub(crate) async fn prepare_undo(acp: Connection, request: UndoChangesRequest) -> Result<Procedure, Failure> {
    let UndoChangesRequest { by, since_ms, partial, data } = request;
    let (from_ms, summary) = (wall_now().0.saturating_sub(since_ms), format!("the changes of {by} are undone"));
    let request = BatchRequest { by: Some(by.clone()), from_ms, partial, data, ..BatchRequest::default() };
    prepare(acp, request, ("undo", (Kind::User, by)), summary).await
}

pub(crate) async fn prepare_approval(
    acp: Connection,
    ApproveProposalRequest { name }: ApproveProposalRequest,
) -> Result<Procedure, Failure> {
    let request = BatchRequest { proposal: Some(name.clone()), ..BatchRequest::default() };
    prepare(
        acp,
        request,
        ("proposal-approve", (Kind::Proposal, name.to_string())),
        format!("the changes of proposal {name} are made"),
    )
    .await
}

async fn prepare(
    acp: Connection,
    request: BatchRequest,
    (verb, object): (&'static str, (Kind, String)),
    summary: String,
) -> Result<Procedure, Failure> {
    let details = acp.service(CLUSTER)?.of_controller().call::<PlanBatch>(request.clone()).await?;
    let conflicts = details.conflicts.iter().map(|conflict| format!("not undone: {conflict}"));
    let warnings = conflicts.chain(details.irreversible.iter().map(|change| format!("stays: {change}"))).collect();
    let plan = Plan { changes: details.changes.clone(), effects: details.effects.clone(), warnings, ..Plan::default() };
    let mut plan = plan.with_details::<UndoChanges>(&details);
    let mut snapshots = PlannedSnapshots::default();
    for revert in &details.revert {
        // It can still be in the recycle bin.
        if let Some(system) = optional(System::read(&acp, &revert.system).await)? {
            plan.effects.extend(snapshots.add_revert(&system).await?);
        }
    }
    let (request, mut steps) = (BatchRequest { until: Some(details.index), ..request }, Vec::new());
    if details.has_entry || !details.effects.is_empty() {
        steps.extend(details.stop.iter().copied().map(BatchStep::Stop));
        steps.push(BatchStep::Write(request, summary));
        steps.extend(details.revert.into_iter().map(BatchStep::Revert));
        steps.extend((!details.start.is_empty()).then_some(BatchStep::Start(details.start)));
    }
    Ok(Procedure {
        verb,
        object,
        objects: details.stop,
        steps: steps.into_iter().map(Step::Batch).collect(),
        undone: None,
        plan,
    })
}

impl BatchStep {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Stop(_) => "stop",
            Self::Write(..) => "change specs",
            Self::Revert(_) => "revert disks",
            Self::Start(_) => "start",
        }
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        match self {
            Self::Stop(system) => calls.stop(*system).await,
            Self::Write(request, summary) => {
                calls.acp.service(CLUSTER)?.of_controller().call::<ApplyBatch>(request.clone()).await?;
                calls.summarize(summary.clone());
                calls.mark(WRITTEN)
            }
            Self::Revert(SystemSnapshot { system, snapshot }) => {
                let system = applied(calls, system).await?;
                let request = RevertSystemRequest {
                    name: system.name.clone(),
                    snapshot: snapshot.clone(),
                    disk: None,
                    no_memory: true,
                    restart: false,
                };
                calls.act::<RevertSystem>(&system, request).await
            }
            // One that fails does not keep the others off.
            Self::Start(names) => {
                let mut result = Ok(());
                for name in names {
                    let started = async { calls.start(applied(calls, name).await?.object.uid).await }.await;
                    result = result.and(started.map_err(|failure| {
                        failure.context(format!("the specs are changed, but {name} did not start"))
                    }));
                }
                result
            }
        }
    }

    /// Returns `false` if the changes of the step stay.
    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        match self {
            Self::Stop(system) if !calls.is_marked(WRITTEN) => match optional(calls.system(*system).await)? {
                Some(_present) => calls.start(*system).await.map(|()| true),
                // The entry has deleted it, and its reply was lost.
                None => Ok(false),
            },
            _ => Ok(false),
        }
    }
}

/// Returns a system after its node has applied its spec.
async fn applied(calls: &StepCalls<'_>, system: &impl ToString) -> Result<System, Failure> {
    let found = calls.acp.objects().get_consistent(Kind::System, &system.to_string()).await?;
    calls.applied(found.uid, found.version).await?;
    calls.system(found.uid).await
}
