//! Finds guests whose open files have failed because the server of a pool on block storage has restarted (ADR 0034).
//!
//! Such a server is younger than the guest. A container cannot work any longer, so it is killed, and restarts as after a
//! crash. A virtual machine keeps its disks, so its operator chooses the time of the restart.

use acp_base::{Failure, Uid};
use acp_io_rpc::Client;
use acp_io_supervised_process::procfs::start_time;
use acp_wire_api::{Empty, framework::Unit, vmm::Quit};
use acp_wire_model::system::{DiskSpec, Firmware, SystemSpec};

use super::Owner;
use crate::{
    guest::effects::BUTTON_DEADLINE,
    names::{CONTAINER, VMM},
    service::entry::Entry,
};

impl Owner {
    /// Compares all guests with the servers among these units.
    pub(super) fn check_pool_servers(&mut self, units: &[Unit]) {
        for server in units.iter().filter_map(PoolServer::of) {
            let users = self.entries.values().filter(|entry| server.serves(entry.run()));
            let guests = users.filter_map(|entry| Some((entry.uid, self.qemu_pid(entry.uid)?)));
            let older: Vec<_> =
                guests.filter(|(_uid, pid)| start_time(*pid).is_ok_and(|start| start < server.start)).collect();
            for (uid, pid) in older {
                self.handle_lost_files(uid, pid, server.pool);
            }
        }
    }

    fn handle_lost_files(&mut self, uid: Uid, pid: u32, pool: Uid) {
        let (Some(entry), Some(pool)) = (self.entries.get_mut(&uid), self.objects.get(pool)) else { return };
        entry.guest.lost_files = Some((pid, pool.name.clone()));
        if entry.run().is_container() {
            let (client, notes, reason) = (self.client.clone(), self.notes.clone(), reason(entry, &pool.name));
            self.context.spawn("container without disks", async move {
                match kill_container(&client, uid, pid).await {
                    Ok(true) => notes.tell(uid, "", &format!("killed, because {reason}")),
                    Ok(false) => {}
                    Err(failure) => tracing::info!(%uid, %failure, "cannot kill a container without disks yet"),
                }
            });
        }
        self.publish_system(uid);
    }
}

/// Explains what a guest has lost.
pub(super) fn reason(entry: &Entry, pool: &str) -> String {
    let cause = format!("the server of pool {pool} has restarted");
    if entry.run().is_container() {
        return cause;
    }
    let state = if entry.run().has_tpm() { "TPM state" } else { "UEFI variables" };
    format!("it cannot save its {state}, because {cause}: acpctl system restart {}", entry.name)
}

/// Running server of a pool.
struct PoolServer {
    pool: Uid,
    /// Start of its process in clock ticks since the boot, which a change of the clock does not affect.
    start: u64,
    has_failed_before: bool,
}

impl PoolServer {
    fn of(unit: &Unit) -> Option<Self> {
        let pool = unit.name.strip_prefix("block-pool@")?.parse().ok()?;
        Some(Self { pool, start: start_time(unit.status.pid?).ok()?, has_failed_before: unit.status.restarts > 0 })
    }

    /// Returns whether a guest has opened files in this pool at its start. The image of a container is a local copy.
    fn serves(&self, spec: &SystemSpec) -> bool {
        let is_here =
            |disk: &DiskSpec| disk.place().and_then(|(pool, _volume)| pool.as_str().parse().ok()) == Some(self.pool);
        if spec.is_container() {
            return spec.disks.0.values().any(is_here);
        }
        // A running guest can also have moved its disk to a new pool.
        let has_state = (spec.has_tpm() || spec.firmware() == Firmware::Uefi) && self.has_failed_before;
        has_state && spec.first_disk().is_some_and(|(_name, disk)| is_here(disk))
    }
}

/// Kills a container unless it has another process by now. Returns whether it was killed.
async fn kill_container(client: &Client, system: Uid, pid: u32) -> Result<bool, Failure> {
    if acp_io_rpc::Unit::new(client, CONTAINER, system.simple()).status().await?.pid != Some(pid) {
        return Ok(false);
    }
    client.instance(VMM, &system.simple()).deadline(BUTTON_DEADLINE).call::<Quit>(Empty {}).await.map(|_done| true)
}
