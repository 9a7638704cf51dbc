//! Records the volumes of floating systems in the cluster log.
//!
//! **Invariant**: a volume is recorded before a guest writes to it, so that no other node creates it again.

use acp_base::{ByteSize, Failure, Uid};
use acp_wire_api::cluster::{Update, UpdateRequest};
use acp_wire_model::{Kind, runtime::Runtime};
use serde_json::json;

use super::{Message, Owner};
use crate::{persist::CreatedVolumes, service::entry::Entry};

/// Lists the volumes that other nodes have created for a system. They exist, and are deleted with it. Their sizes are
/// unknown, so they may have to be expanded before a guest uses them.
pub(super) fn made(runtime: &Runtime) -> CreatedVolumes {
    runtime.created_volumes.iter().map(|key| (key.clone(), Some(ByteSize(0)))).collect()
}

impl Owner {
    /// Returns whether the log does not know all volumes of a floating system yet.
    pub(super) fn has_unrecorded_volumes(&self, uid: Uid) -> bool {
        let can_start = |entry: &&Entry| entry.spec.floating && !entry.orphan && !entry.system.durable().deleting;
        let entry = self.entries.get(&uid).filter(can_start);
        entry.is_some_and(|entry| entry.made.keys().any(|volume| !entry.runtime.created_volumes.contains(volume)))
    }

    /// Records the volumes of a system in the log, if necessary. Returns whether an update is in progress.
    pub(super) fn record_volumes(&mut self, uid: Uid) -> bool {
        if !self.has_unrecorded_volumes(uid) || !self.begin_disks(uid) {
            return false;
        }
        let (client, inbox) = (self.client.clone(), self.inbox.clone());
        let Some(entry) = self.entries.get(&uid) else { return false };
        let made: Vec<String> = entry.made.keys().cloned().collect();
        self.context.spawn("volumes made", async move {
            let runtime = Some(json!({ "created_volumes": made }));
            let request = UpdateRequest { kind: Kind::System, uid, patch: json!({}), runtime, if_version: None };
            let told = client.service("cluster").call::<Update>(request).await;
            // The owner task may have ended.
            drop(inbox.send(Message::VolumesTold { uid, result: told.map(|_reply| made) }).await);
        });
        true
    }

    pub(super) fn volumes_told(&mut self, uid: Uid, result: Result<Vec<String>, Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let told = result.map(|made| entry.runtime.created_volumes = made);
        self.disks_made(uid, Vec::new(), told);
    }
}
