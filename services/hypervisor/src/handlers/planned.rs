//! Handlers of the methods that have a plan. The owner task repeats their checks when it begins the operation.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::{Task, convergence::in_words, work::Work};
use acp_io_daemon::{Call, CallContext, Caller, PreparedCall, Router};
use acp_wire_api::{
    Access, Empty, Method, Scope,
    cluster::{ObjectPlan, PlanAction, Retention, Trash, TrashRequest, Update, UpdateRequest},
    hypervisor::{
        DeleteSystem, DeleteSystemRequest, MoveDisk, MoveDiskRequest, MoveSystem, MoveSystemRequest, PauseSystem,
        ResetSystem, RestartSystem, ResumeSystem, RevertSystem, ShutdownSystem, StartSystem, StopSystem, SystemRequest,
        TakeSnapshot, TakeSnapshotRequest,
    },
    jobs::StartedJob,
    plan::Plan,
    vmm,
};
use acp_wire_model::{Kind, job::procedure_of, resource::Resource, system::SystemSpec};
use serde_json::json;

use super::Handlers;
use crate::{
    operations::snapshots::LayerOperation,
    service::{Check, Message},
};

type PreparedJob = Result<PreparedCall<StartedJob>, Failure>;

impl Handlers {
    pub(super) fn planned_routes(&self, router: &mut Router) {
        let mut routes = router.with(self);
        routes.planned::<StartSystem, _>(|this, Call { request, caller, context, .. }| {
            this.prepare_start(request.name, Task::Start, request.hold, caller, context)
        });
        routes.planned::<RestartSystem, _>(|this, Call { request, caller, context, .. }| async move {
            let task = this.shutdown_task(&request, true, &caller).await?;
            this.prepare_start(request.name, task, false, caller, context).await
        });
        routes.planned::<StopSystem, _>(|this, call| {
            this.prepare_task(call.request.name, Task::Stop, "is powered off", call.caller.actor())
        });
        routes.planned::<ShutdownSystem, _>(|this, call| async move {
            let task = this.shutdown_task(&call.request, false, &call.caller).await?;
            this.prepare_task(call.request.name, task, "is asked to shut down", call.caller.actor()).await
        });
        routes.planned::<ResetSystem, _>(|this, call| {
            this.prepare_button::<vmm::Reset>(call.request, None, "reset", call.caller, |_reply| None)
        });
        routes.planned::<PauseSystem, _>(|this, call| {
            this.prepare_button::<vmm::Pause>(call.request, Some(true), "paused", call.caller, |_reply| None)
        });
        routes.planned::<ResumeSystem, _>(|this, call| {
            this.prepare_button::<vmm::Resume>(call.request, Some(false), "resumed", call.caller, |reply| {
                Some(reply.reason)
            })
        });
        routes.planned::<DeleteSystem, _>(Self::prepare_delete);
        routes.planned::<TakeSnapshot, _>(Self::prepare_snapshot);
        routes.planned::<RevertSystem, _>(Self::prepare_revert);
        routes.planned::<MoveSystem, _>(Self::prepare_move);
        routes.planned::<MoveDisk, _>(Self::prepare_disk_move);
    }

    pub(super) async fn check(&self, name: &Name, check: Check) -> Result<(Uid, bool), Failure> {
        self.ask_owner(name, |reply| Message::Check { name: name.clone(), check: check.clone(), reply }).await
    }

    async fn prepare_task(self, name: Name, task: Task, effect: &'static str, by: String) -> PreparedJob {
        let (_uid, has_effect) = self.check(&name, Check::Task(task)).await?;
        let plan = if has_effect { Plan::effect(format!("system {name} {effect}")) } else { Plan::default() };
        Ok(PreparedCall::new(plan, self.ask(name, task, by)))
    }

    /// Prepares a start or a restart.
    async fn prepare_start(
        self,
        name: Name,
        task: Task,
        hold: bool,
        caller: Caller,
        context: CallContext,
    ) -> PreparedJob {
        if context.is_plan && acp_io_rpc::current_request().is_some_and(|id| procedure_of(&id).is_some()) {
            // A procedure that has failed plans the starts that it will not make, so that `health` finds these systems.
            self.note_request(&name, task).await?;
        }
        let change = self.hold_change(&name, hold, task != Task::Start, &caller).await?;
        // The other checks of the owner task depend on the hold, which it does not have yet.
        let check = if change.is_some() && context.is_plan { Check::Work(task.into()) } else { Check::Task(task) };
        if caller.is_delegated() && !context.is_plan {
            // If the checks refuse the start, the procedure leaves the system off too.
            self.note_request(&name, task).await?;
        }
        let has_effect = (change.is_some() && !context.is_plan) || self.check(&name, check).await?.1;
        if let Some(change) = change.clone().filter(|_| context.is_plan) {
            self.context.client.service("cluster").plan::<Update>(change).await?;
        }
        let effect = format!("system {name} is {}", if task == Task::Start { "started" } else { "restarted" });
        let plan = if has_effect {
            Plan::effect(effect).without_checking("whether its guest starts")
        } else {
            Plan::default()
        };
        Ok(PreparedCall::new(plan, async move {
            if let Some(change) = change {
                self.set_hold(&name, hold, change, &caller.actor()).await?;
            }
            self.ask(name, task, caller.actor()).await
        }))
    }

    /// Prepares a reset, a pause or a resume. `note` returns the remark in the reply of the machine monitor.
    async fn prepare_button<M: Method<Request = Empty>>(
        self,
        SystemRequest { name }: SystemRequest,
        pauses: Option<bool>,
        done: &'static str,
        caller: Caller,
        note: fn(M::Reply) -> Option<String>,
    ) -> PreparedJob {
        self.check(&name, Check::Button).await?;
        Ok(PreparedCall::new(Plan::effect(format!("system {name} is {done}")), async move {
            let note = note(self.press::<M>(name, pauses, caller.actor(), done).await?);
            Ok(StartedJob { notes: note.into_iter().filter(|note| !note.is_empty()).collect(), job: None })
        }))
    }

    /// Prepares a deletion. The log is asked first, so a refused deletion does not stop the guest.
    async fn prepare_delete(self, Call { request, caller, .. }: Call<DeleteSystem>) -> PreparedJob {
        let DeleteSystemRequest { name, force, purge } = request;
        // A job only deletes the systems that it has created.
        if purge && !caller.is_delegated() {
            // A scheduled test of a backup deletes its copy.
            let callers: &[&str] = if name.as_str().starts_with("test-") { &["backup"] } else { &[] };
            caller.check("a deletion without the recycle bin", Access { scope: Scope::Admin, callers })?;
        }
        let (uid, ..) = self.ask_hold(&name).await?;
        let (cluster, request) = (
            self.context.client.service("cluster").by(&caller.actor()),
            TrashRequest { uid, volume: None, purge, is_direct: caller.is_direct() },
        );
        let mut plan = match cluster.plan::<Trash>(request.clone()).await {
            Err(failure) if failure.code == Code::NotFound => orphan_plan(&name, &caller)?,
            planned => planned?,
        };
        let retention = plan.details::<Trash>()?;
        // From here on, the name may belong to another system.
        let id: Name = uid.to_string().parse().map_err(|error| Failure::internal(format!("{uid}: {error}")))?;
        let (_uid, has_effect) = self.check(&name, Check::Task(if force { Task::Stop } else { Task::Delete })).await?;
        self.check(&name, Check::Work(if force && has_effect { Work::Stop } else { Work::Delete })).await?;
        plan.effects.extend((force && has_effect).then(|| format!("system {name} is powered off first")));
        Ok(PreparedCall::new(plan, async move {
            if force {
                self.clone().stop(&id, &caller.actor()).await?;
            }
            if retention.keep_ms == 0 {
                return self.ask(id, Task::Delete, caller.actor()).await;
            }
            cluster.call::<Trash>(request).await.map(|_empty| StartedJob::default())
        }))
    }

    async fn prepare_snapshot(
        self,
        Call { request, caller, context, .. }: Call<TakeSnapshot>,
    ) -> Result<PreparedCall<Empty>, Failure> {
        let TakeSnapshotRequest { name, snapshot, keep_ms, memory } = request;
        if context.is_plan {
            let disks =
                self.ask_owner(&name, |reply| Message::CheckSnapshot { name: name.clone(), memory, reply }).await?;
            disks.check_disks()?;
            disks.check_take(&snapshot, memory).await?;
        }
        let plan = Plan::effect(format!("snapshot {name}/{snapshot} is taken"))
            .without_checking("the free space of the pools");
        Ok(PreparedCall::new(plan, async move {
            let (event, keep) = (format!("snapshot {snapshot} taken"), keep_ms.map(Duration::from_millis));
            let operation = LayerOperation::Take { snapshot, keep, memory, schedule: None };
            self.change_and_audit(&name, operation, &caller.actor(), &event).await.map(|_outcome| Empty {})
        }))
    }

    async fn prepare_revert(self, Call { request, caller, context, .. }: Call<RevertSystem>) -> PreparedJob {
        let (name, mut plan) = (&request.name, Plan::default());
        if context.is_plan {
            let is_stopped_first = match request.restart {
                true => self.check(name, Check::Task(Task::Stop)).await?.1,
                false => self.check(name, Check::Work(Work::Revert)).await.map(|_allowed| false)?,
            };
            let disks = self.ask_owner(name, |reply| Message::PlanRevert { name: name.clone(), reply }).await?;
            disks.check_disks()?;
            let planned = disks.plan_revert(&request.snapshot, request.disk.as_ref(), request.no_memory).await;
            let planned = planned
                .map_err(|failure| if request.restart { failure } else { crate::service::missing_part(failure) })?;
            let part = request.disk.as_ref().map(|disk| format!("disk {disk} of ")).unwrap_or_default();
            plan.effects.push(format!(
                "{part}system {name} is reverted to snapshot {}; its present state is kept for 7 days as the snapshot {}",
                request.snapshot, planned.before
            ));
            plan.effects.extend(self.plan_image(&request).await?.map(|image| image.effect));
            if is_stopped_first {
                plan.effects.push(format!("system {name} is powered off, and started again"));
            } else if planned.has_memory() {
                plan.effects.push(format!("system {name} is started"));
            }
            plan.warnings = planned.notes;
        }
        Ok(PreparedCall::new(plan, self.revert(request, caller.actor())))
    }

    async fn prepare_move(self, Call { request, caller, context, .. }: Call<MoveSystem>) -> PreparedJob {
        let (MoveSystemRequest { name, to, reason, pause_max_ms }, by) = (request.clone(), caller.actor());
        let mut plan = Plan::default();
        if context.is_plan && to == self.context.node() {
            self.ask_hold(&name).await?;
        } else if context.is_plan {
            // The job asks the target in the same way.
            let found = self.clone().plan_move(request, true).await?;
            let how = if found.is_running { "while it runs" } else { "as it is off" };
            let effect = format!("system {name} can go to {to} {how}, with {} of disks", found.disk_bytes);
            let about = |label: &str, millis: Option<u64>| {
                millis
                    .map(|millis| format!("{label} about {}", in_words(Duration::from_millis(millis))))
                    .unwrap_or_default()
            };
            let effect = effect + &about("; it takes", found.duration_ms) + &about(", paused for", found.pause_ms);
            let refusal = |all: &[String]| {
                Failure::precondition(format!("system {name} cannot be migrated to {to}: {}", all.join("; ")))
            };
            plan = Plan::effect(effect)
                .with_obstacles(found.obstacles.clone())
                .with_details::<MoveSystem>(&found)
                .check(refusal)?;
            if found.duration_ms.is_none() {
                plan = plan.without_checking("how long it takes");
            }
        }
        let reason = reason.unwrap_or_else(|| format!("requested by {by}"));
        Ok(PreparedCall::new(plan, async move {
            let message = |reply| Message::Move {
                name: name.clone(),
                to: to.clone(),
                by: by.clone(),
                reason: reason.clone(),
                pause_max_ms,
                reply,
            };
            self.ask_owner(&name, message).await
        }))
    }

    async fn prepare_disk_move(self, Call { request, caller, context, .. }: Call<MoveDisk>) -> PreparedJob {
        // The real call first waits for operations that end within moments.
        let plan = if context.is_plan { self.plan_disk_move(&request).await? } else { Plan::default() };
        Ok(PreparedCall::new(plan, async move {
            let message = |reply| Message::MoveDisk { request: request.clone(), by: caller.actor(), reply };
            self.ask_owner(&request.name, message).await
        }))
    }

    async fn plan_disk_move(&self, request: &MoveDiskRequest) -> Result<Plan, Failure> {
        let MoveDiskRequest { name, disk, to } = request;
        let (uid, has_effect) = self.check(name, Check::MoveDisk(request.clone())).await?;
        if !has_effect {
            return Ok(Plan::default());
        }
        // The job begins with this change, for which the log has rules of its own.
        let patch = json!({ "disks": { disk.as_str(): { "moving_to": to } } });
        let change = UpdateRequest { kind: Kind::System, uid, patch, runtime: None, if_version: None };
        self.context.client.service("cluster").plan::<Update>(change).await?;
        let effect = format!("disk {disk} of system {name} is moved to pool {to}");
        Ok(Plan::effect(effect).without_checking("whether the pool can store the disk and its snapshots"))
    }
}

/// Returns the plan for a system that only this node knows. The recycle bin is in the log, so it cannot keep the system.
fn orphan_plan(name: &Name, caller: &Caller) -> Result<Plan, Failure> {
    caller
        .check("for a system that is missing in the cluster database", Access { scope: Scope::Admin, callers: &[] })?;
    let (kind, action, data_loss) = (Kind::System, PlanAction::Delete, vec![SystemSpec::DATA_LOSS.to_owned()]);
    let changes = vec![ObjectPlan {
        kind,
        name: name.clone(),
        action,
        after: None,
        changes: vec![],
        restart: vec![],
        data_loss,
        warnings: vec![],
    }];
    Ok(Plan { changes, ..Plan::default() }.with_details::<Trash>(&Retention { keep_ms: 0 }))
}
