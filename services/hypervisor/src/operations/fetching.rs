//! Copies the data that the disks of a running system still read from a backup. QEMU does the work.
//!
//! **Invariant**: nothing is remembered between calls. After an interruption, QEMU skips the data that the disk already has.

use std::time::Duration;

use acp_base::Failure;
use acp_core_system::fetch;
use acp_io_daemon::Sink;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    hypervisor::{FetchDisks, FetchDisksReply, FetchDisksRequest},
    vmm::{Apply, ApplyRequest, GetProgress, Inspect},
};

use crate::names::VMM;

/// Interval between two progress checks.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Time limit for writing the copied data to disk.
const FLUSH_DEADLINE: Duration = Duration::from_secs(600);

pub(crate) async fn fetch(
    client: Client,
    request: FetchDisksRequest,
    sink: Sink<FetchDisks>,
) -> Result<FetchDisksReply, Failure> {
    // Only the steps get the long time limit: a question to a monitor that has ended would wait for all of it.
    let vmm = client.instance(VMM, &request.system.simple());
    let patient = vmm.clone().deadline(FLUSH_DEADLINE);
    let apply = |steps| patient.call::<Apply>(ApplyRequest { steps });
    let (mut ticks, mut said) = (tokio::time::interval(LOOK_EVERY), None);
    for (slot, before) in request.slots.iter().copied().zip(0_u64..) {
        loop {
            ticks.tick().await;
            let jobs = vmm.call::<GetProgress>(Empty {}).await?.jobs;
            let Some(job) = jobs.into_iter().find(|job| job.id == fetch::job(slot)) else {
                if !fetch::is_incomplete(&vmm.call::<Inspect>(Empty {}).await?, slot) {
                    break;
                }
                apply(fetch::begin(slot)).await?;
                continue;
            };
            if job.status == "concluded" && job.error.is_empty() {
                apply(fetch::finish(slot)).await?;
                break;
            }
            if job.status == "concluded" {
                apply(fetch::dismiss(slot)).await?;
                return Err(Failure::unavailable(format!("the copy from the backup failed: {}", job.error)));
            }
            let own = job.done_bytes.saturating_mul(100) / job.total_bytes.max(1);
            let percent = u32::try_from((before * 100 + own) / request.slots.len() as u64).unwrap_or_default();
            if said.replace(percent) != Some(percent) {
                sink.send(FetchDisksReply { percent, is_done: false }).await?;
            }
        }
    }
    Ok(FetchDisksReply { percent: 100, is_done: true })
}
