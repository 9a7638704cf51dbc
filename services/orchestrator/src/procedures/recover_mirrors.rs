//! The part of `recover node` for systems with two copies.

use std::time::Duration;

use acp_base::{Code, Failure, Name, WallTime};
use acp_client::Connection;
use acp_wire_api::{
    Empty,
    cluster::{ListMirrors, PromoteMirror, PromoteMirrorRequest},
    plan::Plan,
};
use acp_wire_model::{
    Object,
    mirror::{MirrorHealth, MirrorPhase},
};
use tokio::time::{Instant, interval};

use crate::{calls::StepCalls, steps::Step};

/// Time limit for the lease of the lost node to end, and the pause between two attempts.
const LEASE_LIMIT: Duration = Duration::from_secs(60);
const LEASE_PAUSE: Duration = Duration::from_secs(1);

/// Adds a step for each of these systems that the lost node has, or that waits for it.
pub(super) async fn add_steps(
    acp: &Connection,
    lost: &Name,
    systems: &[Object],
    plan: &mut Plan,
    steps: &mut Vec<Step>,
) -> Result<(), Failure> {
    if systems.iter().all(|system| system.runtime.mirror.is_none()) {
        return Ok(());
    }
    for row in acp.call::<ListMirrors>("cluster", Empty {}).await?.mirrors {
        let system =
            systems.iter().find(|system| system.name == row.system.as_str() && system.spec["floating"] == true);
        let (Some(mirror), Some(partner)) = (system.and_then(|system| system.runtime.mirror.as_ref()), row.partner)
        else {
            continue;
        };
        let (target, missing) = match mirror.phase {
            // Its node goes on by itself as soon as it has a quorum.
            _ if partner == *lost => {
                (row.node, (row.state == MirrorHealth::Blocked).then(|| "the last writes may be missing".to_owned()))
            }
            _ if row.node != *lost => continue,
            phase if phase == MirrorPhase::Both || mirror.is_forced => {
                (partner, Some(format!("anything that {lost} wrote after their last contact is missing")))
            }
            _ => (partner, Some(format!("all writes since {} are missing", WallTime(mirror.since_ms)))),
        };
        let effect = format!("system {} continues from its copy on {target}", row.system);
        plan.effects.push(missing.as_ref().map_or_else(|| effect.clone(), |missing| format!("{effect}; {missing}")));
        let request = PromoteMirrorRequest { target, system: row.system, powered_off: vec![lost.clone()] };
        steps.push(Step::PromoteMirror(missing.map(|_| request)));
    }
    Ok(())
}

/// Promotes a copy. Without a request, the quorum was all that the system needed.
pub(crate) async fn promote(calls: &StepCalls<'_>, request: Option<&PromoteMirrorRequest>) -> Result<(), Failure> {
    let Some(request) = request else { return Ok(()) };
    let (deadline, mut attempts) = (Instant::now() + LEASE_LIMIT, interval(LEASE_PAUSE));
    loop {
        attempts.tick().await;
        match calls.acp.call::<PromoteMirror>("cluster", request.clone()).await {
            Err(failure) if failure.code == Code::Conflict && Instant::now() < deadline => {}
            result => return result.map(drop),
        }
    }
}
