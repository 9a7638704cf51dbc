//! Audit log entries about systems: who started or stopped them, and how they ended by themselves.
//!
//! Changes of declarations are in the cluster log anyway.
//!
//! **Invariant**: no operation waits for an entry. Without a quorum, entries are queued here and written in order
//! later.

use std::time::Duration;

use acp_base::{Retry, Uid};
use acp_io_daemon::Context;
use acp_io_rpc::persistently;
use acp_wire_api::cluster::{Note as NoteMethod, NoteRequest};
use acp_wire_model::Kind;
use tokio::sync::mpsc;

/// Maximum number of queued entries. Further entries are dropped: after days without a quorum, they would be of little
/// use.
const WAITING_MAX: usize = 256;

/// Pause before a failed entry is written again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Maximum length of an entry in characters, so that it fits into a list.
const CHARS_MAX: usize = 200;

/// Entry about a system.
#[derive(Clone, Debug)]
pub(crate) struct AuditEntry {
    pub(crate) system: Uid,
    /// User who requested the action; empty if nobody did.
    pub(crate) by: String,
    /// Description, such as `started`.
    pub(crate) text: String,
}

/// Queue of entries. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AuditQueue(mpsc::Sender<AuditEntry>);

impl AuditQueue {
    /// Queues an entry for the log.
    pub(crate) fn tell(&self, system: Uid, by: &str, text: &str) {
        let text = text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(CHARS_MAX).collect();
        if let Err(error) = self.0.try_send(AuditEntry { system, by: by.to_owned(), text }) {
            tracing::warn!(%system, by, %error, "the queue of log entries is full; dropping an entry");
        }
    }
}

/// Starts the task that writes the queued entries.
pub(crate) fn start(context: &Context) -> AuditQueue {
    let (notes, mut waiting) = mpsc::channel(WAITING_MAX);
    let client = context.client.clone();
    context.spawn("notes", async move {
        while let Some(AuditEntry { system, by, text }) = waiting.recv().await {
            let request = NoteRequest { kind: Kind::System, uid: system, text };
            let cluster = client.service("cluster").by(&by);
            let write = || async {
                match cluster.call::<NoteMethod>(request.clone()).await {
                    Err(failure) if failure.retry != Retry::Never => Err(failure),
                    written => Ok(written),
                }
            };
            if let Err(failure) = persistently(RETRY_PAUSE, "an entry about a system", write).await {
                // The system was probably deleted in the meantime.
                tracing::debug!(%system, %failure, "the cluster log has rejected an entry; dropping it");
            }
        }
    });
    AuditQueue(notes)
}
