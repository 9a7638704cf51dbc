//! API methods of `acp.hypervisor`. Most of them forward the request to the owner task.

mod planned;
mod revert_image;

use acp_wire_api::hypervisor::PredictMove;
use std::time::{Duration, Instant};

use acp_base::{Change, Code, Failure, Name, Uid};
use acp_core_system::{Task, policy};
use acp_io_daemon::{Caller, Context, Router, Sink};
use acp_io_rpc::find_declared;
use acp_wire_api::{
    Empty, Method,
    cluster::{Get, GetRequest, Update, UpdateRequest},
    hypervisor::{
        AdaptSystem, AdaptSystemReply, CheckMove, CheckMoveReply, CommitMigration, FetchDisks, FreezePart, GetNode,
        GetNodeReply, MeasureLink, MoveSystemRequest, ReceiveSystem, RecordReplica, RecordReplicaRequest,
        RestartGuests, RevertSystemRequest, ShutdownGuests, ShutdownSystemRequest, TakeRestorePoint,
        TakeRestorePointReply, TakeRestorePointRequest, TransferFirmware, TransferPart,
    },
    jobs::{JobRequest, StartedJob, Watch},
};
use acp_wire_model::{Kind, system::SystemSpec};
use serde_json::json;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use crate::{
    audit::AuditQueue,
    names::VMM,
    operations::{migration_target::IncomingMigrations, snapshots},
    port::{Change as RecordChange, OwnerHandle},
    service::{Check, Message},
};

/// Time to wait for a system that is declared on this node but not known to the owner task yet, and the pause between
/// two attempts.
const KNOWN_MAX: Duration = Duration::from_secs(5);

/// Time limit for getting all confirmed changes, before a system counts as that of another node.
const CURRENT_MAX: Duration = Duration::from_secs(1);
const KNOWN_PAUSE: Duration = Duration::from_millis(100);

/// Time limit for stopping a system before another operation: longer than QEMU gets to end.
const STOP_LIMIT: Duration = Duration::from_secs(120);

/// State that all handlers share.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    context: Context,
    owner: mpsc::Sender<Message>,
    port: OwnerHandle,
    notes: AuditQueue,
    arrivals: IncomingMigrations,
}

impl Handlers {
    pub(crate) fn new(
        context: &Context,
        owner: mpsc::Sender<Message>,
        port: OwnerHandle,
        notes: AuditQueue,
        arrivals: IncomingMigrations,
    ) -> Self {
        Self { context: context.clone(), owner, port, notes, arrivals }
    }

    /// Registers the methods of `acp.hypervisor`.
    pub(crate) fn routes(&self, router: &mut Router) {
        self.planned_routes(router);
        let mut routes = router.with(self);
        routes.stream::<TakeRestorePoint, _>(|this, call, sink| this.take_restore_point(call.request, sink));
        routes.once::<RecordReplica, _>(|this, call| async move {
            let RecordReplicaRequest { system, node, exists } = call.request;
            let node = node.unwrap_or(crate::guest::replicas::BACKUPS);
            this.port.persist(system, RecordChange::Replica(node, exists)).await.map(|()| Empty {})
        });
        routes.stream::<FetchDisks, _>(|this, call, sink| {
            crate::operations::fetching::fetch(this.context.client.clone(), call.request, sink)
        });
        routes.stream::<acp_wire_api::hypervisor::ReadOutput, _>(|this, call, sink| {
            crate::operations::output::send(this.context, call.request, sink)
        });
        routes.once::<GetNode, _>(|this, _call| this.node());
        routes.once::<AdaptSystem, _>(|this, call| this.adapt(call.request.name, call.caller.actor()));
        routes.once::<CheckMove, _>(|this, call| this.plan_move(call.request, false));
        routes.once::<PredictMove, _>(|this, call| this.plan_move(call.request, true));
        routes.once::<ShutdownGuests, _>(|this, call| async move {
            let (reply, answer) = oneshot::channel();
            this.tell(Message::ShutdownGuests { force: call.request.force, reply }).await?;
            answer.await.map_err(|_dropped| given_up())
        });
        routes.once::<acp_wire_api::hypervisor::KillGuest, _>(|this, call| async move {
            crate::guest::lease::kill(&this.context.client, call.request.system).await?;
            if call.request.releases_lease {
                this.tell(Message::ReleaseLease(call.request.system)).await?;
            }
            Ok(Empty {})
        });
        routes.once::<RestartGuests, _>(|this, _call| async move {
            this.tell(Message::RestartGuests).await.map(|()| Empty {})
        });
        let mut routes = router.with(&self.arrivals);
        routes.stream::<ReceiveSystem, _>(|arrivals, call, sink| arrivals.receive(call, sink));
        routes.upgrade::<TransferPart, _, _, _>(|arrivals, call| arrivals.connect_stream(call));
        routes.upgrade::<acp_wire_api::hypervisor::FreezePartWithMemory, _, _, _>(|arrivals, call| {
            std::future::ready(arrivals.freeze_with_memory(call))
        });
        routes.upgrade::<MeasureLink, _, _, _>(|_arrivals, _call| {
            std::future::ready(Ok((Empty {}, crate::operations::migration_stream::discard)))
        });
        routes.once::<CommitMigration, _>(|arrivals, call| arrivals.keep(call));
        routes.once::<TransferFirmware, _>(|arrivals, call| arrivals.store_firmware(call));
        routes.upgrade::<acp_wire_api::hypervisor::TransferSnapshot, _, _, _>(|arrivals, call| {
            arrivals.store_snapshot(call)
        });
        routes.once::<FreezePart, _>(|arrivals, call| arrivals.freeze(call));
    }

    /// Takes a snapshot as a base, and protects its layers until the caller ends the call.
    async fn take_restore_point(
        self,
        request: TakeRestorePointRequest,
        sink: Sink<TakeRestorePoint>,
    ) -> Result<TakeRestorePointReply, Failure> {
        let TakeRestorePointRequest { name, restore_point, base_for, is_scheduled } = request;
        let reading = CancellationToken::new();
        let _ended = reading.clone().drop_guard();
        let deed = snapshots::LayerOperation::TakeBase { restore_point, base_for, reading: reading.clone() };
        let unchanged = self.change_layers(name.clone(), deed, !is_scheduled).await?.unchanged;
        sink.send(TakeRestorePointReply { unchanged }).await?;
        reading.cancelled().await;
        let text = format!("system {name} is being migrated or deleted: try again afterwards");
        Err(Failure::new(Code::Conflict, text))
    }

    /// Reverts a system in a task of its own. So a system that was stopped for the revert starts again even if the
    /// caller has given up.
    async fn revert(self, request: RevertSystemRequest, by: String) -> Result<StartedJob, Failure> {
        let (reply, answer) = oneshot::channel();
        let context = self.context.clone();
        context.tasks.spawn("revert", async move {
            tokio::select! {
                () = self.context.drain.clone().cancelled_owned() => {}
                // The caller may have ended the call.
                reverted = self.clone().stop_and_revert(request, by) => drop(reply.send(reverted)),
            }
        });
        answer.await.map_err(|_dropped| ending())?
    }

    async fn stop_and_revert(self, request: RevertSystemRequest, by: String) -> Result<StartedJob, Failure> {
        let image = self.plan_image(&request).await?;
        if !request.restart {
            return self.revert_disks((request, image), false, by).await;
        }
        // A revert that will be refused must not stop the guest.
        let disks =
            self.ask_owner(&request.name, |reply| Message::PlanRevert { name: request.name.clone(), reply }).await?;
        disks.plan_revert(&request.snapshot, request.disk.as_ref(), request.no_memory).await?;
        let uid = disks.uid;
        self.port.persist(uid, RecordChange::StopsToRevert(true)).await?;
        let reverted = match self.clone().stop(&request.name, &by).await {
            Ok(ran) => self.clone().revert_disks((request, image), ran, by).await,
            Err(failure) => Err(failure),
        };
        if let Err(failure) = self.port.persist(uid, RecordChange::StopsToRevert(false)).await {
            tracing::warn!(%failure, "cannot record the end of a revert yet");
        }
        reverted
    }

    /// Reverts the disks of a system. The system starts again if the snapshot includes memory, or if it `ran` until it
    /// was stopped for the revert, even if the revert failed.
    async fn revert_disks(
        self,
        (request, image): (RevertSystemRequest, Option<revert_image::ImageChange>),
        ran: bool,
        by: String,
    ) -> Result<StartedJob, Failure> {
        let RevertSystemRequest { name, snapshot, disk, no_memory, .. } = request.clone();
        let part = disk.as_ref().map(|disk| format!("disk {disk} ")).unwrap_or_default();
        let event = format!("{part}reverted to snapshot {snapshot}");
        let deed = snapshots::LayerOperation::Revert { snapshot, disk, no_memory, changes_image: image.is_some() };
        let mut reverted = self.change_and_audit(&name, deed, &by, &event).await;
        if let (Ok(outcome), Some(image)) = (&mut reverted, image) {
            outcome.notes.push(image.effect.clone());
            self.change_image(&request, image, &by).await?;
        }
        if !ran && !reverted.as_ref().is_ok_and(|outcome| outcome.has_memory) {
            return reverted.map(|snapshots::LayerOutcome { notes, .. }| StartedJob { job: None, notes });
        }
        let started = self.ask(name.clone(), Task::Start, by).await;
        match reverted {
            Ok(snapshots::LayerOutcome { notes, .. }) => {
                let failed = |failure: Failure| {
                    failure
                        .context(format!("the disks of {name} were reverted, but the system did not start"))
                        .changed(Change::Partial)
                };
                started.map(|started| StartedJob { notes: [notes, started.notes].concat(), ..started }).map_err(failed)
            }
            Err(failure) => Err(failure.context(match started {
                Ok(_started) => format!("the disks of {name} were not reverted, and the system is running again"),
                Err(_stays_off) => format!("the disks of {name} were not reverted, and the system is stopped"),
            })),
        }
    }

    /// Changes the layers of a system for a user, and writes the event to the audit log.
    async fn change_and_audit(
        &self,
        name: &Name,
        deed: snapshots::LayerOperation,
        by: &str,
        event: &str,
    ) -> Result<snapshots::LayerOutcome, Failure> {
        let outcome = self.clone().change_layers(name.clone(), deed, true).await?;
        if let Some(system) = outcome.system {
            self.notes.tell(system, by, event);
        }
        Ok(outcome)
    }

    /// Stops a system and waits until it is off. Returns whether it was running.
    async fn stop(self, name: &Name, by: &str) -> Result<bool, Failure> {
        let Some(id) = self.clone().ask(name.clone(), Task::Stop, by.to_owned()).await?.job else {
            return Ok(false);
        };
        let own = self.context.client.service("hypervisor").deadline(STOP_LIMIT);
        let mut states = own.stream::<Watch>(JobRequest { id }).await?.bounded();
        let mut last = None;
        while let Some(reply) = states.next().await {
            last = Some(reply?.job);
        }
        match last.and_then(|job| job.error) {
            None => Ok(true),
            Some(error) => Err(error.to_failure().context(format!("system {name} was not stopped"))),
        }
    }

    async fn adapt(self, name: Name, by: String) -> Result<AdaptSystemReply, Failure> {
        let cluster = self.context.client.service("cluster").by(&by);
        let object = cluster.call::<Get>(declared(&name)).await?.object;
        let disks = object.spec_as::<SystemSpec>().map(|spec| spec.disks.0).unwrap_or_default();
        let on_sata: Vec<_> = disks.iter().filter(|(_name, disk)| disk.is_sata()).map(|(name, _disk)| name).collect();
        if on_sata.is_empty() {
            return Err(Failure::precondition(format!(
                "system {name} has no SATA disks, so there is nothing to switch"
            )));
        }
        self.ask_owner(&name, |reply| Message::ProbeVirtio { name: name.clone(), reply }).await?;
        let disks: serde_json::Value = on_sata.iter().map(|disk| (disk.as_str(), json!({ "bus": "virtio" }))).collect();
        let (kind, uid, patch) = (Kind::System, object.uid, json!({ "disks": disks }));
        cluster
            .call::<Update>(UpdateRequest { kind, uid, patch, runtime: None, if_version: Some(object.version) })
            .await?;
        let list = on_sata.iter().map(|disk| disk.as_str()).collect::<Vec<_>>().join(",bus=sata --disk ");
        let advice = if object.spec_as::<SystemSpec>().is_ok_and(|spec| spec.is_windows()) {
            "Windows Server may leave data disks offline then: set them online in Disk Management"
        } else {
            "Linux needs virtio_blk in its initramfs then, and no /dev/sdX in /etc/fstab"
        };
        let notes = vec![
            "its disks use virtio after its next restart".to_owned(),
            advice.to_owned(),
            format!(
                "if it does not boot, also from an older snapshot: acpctl system set {name} --disk {list},bus=sata"
            ),
            format!("and then: acpctl system restart {name} --force"),
        ];
        Ok(AdaptSystemReply { notes })
    }

    /// Checks a migration. With `predicts`, also measures for some seconds how long it would take.
    async fn plan_move(self, request: MoveSystemRequest, predicts: bool) -> Result<CheckMoveReply, Failure> {
        let MoveSystemRequest { name, to, pause_max_ms, .. } = request;
        let message = |reply| Message::CheckMove { name: name.clone(), to: to.clone(), reply };
        let (journey, obstacles) = self.ask_owner(&name, message).await?;
        journey.with_pause_max(pause_max_ms).plan(obstacles, predicts).await
    }

    async fn shutdown_task(
        &self,
        request: &ShutdownSystemRequest,
        again: bool,
        caller: &Caller,
    ) -> Result<Task, Failure> {
        let stop_time = |reply| Message::AskStopTime { name: request.name.clone(), reply };
        let timeout = match request.within_ms {
            Some(within_ms) => Duration::from_millis(within_ms),
            None => self.ask_owner(&request.name, stop_time).await?,
        };
        if timeout > policy::SHUTDOWN_MAX {
            let (given, most) = (timeout.as_millis(), policy::SHUTDOWN_MAX.as_millis());
            return Err(Failure::invalid(format!("within_ms: {given} is above the limit of {most}")));
        }
        let timeout = match self.check(&request.name, Check::PowerButton).await {
            Ok(_reacts) => timeout,
            Err(failure) if failure.code != Code::FailedPrecondition => return Err(failure),
            Err(_paused) if request.force => Duration::ZERO,
            // The request of a drain fails too, but keeps the system off after the reboot of the node.
            Err(_paused) if caller.daemon().is_some() => timeout,
            Err(paused) => return Err(paused),
        };
        Ok(Task::Shutdown { timeout, force: request.force, again })
    }

    /// Returns the change that puts a container on hold for its next start, or ends its hold; `None` if it needs none.
    /// Services start a system as it is.
    async fn hold_change(
        &self,
        name: &Name,
        hold: bool,
        is_restart: bool,
        caller: &Caller,
    ) -> Result<Option<UpdateRequest>, Failure> {
        if caller.daemon().is_some() {
            return Ok(None);
        }
        let (uid, is_held, has_guest) = self.ask_hold(name).await?;
        if is_held == hold {
            return Ok(None);
        }
        if has_guest && !is_restart {
            return Err(Failure::precondition(match hold {
                true => {
                    format!("cannot put system {name} on hold: it is running; first: acpctl system stop {name}")
                }
                false => {
                    format!("system {name} is running on hold; to start its program: acpctl system restart {name}")
                }
            }));
        }
        let runtime = Some(json!({ "hold": hold }));
        Ok(Some(UpdateRequest { kind: Kind::System, uid, patch: json!({}), runtime, if_version: None }))
    }

    async fn ask_hold(&self, name: &Name) -> Result<(Uid, bool, bool), Failure> {
        self.ask_owner(name, |reply| Message::AskHold { name: name.clone(), reply }).await
    }

    /// Writes the hold of a container, and waits until this node has it.
    async fn set_hold(&self, name: &Name, hold: bool, change: UpdateRequest, by: &str) -> Result<(), Failure> {
        self.context.client.service("cluster").by(by).call::<Update>(change).await?;
        let has_arrived = || async {
            let late = || Failure::unavailable(format!("this node has not received the hold of {name} yet: try again"));
            if self.ask_hold(name).await?.1 == hold { Ok(()) } else { Err(late()) }
        };
        let (limit, pause) = (tokio::time::Instant::now() + KNOWN_MAX, KNOWN_PAUSE);
        acp_io_rpc::until(limit, pause, "the hold of a container", has_arrived).await
    }

    /// Tells the owner task which request asks for a task.
    async fn note_request(&self, name: &Name, task: Task) -> Result<(), Failure> {
        let request_id = acp_io_rpc::current_request().map(|id| id.to_string()).unwrap_or_default();
        self.tell(Message::NoteRequest { name: name.clone(), task, request_id }).await
    }

    async fn ask(self, name: Name, task: Task, by: String) -> Result<StartedJob, Failure> {
        self.note_request(&name, task).await?;
        self.ask_owner(&name, |reply| Message::Ask { name: name.clone(), task, by: by.clone(), reply }).await
    }

    /// Sends a command directly to the system's machine monitor. Only for commands that the state machine does not need
    /// to know. `pauses`: whether the guest is paused or resumed. The log only gets a note if that changes anything.
    async fn press<M: Method<Request = Empty>>(
        self,
        name: Name,
        pauses: Option<bool>,
        by: String,
        done: &str,
    ) -> Result<M::Reply, Failure> {
        let message = |reply| Message::AskButton { name: name.clone(), pauses, reply };
        let (uid, is_change) = self.ask_owner(&name, message).await?;
        let pressed = self.context.client.instance(VMM, &uid.simple()).call::<M>(Empty {}).await;
        let reply = pressed.map_err(|failure| about(&name, failure))?;
        if is_change {
            self.notes.tell(uid, &by, done);
        }
        Ok(reply)
    }

    /// Asks the owner task about a system. The owner learns of a declaration a moment later, or after a restart of the
    /// cluster service. So if the system is declared on this node, also after a migration, this waits for it. The reply
    /// is "not found" only if the system really does not exist or is on another node.
    async fn ask_owner<T>(
        &self,
        name: &Name,
        message: impl Fn(oneshot::Sender<Result<T, Failure>>) -> Message,
    ) -> Result<T, Failure> {
        let (begun, mut is_current) = (Instant::now(), false);
        loop {
            let (reply, answer) = oneshot::channel();
            self.tell(message(reply)).await?;
            match answer.await.map_err(|_dropped| given_up())? {
                Err(failure) if failure.code == Code::NotFound => {}
                answer => return answer.map_err(|failure| about(name, failure)),
            }
            let unsure =
                |reason: &str| Err(Failure::unavailable(format!("system {:?} {reason}; try again", name.as_str())));
            match find_declared(&self.context.client.service("cluster"), declared(name)).await {
                Ok(reply) if self.context.node_uid().is_some_and(|here| reply.node != Some(here)) => {
                    // It may have been moved here a moment ago. Without a quorum, the copy of this node decides.
                    if !std::mem::replace(&mut is_current, true) {
                        let cluster = self.context.client.service("cluster").deadline(CURRENT_MAX);
                        drop(find_declared(&cluster, GetRequest { linearizable: true, ..declared(name) }).await);
                        continue;
                    }
                    let (node, here) = (reply.object.spec["node"].as_str().unwrap_or_default(), self.context.node());
                    return Err(Failure::not_found(format!("system {name} is on node {node}, not on {here}")));
                }
                Ok(_here) if begun.elapsed() < KNOWN_MAX => sleep(KNOWN_PAUSE).await,
                Ok(_here) => return unsure("has not been announced to this node yet"),
                Err(failure) if failure.code != Code::NotFound => {
                    return unsure(&format!("cannot be found: {failure}"));
                }
                Err(failure) if failure.message.contains("recycle bin") => return Err(failure),
                Err(_) => {
                    return Err(Failure::not_found(format!("there is no system {name}; see: acpctl system list")));
                }
            }
        }
    }

    async fn change_layers(
        self,
        name: Name,
        deed: snapshots::LayerOperation,
        is_wanted: bool,
    ) -> Result<snapshots::LayerOutcome, Failure> {
        let message = |reply| Message::ChangeLayers { name: name.clone(), deed: deed.clone(), is_wanted, reply };
        self.ask_owner(&name, message).await
    }

    async fn node(self) -> Result<GetNodeReply, Failure> {
        let (reply, answer) = oneshot::channel();
        self.tell(Message::AskNode { reply }).await?;
        answer.await.map_err(|_dropped| ending())
    }

    async fn tell(&self, message: Message) -> Result<(), Failure> {
        self.owner.send(message).await.map_err(|_closed| ending())
    }
}

/// Adds the system's name to a failure that does not mention it yet.
fn about(name: &Name, failure: Failure) -> Failure {
    let mut words = failure.message.split(|c: char| c.is_whitespace() || "\"':;,()".contains(c));
    if words.any(|word| word == name.as_str()) { failure } else { failure.context(format!("system {name}")) }
}

/// Builds the request for a system's declaration.
fn declared(name: &Name) -> GetRequest {
    GetRequest { local: Some(true), ..GetRequest::named(Kind::System, name) }
}

fn ending() -> Failure {
    Failure::unavailable("the hypervisor is ending; try again")
}

/// Failure of a request that the owner task accepted but did not answer. It may have been performed.
fn given_up() -> Failure {
    ending().changed(Change::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_its_system_once() {
        let web = "web".parse().expect("a name");
        let said = |text: &str| about(&web, Failure::unavailable(text)).message;
        assert_eq!(said("the guest ended meanwhile"), "system web: the guest ended meanwhile");
        assert_eq!(said("volume web-root is gone"), "system web: volume web-root is gone");
        assert_eq!(said("system \"web\" is paused"), "system \"web\" is paused");
    }
}
