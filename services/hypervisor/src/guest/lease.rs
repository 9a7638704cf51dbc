//! Leases of floating systems: renews them with the control plane, and sends the deadlines to the machine monitors.
//!
//! `acp-core-lease` interprets the replies, and the owner task decides what follows for the systems.

use std::time::Duration;

use acp_base::{BootInstant, Failure, Uid};
use acp_core_lease::Deadlines;
use acp_io_rpc::{Client, Unit};
use acp_wire_api::{
    hub::{RenewSession, RenewSessionReply, RenewSessionRequest},
    vmm::{ExtendLease, ExtendLeaseRequest},
};
use tokio::{sync::watch, time::timeout};

use crate::{names::VMM, port::LeaseState};

/// Time limit for a machine monitor to store new deadlines. It needs a millisecond, and the next deadlines follow in
/// two seconds.
const EXTEND_LIMIT: Duration = Duration::from_secs(1);

/// Time limit for the control plane to grant a lease while a guest is paused for it: longer than the election of a
/// leader takes.
const GRANT_LIMIT: Duration = Duration::from_secs(5);

/// Renews the session of this node with the leader, through the agent.
pub(crate) async fn renew(
    client: &Client,
    request: RenewSessionRequest,
    limit: Duration,
) -> Result<RenewSessionReply, Failure> {
    client.service("hub").deadline(limit).call::<RenewSession>(request).await
}

/// Sends the deadlines until which a guest may run to its machine monitor.
pub(crate) async fn extend(client: &Client, uid: Uid, deadlines: Deadlines) -> Result<(), Failure> {
    let Deadlines { term, pause_at, kill_at } = deadlines;
    let request = ExtendLeaseRequest { term, pause_at_ms: millis(pause_at), kill_at_ms: millis(kill_at) };
    let vmm = client.instance(VMM, &uid.simple()).deadline(EXTEND_LIMIT);
    vmm.call::<ExtendLease>(request).await.map(drop)
}

/// Waits until this node has the lease, then sends the deadlines. After a migration, the guest is paused until then.
pub(crate) async fn extend_when_granted(
    client: &Client,
    uid: Uid,
    lease: &mut watch::Receiver<LeaseState>,
) -> Result<(), Failure> {
    extend(client, uid, wait_for_grant(lease).await?).await
}

async fn wait_for_grant(lease: &mut watch::Receiver<LeaseState>) -> Result<Deadlines, Failure> {
    let granted = timeout(GRANT_LIMIT, lease.wait_for(|standing| standing.deadlines.is_some())).await;
    let deadlines = granted.ok().and_then(Result::ok).and_then(|standing| standing.deadlines);
    deadlines.ok_or_else(|| not_granted(&lease.borrow().reason))
}

/// Ends the control group of a guest whose lease is lost. Normally, its machine monitor has killed the guest already.
pub(crate) async fn end(client: &Client, template: &'static str, uid: Uid) -> Result<(), Failure> {
    Unit::new(client, template, uid.simple()).remove().await
}

/// Kills a guest, if there is one, without waiting for its end.
pub(crate) async fn kill(client: &Client, uid: Uid) -> Result<(), Failure> {
    for template in [crate::names::QEMU, crate::names::CONTAINER] {
        match Unit::new(client, template, uid.simple()).signal("KILL").await {
            Err(failure) if !matches!(failure.code, acp_base::Code::NotFound | acp_base::Code::FailedPrecondition) => {
                return Err(failure);
            }
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Failure of a start that got no lease.
pub(crate) fn not_granted(reason: &str) -> Failure {
    let reason = if reason.is_empty() { "the control plane does not answer" } else { reason };
    Failure::unavailable(reason)
}

/// Converts to milliseconds, rounded down: an earlier deadline is safe.
const fn millis(at: BootInstant) -> u64 {
    at.as_nanos() / 1_000_000
}

#[cfg(test)]
mod tests {
    use futures_util::future::join;

    use super::*;

    #[tokio::test]
    async fn a_migrated_guest_waits_for_its_lease() {
        let (sender, mut lease) = watch::channel(LeaseState::default());
        let at = BootInstant::from_millis;
        let deadlines = Deadlines { term: 2, pause_at: at(3), kill_at: at(4) };
        let granted = LeaseState { deadlines: Some(deadlines), ..LeaseState::default() };
        let (had, _before) = join(wait_for_grant(&mut lease), async { sender.send_replace(granted) }).await;
        assert_eq!(had, Ok(deadlines));
    }
}
