//! Updates all containers of a stack together. Their snapshots are taken while all of them are stopped.
//!
//! **Invariant**: old images never start by themselves on a share to which the new ones could write.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_core_storage::{Reference, image_pool};
use acp_io_jobs::steps::Flow;
use acp_wire_api::{orchestrator::stack::UpdateStackRequest, plan::Plan};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};

use super::{Containers, Stack, StackStep, ends_step};
use crate::{
    calls::{StepCalls, System},
    procedures::{
        Procedure,
        launch::Fetch,
        update::{KEPT, Update},
    },
    steps::Step,
};

pub(crate) async fn prepare(acp: Connection, request: UpdateStackRequest) -> Result<Procedure, Failure> {
    let UpdateStackRequest { name, rollback, timeout_ms } = request;
    let (stack, images) = (Stack::with_members(&acp, &name).await?, acp.objects().list(Kind::Image, Vec::new()).await?);
    let project = acp.objects().project_of(name.as_str()).await?;
    let (mut fetched, mut updates, mut steps, mut plan) =
        (BTreeMap::<Reference, Name>::new(), Vec::new(), Vec::new(), Plan::default());
    for member in &stack.members {
        let system = System::read(&acp, &member.uid).await?;
        let current = images.iter().find(|image| member.spec["disks"]["root"]["image"] == image.name);
        let reference = current.and_then(Reference::of).filter(|_| !rollback);
        if let Some(reference) = reference.clone().filter(|reference| !fetched.contains_key(reference)) {
            let is_taken = |name: &str| {
                images.iter().any(|image| image.name == name) || fetched.values().any(|other| other.as_str() == name)
            };
            let name = reference.free_name(&project.name, is_taken)?;
            steps.push(Step::FetchImage(Fetch::named(&reference, name.clone(), image_pool(&member.spec))));
            plan.effects.push(format!("{reference} is fetched"));
            fetched.insert(reference, name);
        }
        updates
            .push(Update::in_stack(&system, reference.map(|reference| fetched[&reference].clone()), rollback).await?);
    }
    stack.check_outsiders(&acp, &Vec::from_iter(&stack.members)).await?;
    let written = stack.directories(&stack.members)?;
    plan.warnings.extend(written.iter().map(|(share, _node)| {
        format!("share {} has no snapshot, so going back leaves its files as they are", share.name)
    }));
    let mut writers = Vec::new();
    for member in stack.members.iter().filter(|_| !rollback) {
        writers.extend(stack.directories([member])?.iter().map(|(share, _member)| (member.uid, share.name.clone())));
    }
    plan.effects.push(match rollback {
        true => format!(
            "stack {name} gets back its images and its disks; their present data is kept for 7 days as before-rollback"
        ),
        false => {
            format!("if an image is new, stack {name} is restarted; its disks are kept for 7 days as before-update")
        }
    });
    let containers = stack.active(&acp, timeout_ms).await?;
    steps.extend((!rollback).then(|| Step::Stack(StackStep::CheckUpdate(name.clone(), updates.clone()))));
    steps.push(Step::Stack(StackStep::StopForUpdate(containers.clone())));
    steps.extend([Step::SnapshotForUpdate, Step::SetImage].iter().flat_map(|step| updates.iter().cloned().map(step)));
    steps.push(Step::Stack(StackStep::TryUpdate(Trial { name, containers, writers, rollback })));
    let undone = Some("the stack has its previous images and disks again".to_owned());
    Ok(Procedure {
        undone,
        ..stack.procedure("stack-update", steps, plan.without_checking("whether its programs work"))
    })
}

/// Ends the job if no image is new.
pub(super) fn check(calls: &StepCalls<'_>, name: &Name, updates: &[Update]) -> Result<Flow, Failure> {
    for update in updates {
        if update.changes_image(calls)? {
            return Ok(Flow::Continue);
        }
    }
    calls.summarize(format!("stack {name} is up to date"));
    Ok(Flow::Finish)
}

pub(super) async fn start_again(calls: &StepCalls<'_>, containers: &Containers) -> Result<bool, Failure> {
    if calls.is_marked(KEPT) {
        return Ok(false);
    }
    match containers.start(calls, "started_again").await {
        // It may not have worked before the update either.
        Err(failure) if failure.code == Code::FailedPrecondition => calls.run.push_output("notes", failure.to_string()),
        started => started?,
    }
    Ok(true)
}

/// The first start with the new images.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    name: Name,
    containers: Containers,
    /// Containers that can write to a share without snapshots, with its name.
    writers: Vec<(Uid, String)>,
    rollback: bool,
}

impl Trial {
    /// Returns the shares to which a container may have written since the update.
    fn touched(&self, calls: &StepCalls<'_>) -> Vec<&str> {
        let tried = self.writers.iter().filter(|(uid, _share)| calls.is_marked(&format!("tried {uid}")));
        tried.map(|(_uid, share)| share.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Self { name, containers, rollback, .. } = self;
        match containers.start(calls, "started").await {
            Err(failure) if !self.touched(calls).is_empty() && !ends_step(&failure) => {
                let text = format!(
                    "{}\nstack {name} is stopped with its new images, because they may have changed the files of {}. To return \
                     images and disks: acpctl stack update {name} --rollback; then, or to try again: acpctl stack start {name}",
                    failure.message,
                    self.touched(calls).join(", ")
                );
                return Err(Failure { message: text, ..failure });
            }
            started => started?,
        }
        let states = calls.run.output("summary").as_str().unwrap_or_default().to_owned();
        let result = match rollback {
            true => format!("stack {name} has its previous images and disks again"),
            false => {
                format!("stack {name} is updated; to undo this within 7 days: acpctl stack update {name} --rollback")
            }
        };
        calls.summarize(format!("{states}\n{result}").trim_start().to_owned());
        Ok(())
    }

    pub(super) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        if !self.touched(calls).is_empty() {
            calls.mark(KEPT)?;
        }
        calls.summarize(String::new());
        self.containers.stop(calls).await.map(|()| false)
    }
}
