//! Context of handlers and jobs.

use acp_core_system::series::Owner;
use acp_io_jobs::JobHandle;
use acp_wire_api::jobs::StartedJob;
use acp_wire_model::{
    notes::NOTES,
    repository::{BackupKind, CONFIGURATION, GENERATION_EPOCHS, LOST_SITE},
};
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
    /// Held while a repository is open that is not declared.
    pub(crate) inspecting: tokio::sync::Mutex<()>,
    /// Held by the test that is running.
    pub(crate) testing: tokio::sync::Mutex<()>,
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
        self.check_may_delete(repository).await?;
        backups.retain(|backup| !self.is_running_from(backup));
        repository.worker().call::<Forget>(ForgetRequest { backups }).await.map(drop)
    }

    /// Returns whether a system on this node still reads from a backup.
    pub(crate) fn is_running_from(&self, backup: &str) -> bool {
        self.shared.running_from.lock().values().any(|(_repository, used)| used == backup)
    }

    /// Fails while a backup that looks old from here may be needed elsewhere.
    pub(crate) async fn check_may_delete(&self, repository: &Repository) -> Result<(), Failure> {
        let (name, spec) = (&repository.name, &repository.spec);
        let reason = if spec.append_only {
            "it is append-only: delete backups with restic from another machine"
        } else if spec.read_only {
            "it is read-only"
        } else if self.owner(repository).await?.is_superseded(&repository.listed().unwrap_or_default()) {
            "this cluster was recovered at another site; see: acpctl health"
        } else if self.list(Kind::Node).await?.iter().any(|node| has_tag(node, LOST_SITE)) {
            "the recovery of the site is not complete; see: acpctl node list"
        } else {
            return Ok(());
        };
        Err(Failure::precondition(format!("nothing is deleted in repository {name}, because {reason}")))
    }

    /// Returns this cluster as the owner of backups in a repository.
    pub(crate) async fn owner(&self, repository: &Repository) -> Result<Owner, Failure> {
        let status = self.service("cluster").call::<GetStatus>(Empty {}).await?;
        let epoch: u64 = status.epoch.split('-').next().and_then(|number| number.parse().ok()).unwrap_or_default();
        Ok(Owner {
            cluster: status.cluster,
            generation: epoch / GENERATION_EPOCHS,
            adopted: repository.spec.adopt.clone(),
        })
    }

    /// Lists the objects of a kind on all nodes, with the reports of this one.
    pub(crate) async fn list(&self, kind: Kind) -> Result<Vec<Object>, Failure> {
        self.service("cluster")
            .list(ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(true) })
            .await
    }

    /// Lists objects with the reports of all nodes.
    pub(crate) async fn list_everywhere(&self, kind: Kind, selectors: Vec<Selector>) -> Result<Vec<Object>, Failure> {
        self.service("cluster")
            .list(ListRequest { kind: Some(kind), selectors, min_index: None, local: Some(false) })
            .await
    }

    /// Returns the ids and names of this cluster's objects of a kind, by their identities.
    pub(crate) async fn identities(&self, kind: BackupKind) -> Result<BTreeMap<Uid, (Uid, Name)>, Failure> {
        let Some(kind) = kind.object_kind() else {
            let cluster = self.service("cluster").call::<GetStatus>(Empty {}).await?.cluster;
            return Ok(BTreeMap::from([(cluster, (cluster, to_name(CONFIGURATION)?))]));
        };
        if kind == Kind::Volume {
            let volumes = crate::volumes::detached(self).await?.into_iter();
            return Ok(volumes.map(|volume| (volume.uid, (volume.uid, volume.name))).collect());
        }
        let objects = self.list(kind).await?.into_iter();
        Ok(objects.filter_map(|object| Some((identity_of(&object), (object.uid, object.name.parse().ok()?)))).collect())
    }

    /// Groups backups by their clusters and objects.
    pub(crate) async fn series(&self, repository: &Repository, all: Vec<StoredBackup>) -> Result<Vec<Series>, Failure> {
        let mut ids = std::collections::BTreeSet::new();
        for kind in [Kind::System, Kind::Share, Kind::Image] {
            ids.extend(self.list(kind).await?.iter().map(|object| object.uid));
        }
        Ok(series::group(all, &self.owner(repository).await?, |object| ids.contains(&object)))
    }

    /// Returns the online nodes that can use a repository, in the order of their names. The first one does what only one must do.
    pub(crate) async fn users(&self, repository: &Repository) -> Result<Vec<Name>, Failure> {
        let request = GetRequest { local: Some(false), ..GetRequest::of(Kind::Repository, repository.uid) };
        let slots = self.service("cluster").call::<Get>(request).await?.object.slots;
        let ready = slots.iter().filter(|slot| slot.data["state"] == "ready");
        let mut nodes: Vec<Name> =
            ready.filter_map(|slot| slot.node()?.parse().ok()).chain([self.context.node()]).collect();
        nodes.sort();
        nodes.dedup();
        let offline = if nodes.len() > 1 { self.offline().await } else { Vec::new() };
        Ok(nodes.into_iter().filter(|node| !offline.contains(node)).collect())
    }

    /// Waits for a job of this service, and returns its result.
    pub(crate) async fn wait(&self, job: Uid) -> Result<(), Failure> {
        let lost = || Failure::unavailable(format!("the result of job {job} is unknown"));
        let mut states = self.jobs.watch(job).ok_or_else(lost)?;
        let error = states.wait_for(|job| job.state.is_final()).await.map_err(|_closed| lost())?.error.clone();
        error.map_or(Ok(()), |error| Err(error.to_failure()))
    }

    /// Starts a job that is started again after a restart of the daemon.
    pub(crate) fn start<D: serde::Serialize, F: Future<Output = ()> + Send + 'static>(
        &self,
        (verb, kind, name): (&'static str, Kind, &str),
        detail: D,
        run: impl FnOnce(Self, JobHandle, D) -> F,
    ) -> Result<StartedJob, Failure> {
        let stored = serde_json::to_value(&detail).map_err(|error| Failure::internal(error.to_string()))?;
        let job = self.jobs.begin(verb, kind, name, stored, true)?;
        let started = StartedJob::new(job.id());
        self.context.spawn(verb, run(self.clone(), job, detail));
        Ok(started)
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

pub(crate) fn has_tag(object: &Object, tag: &str) -> bool {
    !object.spec[NOTES]["tags"][tag].is_null()
}

/// Returns whether an object with a list of nodes is on this one.
pub(crate) fn is_on(object: &Object, node: &Name) -> bool {
    object.spec["nodes"].as_array().is_none_or(|nodes| nodes.iter().any(|one| one == node.as_str()))
}

pub(crate) fn to_name(text: &str) -> Result<Name, Failure> {
    text.parse().map_err(|error| Failure::internal(format!("{text:?} is not a valid name: {error}")))
}

/// Does work unless its job is cancelled.
pub(crate) async fn unless_cancelled(
    job: &JobHandle,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    tokio::select! {
        () = job.cancelled() => Err(Failure::new(Code::Cancelled, "it was cancelled")),
        result = work => result,
    }
}
