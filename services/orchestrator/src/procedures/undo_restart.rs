//! Reverses a change of a system, and starts the system again with the earlier spec. A container of a stack gets its
//! spec from the earlier compose file.

use acp_base::Failure;
use acp_client::{Connection, home::CLUSTER};
use acp_wire_api::{
    cluster::{GetAt, GetAtRequest, Undo, UndoRequest},
    orchestrator::{
        UndoAndRestartRequest,
        stack::{StackSource, UpStackRequest},
    },
};
use acp_wire_model::{
    Kind, Object,
    notes::{NOTES, without_notes},
    stack::{STACK_TAG, StackSpec},
};
use serde_json::Value;

use super::{Procedure, batch::BatchStep};
use crate::{
    calls::{StepCalls, optional},
    steps::Step,
    uploads::Uploads,
};

/// Maximum number of earlier versions of a stack that are searched for other files.
const VERSIONS_MAX: usize = 32;

/// Mark of a job that may have written its entry.
const BEGUN: &str = "undo_begun";

pub(crate) async fn prepare(
    acp: Connection,
    uploads: Uploads,
    UndoAndRestartRequest { name, index }: UndoAndRestartRequest,
) -> Result<Procedure, Failure> {
    let system = acp.objects().get(Kind::System, name.as_str()).await?;
    if let Some(stack) = system.spec[NOTES]["tags"][STACK_TAG].as_str()
        && let Some(stack) = optional(acp.objects().get(Kind::Stack, stack).await)?
    {
        let source = earlier_source(&acp, &stack, index).await?;
        let name = stack.name.parse().map_err(|error| Failure::invalid(format!("{error}")))?;
        let request =
            UpStackRequest { name, source, is_default_name: false, is_new: false, if_version: None, timeout_ms: None };
        return super::stack::up::prepare(acp, uploads, request, false).await;
    }
    let mut plan = acp.service(CLUSTER)?.of_controller().plan::<Undo>(UndoRequest { index }).await?;
    if plan.changes.iter().any(|change| (change.kind, change.name.as_str()) != (Kind::System, &system.name)) {
        return Err(Failure::invalid(format!("index: event {index} is no change of system {name}")));
    }
    plan.effects.push(format!("system {name} is restarted"));
    let summary = format!("event {index} is undone, and system {name} is started");
    let steps = vec![
        Step::Undo(index),
        Step::Stop(system.uid),
        Step::Batch(BatchStep::Start(vec![name])),
        Step::Summarize(summary),
    ];
    Ok(Procedure {
        verb: "system-undo",
        object: (Kind::System, system.name),
        objects: vec![system.uid],
        steps,
        undone: None,
        plan,
    })
}

/// Returns the files that a stack had before those with which it has written the entry `index`.
async fn earlier_source(acp: &Connection, stack: &Object, mut index: u64) -> Result<StackSource, Failure> {
    let refuse =
        |reason: &str| Failure::precondition(format!("stack {} {reason}; change its compose file instead", stack.name));
    let source_of = |spec: &Value| acp_base::lenient::read::<StackSpec>(&without_notes(spec)).ok()?.source;
    let (cluster, present) = (acp.service(CLUSTER)?, source_of(&stack.spec));
    for step in 0..VERSIONS_MAX {
        let request = GetAtRequest { kind: Kind::Stack, name: None, uid: Some(stack.uid), node: None, index };
        let Some(past) = optional(cluster.call::<GetAt>(request).await)? else { break };
        let stored = source_of(&past.spec);
        if stored == present {
            index = past.version.saturating_sub(1);
        } else if step == 0 {
            return Err(refuse("was changed again since then"));
        } else if let Ok(source) = serde_json::from_str::<StackSource>(stored.unwrap_or_default().reveal())
            // The files that are only stored for a recovery lack the variables and the options.
            && source.keep
        {
            // Its volumes exist, and keep their data.
            return Ok(StackSource { copy: false, ..source });
        } else {
            break;
        }
    }
    Err(refuse("has no earlier compose file in the cluster"))
}

pub(crate) async fn undo(calls: &StepCalls<'_>, index: u64) -> Result<(), Failure> {
    let is_repeated = calls.is_marked(BEGUN);
    calls.mark(BEGUN)?;
    match calls.acp.service(CLUSTER)?.of_controller().call::<Undo>(UndoRequest { index }).await {
        // The fields no longer have the values of the entry, because an earlier attempt has reversed it.
        Err(failure) if is_repeated && failure.code == acp_base::Code::Conflict => Ok(()),
        written => written.map(drop),
    }
}
