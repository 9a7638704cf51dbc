//! Settings of this node in its cluster: its name, the units that its roles exclude, and the units that wait for other
//! nodes.
//!
//! The agent provides them, and the latest ones are stored in `<state>/framework/node.json`. The framework starts with
//! this record and waits for nobody. A node without a record uses its configured name and runs all units.
//!
//! If the host is renamed, the node keeps the name in the record, and its health shows the new name of the host.
//!
//! The ID and the name of the node are passed on to all daemons in a file (`NodeFile`), so a rename restarts nothing.
//!
//! **Invariant**: a new name is used only after this node's own database has it. Otherwise a cluster service that is
//! started then would not know the name and assume that the database belongs to another node.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::{Failure, Name, Uid};
use acp_io_daemon::NodeIdentity;
use acp_io_rpc::{Client, Replies, persistently};
use acp_wire_api::{
    Empty,
    agent::{WatchNode, WatchNodeReply},
    cluster::{Get, GetRequest},
};
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use crate::{persist, unit_environment::UnitEnvironment};

/// Format version of the record.
const VERSION: u64 = 1;

/// File name of the record in the framework's state directory.
const FILE: &str = "node.json";

/// Pause before the agent is asked again, or the database for a new name.
const PAUSE: Duration = Duration::from_secs(1);

/// Time limit for the database to return this node's name. The request is repeated.
const NAME_LIMIT: Duration = Duration::from_secs(5);

/// Settings from the agent that are in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeAssignment {
    pub(crate) node: Uid,
    pub(crate) name: Name,
    pub(crate) disabled_units: BTreeSet<Name>,
    /// Units that wait for nodes with other roles, and whether they may start.
    pub(crate) bootstrap: BTreeMap<Name, bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// Configured name or host name at the time when the node got its name.
    configured: Name,
    /// ID of the node. `None` until the agent has sent it for the first time.
    uid: Option<Uid>,
    name: Name,
    disabled_units: BTreeSet<Name>,
    /// Units that wait for nodes with other roles. Whether they may start is determined again after each start.
    #[serde(default)]
    bootstrap: BTreeSet<Name>,
}

/// The stored settings and their current state.
#[derive(Debug)]
pub(crate) struct AssignmentFile {
    path: PathBuf,
    record: Record,
    /// Current configured name or host name.
    configured: Name,
    /// Units that may not start yet.
    waiting: BTreeSet<Name>,
    /// Units that have started. They continue, whichever nodes are online.
    begun: BTreeSet<Name>,
    /// Whether the settings are on disk.
    is_saved: bool,
}

impl AssignmentFile {
    /// Reads the stored settings. The stored name is used even if the host was renamed, because the node's database
    /// knows no other one. If the record cannot be read, the framework starts anyway, and the agent provides the
    /// settings again.
    pub(crate) fn open(state: &Path, configured: &Name) -> Self {
        let path = state.join(FILE);
        let known: Option<Record> = acp_io_state_file::read(&path, VERSION).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the stored cluster settings of this node; starting with its configuration");
            None
        });
        let is_saved = known.is_some();
        let record = known.unwrap_or_else(|| Record {
            configured: configured.clone(),
            uid: None,
            name: configured.clone(),
            disabled_units: BTreeSet::new(),
            bootstrap: BTreeSet::new(),
        });
        let (waiting, begun) = (record.bootstrap.clone(), BTreeSet::new());
        Self { path, record, configured: configured.clone(), waiting, begun, is_saved }
    }

    /// Returns a message if the host was renamed since the node got its name.
    pub(crate) fn renamed_host(&self) -> Option<String> {
        let (now, name) = (&self.configured, &self.record.name);
        (now != name && *now != self.record.configured).then(|| {
            format!(
                "the host is now called {now}, but the node is still called {name}: to keep the name of the node, set \
                 `node_name = \"{name}\"` in framework.toml; to rename the node: `acpctl node rename {name} {now}`"
            )
        })
    }

    /// Returns the ID and the name of the node.
    pub(crate) fn identity(&self) -> NodeIdentity {
        NodeIdentity { uid: self.record.uid, name: self.record.name.clone() }
    }

    pub(crate) fn withheld(&self) -> &BTreeSet<Name> {
        &self.record.disabled_units
    }

    /// Returns whether a unit may not start yet.
    pub(crate) fn is_waiting(&self, unit: &str) -> bool {
        self.waiting.iter().any(|waiting| waiting.as_str() == unit && !self.begun.contains(waiting))
    }

    /// Returns whether any unit is excluded or has to wait.
    pub(crate) fn keeps_any(&self) -> bool {
        !(self.record.disabled_units.is_empty() && self.waiting.is_subset(&self.begun))
    }

    /// Records that a process of this unit runs.
    pub(crate) fn has_begun(&mut self, unit: &str) {
        self.begun.extend(self.waiting.iter().find(|waiting| waiting.as_str() == unit).cloned());
    }

    /// Applies new settings. Returns whether they differ from the previous ones.
    pub(crate) fn take(&mut self, told: &NodeAssignment) -> bool {
        let bootstrap: BTreeSet<Name> = told.bootstrap.keys().cloned().collect();
        let waiting = told.bootstrap.iter().filter(|(_, is_met)| !**is_met).map(|(unit, _)| unit.clone()).collect();
        let is_let_begin = std::mem::replace(&mut self.waiting, waiting) != self.waiting;
        let is_same = (self.record.uid, &self.record.name) == (Some(told.node), &told.name);
        if is_same && self.record.disabled_units == told.disabled_units && self.record.bootstrap == bootstrap {
            return is_let_begin;
        }
        (self.record.uid, self.record.bootstrap) = (Some(told.node), bootstrap);
        if self.record.name != told.name {
            self.record.configured = self.configured.clone();
        }
        (self.record.name, self.record.disabled_units) = (told.name.clone(), told.disabled_units.clone());
        self.is_saved = false;
        true
    }

    /// Writes the settings unless they are already stored. When this returns, they are on stable storage.
    pub(crate) fn save(&mut self) -> io::Result<()> {
        if !self.is_saved {
            persist::write(&self.path, &self.record, true)?;
            self.is_saved = true;
        }
        Ok(())
    }
}

/// Follows the settings from the agent until the framework ends.
pub(crate) async fn follow(client: Client, site: Arc<UnitEnvironment>, tell: watch::Sender<Option<NodeAssignment>>) {
    persistently(PAUSE, "the cluster settings of this node", || listen(&client, &site, &tell)).await
}

async fn listen(
    client: &Client,
    site: &UnitEnvironment,
    tell: &watch::Sender<Option<NodeAssignment>>,
) -> Result<(), Failure> {
    let mut replies = client.own("agent").stream::<WatchNode>(Empty {}).await?;
    let mut latest = next(&mut replies).await?;
    loop {
        let is_known = latest.name == site.node() || has_name(client, &latest).await;
        // Changed roles take effect before the new name does.
        let name = if is_known { latest.name.clone() } else { site.node() };
        let bootstrap = latest.bootstrap.iter().map(|bootstrap| (bootstrap.unit.clone(), bootstrap.is_met)).collect();
        tell.send_replace(Some(NodeAssignment {
            node: latest.node,
            name,
            disabled_units: latest.disabled_units.iter().cloned().collect(),
            bootstrap,
        }));
        tokio::select! {
            reply = next(&mut replies) => latest = reply?,
            () = sleep(PAUSE), if !is_known => {}
        }
    }
}

async fn next(replies: &mut Replies<WatchNode>) -> Result<WatchNodeReply, Failure> {
    replies.next().await.unwrap_or_else(|| Err(Failure::unavailable("the agent has closed the stream")))
}

/// Returns whether this node's database has this name.
async fn has_name(client: &Client, told: &WatchNodeReply) -> bool {
    let request = GetRequest { local: Some(true), ..GetRequest::of(Kind::Node, told.node) };
    let found = client.own("cluster").deadline(NAME_LIMIT).call::<Get>(request).await;
    found.is_ok_and(|reply| reply.object.name == told.name.as_str())
}
