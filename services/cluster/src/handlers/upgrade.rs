//! Handlers that plan, start and change rolling upgrades, and that transfer their packages.

use std::sync::Arc;

use acp_base::{Code, Failure};
use acp_core_maintenance::upgrade::{self, Plan, may_start};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty, Method,
    cluster::{
        AbortUpgrade, PackagePart, PauseUpgrade, PlanUpgrade, PlannedUpgrade, PrepareUpgrade, ReadPackage,
        ResumeUpgrade, RollBackUpgrade, SkipUpgradeNode, StartUpgrade, UpgradeReply, UploadPackage,
        UploadPackageRequest,
    },
    framework::HostPackages,
};
use acp_wire_model::upgrade::{UpgradeNodeState, UpgradeSpec};

use super::{App, maintenance::despite_conflicts};
use crate::upgrade::{Upgrader, read};

pub(super) async fn plan(app: Arc<App>, call: Call<PlanUpgrade>) -> Result<PlannedUpgrade, Failure> {
    app.may_start_upgrade().await?;
    let by = app.actor(&call.caller, &call.context);
    let Plan { upgrade, effects, obstacles } = app.upgrader().plan(&call.request, &by).await?;
    Ok(PlannedUpgrade { upgrade, effects, obstacles })
}

pub(super) async fn start(app: Arc<App>, call: Call<StartUpgrade>) -> Result<UpgradeReply, Failure> {
    app.may_start_upgrade().await?;
    let by = app.actor(&call.caller, &call.context);
    let Plan { upgrade, obstacles, .. } = app.upgrader().plan(&call.request, &by).await?;
    if !obstacles.is_empty() {
        let (title, obstacles) = (upgrade.work.title(), obstacles.join("\n  "));
        return Err(Failure::precondition(format!("cannot start the {title}:\n  {obstacles}")));
    }
    // The last upgrade is kept, so that it can still be rolled back.
    if upgrade.nodes_in(UpgradeNodeState::Waiting).is_empty() {
        return Err(Failure::precondition("there is nothing to do: all nodes are up to date"));
    }
    app.write_upgrade(&by, |last| {
        last.map_or(Ok(()), may_start)?;
        let earlier_version = last.and_then(UpgradeSpec::reversible_version).filter(|_| upgrade.work.version.is_none());
        Ok(UpgradeSpec { earlier_version: earlier_version.cloned(), ..upgrade.clone() })
    })
    .await
}

pub(super) async fn pause(app: Arc<App>, call: Call<PauseUpgrade>) -> Result<UpgradeReply, Failure> {
    app.change_upgrade(&call, upgrade::pause).await
}

pub(super) async fn resume(app: Arc<App>, call: Call<ResumeUpgrade>) -> Result<UpgradeReply, Failure> {
    app.change_upgrade(&call, |spec, _by| upgrade::resume(spec)).await
}

pub(super) async fn abort(app: Arc<App>, call: Call<AbortUpgrade>) -> Result<UpgradeReply, Failure> {
    app.change_upgrade(&call, |spec, _by| upgrade::abort(spec)).await
}

pub(super) async fn back(app: Arc<App>, call: Call<RollBackUpgrade>) -> Result<UpgradeReply, Failure> {
    app.change_upgrade(&call, |spec, by| upgrade::back(spec, by, wall_now())).await
}

pub(super) async fn skip(app: Arc<App>, call: Call<SkipUpgradeNode>) -> Result<UpgradeReply, Failure> {
    let node = app.maintainer.specs.find(&call.request.name).await?;
    app.change_upgrade(&call, |spec, _by| upgrade::skip(spec, &node.name, node.is_online)).await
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

    /// Changes the existing upgrade. `change` also gets the name of the caller.
    async fn change_upgrade<M: Method>(
        &self,
        call: &Call<M>,
        change: impl Fn(&UpgradeSpec, &str) -> Result<UpgradeSpec, Failure> + Sync,
    ) -> Result<UpgradeReply, Failure> {
        let by = self.actor(&call.caller, &call.context);
        let none = || Failure::not_found("no upgrade has been started; see: acpctl upgrade plan");
        self.write_upgrade(&by, |last| change(last.ok_or_else(none)?, &by)).await
    }

    async fn write_upgrade(
        &self,
        by: &str,
        change: impl Fn(Option<&UpgradeSpec>) -> Result<UpgradeSpec, Failure> + Sync,
    ) -> Result<UpgradeReply, Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        despite_conflicts(|| async {
            let last = self.database.look(read).await?;
            let upgrade = change(last.as_ref().map(|last| &last.spec))?;
            let version = self.upgrader().write(last.as_ref(), &upgrade, by.to_owned()).await?;
            Ok(UpgradeReply { version, upgrade })
        })
        .await
    }
}
