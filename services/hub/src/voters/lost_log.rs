//! Finds voters that have lost their log, because a disk was replaced or a damaged directory was moved away. Such a hub
//! does not answer Raft messages, like one that is offline, but it answers a status request.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Name, Uid};
use acp_io_rpc::Client;
use acp_wire_api::{Empty, hub::GetQuorum};
use tokio::time::Instant;

/// Interval at which a silent voter is asked.
const ASK_PAUSE: Duration = Duration::from_secs(5);

/// Time limit for its answer. Other steps wait for it.
const ASK_LIMIT: Duration = Duration::from_secs(1);

/// Results for silent voters.
#[derive(Debug, Default)]
pub(super) struct LostLogs {
    asked: BTreeMap<Uid, Instant>,
    found: BTreeSet<Uid>,
}

impl LostLogs {
    /// Returns the voters that have reported that they have no log, and are still silent.
    pub(super) const fn found(&self) -> &BTreeSet<Uid> {
        &self.found
    }

    /// Asks the silent voters whose nodes are online.
    pub(super) async fn ask(&mut self, client: &Client, unheard: &BTreeMap<Uid, Name>) {
        self.asked.retain(|uid, at| unheard.contains_key(uid) && at.elapsed() < ASK_PAUSE);
        self.found.retain(|uid| unheard.contains_key(uid));
        for (uid, name) in unheard {
            if self.asked.contains_key(uid) {
                continue;
            }
            self.asked.insert(*uid, Instant::now());
            let hub = client.on(Some(name)).service("hub").deadline(ASK_LIMIT);
            match hub.call::<GetQuorum>(Empty {}).await {
                // A hub with a log knows its epoch.
                Ok(status) if status.epoch.is_empty() => {
                    if self.found.insert(*uid) {
                        tracing::warn!(voter = %name, "a voter has lost its log");
                    }
                }
                Ok(_has_its_log) => drop(self.found.remove(uid)),
                Err(reason) => {
                    tracing::debug!(voter = %name, %reason, "a silent voter does not answer a status request")
                }
            }
        }
    }
}
