//! Context of handlers and jobs: the view, the workers and the cluster service.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::{CallContext, Context};
use acp_io_jobs::Jobs;
use acp_io_rpc::{Client, ServiceClient, find_declared};
use acp_wire_api::{
    cluster::{Get, GetRequest},
    worker::FileRef,
};
use acp_wire_model::{Kind, Object, image::ImageSpec, pool::PoolDriver};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    Config,
    persist::Records,
    pool_monitor::{PoolMonitorHandle, template},
    sending::TransferLimits,
    uploads::Uploads,
    view::{PoolView, Status, View},
};

/// Maximum time that a call waits for a pool that has not been scanned yet.
const STARTING_LIMIT: Duration = Duration::from_secs(10);

/// Context of handlers and jobs. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Api {
    pub(crate) config: Config,
    pub(crate) context: Context,
    pub(crate) jobs: Jobs,
    pub(crate) records: Records,
    pub(crate) served: TransferLimits,
    pub(crate) uploads: Uploads,
    /// Held while a volume is purged.
    pub(crate) purging: std::sync::Arc<tokio::sync::Mutex<()>>,
    /// Notified when a share is opened, because its files may have changed.
    pub(crate) share_opened: std::sync::Arc<tokio::sync::Notify>,
    client: Client,
    view: watch::Receiver<View>,
}

impl Api {
    pub(crate) fn new(
        config: Config,
        context: Context,
        jobs: Jobs,
        records: Records,
        view: watch::Receiver<View>,
    ) -> Self {
        let client = context.client.clone();
        Self {
            config,
            context,
            jobs,
            records,
            served: TransferLimits::default(),
            uploads: Uploads::default(),
            purging: std::sync::Arc::default(),
            share_opened: std::sync::Arc::default(),
            client,
            view,
        }
    }

    /// Returns a copy whose own calls carry the request id of the call that is being answered.
    pub(crate) fn for_call(&self, call: &CallContext) -> Self {
        Self { client: self.client.with_request_id(&call.id), ..self.clone() }
    }

    /// Reads something from the current view.
    pub(crate) fn look<T>(&self, look: impl FnOnce(&View) -> T) -> T {
        look(&self.view.borrow())
    }

    /// Returns a receiver of the changes of the view.
    pub(crate) fn watch(&self) -> watch::Receiver<View> {
        self.view.clone()
    }

    /// Returns a copy of the current view.
    pub(crate) fn view(&self) -> View {
        self.view.borrow().clone()
    }

    /// Returns the view as soon as the specs have been read.
    pub(crate) async fn synced_view(&self) -> Result<View, Failure> {
        let found = self.wait_for(STARTING_LIMIT, |view| view.is_synced).await;
        found.ok_or_else(|| Failure::unavailable("the pools are not loaded yet: the cluster service does not answer"))
    }

    /// Waits until the view satisfies a condition. Returns `None` after the time limit.
    pub(crate) async fn wait_for(&self, limit: Duration, is_so: impl Fn(&View) -> bool) -> Option<View> {
        let mut view = self.view.clone();
        let found = timeout_at(Instant::now() + limit, view.wait_for(|view| is_so(view))).await;
        found.ok()?.ok().map(|view| view.clone())
    }

    /// Returns when an image of this node is deleted, or when this node is removed from the image's list of nodes.
    pub(crate) async fn image_ended(&self, image: Uid) {
        let mut view = self.view.clone();
        let ended = async {
            view.wait_for(|view| view.images.contains_key(&image)).await?;
            view.wait_for(|view| !view.images.contains_key(&image)).await.map(drop)
        };
        if ended.await.is_err() {
            // The daemon shuts down, so this can no longer be determined.
            std::future::pending::<()>().await;
        }
    }

    /// Returns a pool of this node, whether it works or not, as soon as it has been scanned once.
    pub(crate) async fn pool(&self, name: &Name) -> Result<PoolView, Failure> {
        self.synced_view().await?;
        let is_known = |view: &View| view.pools.get(name).is_none_or(|pool| !matches!(pool.status, Status::Starting));
        let view = self.wait_for(STARTING_LIMIT, is_known).await;
        let view = view.ok_or_else(|| {
            match self.look(|view| view.pools.get(name).is_some_and(PoolView::is_unmounted_mirror)) {
                true => Failure::unavailable("its mirror is not available on this node; see: acpctl mirror list"),
                false => Failure::unavailable(format!("the pool {name} is still starting: try again")),
            }
        })?;
        view.pools.get(name).cloned().ok_or_else(|| self.no_pool(name))
    }

    /// Returns the current name of a pool for messages, and for comparisons with the specs.
    pub(crate) fn pool_name(&self, pool: &Name) -> Name {
        self.look(|view| view.pools.name(pool))
    }

    /// Returns the uid of a pool, with which a record stays valid when the pool is renamed.
    pub(crate) fn pool_id(&self, pool: &Name) -> Name {
        self.look(|view| view.pools.id(pool))
    }

    /// Returns a pool of this node if it is ready.
    pub(crate) async fn ready_pool(&self, name: &Name) -> Result<PoolView, Failure> {
        let pool = self.pool(name).await?;
        let name = self.pool_name(name);
        match &pool.status {
            Status::Ready(_) => Ok(pool),
            Status::Failed { reason, .. } => {
                pool.monitor.suspect();
                Err(Failure::unavailable(format!("the pool {name} cannot be used: {reason}")))
            }
            Status::Starting => Err(Failure::unavailable(format!("the pool {name} is still starting: try again"))),
        }
    }

    /// Refuses a new volume in a mirror, which is deleted with its system.
    pub(crate) fn check_not_mirror(&self, pool: &Name) -> Result<(), Failure> {
        if self.look(|view| view.pools.get(pool).is_some_and(|pool| pool.kept.driver == PoolDriver::Mirror)) {
            let text = format!(
                "pool {} is a mirror, which only contains the disks of its system: choose another pool",
                self.pool_name(pool)
            );
            return Err(Failure::precondition(text));
        }
        Ok(())
    }

    /// Returns a pool if it is ready, after a new scan.
    pub(crate) async fn fresh_pool(&self, name: &Name) -> Result<PoolView, Failure> {
        self.ready_pool(name).await?.monitor.look().await;
        self.ready_pool(name).await
    }

    /// Returns a client for the worker of a pool.
    pub(crate) fn worker(&self, pool: &Name) -> ServiceClient {
        let worker = self.look(|view| view.pools.get(pool).map(|pool| (pool.kept.driver, pool.uid.simple())));
        let (driver, instance) = worker.unwrap_or_else(|| (PoolDriver::default(), pool.to_string()));
        self.client.instance(template(driver), &instance).deadline(self.config.call_limit(driver))
    }

    /// Returns a client for the cluster service.
    pub(crate) fn cluster(&self) -> ServiceClient {
        self.client.service("cluster")
    }

    /// Returns the id of this node.
    pub(crate) async fn own_uid(&self) -> Result<Uid, Failure> {
        let status = self.cluster().call::<acp_wire_api::cluster::GetStatus>(acp_wire_api::Empty {}).await?;
        Ok(status.node_uid)
    }

    /// Returns a client for bulk transfers to this service itself.
    pub(crate) fn own(&self) -> ServiceClient {
        self.client.service("storage").bulk()
    }

    /// Returns a client for bulk transfers to the storage service of another node.
    pub(crate) fn on(&self, node: &Name) -> ServiceClient {
        self.client.on(Some(node)).service("storage").bulk()
    }

    /// Passes on a worker's answer. If the worker did not answer, requests a scan of its pool.
    pub(crate) fn check_reply<T>(&self, pool: &Name, answer: Result<T, Failure>) -> Result<T, Failure> {
        if let Err(failure) = &answer
            && matches!(failure.code, Code::DeadlineExceeded | Code::Unavailable)
            && let Some(view) = self.view.borrow().pools.get(pool)
        {
            view.monitor.suspect();
        }
        answer.map_err(|mut failure| {
            if failure.code == Code::ResourceExhausted {
                failure.message += &crate::trash::space_hint(
                    self.look(|view| view.pools.get(pool).map_or(0, |pool| pool.deleted.bytes)),
                );
            }
            failure.context(format!("pool {}", self.pool_name(pool)))
        })
    }

    /// Waits for a worker's answer and handles it like [`check_reply`](Self::check_reply).
    /// If the caller's deadline expires first, this future is
    /// dropped, which also requests a scan of the pool.
    pub(crate) async fn await_reply<T>(
        &self,
        pool: &Name,
        answer: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut doubt = RescanGuard(self.view.borrow().pools.get(pool).map(|pool| pool.monitor.clone()));
        let answer = answer.await;
        doubt.0 = None;
        self.check_reply(pool, answer)
    }

    /// Scans a pool after a change of its files.
    pub(crate) async fn changed(&self, pool: &Name) {
        if let Some(monitor) = self.look(|view| view.pools.get(pool).map(|pool| pool.monitor.clone())) {
            monitor.look().await;
        }
    }

    /// Scans a pool after an image's file was removed. If that was its last file on this node, deletes its record.
    pub(crate) async fn image_removed(&self, pool: &Name, image: Uid) {
        self.changed(pool).await;
        if self.look(View::image_files).iter().all(|file| file.uid != image) {
            self.records.forget_known(image);
        }
    }

    /// Returns the name of this node in the latest specs.
    pub(crate) fn node(&self) -> Name {
        self.look(|view| view.here.clone()).unwrap_or_else(|| self.context.node())
    }

    /// Finds an image of any node by its name or uid; `None` if it does not exist.
    pub(crate) async fn find_image(&self, name: &Name) -> Result<Option<Image>, Failure> {
        let found = self.cluster().call::<Get>(image_named(name)).await.map(|reply| reply.object);
        absent(found)?.map(|object| image_of(&object)).transpose()
    }

    /// Returns whether this node is in the image's list of nodes. `newest` requests a linearizable read, which needs the control plane.
    pub(crate) async fn has_copy(&self, image: Uid, newest: bool) -> Result<bool, Failure> {
        let Some(object) = self.get_uid(Kind::Image, image, newest, true).await? else { return Ok(false) };
        Ok(image_of(&object)?.spec.is_on(&self.node()))
    }

    /// Returns whether other nodes still need the file of an image that this node gives up, because they share its pool. A pool that is no
    /// longer declared may have been shared.
    pub(crate) async fn is_others_file(&self, image: Uid, pool: &Name) -> Result<bool, Failure> {
        let is_shared = self.view.borrow().pools.get(pool).is_none_or(|pool| pool.kept.shared);
        Ok(is_shared && self.get_uid(Kind::Image, image, true, true).await?.is_some())
    }

    /// Finds an object by its name, with the status reported by this node's services only; `None` if it does not exist.
    pub(crate) async fn find_here(&self, kind: Kind, name: &Name) -> Result<Option<Object>, Failure> {
        let request = GetRequest { local: Some(true), ..GetRequest::named(kind, name) };
        absent(self.cluster().call::<Get>(request).await.map(|reply| reply.object))
    }

    /// Finds an object by its uid; `None` if it does not exist.
    pub(crate) async fn find_uid(&self, kind: Kind, uid: Uid) -> Result<Option<Object>, Failure> {
        self.get_uid(kind, uid, false, true).await
    }

    /// Finds an object by its uid with a linearizable read, which needs the control plane.
    pub(crate) async fn find_newest(&self, kind: Kind, uid: Uid) -> Result<Option<Object>, Failure> {
        self.get_uid(kind, uid, true, true).await
    }

    /// Finds an image with the status that each node reports for its copy; `None` if it does not exist.
    pub(crate) async fn find_everywhere(&self, image: Uid) -> Result<Option<Object>, Failure> {
        self.get_uid(Kind::Image, image, false, false).await
    }

    /// Returns the current index of the log. This needs the control plane. The requested object may be any object.
    pub(crate) async fn newest_index(&self, kind: Kind, uid: Uid) -> Result<u64, Failure> {
        let request = GetRequest { linearizable: true, local: Some(true), ..GetRequest::of(kind, uid) };
        self.cluster().call::<Get>(request).await.map(|reply| reply.index)
    }

    async fn get_uid(&self, kind: Kind, uid: Uid, linearizable: bool, here: bool) -> Result<Option<Object>, Failure> {
        let request = GetRequest { linearizable, local: Some(here), uids: true, ..GetRequest::of(kind, uid) };
        absent(self.cluster().call::<Get>(request).await.map(|reply| reply.object))
    }

    /// Returns a declared image of any node, or a failure that tells how to import it.
    pub(crate) async fn image(&self, name: &Name) -> Result<Image, Failure> {
        let object = absent(find_declared(&self.cluster(), image_named(name)).await.map(|reply| reply.object))?;
        let missing = || {
            Failure::not_found(format!(
                "there is no image {name}; to import it: acpctl image import {name} FILE-OR-URL; to list all: acpctl image list"
            ))
        };
        image_of(&object.ok_or_else(missing)?)
    }

    fn no_pool(&self, name: &Name) -> Failure {
        let node = self.context.node();
        Failure::not_found(format!("there is no pool {name} on node {node}; to create it: acpctl pool create {name}"))
    }
}

fn image_named(name: &Name) -> GetRequest {
    GetRequest { local: Some(true), uids: true, ..GetRequest::named(Kind::Image, name) }
}

/// A declared image of any node.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    pub(crate) uid: Uid,
    pub(crate) name: Name,
    /// Its spec, which refers to the pool by its uid.
    pub(crate) spec: ImageSpec,
}

fn image_of(object: &Object) -> Result<Image, Failure> {
    let unreadable = |error| Failure::internal(format!("the spec of image {} cannot be read: {error}", object.name));
    let name = object.name.parse().map_err(|error| Failure::internal(format!("{}: {error}", object.name)))?;
    Ok(Image { uid: object.uid, name, spec: object.spec_as().map_err(unreadable)? })
}

fn absent(found: Result<Object, Failure>) -> Result<Option<Object>, Failure> {
    match found {
        Ok(object) => Ok(Some(object)),
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns the reference to the file of a volume.
pub(crate) fn volume_file(name: &Name) -> FileRef {
    FileRef { kind: Kind::Volume, name: name.to_string() }
}

/// Returns the reference to the file of an image.
pub(crate) fn image_file(uid: Uid) -> FileRef {
    FileRef { kind: Kind::Image, name: uid.to_string() }
}

/// Requests a scan of a pool when it is dropped, unless it was emptied before.
#[derive(Debug)]
struct RescanGuard(Option<PoolMonitorHandle>);

impl Drop for RescanGuard {
    fn drop(&mut self) {
        if let Some(monitor) = &self.0 {
            monitor.suspect();
        }
    }
}
