//! Context of handlers and jobs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Name, Uid};
use acp_client::Connection;
use acp_core_system::series::{self, Series};
use acp_io_daemon::Context;
use acp_io_jobs::Jobs;
use acp_io_rpc::{Client, Reporter, ServiceClient};
use acp_wire_api::{
    Empty,
    backup::worker::{Forget, ForgetRequest, StoredBackup},
    cluster::{Get, GetRequest, GetStatus, ListRequest, Selector, SelectorOp},
};
use acp_wire_model::{Kind, Object, system::SystemSpec};
use tokio::{sync::watch, time::timeout};

use crate::{Config, parents::Disk, replication::Transfers, repository::Repository};

/// Maximum time that a call waits until the repositories are known after a start.
const STARTING_LIMIT: Duration = Duration::from_secs(10);

/// Repositories of this node; `None` until they have been read.
pub(crate) type Repositories = Option<Arc<BTreeMap<Uid, Arc<Repository>>>>;

/// Context of handlers and jobs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) config: Config,
    pub(crate) context: Context,
    pub(crate) jobs: Jobs,
    pub(crate) reporter: Reporter,
    pub(crate) repositories: watch::Receiver<Repositories>,
    pub(crate) shared: Arc<Shared>,
}

/// State that all calls and jobs share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) transfers: Transfers,
    /// Held while files of a guest are read. One virtual machine at a time keeps the memory use low.
    pub(crate) reading_files: Arc<tokio::sync::Mutex<()>>,
    /// Repositories and ids of the backups from which systems are running, by the systems.
    pub(crate) running_from: Mutex<BTreeMap<Uid, (Uid, String)>>,
}

impl Api {
    pub(crate) fn client(&self) -> &Client {
        &self.context.client
    }

    pub(crate) fn service(&self, noun: &str) -> ServiceClient {
        self.client().service(noun)
    }

    /// Returns the repositories of this node.
    pub(crate) async fn repositories(&self) -> Result<Arc<BTreeMap<Uid, Arc<Repository>>>, Failure> {
        let mut known = self.repositories.clone();
        let found = timeout(STARTING_LIMIT, known.wait_for(Option::is_some)).await;
        let found = found.ok().and_then(Result::ok).and_then(|found| found.clone());
        found.ok_or_else(|| {
            Failure::unavailable("the repositories are not known yet: the cluster service does not answer")
        })
    }

    /// Finds a repository of this node by its name.
    pub(crate) async fn repository(&self, name: &Name) -> Result<Arc<Repository>, Failure> {
        let found = self.repositories().await?.values().find(|repository| repository.name == *name).cloned();
        found.ok_or_else(|| {
            let node = self.context.node();
            Failure::not_found(format!(
                "there is no repository {name} on node {node}; to create one: acpctl repository create {name} --location /srv/backup"
            ))
        })
    }

    /// Finds a repository of this node by its id.
    pub(crate) async fn repository_by_id(&self, uid: Uid) -> Result<Arc<Repository>, Failure> {
        let found = self.repositories().await?.get(&uid).cloned();
        found.ok_or_else(|| Failure::not_found("the repository was deleted, or is no longer on this node"))
    }

    /// Returns a system by its name or id.
    pub(crate) async fn system(&self, name: &str) -> Result<Object, Failure> {
        let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::System, name) };
        self.service("cluster").call::<Get>(request).await.map(|reply| reply.object)
    }

    /// Returns whether a system with this name or id exists on any node.
    pub(crate) async fn exists(&self, system: &str) -> Result<bool, Failure> {
        self.find(Kind::System, system).await.map(|found| found.is_some())
    }

    /// Finds an object by its name or id. Systems can be on any node, and all others must be on this one.
    pub(crate) async fn find(&self, kind: Kind, name: &str) -> Result<Option<Object>, Failure> {
        let node = (kind != Kind::System).then(|| self.context.node());
        let request = GetRequest { local: Some(true), node, ..GetRequest::named(kind, name) };
        match self.service("cluster").call::<Get>(request).await {
            Ok(reply) => Ok(Some(reply.object)),
            Err(failure) if failure.code == Code::NotFound => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Returns a system of this node with its disks. Its spec refers to other objects by their ids.
    pub(crate) async fn disks(&self, system: Uid) -> Result<(Object, Vec<Disk>), Failure> {
        let request = GetRequest { local: Some(true), uids: true, ..GetRequest::of(Kind::System, system) };
        let reply = self.service("cluster").call::<Get>(request).await?;
        let (object, here) = (reply.object, self.context.node_uid());
        if reply.node.is_some_and(|node| here.is_some_and(|here| here != node)) {
            let text =
                format!("system {} is on node {}", object.name, object.spec["node"].as_str().unwrap_or_default());
            return Err(Failure::not_found(text));
        }
        let unreadable = |error| Failure::internal(format!("system {}: {error}", object.name));
        let spec: SystemSpec = object.spec_as().map_err(unreadable)?;
        let disks = spec.disks.0.iter().filter_map(|(name, disk)| {
            let (pool, volume) = disk.place()?;
            Some(Disk { name: name.clone(), pool: pool.clone(), volume: volume.clone() })
        });
        let disks = disks.collect();
        Ok((object, disks))
    }

    /// Deletes backups, except those from which a system is running.
    pub(crate) async fn forget(&self, repository: &Repository, mut backups: Vec<String>) -> Result<(), Failure> {
        backups.retain(|backup| !self.is_running_from(backup));
        repository.worker().call::<Forget>(ForgetRequest { backups }).await.map(drop)
    }

    /// Returns whether a system on this node still reads from a backup.
    pub(crate) fn is_running_from(&self, backup: &str) -> bool {
        self.shared.running_from.lock().values().any(|(_repository, used)| used == backup)
    }

    /// Returns the id of the cluster.
    pub(crate) async fn cluster(&self) -> Result<Uid, Failure> {
        self.service("cluster").call::<GetStatus>(Empty {}).await.map(|status| status.cluster)
    }

    /// Returns the ids and names of all systems of this cluster, by their identities.
    pub(crate) async fn identities(&self) -> Result<BTreeMap<Uid, (Uid, Name)>, Failure> {
        let request =
            ListRequest { kind: Some(Kind::System), selectors: Vec::new(), min_index: None, local: Some(true) };
        let systems = self.service("cluster").list(request).await?.into_iter();
        Ok(systems.filter_map(|system| Some((identity_of(&system), (system.uid, system.name.parse().ok()?)))).collect())
    }

    /// Groups backups by their clusters and systems. Also returns the names of all systems of this cluster, by their identities.
    pub(crate) async fn series(&self, all: Vec<StoredBackup>) -> Result<(Vec<Series>, BTreeMap<Uid, Name>), Failure> {
        let systems = self.identities().await?;
        let ids: std::collections::BTreeSet<Uid> = systems.values().map(|(id, _name)| *id).collect();
        let series = series::group(all, self.cluster().await?, |system| ids.contains(&system));
        Ok((series, systems.into_iter().map(|(identity, (_id, name))| (identity, name)).collect()))
    }

    /// Returns the nodes that are known to be offline.
    pub(crate) async fn offline(&self) -> Vec<Name> {
        Connection::over(self.client().clone(), self.context.node(), STARTING_LIMIT).nodes().offline().await
    }

    /// Lists the systems on this node that match these conditions.
    pub(crate) async fn systems(&self, mut selectors: Vec<Selector>) -> Result<Vec<Object>, Failure> {
        let here = vec![self.context.node().to_string()];
        selectors.push(Selector { path: "spec.node".to_owned(), op: SelectorOp::Eq, values: here });
        let request = ListRequest { kind: Some(Kind::System), selectors, min_index: None, local: Some(true) };
        self.service("cluster").list(request).await
    }
}

/// Returns the identity of a system.
pub(crate) fn identity_of(system: &Object) -> Uid {
    system.spec["identity"].as_str().and_then(|identity| identity.parse().ok()).unwrap_or(system.uid)
}
