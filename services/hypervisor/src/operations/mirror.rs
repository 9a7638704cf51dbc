//! Starts the mirrors that copy the disks of a guest, for migrations and moves of disks.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Code, Failure};
use acp_core_system::migrate;
use acp_io_rpc::{Backoff, ServiceClient};
use acp_wire_api::{
    Empty,
    vmm::{Apply, ApplyRequest, GetProgress, Hardware, MachineState, Quiesce, Step, Watch},
};
use tokio::time::timeout;

/// Longest pause of a guest while a mirror begins. QEMU reads the tables of the disk meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Shortest and longest interval between two checks of the mirrors.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(20);

/// Applies steps that start mirrors. If QEMU would miss writes meanwhile, the guest is paused until they have begun.
pub(crate) async fn start(
    vmm: &ServiceClient,
    has: &Hardware,
    steps: Vec<Step>,
    fds: Vec<OwnedFd>,
) -> Result<(), Failure> {
    let applied = vmm.call_fds::<Apply>(ApplyRequest { steps }, fds);
    if !migrate::misses_early_writes(&has.qemu) {
        return applied.await.map(drop);
    }
    let resumed = || Failure::unavailable("the guest was not paused until the copy of its disk had begun: try again");
    // The machine monitor resumes the guest when this call ends, for whatever reason.
    let mut paused = vmm.stream::<Quiesce>(Empty {}).await?;
    timeout(PAUSE_MAX, paused.next()).await.ok().flatten().ok_or_else(resumed)??;
    let begun = async {
        applied.await?;
        until_begun(vmm).await
    };
    tokio::select! {
        biased;
        _reply = paused.next() => return Err(resumed()),
        begun = timeout(PAUSE_MAX, begun) => begun.map_err(|_elapsed| too_slow(&has.qemu))??,
    }
    drop(paused);
    if has.is_paused { Ok(()) } else { until_resumed(vmm).await }
}

async fn until_begun(vmm: &ServiceClient) -> Result<(), Failure> {
    let mut pause = Backoff::new(POLL_MIN, POLL_MAX);
    while !migrate::copies(&vmm.call::<GetProgress>(Empty {}).await?.jobs).all(migrate::has_begun) {
        pause.wait().await;
    }
    Ok(())
}

/// Waits until the guest runs again. A migration would mistake this pause for its last one.
async fn until_resumed(vmm: &ServiceClient) -> Result<(), Failure> {
    let mut states = vmm.stream::<Watch>(Empty {}).await?;
    let runs = async {
        while states.next().await.transpose()?.is_some_and(|status| status.state != MachineState::Running) {}
        Ok(())
    };
    let late = || Failure::unavailable("the guest has not continued after the copy of its disk had begun: try again");
    timeout(PAUSE_MAX, runs).await.map_err(|_elapsed| late())?
}

fn too_slow(qemu: &str) -> Failure {
    let text = format!(
        "QEMU {qemu} needs the guest paused while the copy of a disk begins, and that took more than {} s: shut the system down \
         for the move",
        PAUSE_MAX.as_secs()
    );
    Failure::new(Code::DeadlineExceeded, text)
}
