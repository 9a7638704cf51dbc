//! Synchronizes floating systems with the cluster log: whether a system should run, and which volumes belong to it.
//!
//! **Invariants**: a volume is recorded in the log before a guest writes to it, so that no other node creates it again.
//! A new power intent in the declaration takes effect here. If the guest starts or stops for another reason, the log is
//! updated.

use acp_base::{ByteSize, Failure, Uid};
use acp_core_system::Input;
use acp_io_failpoint::point;
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Update, UpdateRequest};
use acp_wire_model::{
    Kind,
    system::{PowerIntent, SystemSpec},
};
use serde_json::{Value, json};

use super::{Message, Owner};
use crate::{disks::CreatedVolumes, entry::Entry};

/// Lists the volumes that other nodes have created for a system. They exist, and are deleted with it. Their sizes are
/// unknown, so they may have to be expanded before a guest uses them.
pub(super) fn made(spec: &SystemSpec) -> CreatedVolumes {
    spec.made.iter().flatten().map(|key| (key.clone(), Some(ByteSize(0)))).collect()
}

impl Entry {
    /// Returns whether this node is changing the power intent in the log, or has not applied the new spec yet.
    pub(super) fn awaits_own_change(&self) -> bool {
        let is_unheeded = self.heeded == Some(PowerIntent::On) && self.spec.floating && !self.spec.is_to_run_anywhere();
        self.is_telling || is_unheeded || self.replaced_version == Some(self.version)
    }
}

impl Owner {
    /// Follows a new power intent in the declaration, or updates the declaration if the state of the system has changed
    /// here.
    pub(super) fn agree_on_power(&mut self, uid: Uid) {
        let is_settled = |entry: &&mut Entry| {
            let is_here = entry.spec.floating && !entry.orphan && entry.suspending_job().is_none();
            is_here && entry.report.is_some() && !entry.system.durable().deleting
        };
        let Some(entry) = self.entries.get_mut(&uid).filter(is_settled) else { return };
        let (asked, now) = (entry.spec.power.unwrap_or(PowerIntent::Off), entry.system.durable().power);
        let is_new = entry.heeded.replace(asked) != Some(asked);
        if asked == now || entry.job().is_some() || entry.is_telling {
            return;
        }
        if is_new {
            return self.drive(uid, Input::Declared(asked));
        }
        if now == PowerIntent::On && entry.leased && entry.lease.borrow().deadlines.is_none() {
            // Without a lease, the system may be started on another node. The log is updated when it has one.
            return;
        }
        entry.is_telling = true;
        let (client, inbox, version) = (self.client.clone(), self.inbox.clone(), entry.version);
        self.context.spawn("power intent", async move {
            let told = tell(&client, uid, json!({ "power": now }), Some(version)).await;
            // The owner task may have ended.
            drop(inbox.send(Message::PowerTold { uid, version, result: told.map(|()| now) }).await);
        });
    }

    pub(super) fn power_told(&mut self, uid: Uid, version: u64, result: Result<PowerIntent, Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        entry.is_telling = false;
        match result {
            Ok(power) => {
                entry.heeded = Some(power);
                // A newer spec has this update already, and possibly a later request.
                if entry.version == version {
                    (entry.spec.power, entry.replaced_version) = (Some(power), Some(version));
                }
                self.save_now(uid);
            }
            // The update is repeated after the next measurement, unless the declaration has changed by then.
            Err(failure) => tracing::info!(system = %entry.name, %failure, "cannot update the power intent yet"),
        }
        self.begin_waiting(uid);
    }

    /// Repeats failed updates of the log.
    pub(super) fn agree_again(&mut self) {
        let floating = self.entries.values().filter(|entry| entry.spec.floating);
        for uid in floating.map(|entry| entry.uid).collect::<Vec<_>>() {
            self.agree_on_power(uid);
        }
    }

    /// Returns whether the log does not know all volumes of a floating system yet.
    pub(super) fn has_unrecorded_volumes(&self, uid: Uid) -> bool {
        let can_start = |entry: &&Entry| entry.spec.floating && !entry.orphan && !entry.system.durable().deleting;
        let entry = self.entries.get(&uid).filter(can_start);
        entry.is_some_and(|entry| {
            entry.made.keys().any(|volume| {
                let told = entry.spec.made.as_ref();
                told.is_none_or(|told| !told.contains(volume))
            })
        })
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
            let told = tell(&client, uid, json!({ "made": made }), None).await;
            // The owner task may have ended.
            drop(inbox.send(Message::VolumesTold { uid, result: told.map(|()| made) }).await);
        });
        true
    }

    pub(super) fn volumes_told(&mut self, uid: Uid, result: Result<Vec<String>, Failure>) {
        let Some(entry) = self.entries.get_mut(&uid) else { return };
        let told = result.map(|made| entry.spec.made = Some(made));
        self.disks_made(uid, Vec::new(), told);
    }
}

async fn tell(client: &Client, uid: Uid, patch: Value, if_version: Option<u64>) -> Result<(), Failure> {
    if patch["power"] == "on" {
        point("hypervisor.floating.started")?;
    }
    let request = UpdateRequest { kind: Kind::System, uid, patch, if_version };
    client.service("cluster").call::<Update>(request).await.map(drop)
}
