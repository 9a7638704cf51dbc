//! Handlers that begin, end and show the maintenance of nodes.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_core_maintenance::{begin, end, upgrade::may_maintain};
use acp_io_daemon::{Call, wall_now};
use acp_io_rpc::until;
use acp_wire_api::{
    Empty,
    cluster::{
        Drain, DrainNode, GetDrain, MaintenanceReply, PlanReboot, RebootNode, RebootNodeRequest, RebootPlan,
        RestoreSystem, ShutdownNode, UndrainNode,
    },
};
use acp_wire_model::maintenance::{Maintenance, MaintenanceAction, MaintenanceState};
use serde_json::Value;
use tokio::time::Instant;

use super::App;
use crate::maintenance::NodeRecord;

/// Time for which a request is repeated while a service changes the same object.
const CONFLICT_LIMIT: Duration = Duration::from_secs(5);

/// Pause between these attempts.
const CONFLICT_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn drain(app: Arc<App>, call: Call<DrainNode>) -> Result<MaintenanceReply, Failure> {
    let by = app.actor(&call.caller, &call.context);
    let asked = Maintenance { stop: call.request.stop, ..Maintenance::new(MaintenanceAction::Drain, by, wall_now().0) };
    app.begin_maintenance(&call.request.node, asked).await
}

pub(super) async fn reboot(app: Arc<App>, call: Call<RebootNode>) -> Result<MaintenanceReply, Failure> {
    let by = app.actor(&call.caller, &call.context);
    app.begin_maintenance(&call.request.node, going_down(MaintenanceAction::Reboot, &call.request, by)).await
}

pub(super) async fn shutdown(app: Arc<App>, call: Call<ShutdownNode>) -> Result<MaintenanceReply, Failure> {
    let by = app.actor(&call.caller, &call.context);
    app.begin_maintenance(&call.request.node, going_down(MaintenanceAction::Shutdown, &call.request, by)).await
}

fn going_down(action: MaintenanceAction, request: &RebootNodeRequest, by: String) -> Maintenance {
    let RebootNodeRequest { move_all, stop, force, node: _ } = *request;
    Maintenance { move_all, stop, force, ..Maintenance::new(action, by, wall_now().0) }
}

pub(super) async fn undrain(app: Arc<App>, call: Call<UndrainNode>) -> Result<MaintenanceReply, Failure> {
    let by = app.actor(&call.caller, &call.context);
    app.change_node(&call.request.node, &by, |node| end(&node.name, &node.spec, node.is_online, &by, wall_now())).await
}

pub(super) async fn get_drain(app: Arc<App>, call: Call<GetDrain>) -> Result<Drain, Failure> {
    if !call.request.plan {
        return Ok(app.maintainer.progress());
    }
    app.maintainer.plan(&Maintenance::new(MaintenanceAction::Drain, String::new(), 0)).await
}

pub(super) async fn plan_reboot(app: Arc<App>, call: Call<PlanReboot>) -> Result<RebootPlan, Failure> {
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
    async fn begin_maintenance(&self, name: &Name, asked: Maintenance) -> Result<MaintenanceReply, Failure> {
        self.change_node(name, &asked.by, |node| begin(&node.name, &node.spec, node.is_online, asked.clone())).await
    }

    /// Changes the newest spec of a node.
    async fn change_node(
        &self,
        name: &Name,
        by: &str,
        change: impl Fn(&NodeRecord) -> Result<MaintenanceState, Failure> + Sync,
    ) -> Result<MaintenanceReply, Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        let specs = &self.maintainer.specs;
        let version = despite_conflicts(|| async {
            let node = specs.find(name).await?;
            if let Some(upgrade) = self.database.look(crate::upgrade::read).await? {
                may_maintain(&upgrade.spec, name, &node.spec)?;
            }
            specs.write(&node, &change(&node)?, by.to_owned()).await
        })
        .await?;
        Ok(MaintenanceReply { version })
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
