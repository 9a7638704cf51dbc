//! Handler that sends the directory to members whenever it changes.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure};
use acp_io_daemon::{Call, Sink};
use acp_wire_api::hub as api;
use tokio::time::Instant;

use super::App;

/// Maximum silence of a watch. The interface promises 2 s; the difference allows for the network.
const HEARTBEAT: Duration = Duration::from_millis(1_500);

/// Sends the directory and each newer version until the caller disconnects. If the member is removed, the last
/// directory that it receives shows this.
pub(super) async fn watch(
    app: Arc<App>,
    call: Call<api::WatchDirectory>,
    sink: Sink<api::WatchDirectory>,
) -> Result<api::WatchDirectoryReply, Failure> {
    let mut snapshots = app.replica.snapshots();
    let node = App::calling_node(&snapshots.borrow(), &call.caller)?;
    if !snapshots.borrow().state.members().contains_key(&node) {
        let text = format!("node {node} is not a member: it was removed or has left");
        return Err(Failure::new(Code::PermissionDenied, text));
    }
    let watch = app.presence.open(node);
    let mut degraded = app.degraded.watch();
    let api::WatchDirectoryRequest { known, epoch } = call.request;
    // Revisions of another epoch are not comparable: the same number may mean a different directory.
    let is_of_this = |directory: &api::Directory| epoch.is_empty() || epoch == directory.epoch;
    let mut known = known.filter(|_| snapshots.borrow().directory().is_ok_and(is_of_this));
    // A caller that already has the newest directory is told so immediately.
    let mut due = Instant::now();
    loop {
        let snapshot = Arc::clone(&snapshots.borrow_and_update());
        let directory = snapshot.directory()?;
        if !snapshot.state.members().contains_key(&node) {
            let degraded = app.degraded.reason();
            return Ok(api::WatchDirectoryReply { directory: Some(directory.clone()), degraded });
        }
        if known.replace(directory.revision) != Some(directory.revision) {
            sink.send_json(snapshot.reply()?.to_owned()).await?;
            // The encoded directory is shared by all callers. The reason why the cluster cannot be changed is sent next
            // to it.
            let is_degraded = !degraded.borrow_and_update().is_empty();
            due = Instant::now() + if is_degraded { Duration::ZERO } else { HEARTBEAT };
        }
        tokio::select! {
            changed = snapshots.changed() => changed.map_err(|_gone| Failure::unavailable("the hub is stopping"))?,
            changed = degraded.changed() => {
                changed.map_err(|_gone| Failure::unavailable("the hub is stopping"))?;
                due = Instant::now();
            }
            () = tokio::time::sleep_until(due) => {
                let degraded = app.degraded.reason();
                sink.send(api::WatchDirectoryReply { directory: None, degraded }).await?;
                due = Instant::now() + HEARTBEAT;
            }
            () = watch.displaced() => {
                return Err(Failure::new(Code::Cancelled, "newer watches of this node have replaced this one"));
            }
        }
    }
}
