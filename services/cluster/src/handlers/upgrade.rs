//! Handlers that plan, start and change rolling upgrades, and that transfer their packages.

use std::sync::Arc;

use acp_base::{Code, Failure};
use acp_core_maintenance::upgrade::{self, may_start};
use acp_io_daemon::{Call, PreparedCall, wall_now};
use acp_wire_api::{
    Empty, Method,
    cluster::{
        AbortUpgrade, PackagePart, PauseUpgrade, PlannedUpgrade, PrepareUpgrade, ReadPackage, ResumeUpgrade,
        RollBackUpgrade, SkipUpgradeNode, StartUpgrade, UpgradeReply, UploadPackage, UploadPackageRequest,
    },
    framework::HostPackages,
    plan::Plan,
};
use acp_wire_model::upgrade::{UpgradeNodeState, UpgradeSpec};

use super::{App, maintenance::despite_conflicts};
use crate::upgrade::{Upgrader, read};

type PreparedUpgrade = Result<PreparedCall<UpgradeReply>, Failure>;

pub(super) async fn start(app: Arc<App>, call: Call<StartUpgrade>) -> PreparedUpgrade {
    app.may_start_upgrade().await?;
    let by = app.actor(&call.caller, &call.context);
    let planned = app.upgrader().plan(&call.request, &by).await?;
    let details = PlannedUpgrade { upgrade: planned.upgrade, effects: planned.effects, obstacles: planned.obstacles };
    let PlannedUpgrade { upgrade, effects, mut obstacles } = details.clone();
    // The last upgrade is kept, so that it can still be rolled back.
    if obstacles.is_empty() && upgrade.nodes_in(UpgradeNodeState::Waiting).is_empty() {
        obstacles.push("there is nothing to do: all nodes are up to date".to_owned());
    }
    let plan = Plan { effects, ..Plan::default() }.with_obstacles(obstacles).with_details::<StartUpgrade>(&details);
    let plan = plan.check(|all| {
        Failure::precondition(format!("cannot start the {}:\n  {}", upgrade.work.title(), all.join("\n  ")))
    })?;
    app.write_upgrade(plan, by, move |last| {
        last.map_or(Ok(()), may_start)?;
        let earlier_version = last.and_then(UpgradeSpec::reversible_version).filter(|_| upgrade.work.version.is_none());
        Ok(UpgradeSpec { earlier_version: earlier_version.cloned(), ..upgrade.clone() })
    })
    .await
}

pub(super) async fn pause(app: Arc<App>, call: Call<PauseUpgrade>) -> PreparedUpgrade {
    app.change_upgrade(&call, "the upgrade pauses after the current node", upgrade::pause).await
}

pub(super) async fn resume(app: Arc<App>, call: Call<ResumeUpgrade>) -> PreparedUpgrade {
    app.change_upgrade(&call, "the upgrade continues", |spec, _by| upgrade::resume(spec)).await
}

pub(super) async fn abort(app: Arc<App>, call: Call<AbortUpgrade>) -> PreparedUpgrade {
    app.change_upgrade(&call, "the upgrade ends after the current node", |spec, _by| upgrade::abort(spec)).await
}

pub(super) async fn back(app: Arc<App>, call: Call<RollBackUpgrade>) -> PreparedUpgrade {
    let effect = "the upgraded nodes install the previous version, one after the other";
    app.change_upgrade(&call, effect, |spec, by| upgrade::back(spec, by, wall_now())).await
}

pub(super) async fn skip(app: Arc<App>, call: Call<SkipUpgradeNode>) -> PreparedUpgrade {
    let node = app.maintainer.specs.find(&call.request.name).await?;
    let effect = format!("the upgrade leaves out node {}", node.name);
    app.change_upgrade(&call, &effect, move |spec, _by| upgrade::skip(spec, &node.name, node.is_online)).await
}

pub(super) async fn prepare(app: Arc<App>, call: Call<PrepareUpgrade>) -> Result<HostPackages, Failure> {
    if let Some(caller) = call.caller.node()
        && !app.database.look(move |state| state.is_controller(caller)).await?
    {
        return Err(Failure::new(Code::PermissionDenied, "only a controller may prepare an upgrade"));
    }
    app.maintainer.prepare(call.request).await
}

pub(super) async fn upload(app: Arc<App>, call: Call<UploadPackage>) -> Result<Empty, Failure> {
    let UploadPackageRequest { sha256, offset, part } = call.request;
    let keep = app.maintainer.package_in_use().await?;
    app.maintainer.packages.write(&sha256, offset, part, keep).await.map(|_next| Empty {})
}

pub(super) async fn read_package(app: Arc<App>, call: Call<ReadPackage>) -> Result<PackagePart, Failure> {
    app.maintainer.packages.read(&call.request.sha256, call.request.offset).await
}

impl App {
    fn upgrader(&self) -> Upgrader {
        Upgrader { node: self.maintainer.clone() }
    }

    async fn may_start_upgrade(&self) -> Result<(), Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        self.database.look(read).await?.map_or(Ok(()), |last| may_start(&last.spec))
    }

    /// Prepares a change of the existing upgrade. `change` also gets the name of the caller.
    async fn change_upgrade<M: Method>(
        self: Arc<Self>,
        call: &Call<M>,
        effect: &str,
        change: impl Fn(&UpgradeSpec, &str) -> Result<UpgradeSpec, Failure> + Send + Sync + 'static,
    ) -> PreparedUpgrade {
        let by = self.actor(&call.caller, &call.context);
        let none = || Failure::not_found("no upgrade has been started; see: acpctl upgrade plan");
        self.write_upgrade(Plan::effect(effect), by.clone(), move |last| change(last.ok_or_else(none)?, &by)).await
    }

    async fn write_upgrade(
        self: Arc<Self>,
        plan: Plan,
        by: String,
        change: impl Fn(Option<&UpgradeSpec>) -> Result<UpgradeSpec, Failure> + Send + Sync + 'static,
    ) -> PreparedUpgrade {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        change(self.database.look(read).await?.as_ref().map(|last| &last.spec))?;
        Ok(PreparedCall::new(plan, async move {
            despite_conflicts(|| async {
                let last = self.database.look(read).await?;
                let upgrade = change(last.as_ref().map(|last| &last.spec))?;
                let version = self.upgrader().write(last.as_ref(), &upgrade, by.clone()).await?;
                Ok(UpgradeReply { version, upgrade })
            })
            .await
        }))
    }
}
