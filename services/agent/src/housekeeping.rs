//! Periodic checks: closes idle links, and reports problems of the membership.

use std::{sync::Arc, time::Duration};

use acp_io_daemon::{every, wall_now};
use acp_wire_model::unit::EXPIRED;

use crate::{
    limits::{HUB_MISSED, TIDY_PERIOD},
    member::Member,
    node::Node,
};

/// Remaining lifetime of the certificate below which the node reports that renewals fail. They started a day earlier.
const LIFE_SHORT: Duration = Duration::from_secs(6 * 3600);

/// Runs until the membership ends.
pub(crate) async fn run(node: Arc<Node>, member: Arc<Member>) {
    let mut periods = every(TIDY_PERIOD);
    // A new membership has not had a contact with the control plane yet.
    let begun = tokio::time::Instant::now();
    loop {
        periods.tick().await;
        member.pool.tidy();
        node.problems.set("certificate", certificate(&member));
        node.problems.set("membership", removal(&member));
        if begun.elapsed() > HUB_MISSED {
            node.problems.set("hub", silence(&member));
        }
    }
}

fn certificate(member: &Member) -> Option<String> {
    if member.is_removed() {
        return None;
    }
    let certificate = member.held.certificate();
    let until = certificate.not_after.as_secs();
    let left = until.saturating_sub(wall_now().0 / 1_000);
    // For short-lived certificates, the limit is a part of their lifetime. Half of it is left when the renewal is due.
    let half = until.saturating_sub(certificate.renew_at().as_secs());
    match left {
        0 => Some(format!("this node's {EXPIRED}: other nodes reject it until the control plane renews it")),
        left if left < LIFE_SHORT.as_secs().min(half / 4) => {
            Some(format!("this node's certificate could not be renewed and expires in {} min", left / 60))
        }
        _ => None,
    }
}

fn silence(member: &Member) -> Option<String> {
    if member.is_removed() {
        return None;
    }
    let names: Vec<String> = member.controllers().iter().map(|controller| controller.name.to_string()).collect();
    let whose = format!("the control plane on {}", names.join(", "));
    match member.heard().map(|heard| heard.elapsed()) {
        Some(since) if since <= HUB_MISSED => None,
        Some(since) => Some(format!("{whose} has not responded for {} s", since.as_secs())),
        None => Some(format!("{whose} has not responded since the agent started")),
    }
}

/// Describes how to continue after this node was removed. It keeps its systems running until an operator decides.
fn removal(member: &Member) -> Option<String> {
    let name = &member.cluster.name;
    member.is_removed().then(|| {
        format!(
            "this node was removed from cluster {name} and keeps its systems; to return to the cluster: \
             acpctl node rejoin ADDRESS --token-file -; to use the node without the cluster: acpctl node leave"
        )
    })
}
