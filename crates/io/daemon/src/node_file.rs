//! Identity of the node: its ID, which never changes, and its current name.
//!
//! The framework writes both to a file in the run directory, and replaces the file when the cluster renames the node.
//! All daemons read it whenever they need it, so none of them has to be restarted after a rename.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::{Mutex, Name, Uid};
use serde::{Deserialize, Serialize};

use acp_io_state_file::publish;

/// Name of the file in the run directory.
const FILE: &str = "node.json";

/// Identity of the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// ID of the node. `None` until its cluster service has started for the first time.
    pub uid: Option<Uid>,
    /// Current name of the node.
    pub name: Name,
}

/// The file with the identity of the node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeFile {
    path: PathBuf,
    /// Name from the command line or the configuration, or the host name.
    given: Name,
    latest: Arc<Mutex<Latest>>,
}

#[derive(Debug)]
struct Latest {
    identity: NodeIdentity,
    /// Inode number and modification time of the file with this identity, or `None` if there was no file.
    version: Option<(u64, i64, i64)>,
}

impl NodeFile {
    /// Returns the file in this run directory. Without a file, the node has this name.
    pub(crate) fn new(run: &Path, name: Name) -> Self {
        let latest = Latest { identity: NodeIdentity { uid: None, name: name.clone() }, version: None };
        Self { path: run.join(FILE), given: name, latest: Arc::new(Mutex::new(latest)) }
    }

    /// Returns an identity that is not in a file, for a daemon in a test.
    pub fn for_test(uid: Uid, name: Name) -> Self {
        let latest = Latest { identity: NodeIdentity { uid: Some(uid), name: name.clone() }, version: None };
        Self { path: PathBuf::new(), given: name, latest: Arc::new(Mutex::new(latest)) }
    }

    /// Returns the name with which this daemon was started. Only a node that was never in a cluster has this name.
    pub const fn given(&self) -> &Name {
        &self.given
    }

    /// Returns the current identity.
    pub fn identity(&self) -> NodeIdentity {
        let mut latest = self.latest.lock();
        let version = version(&self.path);
        if version.is_some() && version != latest.version {
            match fs::read(&self.path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
                Ok(identity) => *latest = Latest { identity, version },
                Err(error) => tracing::warn!(path = %self.path.display(), %error, "cannot read the name of this node"),
            }
        }
        latest.identity.clone()
    }

    /// Replaces the identity for all daemons of the node. Only the framework does this.
    ///
    /// # Errors
    /// If the file cannot be written. This process uses the new identity anyway.
    pub fn replace(&self, identity: NodeIdentity) -> io::Result<()> {
        let text = serde_json::to_string(&identity)?;
        let written = publish(&self.path, text.as_bytes()).map(drop);
        *self.latest.lock() = Latest { identity, version: version(&self.path) };
        written
    }
}

fn version(path: &Path) -> Option<(u64, i64, i64)> {
    let found = fs::metadata(path).ok()?;
    Some((found.ino(), found.mtime(), found.mtime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_name_reaches_every_daemon_of_the_node() {
        let directory = tempfile::tempdir().expect("a directory");
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let [framework, daemon] = ["n1", "host"].map(|given| NodeFile::new(directory.path(), name(given)));
        assert_eq!(daemon.identity(), NodeIdentity { uid: None, name: name("host") }, "there is no file yet");
        for to in ["n1", "far", "near"] {
            let identity = NodeIdentity { uid: Some(Uid::from_u128(1)), name: name(to) };
            framework.replace(identity.clone()).expect("writable");
            assert_eq!([framework.identity(), daemon.identity()], [identity.clone(), identity]);
        }
    }
}
