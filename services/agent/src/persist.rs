//! Stores the membership in one file, so that certificate, address and directory always belong together.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use acp_io_failpoint::point;
use acp_io_state_file::{RecordError, sync_directory};
use acp_wire_api::hub::Directory;
use serde::{Deserialize, Serialize};

/// Format version of the record.
const VERSION: u64 = 1;

/// Stored data of a member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Certificate, as DER in hexadecimal digits.
    pub(crate) certificate: String,
    /// Address for connections from other nodes, as `IP:PORT`.
    pub(crate) address: String,
    /// SHA-256 of the token with which the node joined. A repeated call with the same token gets the same reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// Whether the cluster service has switched to this cluster's log. Until then, it is asked again.
    #[serde(default)]
    pub(crate) entered: bool,
    /// Newest directory.
    pub(crate) directory: Directory,
}

/// Files of the membership.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    path: PathBuf,
    /// The previous membership, until the cluster service has also left its log.
    left: PathBuf,
    /// Exists if this node was found to run on another host.
    twin: PathBuf,
}

impl Store {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { path: directory.join("member.json"), left: directory.join("left.json"), twin: directory.join("copied") }
    }

    /// Reads the membership, or returns `None` if the node is not in a cluster.
    pub(crate) fn read(&self) -> Result<Option<Record>, RecordError> {
        acp_io_state_file::read(&self.path, VERSION)
    }

    /// Writes the membership. It is durable when this returns. Blocks.
    pub(crate) fn write(&self, record: &Record) -> io::Result<()> {
        point("agent.member.before-write")?;
        acp_io_state_file::write(&self.path, VERSION, record)?;
        Ok(point("agent.member.written")?)
    }

    /// Returns the stored time of the last contact with a quorum: the modification time of the record.
    pub(crate) fn contact(&self) -> SystemTime {
        fs::metadata(&self.path).and_then(|file| file.modified()).unwrap_or_else(|_new_member| SystemTime::now())
    }

    /// Stores and returns the current time as that of the last contact. If this is lost, users lose access earlier.
    pub(crate) fn note_contact(&self) -> SystemTime {
        let now = SystemTime::now();
        if let Err(error) = File::open(&self.path).and_then(|file| file.set_modified(now)) {
            tracing::debug!(%error, "cannot store the time of the last contact");
        }
        now
    }

    /// Ends the membership. The remaining file only shows that the cluster service still has to leave the log. Durable
    /// when this returns.
    pub(crate) fn end(&self) -> io::Result<()> {
        point("agent.member.before-remove")?;
        fs::rename(&self.path, &self.left)?;
        sync_directory(&self.path)
    }

    /// Returns the previous membership if the cluster service may not have left its log yet.
    pub(crate) fn left(&self) -> Result<Option<Record>, RecordError> {
        acp_io_state_file::read(&self.left, VERSION)
    }

    /// Returns the path of the mark for a node that runs on another host.
    pub(crate) fn twin(&self) -> &Path {
        &self.twin
    }

    /// Returns whether this node was found to run on another host.
    pub(crate) fn has_twin(&self) -> bool {
        self.twin.exists()
    }

    /// Records that this node runs on another host. Durable when this returns.
    pub(crate) fn note_twin(&self) -> io::Result<()> {
        File::create(&self.twin)?;
        sync_directory(&self.twin)
    }

    /// Deletes the previous membership, if there is one. Durable when this returns.
    pub(crate) fn forget(&self) -> io::Result<()> {
        acp_io_state_file::remove(&self.left)
    }
}
