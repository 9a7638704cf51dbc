//! Snapshots of a stack: one of each container, all with the same name.
//!
//! **Invariant**: all containers are paused from the first snapshot to the last. So no volume is ahead of another. If
//! somebody ends a pause, the step fails and is repeated.

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_core_system::one_moment::Period;
use acp_wire_api::{
    hypervisor::{
        BEFORE_REVERT, PauseSystem, ResumeSystem, RevertSystem, RevertSystemRequest, SystemRequest, TakeSnapshot,
        TakeSnapshotRequest,
    },
    orchestrator::stack::{RevertStackRequest, SnapshotStackRequest},
    plan::Plan,
};
use acp_wire_model::{Kind, Object, share::mounts_disk_of, snapshot::SnapshotStatus, system::SystemState};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::{Containers, Stack, StackStep};
use crate::{
    calls::{HYPERVISOR, StepCalls, System, optional, to_name},
    procedures::{Procedure, update::snapshots::PlannedSnapshots},
    steps::Step,
};

/// Name of the snapshot that a restore takes first, and its name if that one is restored.
const BEFORE_RESTORE: [&str; 2] = ["before-restore", "before-restore-2"];
const BEFORE_KEEP_MS: u64 = 7 * 24 * 3_600_000;

/// The data of a stack, or of one of its containers.
pub(super) struct Selection {
    pub(super) stack: Stack,
    /// The chosen containers. Others follow with the name of a disk that these write to.
    pub(super) parts: Vec<(Object, Option<Name>)>,
    /// The stack with only the containers that see this data.
    pub(super) users: Stack,
}

impl Selection {
    pub(super) async fn read(acp: &Connection, name: &Name, only: Option<&Name>) -> Result<Self, Failure> {
        let stack = Stack::with_members(acp, name).await?;
        let is_chosen = |member: &&Object| only.is_none_or(|only| member.name == only.as_str());
        let mut parts: Vec<_> = stack.members.iter().filter(is_chosen).map(|member| (member.clone(), None)).collect();
        let mut users = stack.clone();
        if let Some(only) = only {
            let (chosen, _all) =
                parts.first().ok_or_else(|| Failure::not_found(format!("stack {name} has no container {only}")))?;
            let written = stack.written_by(chosen)?;
            for (holder, disk) in
                written.iter().filter_map(|share| stack.holder(share)).filter(|(holder, _disk)| !is_chosen(holder))
            {
                parts.push((holder.clone(), Some(to_name(disk)?)));
            }
            users.members.retain(|user| {
                parts.iter().any(|(part, _disk)| part.uid == user.uid || mounts_disk_of(user, part, &stack.shares))
                    || written.iter().any(|share| !user.spec["shares"][&share.name].is_null())
            });
        }
        Ok(Self { stack, parts, users })
    }

    /// Returns each container with a part of the data once.
    pub(super) fn systems(&self) -> impl Iterator<Item = &Object> {
        self.stack.members.iter().filter(|member| self.parts.iter().any(|(part, _disk)| part.uid == member.uid))
    }

    /// Returns the written shares that no snapshot has, each with one of its writers.
    pub(super) fn directories(&self) -> Result<Vec<(&Object, &Object)>, Failure> {
        self.stack.directories(self.parts.iter().filter(|(_part, disk)| disk.is_none()).map(|(part, _disk)| part))
    }

    /// Returns the steps around those that replace the data, and adds them to the plan.
    pub(super) async fn while_stopped(
        &self,
        acp: &Connection,
        steps: Vec<StackStep>,
        plan: &mut Plan,
    ) -> Result<Vec<Step>, Failure> {
        self.stack.check_outsiders(acp, &Vec::from_iter(self.systems())).await?;
        let active = self.users.active(acp, None).await?;
        plan.effects.extend(
            active
                .groups
                .iter()
                .flatten()
                .map(|(name, _uid)| format!("container {name} is stopped, and started again")),
        );
        let (stop, start) = (Containers::of(&self.users.members, None)?, (!active.groups.is_empty()).then_some(active));
        Ok([StackStep::Stop(stop)]
            .into_iter()
            .chain(steps)
            .chain(start.map(StackStep::Start))
            .map(Step::Stack)
            .collect())
    }

    fn plan(&self) -> Result<Plan, Failure> {
        let warning = |(share, _writer): &(&Object, &Object)| {
            format!("share {} has no snapshots; only backups have its files", share.name)
        };
        Ok(Plan { warnings: self.directories()?.iter().map(warning).collect(), ..Plan::default() })
    }
}

/// Snapshots of one moment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshots {
    pub(super) systems: Vec<Uid>,
    pub(super) name: Name,
    pub(super) keep_ms: Option<u64>,
}

impl Snapshots {
    pub(super) async fn take(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        // Those of an earlier attempt are of another moment.
        self.delete(calls).await?;
        let taken = async {
            self.change_all::<PauseSystem>(calls, SystemState::Running).await?;
            let mut periods = Vec::new();
            for uid in &self.systems {
                periods.extend(calls.system(*uid).await?.status.map(|status| (*uid, Period::of(&status))));
            }
            let take = async |uid: &Uid| {
                let system = calls.system(*uid).await?;
                let request = TakeSnapshotRequest {
                    name: system.name,
                    snapshot: self.name.clone(),
                    keep_ms: self.keep_ms,
                    memory: false,
                };
                system
                    .home
                    .service(HYPERVISOR)?
                    .deadline(acp_wire_api::storage::PACK_MAX)
                    .call::<TakeSnapshot>(request)
                    .await
                    .map(drop)
            };
            join_all(self.systems.iter().map(take)).await.into_iter().collect::<Result<(), Failure>>()?;
            check_one_moment(calls, periods).await
        };
        let taken = taken.await;
        taken.and(self.change_all::<ResumeSystem>(calls, SystemState::Paused).await)
    }

    /// Pauses the running containers, or resumes those that this job has paused.
    async fn change_all<M>(&self, calls: &StepCalls<'_>, from: SystemState) -> Result<(), Failure>
    where
        M: acp_wire_api::Method<Request = SystemRequest, Reply = acp_wire_api::jobs::StartedJob>,
    {
        let change = async |uid: &Uid| {
            let (Some(system), mark) = (optional(calls.system(*uid).await)?, format!("paused {uid}")) else {
                return Ok(());
            };
            if from == SystemState::Running && system.status.as_ref().is_some_and(|status| status.state == from) {
                calls.mark(&mark)?;
            }
            if !calls.is_marked(&mark) {
                return Ok(());
            }
            match calls.act::<M>(&system, SystemRequest { name: system.name.clone() }).await {
                // Its program has ended meanwhile.
                Err(failure) if failure.code == Code::FailedPrecondition => Ok(()),
                changed => changed,
            }
        };
        join_all(self.systems.iter().map(change)).await.into_iter().collect()
    }

    pub(super) async fn delete(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        for uid in &self.systems {
            if let Some(system) = optional(calls.system(*uid).await)? {
                calls.delete_snapshot(&system, &self.name).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn undo(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        self.change_all::<ResumeSystem>(calls, SystemState::Paused).await?;
        self.delete(calls).await
    }
}

/// Fails if a container has run since its pause. `periods` are from before the first snapshot.
async fn check_one_moment(calls: &StepCalls<'_>, periods: Vec<(Uid, Period)>) -> Result<(), Failure> {
    for (uid, period) in periods {
        let System { name, status, .. } = calls.system(uid).await?;
        if status.is_some_and(|status| period.was_interrupted(Period::of(&status))) {
            return Err(Failure::unavailable(format!(
                "container {name} was stopped, started or resumed meanwhile, so the snapshots are not of one moment: try again"
            )));
        }
    }
    Ok(())
}

pub(crate) async fn prepare(acp: Connection, request: SnapshotStackRequest) -> Result<Procedure, Failure> {
    let SnapshotStackRequest { name, snapshot, system, keep_ms } = request;
    let chosen = Selection::read(&acp, &name, system.as_ref()).await?;
    let mut plan = chosen.plan()?;
    for member in chosen.systems() {
        let request =
            TakeSnapshotRequest { name: to_name(&member.name)?, snapshot: snapshot.clone(), keep_ms, memory: false };
        acp.at_system(&request.name).await?.service(HYPERVISOR)?.plan::<TakeSnapshot>(request).await?;
        plan.effects.push(format!("snapshot {}/{snapshot} is taken", member.name));
    }
    let snapshots = Snapshots { systems: chosen.systems().map(|member| member.uid).collect(), name: snapshot, keep_ms };
    Ok(chosen.stack.procedure("stack-snapshot", vec![Step::Stack(StackStep::TakeSnapshots(snapshots))], plan))
}

/// The revert of one container, or of one of its disks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Revert {
    system: Uid,
    snapshot: Name,
    disk: Option<Name>,
    /// The snapshot from before the job.
    before: Name,
}

impl Revert {
    pub(super) async fn undo(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        match calls.is_marked(&self.mark()) {
            true => Self { snapshot: self.before.clone(), ..self.clone() }.run(calls).await,
            false => Ok(()),
        }
    }

    fn mark(&self) -> String {
        format!("reverted {} {:?}", self.system, self.disk)
    }

    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (system, Self { snapshot, disk, .. }) = (calls.system(self.system).await?, self.clone());
        let request =
            RevertSystemRequest { name: system.name.clone(), snapshot, disk, no_memory: true, restart: false };
        calls.stop(self.system).await?;
        // The mark comes first, because a call that fails may have reverted the disks.
        calls.mark(&self.mark())?;
        calls.act::<RevertSystem>(&system, request).await
    }
}

pub(crate) async fn prepare_revert(acp: Connection, request: RevertStackRequest) -> Result<Procedure, Failure> {
    let RevertStackRequest { name, snapshot, system } = request;
    let chosen = Selection::read(&acp, &name, system.as_ref()).await?;
    // Each container numbers its own, so equal names can be of different moments.
    if snapshot.as_str().starts_with(BEFORE_REVERT) {
        return Err(Failure::invalid(format!(
            "the state of the stack before its last restore is the snapshot {}",
            BEFORE_RESTORE[0]
        )));
    }
    let before = to_name(BEFORE_RESTORE[usize::from(snapshot.as_str() == BEFORE_RESTORE[0])])?;
    let (mut plan, mut steps) = (chosen.plan()?, Vec::new());
    let mut snapshots = PlannedSnapshots::default();
    for (member, disk) in &chosen.parts {
        let (mut system, path) = (System::read(&acp, &member.uid).await?, format!("{}/{snapshot}", member.name));
        let found = optional(system.home.objects().get(Kind::Snapshot, &path).await)?
            .and_then(|found| found.status_as::<SnapshotStatus>());
        let volumes = found.map(|status| status.volumes).unwrap_or_default();
        let disks = system.spec.disks.0.iter().filter(|(name, _disk)| disk.as_ref().is_none_or(|only| only == *name));
        let (contained, missing): (Vec<String>, Vec<String>) = (disks.filter_map(|(_name, disk)| disk.place()))
            .map(|(pool, volume)| format!("{pool}/{volume}"))
            .partition(|volume| volumes.contains(volume));
        plan.warnings.extend(
            missing.iter().map(|volume| format!("volume {volume} is not in snapshot {path}, and keeps its data")),
        );
        if !contained.is_empty() {
            crate::procedures::update::check_reverts(&system).await?;
            plan.effects.push(format!("{} gets the data of {path}", contained.join(", ")));
            plan.effects.extend(snapshots.add_revert(&system).await?);
            // The image returns only with all disks.
            let image = if disk.is_some() && volumes.len() > 1 { None } else { system.use_image_of(&snapshot).await? };
            plan.effects.extend(image.map(|image| format!("container {} gets image {image} again", member.name)));
            steps.push(StackStep::Revert(Revert {
                system: member.uid,
                snapshot: snapshot.clone(),
                disk: disk.clone(),
                before: before.clone(),
            }));
        }
    }
    if steps.is_empty() {
        return Err(Failure::not_found(format!(
            "there is no snapshot {snapshot}; see: acpctl snapshot list stack/{name}"
        )));
    }
    plan.effects.push(format!("the present data is kept for 7 days as the snapshot {before}"));
    let systems = chosen.systems().map(|member| member.uid).collect();
    steps.insert(0, StackStep::TakeSnapshots(Snapshots { systems, name: before, keep_ms: Some(BEFORE_KEEP_MS) }));
    let steps = chosen.while_stopped(&acp, steps, &mut plan).await?;
    Ok(Procedure {
        undone: Some("the stack has its present data again, and is stopped".to_owned()),
        ..chosen.stack.procedure("stack-revert", steps, plan)
    })
}
