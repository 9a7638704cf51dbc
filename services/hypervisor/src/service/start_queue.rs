//! Limits the number of systems that start at the same time. Each step of a start has a time limit, so without a queue all starts of a
//! failover could fail together.

use std::{num::NonZero, sync::Arc, time::Duration};

use acp_io_jobs::JobHandle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::port::LeaseState;

/// Number of simultaneous starts for each processor of the host.
const STARTS_PER_PROCESSOR: usize = 2;

/// Time after which a start no longer holds up others, for example while it reads saved memory.
const TURN_MAX: Duration = Duration::from_secs(60);

/// The starts of this node, in the order in which they became ready.
#[derive(Clone, Debug)]
pub(super) struct StartQueue(Arc<Semaphore>);

/// Permission to start one system.
pub(super) struct Turn {
    _permit: Option<OwnedSemaphorePermit>,
}

impl Default for StartQueue {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self(Arc::new(Semaphore::new(processors * STARTS_PER_PROCESSOR)))
    }
}

impl StartQueue {
    /// Waits for a turn. A system with a lease has it at the return, even if it was lost during the wait.
    pub(super) async fn wait(self, job: Option<JobHandle>, lease: Option<watch::Receiver<LeaseState>>) -> Turn {
        if let Some(job) = job.filter(|_| self.0.available_permits() == 0) {
            job.step("waiting for other systems to start", None);
        }
        loop {
            let turn = Turn { _permit: self.0.clone().acquire_owned().await.ok() };
            let Some(mut lease) = lease.clone().filter(|lease| lease.borrow().deadlines.is_none()) else { return turn };
            drop(turn);
            if lease.wait_for(|state| state.deadlines.is_some()).await.is_err() {
                // The system was removed, which also ends its start.
                return std::future::pending().await;
            }
        }
    }
}

impl Turn {
    /// Keeps the turn until the start has ended, or for [`TURN_MAX`].
    pub(super) async fn keep_until(self, ended: CancellationToken) {
        let _in_time = tokio::time::timeout(TURN_MAX, ended.cancelled()).await;
    }
}

#[cfg(test)]
mod tests {
    use acp_core_lease::Deadlines;
    use acp_io_daemon::boot_now;
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_start_waits_for_its_turn_and_for_a_lease_that_was_lost_meanwhile() {
        let queue = StartQueue(Arc::new(Semaphore::new(1)));
        let deadlines = Some(Deadlines { term: 1, pause_at: boot_now(), kill_at: boot_now() });
        let (lease, watched) = watch::channel(LeaseState { deadlines, reason: String::new() });
        let first = queue.clone().wait(None, None).now_or_never().expect("the first start does not wait");
        let mut second = Box::pin(queue.clone().wait(None, Some(watched)));
        assert!(second.as_mut().now_or_never().is_none(), "the turn is taken");

        lease.send_replace(LeaseState::default());
        drop(first);
        assert!(second.as_mut().now_or_never().is_none(), "it has no lease");
        assert!(queue.wait(None, None).now_or_never().is_some(), "it holds up no other start");
        lease.send_modify(|state| state.deadlines = deadlines);
        assert!(second.now_or_never().is_some());
    }
}
