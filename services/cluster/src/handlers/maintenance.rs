//! Handlers that begin, end and show the maintenance of nodes.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_core_maintenance::{begin, end, upgrade::may_maintain};
use acp_io_daemon::{Call, PreparedCall, wall_now};
use acp_io_rpc::until;
use acp_wire_api::{
    Empty,
    cluster::{
        CheckReboot, CheckRebootRequest, Drain, DrainNode, GetDrain, MaintenanceReply, RebootNode, RebootNodeRequest,
        RebootPlan, RestoreSystem, ShutdownNode, UndrainNode,
    },
    plan::Plan,
};
use acp_wire_model::maintenance::{Maintenance, MaintenanceAction, MaintenanceState};
use serde_json::Value;
use tokio::time::Instant;

use super::App;
use crate::maintenance::NodeRecord;

/// Time for which a request is repeated while a service changes the same object.
const CONFLICT_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for a node to find targets for all its systems.
const CHECK_LIMIT: Duration = Duration::from_secs(170);

/// Pause between attempts after a conflict.
const CONFLICT_PAUSE: Duration = Duration::from_millis(50);

type PreparedMaintenance = Result<PreparedCall<MaintenanceReply>, Failure>;

pub(super) async fn drain(app: Arc<App>, call: Call<DrainNode>) -> PreparedMaintenance {
    let (by, node) = (app.actor(&call.caller, &call.context), call.request.node);
    let asked = Maintenance { stop: call.request.stop, ..Maintenance::new(MaintenanceAction::Drain, by, wall_now().0) };
    let plan = Plan::effect(format!("node {node} gets no new systems, and migrates its own"));
    Ok(app
        .begin_maintenance(node, asked)
        .await?
        .map_plan(|_empty| plan.without_checking("whether all systems can leave")))
}

pub(super) async fn reboot(app: Arc<App>, call: Call<RebootNode>) -> PreparedMaintenance {
    let by = app.actor(&call.caller, &call.context);
    going_down(app, MaintenanceAction::Reboot, call.request, by).await
}

pub(super) async fn shutdown(app: Arc<App>, call: Call<ShutdownNode>) -> PreparedMaintenance {
    let by = app.actor(&call.caller, &call.context);
    going_down(app, MaintenanceAction::Shutdown, call.request, by).await
}

/// Prepares a reboot or a shutdown. The node itself knows which systems can leave it.
async fn going_down(
    app: Arc<App>,
    action: MaintenanceAction,
    request: RebootNodeRequest,
    by: String,
) -> PreparedMaintenance {
    let RebootNodeRequest { move_all, stop, force, node } = request;
    let asked = Maintenance { move_all, stop, force, ..Maintenance::new(action, by, wall_now().0) };
    let prepared = Arc::clone(&app).begin_maintenance(node.clone(), asked).await?;
    let there = app.maintainer.client.on(Some(&node).filter(|node| **node != app.here()));
    let found =
        there.service("cluster").deadline(CHECK_LIMIT).call::<CheckReboot>(CheckRebootRequest { move_all }).await?;
    let quorum =
        found.no_quorum.iter().filter(|_| !force).map(|reason| format!("{reason}; to continue anyway: --force"));
    let unmovable = found.unmovable.iter().filter(|_| !stop).map(|system| format!("{system}; to shut it down: --stop"));
    let migrations =
        found.migrations.iter().map(|going| format!("{node}: system {} is migrated to {}", going.system, going.to));
    let shutdowns = found.shutdowns.iter().chain(found.unmovable.iter().filter(|_| stop).map(|system| &system.system));
    let shutdowns = shutdowns.map(|system| format!("{node}: system {system} is shut down, and starts again"));
    let plan = Plan {
        effects: migrations.chain(shutdowns).collect(),
        obstacles: quorum.chain(unmovable).map(Into::into).collect(),
        ..Plan::default()
    };
    let verb = if action == MaintenanceAction::Reboot { "reboot" } else { "power off" };
    let refusal =
        |obstacles: &[String]| Failure::precondition(format!("cannot {verb} {node}:\n  {}", obstacles.join("\n  ")));
    let plan = plan.with_details::<RebootNode>(&found).check(refusal)?;
    Ok(prepared.map_plan(|_empty| plan))
}

pub(super) async fn undrain(app: Arc<App>, call: Call<UndrainNode>) -> PreparedMaintenance {
    let (by, node) = (app.actor(&call.caller, &call.context), call.request.node);
    let plan = Plan::effect(format!("the maintenance of node {node} ends"));
    let prepared =
        app.change_node(node, by.clone(), move |node| end(&node.name, &node.spec, node.is_online, &by, wall_now()));
    Ok(prepared.await?.map_plan(|_empty| plan))
}

pub(super) async fn get_drain(app: Arc<App>, call: Call<GetDrain>) -> Result<Drain, Failure> {
    if !call.request.plan {
        return Ok(app.maintainer.progress());
    }
    app.maintainer.plan(&Maintenance::new(MaintenanceAction::Drain, String::new(), 0)).await
}

pub(super) async fn check_reboot(app: Arc<App>, call: Call<CheckReboot>) -> Result<RebootPlan, Failure> {
    app.maintainer.plan_reboot(call.request.move_all).await
}

pub(super) async fn restore_system(app: Arc<App>, call: Call<RestoreSystem>) -> Result<Empty, Failure> {
    app.maintainer.restore_system(call.request).await.map(|()| Empty {})
}

/// Rejects a patch of a node that changes its maintenance. Otherwise the scope `write` would be enough to reboot a host.
pub(super) fn keeps_maintenance(patch: &Value) -> Result<(), Failure> {
    match patch.get("maintenance") {
        None => Ok(()),
        Some(_) => Err(Failure::invalid("maintenance: this field cannot be changed directly; see: acpctl node --help")),
    }
}

impl App {
    async fn begin_maintenance(self: Arc<Self>, name: Name, asked: Maintenance) -> PreparedMaintenance {
        self.change_node(name, asked.by.clone(), move |node| {
            begin(&node.name, &node.spec, node.is_online, asked.clone())
        })
        .await
    }

    /// Prepares a change of the newest spec of a node.
    async fn change_node(
        self: Arc<Self>,
        name: Name,
        by: String,
        change: impl Fn(&NodeRecord) -> Result<MaintenanceState, Failure> + Send + Sync + 'static,
    ) -> PreparedMaintenance {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        change(&self.maintainable(&name).await?)?;
        Ok(PreparedCall::new(Plan::default(), async move {
            let write = || async {
                let node = self.maintainable(&name).await?;
                self.maintainer.specs.write(&node, &change(&node)?, by.clone()).await
            };
            despite_conflicts(write).await.map(|version| MaintenanceReply { version })
        }))
    }

    /// Returns a node, unless an upgrade needs it.
    async fn maintainable(&self, name: &Name) -> Result<NodeRecord, Failure> {
        let node = self.maintainer.specs.find(name).await?;
        if let Some(upgrade) = self.database.look(crate::upgrade::read).await? {
            may_maintain(&upgrade.spec, name, &node.spec)?;
        }
        Ok(node)
    }
}

/// Repeats a conditional write while it fails because the object has changed since it was read.
pub(super) async fn despite_conflicts<T, F: Future<Output = Result<T, Failure>>>(
    write: impl Fn() -> F,
) -> Result<T, Failure> {
    let attempt = || {
        let written = write();
        async move {
            match written.await {
                Err(failure) if failure.code == Code::Conflict => Err(failure),
                written => Ok(written),
            }
        }
    };
    until(Instant::now() + CONFLICT_LIMIT, CONFLICT_PAUSE, "a conditional write", attempt).await?
}
