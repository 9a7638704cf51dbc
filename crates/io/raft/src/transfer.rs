//! Transfers the leadership to another voter.
//!
//! Openraft 0.9 does not support this. The leader rejects new proposals, waits until the other voter has the whole log,
//! and stops sending. When the lease of the voters has expired, it tells the other voter to start an election. No other
//! voter starts one earlier, because election timeouts are longer than the lease. The group accepts no changes for
//! about one lease.

use std::time::Duration;

use acp_base::Uid;
use tokio::time::timeout;

use crate::{
    error::TransferError, frame::RequestBody, links::Links, raft::Raft, state_machine::Machine, status::Status,
};

/// Time limit for the other voter to receive the whole log.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for the election, in leases.
const ELECTED_LEASES: u32 = 3;

/// Maximum number of requests to start an election. An election can fail because some voters have heard this leader too
/// recently. After that, other voters may start elections too.
const STANDS_MAX: u32 = 3;

/// Guard of a transfer. While it exists, this node rejects proposals. After that, it sends again if it is still the
/// leader.
struct TransferGuard<'a>(&'a Links, &'a std::sync::atomic::AtomicBool);

impl Drop for TransferGuard<'_> {
    fn drop(&mut self) {
        {
            let mut heard = self.0.lock();
            (heard.silent, heard.gives_way) = (false, false);
        }
        self.1.store(false, std::sync::atomic::Ordering::Release);
    }
}

impl<M: Machine> Raft<M> {
    /// Transfers the leadership to another voter, and returns when that voter is the leader. Proposals are rejected in
    /// the meantime, for about one lease.
    ///
    /// # Errors
    /// [`TransferError::NotVoter`], [`TransferError::Behind`] and [`TransferError::NotElected`]. In these cases, this
    /// node is still the leader, unless another node was elected.
    pub async fn transfer(&self, to: Uid) -> Result<(), TransferError> {
        let own = self.options().node;
        let desk = self.running_core().map_err(TransferError::from)?;
        let mut status = self.status();
        {
            let now = status.borrow();
            if !now.is_leader() {
                return Err(TransferError::NotLeader { leader: now.leader.filter(|leader| *leader != own) });
            }
            if to == own || !now.voters.contains(&to) {
                return Err(TransferError::NotVoter(to));
            }
        }
        if self.yielding().swap(true, std::sync::atomic::Ordering::AcqRel) {
            return Err(TransferError::Busy);
        }
        let _yielding = TransferGuard(&desk.links, self.yielding());
        let holds_all = |status: &Status| {
            status.peers.get(&to).is_some_and(|peer| peer.matched >= status.last_index) || !status.is_leader()
        };
        match timeout(CATCH_UP_LIMIT, status.wait_for(holds_all)).await {
            Err(_elapsed) => return Err(TransferError::Behind(to)),
            Ok(Err(_ended)) => return Err(TransferError::Ended),
            Ok(Ok(_caught_up)) => {}
        }
        let lease = self.options().lease;
        {
            let mut heard = desk.links.lock();
            (heard.silent, heard.gives_way) = (true, true);
        }
        tokio::time::sleep(lease + self.options().heartbeat / 4).await;
        let has_new = |status: &Status| status.leader.is_some_and(|leader| leader != own);
        for _ in 0..STANDS_MAX {
            if let Err(error) = self.network().ask(to, RequestBody::Stand, lease).await {
                tracing::warn!(%to, %error, "cannot transfer the leadership");
                break;
            }
            // A voter that received the last message late still considers this node as its leader.
            if timeout(self.options().heartbeat / 2, status.wait_for(has_new)).await.is_ok() {
                break;
            }
        }
        drop(timeout(lease * ELECTED_LEASES, status.wait_for(has_new)).await);
        let leader = status.borrow().leader;
        if leader == Some(to) { Ok(()) } else { Err(TransferError::NotElected { to, leader }) }
    }
}
