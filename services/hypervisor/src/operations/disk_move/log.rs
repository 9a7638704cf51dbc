//! Reads and changes one disk of a system in the cluster log.

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::Context;
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest, GetStatus, Update, UpdateRequest},
};
use acp_wire_model::{
    Kind,
    system::{DiskSpec, SystemSpec},
};
use serde_json::{Value, json};

/// A disk as a quorum has confirmed it.
#[derive(Debug)]
pub(super) struct DeclaredDisk {
    pub(super) disk: DiskSpec,
    /// Pool with an unused copy of its volume.
    pub(super) stale_copy: Option<Name>,
    /// Version of the system's spec.
    pub(super) version: u64,
    /// Version with which the system last changed its node.
    pub(super) moved_at_version: u64,
    /// Whether the system is on this node.
    pub(super) is_here: bool,
}

/// Access to one disk in the log.
#[derive(Debug)]
pub(super) struct DiskLog {
    cluster: ServiceClient,
    system: Uid,
    disk: Name,
}

impl DiskLog {
    pub(super) fn new(context: &Context, system: Uid, disk: &Name) -> Self {
        Self { cluster: context.client.service("cluster"), system, disk: disk.clone() }
    }

    /// Sets the user that the event log shows for changes.
    pub(super) fn by(self, user: &str) -> Self {
        Self { cluster: self.cluster.by(user), ..self }
    }

    /// Reads the disk. Returns `None` if it or its system no longer exists.
    pub(super) async fn read(&self) -> Result<Option<DeclaredDisk>, Failure> {
        let here = self.cluster.call::<GetStatus>(Empty {}).await?.node_uid;
        let request = GetRequest {
            linearizable: true,
            local: Some(true),
            uids: true,
            ..GetRequest::of(Kind::System, self.system)
        };
        let reply = match self.cluster.call::<Get>(request).await {
            Err(failure) if failure.code == Code::NotFound => return Ok(None),
            reply => reply?,
        };
        let unreadable = |error| Failure::internal(format!("cannot read the spec of the system: {error}"));
        let disk = reply.object.spec_as::<SystemSpec>().map_err(unreadable)?.disks.0.remove(&self.disk);
        let (version, moved_at_version) = (reply.object.version, reply.moved_at_version);
        let stale_copy = reply.object.runtime.stale_copies.0.get(&self.disk).cloned();
        Ok(disk.map(|disk| DeclaredDisk {
            disk,
            stale_copy,
            version,
            moved_at_version,
            is_here: reply.node == Some(here),
        }))
    }

    /// Changes fields of the disk, unless the system has changed since it was read.
    pub(super) async fn update(&self, read: &DeclaredDisk, fields: Value) -> Result<(), Failure> {
        self.write(read, json!({ "disks": { self.disk.as_str(): fields } }), None).await
    }

    /// Records that the stale copy is deleted, unless the system has changed since it was read.
    pub(super) async fn forget_stale_copy(&self, read: &DeclaredDisk) -> Result<(), Failure> {
        self.write(read, json!({}), Some(json!({ "stale_copies": { self.disk.as_str(): null } }))).await
    }

    async fn write(&self, read: &DeclaredDisk, patch: Value, runtime: Option<Value>) -> Result<(), Failure> {
        let request =
            UpdateRequest { kind: Kind::System, uid: self.system, patch, runtime, if_version: Some(read.version) };
        self.cluster.call::<Update>(request).await.map(drop)
    }

    /// Cancels an unfinished move, so that no delayed request can complete it. Returns the disk with its final pool.
    pub(super) async fn cancel(&self) -> Result<Option<DeclaredDisk>, Failure> {
        match self.read().await? {
            Some(read) if read.is_here && read.disk.moving_to.is_some() => {
                self.update(&read, json!({ "moving_to": null })).await?;
                self.read().await
            }
            read => Ok(read),
        }
    }
}
