//! Objects that concurrent clients read and write through the public API. Each client has its own connection to its
//! node.
//!
//! The objects are images without a file: their source is free text, and changing it has no effect on a host.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use acp_base::Uid;
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Create, CreateRequest, Get, GetRequest, Update, UpdateRequest};
use acp_wire_model::Kind;
use anyhow::{Result, ensure};
use serde_json::json;

use crate::cluster::Cluster;

/// Time limit of a call.
const PATIENCE: Duration = Duration::from_secs(10);

/// Number of the next write. It is part of the value, because an update that changes nothing is not added to the log.
static WRITES: AtomicU64 = AtomicU64::new(0);

/// The objects.
#[derive(Clone, Debug)]
pub(crate) struct Registers(Vec<Uid>);

/// A client of one node, with one of the objects.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    client: Client,
    uid: Uid,
    /// Log index of its last write.
    index: Arc<AtomicU64>,
}

impl Registers {
    /// Creates this many objects on node n1 of a cluster.
    pub(crate) async fn declare(cluster: &Cluster, count: usize) -> Result<Self> {
        cluster.run(1, &["pool", "create", "default"])?;
        Self::declare_through(&Client::new(cluster.member(1)?.layout.run()), count).await
    }

    /// Creates this many objects on the client's node, which must have a pool `default`.
    pub(crate) async fn declare_through(client: &Client, count: usize) -> Result<Self> {
        let mut uids = Vec::new();
        for number in 0..count {
            let spec = json!({
                "nodes": ["n1"], "pool": "default", "format": "raw", "size_bytes": 512, "virtual_size_bytes": 512,
                "sha256": "0".repeat(64), "source": "v0",
            });
            let request = CreateRequest::new(Kind::Image, format!("register-{number}").parse()?, None, spec);
            uids.push(client.service("cluster").call::<Create>(request).await?.uid);
        }
        Ok(Self(uids))
    }

    /// Returns a client with this number. It calls the node `number % nodes`, counted from n1, and uses one of the
    /// objects.
    pub(crate) fn caller(&self, cluster: &Cluster, number: usize, nodes: usize) -> Result<Caller> {
        Ok(self.caller_through(Client::new(cluster.member(number % nodes + 1)?.layout.run()), number))
    }

    /// Like [`caller`](Self::caller), with an existing client.
    pub(crate) fn caller_through(&self, client: Client, number: usize) -> Caller {
        Caller { client, uid: self.0[number % self.0.len()], index: Arc::default() }
    }
}

impl Caller {
    /// Writes the value, with a time limit. Returns the log index.
    pub(crate) async fn write_within(&self, value: &str, patience: Duration) -> Result<u64> {
        let patch = json!({ "source": format!("{value} {}", WRITES.fetch_add(1, Ordering::Relaxed)) });
        let request = UpdateRequest { kind: Kind::Image, uid: self.uid, patch, runtime: None, if_version: None };
        let index = self.client.service("cluster").deadline(patience).call::<Update>(request).await?.index;
        ensure!(index > self.index.swap(index, Ordering::Relaxed), "a write has added nothing to the log");
        Ok(index)
    }

    /// Writes the value. Returns the log index.
    pub(crate) async fn write(&self, value: &str) -> Result<u64> {
        self.write_within(value, PATIENCE).await
    }

    /// Reads the object: linearizable, or from the node's own data.
    pub(crate) async fn read(&self, linearizable: bool) -> Result<()> {
        let request = GetRequest { linearizable, ..GetRequest::of(Kind::Image, self.uid) };
        let reply = self.client.service("cluster").deadline(PATIENCE).call::<Get>(request).await?;
        ensure!(reply.object.uid == self.uid, "the node returned another object");
        Ok(())
    }
}
