//! Options of a connection: target node, credentials and time limit.

use std::{path::PathBuf, time::Duration};

use acp_base::Name;
use acp_io_rpc::DEADLINE_DEFAULT;

/// Default directory of a node's sockets.
pub const RUN_DIR: &str = "/run/acp";

/// Options of a connection: target node, credentials and time limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Directory of the sockets of the node on which the program runs.
    pub run_dir: PathBuf,
    /// Node on which calls are executed. `None` is the node on which the program runs.
    pub node: Option<Name>,
    /// File with the API key for all calls, on every node. With `None`, the program has the rights of its user on its
    /// own node. On other nodes, it has the rights of this node's root user if it runs as root.
    pub key_file: Option<PathBuf>,
    /// Time limit of a call.
    pub timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { run_dir: RUN_DIR.into(), node: None, key_file: None, timeout: DEADLINE_DEFAULT }
    }
}
