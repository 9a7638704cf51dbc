//! Renews the certificate after half of its lifetime. Open connections are not affected.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, sentence};
use acp_io_daemon::new_uid;
use acp_io_node_link::{Class, Link};
use acp_io_pki::Certificate;
use acp_wire_api::hub::{self, RenewCertificate, RenewCertificateRequest};
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::{
    context::Context,
    dial::{self, DialError},
    hub_session::{connect_hub, none},
    limits::{CLOCK_LOOK, HUB_LIMIT, RENEWAL_PAUSE_MAX, RENEWAL_PAUSE_MIN},
    local_call::LocalCall,
    member::Member,
    node::Node,
};

/// Renews the certificate until the membership ends.
pub(crate) async fn run(node: Arc<Node>, member: Arc<Member>) {
    let mut pause = RENEWAL_PAUSE_MIN;
    loop {
        wait_until_due(&member).await;
        match renew(&node, &member).await {
            Ok(until_s) => {
                metrics::counter!("acp_agent_renewals_total").increment(1);
                tracing::info!(until_s, "renewed the certificate");
                // If this node's clock is wrong, each new certificate is due immediately.
                let is_due = member.held.certificate().is_due(UnixTime::now());
                pause = if is_due { (pause * 2).min(RENEWAL_PAUSE_MAX) } else { RENEWAL_PAUSE_MIN };
            }
            Err(failure) => {
                metrics::counter!("acp_agent_renewals_failed_total").increment(1);
                tracing::warn!(reason = %failure, "cannot renew the certificate");
                pause = after_failure(pause, member.held.certificate().counts_at(UnixTime::now()));
            }
        }
        // This pause also applies after a success, in case the authority signs certificates with a very short lifetime.
        dial::pause(pause).await;
    }
}

/// Returns the pause after a failure. If the certificate has expired, the node is isolated, so the pauses are shorter.
fn after_failure(pause: Duration, counts: bool) -> Duration {
    (pause * 2).min(if counts { RENEWAL_PAUSE_MAX } else { CLOCK_LOOK })
}

/// Waits until a new certificate is due by the wall clock.
async fn wait_until_due(member: &Member) {
    loop {
        let (certificate, now) = (member.held.certificate(), UnixTime::now());
        if certificate.is_due(now) {
            return;
        }
        let left = certificate.renew_at().as_secs().saturating_sub(now.as_secs());
        tokio::time::sleep(Duration::from_secs(left).min(CLOCK_LOOK)).await;
    }
}

/// Renews the certificate. Returns when the new one expires.
async fn renew(node: &Node, member: &Arc<Member>) -> Result<u64, Failure> {
    let key = &node.identity.key;
    let request = key.request().map_err(|error| Failure::internal(error.to_string()))?;
    let request = RenewCertificateRequest { signing_request: acp_base::to_hex(request.der()) };
    let counts = member.held.certificate().counts_at(UnixTime::now());
    let mut local_call = if !counts && !member.is_controller() {
        connect_for_renewal(node, member).await?
    } else {
        connect_hub(node, member).await?
    };
    let id = format!("renewal-{}", new_uid().tail(8));
    let reply = local_call.call::<RenewCertificate>(&request, &id, HUB_LIMIT).await;
    // Only the hub knows nodes that were removed long ago. Their certificates have expired in any case.
    if reply.as_ref().is_err_and(|failure| failure.code == Code::NotFound) {
        member.turned_away();
    }
    let certificate = read(&reply?.certificate)?;
    let until = certificate.not_after.as_secs();
    member.renew(key, certificate).await.map_err(|error| Failure::internal(sentence(&error)))?;
    Ok(until)
}

/// Parses the certificate that the hub has sent.
pub(crate) fn read(text: &str) -> Result<Certificate, Failure> {
    let der = acp_base::from_hex(text).map(CertificateDer::from);
    der.and_then(|der| Certificate::read(der).ok())
        .ok_or_else(|| Failure::internal("the hub has sent a malformed certificate"))
}

/// Opens the only kind of connection that the control plane accepts from a node with an expired certificate.
async fn connect_for_renewal(node: &Node, member: &Arc<Member>) -> Result<LocalCall, Failure> {
    let mut failure = none();
    for to in member.controllers() {
        match connect_for_renewal_at(node, member, &to).await {
            Ok(local_call) => return Ok(local_call),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn connect_for_renewal_at(node: &Node, member: &Arc<Member>, to: &hub::Member) -> Result<LocalCall, Failure> {
    let tasks = &node.context.tasks;
    let context = Context { node: Some(to.uid), ..Context::default() };
    let opening = async {
        let unreached = |error| DialError::of(error, to);
        let stream = dial::stream(member, to, Class::Renewal).await?;
        let link = Link::over(stream, tasks).await.map_err(unreached)?;
        link.open(&context.opening("hub", None), HUB_LIMIT).await.map_err(unreached)
    };
    let conversation = opening.await.map_err(|unreached: DialError| {
        if unreached.is_removed {
            member.turned_away();
        }
        unreached.failure
    })?;
    LocalCall::over(conversation, &format!("the hub on {}", to.name), tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disconnected_node_retries_soon() {
        let after = |counts| (0..20).fold(RENEWAL_PAUSE_MIN, |pause, _| after_failure(pause, counts));
        assert_eq!((after(true), after(false)), (RENEWAL_PAUSE_MAX, CLOCK_LOOK));
        assert_eq!(after_failure(RENEWAL_PAUSE_MAX, false), CLOCK_LOOK, "it has expired meanwhile");
    }
}
