//! Fetches and installs the packages of an upgrade on this node.

use std::{fs::File, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_core_cdb::State;
use acp_core_maintenance::{Installation, fail};
use acp_io_daemon::wall_now;
use acp_wire_api::{
    cluster::{PrepareUpgradeRequest, ReadPackage, ReadPackageRequest},
    framework::{BeginInstall, FetchPackages, FetchPackagesRequest, GetInstall, HostPackages, InstallState},
};
use acp_wire_model::{entry::NodeVerdict, maintenance::Maintenance};

use super::{Maintainer, NodeRecord};

/// Time limit for the host to download its package lists and ACP's package.
pub(crate) const FETCH_LIMIT: Duration = Duration::from_secs(20 * 60);

impl Maintainer {
    /// Gets the packages of an upgrade onto this node, and checks that they can be installed.
    pub(crate) async fn prepare(&self, request: PrepareUpgradeRequest) -> Result<HostPackages, Failure> {
        let PrepareUpgradeRequest { work, newest } = request;
        let mut fds = Vec::new();
        if let Some(sha256) = &work.sha256 {
            fds.push(self.package(sha256).await?.into());
        }
        let level = self.database.look(State::feature_level).await?;
        let request = FetchPackagesRequest { work, newest, level };
        Ok(self.framework().deadline(FETCH_LIMIT).call_fds::<FetchPackages>(request, fds).await?.0)
    }

    /// Opens an uploaded package. If this node lacks it, it is copied from the first node that has it.
    async fn package(&self, sha256: &str) -> Result<File, Failure> {
        let _fetching = self.packages.fetching.lock().await;
        match self.packages.open(sha256) {
            Err(failure) if failure.code == Code::NotFound => {}
            opened => return opened,
        }
        let (view, here) = (self.placer.view().await?, self.here());
        let mut reason = "no online node has the uploaded package; upload it again".to_owned();
        for (name, _node) in view.nodes().filter(|(name, node)| node.standing == NodeVerdict::Online && **name != here)
        {
            match self.copy_package(name, sha256).await {
                Ok(()) => return self.packages.open(sha256),
                Err(failure) if failure.code == Code::NotFound => {}
                Err(failure) => reason = format!("cannot copy the package from {name}: {}", failure.message),
            }
        }
        Err(Failure::precondition(reason))
    }

    async fn copy_package(&self, from: &Name, sha256: &str) -> Result<(), Failure> {
        let (there, mut next) = (self.client.on(Some(from)).service("cluster"), Some(0));
        while let Some(offset) = next {
            let part = there.call::<ReadPackage>(ReadPackageRequest { sha256: sha256.to_owned(), offset }).await?;
            next = self.packages.write(sha256, offset, part, self.package_in_use().await?).await?;
        }
        Ok(())
    }

    /// Returns the SHA-256 of the package that the current or last upgrade installs.
    pub(crate) async fn package_in_use(&self) -> Result<Option<String>, Failure> {
        self.database.look(|state| crate::upgrade::read(state)?.spec.work.sha256).await
    }

    /// Begins the installation of this node's turn. If the host refuses, the turn fails.
    pub(super) async fn begin_install(&self, own: &NodeRecord, maintenance: &Maintenance) -> Result<(), Failure> {
        let Some(turn) = maintenance.turn.clone() else { return Ok(()) };
        tracing::info!(by = maintenance.by, "beginning the {} on this node", turn.work.title());
        let begun = async {
            self.prepare(PrepareUpgradeRequest { work: turn.work.clone(), newest: false }).await?;
            self.framework().call::<BeginInstall>(turn).await
        };
        match begun.await {
            Err(refusal) if refusal.code != Code::Unavailable => {
                self.specs.write(own, &fail(maintenance, &refusal.message, wall_now()), self.actor()).await.map(drop)
            }
            begun => begun.map(drop),
        }
    }

    pub(super) async fn installation(&self, maintenance: &Maintenance) -> Result<Installation, Failure> {
        let Some(turn) = maintenance.turn.clone() else { return Ok(Installation::Failed("it has no turn".to_owned())) };
        let install = match self.framework().call::<GetInstall>(turn).await {
            Err(refusal) if refusal.code == Code::FailedPrecondition => {
                return Ok(Installation::Failed(refusal.message));
            }
            install => install?,
        };
        Ok(match install.state {
            InstallState::New => Installation::New,
            InstallState::Running => Installation::Running,
            InstallState::Done => Installation::Done { needs_reboot: install.needs_reboot },
            InstallState::Failed => Installation::Failed(install.reason),
        })
    }
}
