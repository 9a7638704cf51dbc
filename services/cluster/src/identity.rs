//! Identity of this node, and its unfinished switch between logs: `node.json`.
//!
//! The id is created at the node's first start and never changes, whatever cluster the node is in. The intents of
//! `JoinLog` and `LeaveLog` are stored before they are executed, so a restart continues them.

use std::{
    io,
    path::{Path, PathBuf},
};

use acp_base::{Name, Uid};
use acp_io_state_file::RecordError;
use acp_wire_api::cluster::ControllerKey;
use serde::{Deserialize, Serialize};

/// File name in the daemon's directory.
const FILE: &str = "node.json";

/// Format version.
const VERSION: u64 = 1;

/// Identity of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// ID of the node.
    pub(crate) node: Uid,
    /// Name that the node's framework uses. The cluster may have renamed the node since.
    pub(crate) name: Name,
    /// Cluster that the node has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<Uid>,
    /// Controllers that the node was told when it joined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) controllers: Vec<ControllerKey>,
    /// Unfinished switch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) intent: Option<Intent>,
}

/// A switch between logs that has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "to", rename_all = "snake_case")]
pub(crate) enum Intent {
    /// Follow the log of another cluster.
    JoinLog {
        /// ID of the cluster.
        cluster: Uid,
        /// Oldest epoch that is accepted.
        epoch: String,
    },
    /// Start a log of its own.
    LeaveLog {
        /// ID of the new cluster.
        cluster: Uid,
        /// ID of its epoch.
        epoch: Uid,
    },
    /// Let this node's hub delete the log of an epoch that the node has left.
    Retire {
        /// The epoch.
        epoch: String,
    },
}

/// The file with the identity.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    path: PathBuf,
}

impl Record {
    /// Returns the record in this directory.
    pub(crate) fn new(directory: &Path) -> Self {
        Self { path: directory.join(FILE) }
    }

    /// Reads the record, if it exists.
    pub(crate) fn read(&self) -> Result<Option<Identity>, RecordError> {
        acp_io_state_file::read(&self.path, VERSION)
    }

    /// Writes the record. When this returns, it is on stable storage.
    pub(crate) fn write(&self, identity: &Identity) -> io::Result<()> {
        acp_io_state_file::write(&self.path, VERSION, identity)
    }
}
