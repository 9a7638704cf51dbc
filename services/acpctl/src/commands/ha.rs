//! `acpctl ha status`: shows whether floating systems are restarted on another node if their node fails.

use std::time::Duration;

use acp_base::Failure;
use acp_client::home::CLUSTER;
use acp_wire_api::{
    Empty,
    cluster::{Failover, GetFailover, UnheardNode},
    hub,
};

use crate::{
    commands::cluster::HUB,
    error,
    output::{age, now_ms, to_value},
    session::Session,
};

/// Timeout for the status of the control plane.
const HUB_LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn run(session: &mut Session) -> Result<u8, Failure> {
    let status = session.call::<GetFailover>(CLUSTER, Empty {}).await?;
    if let Some(reason) = failover_obstacle(session).await? {
        error::say(&format!("failover does not work at the moment, and this information may be outdated: {reason}"));
    }
    session.out.done(&describe_failover(&status), &to_value(&status)?)?;
    Ok(crate::DONE)
}

/// Returns why failover is impossible although it is enabled, or `None` if it is possible.
async fn failover_obstacle(session: &Session) -> Result<Option<String>, Failure> {
    let hub = session.acp().on(None).service(HUB)?.deadline(HUB_LIMIT);
    Ok(match hub.call::<hub::GetStatus>(Empty {}).await {
        Ok(status) => Some(status.degraded).filter(|reason| !reason.is_empty()),
        Err(failure) => Some(failure.message),
    })
}

fn describe_failover(status: &Failover) -> String {
    let Failover { disarmed_until_ms, systems, .. } = status;
    let mut lines = vec![match disarmed_until_ms {
        Some(until) => {
            let left = age(until.saturating_sub(now_ms()));
            format!(
                "failover is disabled for {left}: no system restarts on another node, and guests keep running on nodes that are cut off"
            )
        }
        None => "failover is enabled: floating systems restart on another node when theirs fails".to_owned(),
    }];
    let running = systems.iter().filter(|system| system.has_lease).count();
    lines.push(match systems.len() {
        0 => "there are no floating systems; to create one: acpctl system create NAME --floating".to_owned(),
        all if all == running => format!("all {all} floating systems that are switched on have their lease"),
        all => format!("{running} of {all} floating systems that are switched on have their lease"),
    });
    let idle = systems.iter().filter(|system| !system.has_lease);
    lines.extend(
        idle.map(|system| format!("  {} on {}: it is not running; see: acpctl why {0}", system.name, system.node)),
    );
    lines.extend(describe_unreachable(status));
    lines.join("\n")
}

/// Describes the nodes that may not have learned yet that leases are enforced again, and the consequence.
fn describe_unreachable(status: &Failover) -> Vec<String> {
    let lines = status.unreachable.iter().map(|UnheardNode { node, systems }| {
        let what = if *systems == 1 { "its system starts".to_owned() } else { format!("its {systems} systems start") };
        format!(
            "{node} has not been heard since: {what} elsewhere when it is back, or when you say that it is off: \
             acpctl ha vouch {node}"
        )
    });
    lines.collect()
}
