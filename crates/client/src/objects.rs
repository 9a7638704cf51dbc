//! Objects of all kinds, as the cluster database of a node stores them.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid, listed};
use acp_io_rpc::Replies;
use acp_wire_api::{
    Method,
    cluster::{
        Create, CreateRequest, Delete, DeleteRequest, Get, GetAt, GetAtReply, GetAtRequest, GetRequest, ListAt,
        ListAtReply, ListAtRequest, ListRequest, ObjectPlan, Plan, PlanRequest, PlanStep, Rename, RenameRequest,
        Replace, ReplaceRequest, Selector, SelectorOp, Update, UpdateRequest, Watch, WatchEvent, WatchReply,
        WatchRequest, WriteReply,
    },
};
use acp_wire_model::{Kind, Object};
use serde_json::Value;

use crate::{Connection, home::CLUSTER};

/// Delay before a lost watch is opened again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Time limit for finding the node of a job or a unit.
const LOOKUP_LIMIT: Duration = Duration::from_secs(1);

/// Maximum number of nodes that an error names.
const NODES_NAMED_MAX: usize = 8;

/// Limit for the attempts of an edit. One writer succeeds in each round, so this is enough for all nodes of a site.
const EDIT_ATTEMPTS_MAX: u32 = 100;

/// Objects of all kinds.
#[derive(Clone, Copy, Debug)]
pub struct Objects<'a> {
    pub(crate) connection: &'a Connection,
}

/// Returns the value of the request field `local`. Snapshots, backups and replicas are looked up by the names of their systems, which can be
/// on any node.
fn here(kind: Kind) -> Option<bool> {
    matches!(kind, Kind::Snapshot | Kind::Backup | Kind::Replica).then_some(false)
}

impl<'a> Objects<'a> {
    pub(crate) const fn new(connection: &'a Connection) -> Self {
        Self { connection }
    }

    /// Lists the objects of a kind that match the conditions, sorted by name.
    pub async fn list(self, kind: Kind, selectors: Vec<Selector>) -> Result<Vec<Object>, Failure> {
        self.list_of(kind, selectors, here(kind)).await
    }

    /// Does the same for all nodes, also for kinds that each node reports for itself.
    pub async fn list_everywhere(self, kind: Kind, selectors: Vec<Selector>) -> Result<Vec<Object>, Failure> {
        self.list_of(kind, selectors, Some(false)).await
    }

    async fn list_of(self, kind: Kind, selectors: Vec<Selector>, local: Option<bool>) -> Result<Vec<Object>, Failure> {
        let request = ListRequest { kind: Some(kind), selectors, min_index: None, local };
        self.connection.service(CLUSTER)?.list(request).await
    }

    /// Returns the object with this name of a kind that each node reports for itself. The selected node's own comes first.
    ///
    /// # Errors
    /// `NotFound`, or `InvalidArgument` if several other nodes have such an object.
    pub async fn find_anywhere(self, kind: Kind, name: &str) -> Result<Object, Failure> {
        let missing = match self.get(kind, name).await {
            Err(failure) if failure.code == Code::NotFound => failure,
            found => return found,
        };
        let named = Selector { path: "name".to_owned(), op: SelectorOp::Eq, values: vec![name.to_owned()] };
        let mut found = self.list_everywhere(kind, vec![named]).await?;
        // The condition treats a star as a wildcard.
        found.retain(|object| object.name == name);
        if found.len() > 1 {
            let mut nodes: Vec<&str> = found.iter().filter_map(|object| object.status()?.node()).collect();
            nodes.sort_unstable();
            let nodes = listed(&nodes, NODES_NAMED_MAX);
            return Err(Failure::invalid(format!("this {kind} exists on {nodes}: select one with --node")));
        }
        found.pop().ok_or(missing)
    }

    /// Returns the node of an object that [`Self::find_anywhere`] finds; `None` if there is none.
    pub async fn node_of(self, kind: Kind, name: &str) -> Result<Option<Name>, Failure> {
        match self.connection.timeout(LOOKUP_LIMIT).objects().find_anywhere(kind, name).await {
            Ok(object) => Ok(object.status().and_then(|status| status.node()?.parse().ok())),
            Err(failure) if failure.code == Code::InvalidArgument => Err(failure),
            // The object may be too new for the database, or the database is down. The own node can still be asked.
            Err(_unknown) => Ok(None),
        }
    }

    /// Returns one object from the replica of the node.
    pub async fn get(self, kind: Kind, name: &str) -> Result<Object, Failure> {
        self.ask(kind, name, false).await
    }

    /// Returns one object with a linearizable read: it includes every change that was confirmed before the call. This
    /// needs a request to the control plane, and fails without a quorum.
    pub async fn get_consistent(self, kind: Kind, name: &str) -> Result<Object, Failure> {
        self.ask(kind, name, true).await
    }

    async fn ask(self, kind: Kind, name: &str, linearizable: bool) -> Result<Object, Failure> {
        let request = GetRequest { linearizable, local: here(kind), ..GetRequest::named(kind, name) };
        self.connection.call::<Get>(CLUSTER, request).await.map(|reply| reply.object)
    }

    /// Creates a declared object. The reply contains the values that the cluster has chosen, like addresses. A system
    /// without a node in its spec gets the node that is selected for this connection. If none is selected, the cluster
    /// chooses one.
    pub async fn create(self, kind: Kind, name: Name, spec: Value) -> Result<WriteReply, Failure> {
        self.create_new(kind, name, spec, false).await
    }

    /// Does the same. With `defaults`, a system gets a network and a size that suits its image, and a network gets a subnet.
    pub async fn create_new(
        self,
        kind: Kind,
        name: Name,
        mut spec: Value,
        defaults: bool,
    ) -> Result<WriteReply, Failure> {
        if kind == Kind::System
            && spec["node"].is_null()
            && let Some(node) = self.connection.node()
        {
            spec["node"] = node.as_str().into();
        }
        self.order::<Create>(CreateRequest { defaults, ..CreateRequest::new(kind, name, None, spec) }).await
    }

    /// Creates a declared object with an ID that the caller has generated, so that it can record the ID first.
    pub async fn create_as(self, kind: Kind, name: Name, uid: Uid, spec: Value) -> Result<WriteReply, Failure> {
        self.order::<Create>(CreateRequest::new(kind, name, Some(uid), spec)).await
    }

    /// Deletes a declared object to which no other object refers. Returns the index of the log entry.
    pub async fn delete(self, kind: Kind, uid: Uid) -> Result<u64, Failure> {
        let index = self.order::<Delete>(DeleteRequest { kind, uid }).await?.index;
        // Wait until this node has applied the entry, so that the next read does not find the object. The deletion has
        // succeeded even if this read fails.
        let look = GetRequest { min_index: Some(index), ..GetRequest::of(kind, uid) };
        drop(self.connection.call::<Get>(CLUSTER, look).await);
        Ok(index)
    }

    /// Sends a change to a controller. Only controllers may change objects that are on several nodes.
    pub(crate) async fn order<M: Method>(self, request: M::Request) -> Result<M::Reply, Failure> {
        self.connection.service(CLUSTER)?.of_controller().call::<M>(request).await
    }

    /// Changes the spec of a declared object with a JSON merge patch (RFC 7396).
    ///
    /// # Errors
    /// `Conflict` if the object's version is not `if_version`. `None` accepts any version.
    pub async fn change(
        self,
        kind: Kind,
        uid: Uid,
        patch: Value,
        if_version: Option<u64>,
    ) -> Result<WriteReply, Failure> {
        self.order::<Update>(UpdateRequest { kind, uid, patch, runtime: None, if_version }).await
    }

    /// Changes the spec of a declared object with a patch that depends on it. Starts again if somebody else has changed the
    /// object meanwhile.
    ///
    /// # Errors
    /// `Conflict` if that has happened a hundred times.
    pub async fn edit(self, kind: Kind, name: &str, patch: impl Fn(&Value) -> Value) -> Result<WriteReply, Failure> {
        let mut attempts = 1;
        loop {
            let found = self.get_consistent(kind, name).await?;
            match self.change(kind, found.uid, patch(&found.spec), Some(found.version)).await {
                Err(failure) if failure.code == Code::Conflict && attempts < EDIT_ATTEMPTS_MAX => attempts += 1,
                result => return result,
            }
        }
    }

    /// Replaces the spec of a declared object. Omitted fields return to their defaults, unless the cluster has set them.
    ///
    /// # Errors
    /// `Conflict` if the object's version is not `if_version`. `None` accepts any version.
    pub async fn replace(
        self,
        kind: Kind,
        uid: Uid,
        spec: Value,
        if_version: Option<u64>,
    ) -> Result<WriteReply, Failure> {
        self.order::<Replace>(ReplaceRequest { kind, uid, spec, if_version }).await
    }

    /// Returns the results that these changes would have, one after the other. Changes nothing.
    pub async fn plan(self, steps: Vec<PlanStep>) -> Result<Vec<ObjectPlan>, Failure> {
        self.order::<Plan>(PlanRequest { steps }).await.map(|reply| reply.plans)
    }

    /// Renames a declared object, and updates all references to it.
    pub async fn rename(self, kind: Kind, uid: Uid, name: Name) -> Result<WriteReply, Failure> {
        self.order::<Rename>(RenameRequest { kind, uid, name }).await
    }

    /// Returns a declared object as it was after the log entry with this index.
    ///
    /// # Errors
    /// `FailedPrecondition` if the node no longer has the history up to this index.
    pub async fn get_at(self, kind: Kind, name: &str, index: u64) -> Result<GetAtReply, Failure> {
        let request = GetAtRequest { kind, name: Some(name.to_owned()), uid: None, node: None, index };
        self.connection.call::<GetAt>(CLUSTER, request).await
    }

    /// Lists the declared objects of a kind that matched the conditions after the log entry with this index, sorted by
    /// name. The reply also contains the time of the entry.
    ///
    /// # Errors
    /// `FailedPrecondition` if the node no longer has the history up to this index, `NotFound` if there is no such
    /// entry yet, `InvalidArgument` for a reported kind or for a condition on a reported field.
    pub async fn list_at(
        self,
        kind: Option<Kind>,
        selectors: Vec<Selector>,
        index: u64,
    ) -> Result<ListAtReply, Failure> {
        let request = ListAtRequest { kind, selectors, index };
        let mut replies = self.connection.service(CLUSTER)?.stream::<ListAt>(request).await?.bounded();
        let mut all = ListAtReply { objects: Vec::new(), time_ms: 0 };
        while let Some(reply) = replies.next().await {
            let ListAtReply { objects, time_ms } = reply?;
            all.time_ms = time_ms;
            all.objects.extend(objects);
        }
        Ok(all)
    }

    /// Watches objects of these kinds: reports the current ones first, then each change. With the `cursor` of an
    /// earlier watch, reports only changes after it.
    pub fn watch(self, kinds: Vec<Kind>, cursor: Option<String>) -> ObjectsWatch {
        ObjectsWatch { connection: self.connection.clone(), kinds, object: None, cursor, replies: None, is_lost: false }
    }

    /// Does the same for one object, at a cost that does not depend on the number of others.
    pub fn watch_one(self, kind: Kind, uid: Uid) -> ObjectsWatch {
        ObjectsWatch { object: Some(uid), ..self.watch(vec![kind], None) }
    }
}

/// Result of [`ObjectsWatch::next`].
#[derive(Clone, Debug, PartialEq)]
pub enum ObjectNews {
    /// Changes, and the cursor after them.
    Events(Vec<WatchEvent>, String),
    /// The watch was lost and will continue after the last cursor. Changes in the meantime are reported then.
    Lost(Failure),
}

/// Watch of objects. It survives restarts of the cluster service and of agents.
#[derive(Debug)]
pub struct ObjectsWatch {
    connection: Connection,
    kinds: Vec<Kind>,
    object: Option<Uid>,
    cursor: Option<String>,
    replies: Option<Replies<Watch>>,
    is_lost: bool,
}

impl ObjectsWatch {
    /// Waits for the next changes.
    ///
    /// # Errors
    /// The watch cannot be opened, or it was lost before the first cursor.
    pub async fn next(&mut self) -> Result<ObjectNews, Failure> {
        match self.try_next().await {
            Ok(WatchReply { events, cursor, .. }) => {
                self.cursor = Some(cursor.clone());
                Ok(ObjectNews::Events(events, cursor))
            }
            Err(failure) if failure.code == Code::Unavailable && self.cursor.is_some() => {
                self.replies = None;
                self.is_lost = true;
                Ok(ObjectNews::Lost(failure))
            }
            Err(failure) => Err(failure),
        }
    }

    async fn try_next(&mut self) -> Result<WatchReply, Failure> {
        if std::mem::take(&mut self.is_lost) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let replies = match &mut self.replies {
            Some(replies) => replies,
            None => {
                let (kinds, cursor) = (self.kinds.clone(), self.cursor.clone());
                let request = WatchRequest {
                    kinds,
                    object: self.object,
                    cursor,
                    without_stats: false,
                    local: None,
                    on_node: false,
                    uids: false,
                };
                let replies = self.connection.service(CLUSTER)?.stream::<Watch>(request).await?;
                self.replies.insert(replies)
            }
        };
        replies.next().await.unwrap_or_else(|| Err(Failure::unavailable("the watch ended")))
    }
}
