//! Restarts guests whose disks were disabled because their node had lost its locks in a pool on block storage (ADR 0034).
//!
//! The helper of the pool stores the time of the loss in a file. A guest that is older can never use its disks again. It is
//! killed when the pool works again, and restarts as after a crash.

use acp_base::{Failure, Uid};
use acp_io_rpc::Client;
use acp_io_supervised_process::procfs::start_time;
use acp_wire_api::{Empty, framework::Unit, vmm::Quit};
use acp_wire_model::{
    pool::{PoolState, PoolStatus},
    system::DiskSpec,
};

use super::Owner;
use crate::{
    guest::effects::BUTTON_DEADLINE,
    names::{VMM, machine_template},
};

/// Length of the clock ticks in which the kernel gives the start of a process, in milliseconds.
const TICK_MS: u64 = 10;

impl Owner {
    /// Compares all guests with the losses of the helpers among these units.
    pub(super) fn check_lost_devices(&self, units: &[Unit]) {
        for instance in units.iter().filter_map(|unit| unit.name.strip_prefix("block-store@")) {
            let marker = std::fs::read_to_string(self.client.run_dir().join(format!("block-store/{instance}.lost")));
            let lost_ms = marker.ok().and_then(|text| text.parse::<u64>().ok());
            let pool = instance.parse().ok().and_then(|uid| self.objects.get(uid));
            let pool = pool
                .filter(|pool| pool.status_as::<PoolStatus>().is_some_and(|status| status.state != PoolState::Failed));
            let Some((lost_ms, pool)) = lost_ms.zip(pool) else { continue };
            let is_here =
                |disk: &DiskSpec| disk.place().and_then(|(pool, _volume)| pool.as_str().parse().ok()) == Some(pool.uid);
            for entry in self.entries.values().filter(|entry| entry.run().disks.0.values().any(is_here)) {
                let is_older = |pid: &u32| start_time(*pid).is_ok_and(|start| start * TICK_MS < lost_ms);
                let Some(pid) = self.qemu_pid(entry.uid).filter(is_older) else { continue };
                let (client, notes, uid, template) =
                    (self.client.clone(), self.notes.clone(), entry.uid, machine_template(entry.run()));
                let reason = format!("killed, because its node had lost access to pool {}", pool.name);
                self.context.spawn("guest without disks", async move {
                    match kill(&client, template, uid, pid).await {
                        Ok(true) => notes.tell(uid, "", &reason),
                        Ok(false) => {}
                        Err(failure) => tracing::info!(%uid, %failure, "cannot kill a guest without disks yet"),
                    }
                });
            }
        }
    }
}

/// Kills a guest unless it has another process by now. Returns whether it was killed.
async fn kill(client: &Client, template: &'static str, system: Uid, pid: u32) -> Result<bool, Failure> {
    if acp_io_rpc::Unit::new(client, template, system.simple()).status().await?.pid != Some(pid) {
        return Ok(false);
    }
    client.instance(VMM, &system.simple()).deadline(BUTTON_DEADLINE).call::<Quit>(Empty {}).await.map(|_done| true)
}
