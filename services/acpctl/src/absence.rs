//! Detection of a node on which ACP is not running. Calls normally wait for a daemon that is restarting, which would be
//! pointless there.

use std::{future::pending, path::Path, time::Duration};

use acp_base::Failure;
use tokio::time::sleep;

/// Commands that start ACP on an installed system and in a source tree.
pub(crate) const START: &str = "systemctl start acp, or in a source tree cargo xtask up";

/// Number of attempts to connect to the sockets, and the pause before each one. Together they last longer than a
/// restart of the daemons.
const TRIES: u32 = 6;
const PAUSE: Duration = Duration::from_millis(500);

/// Returns once the sockets of all daemons have refused every connection for a while. Otherwise never returns.
pub(crate) async fn wait_until_detected(run_dir: &Path) -> Failure {
    for _ in 0..TRIES {
        sleep(PAUSE).await;
        if !has_only_stale_sockets(run_dir).await {
            return pending().await;
        }
    }
    Failure::unavailable(format!("ACP does not run on this node; start it: {START}"))
}

/// Windows has no sockets of a node.
#[cfg(windows)]
#[expect(clippy::unused_async, reason = "other systems have to wait")]
pub(crate) async fn has_only_stale_sockets(_run_dir: &Path) -> bool {
    false
}

/// Returns whether there are sockets, but no daemon listens on any of them.
#[cfg(unix)]
pub(crate) async fn has_only_stale_sockets(run_dir: &Path) -> bool {
    let Ok(entries) = std::fs::read_dir(run_dir) else { return false };
    let mut is_any = false;
    for path in
        entries.flatten().map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|end| end == "sock"))
    {
        match tokio::net::UnixStream::connect(path).await {
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => is_any = true,
            Ok(_) | Err(_) => return false,
        }
    }
    is_any
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn stale_sockets_are_distinguished_from_a_running_daemon() {
        let directory = tempfile::tempdir().expect("a directory");
        assert!(!has_only_stale_sockets(directory.path()).await, "nothing is known of an empty one");
        drop(UnixListener::bind(directory.path().join("hub.sock")).expect("bound"));
        assert!(has_only_stale_sockets(directory.path()).await);
        let _daemon = UnixListener::bind(directory.path().join("cluster.sock")).expect("bound");
        assert!(!has_only_stale_sockets(directory.path()).await);
    }
}
