//! `acpctl recover`.

use super::cluster::{
    AGENT, HUB,
    backup::{become_member, wait_followed},
    root_key_of,
};
use crate::args::SiteArgs;
use acp_base::Failure;
use acp_io_rpc::until;
use acp_wire_api::{
    Empty, agent,
    cluster::{RecoverSiteRequest, RecoveryPlan},
    hub::{CreateToken, CreateTokenRequest, RestoreSite, RestoreSiteRequest},
    orchestrator::{RecoverPool, RecoverSite, pool::RecoverPoolRequest},
};
use acp_wire_api::{
    cluster::{RecoverNodeRequest, RecoveredSystem},
    orchestrator::{ORCHESTRATOR, RecoverNode},
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    notes::NOTES,
    repository::{BackupKind, LOST_COPY, LOST_SITE},
};
use std::time::Duration;
use tokio::time::Instant;

use super::procedure;
use crate::{
    args::{RecoverVerb, Wait},
    error::say,
    output::now_ms,
    session::Session,
};

/// Time for which other hosts can join, and the interval in which they are counted.
const JOIN_LIMIT: Duration = Duration::from_secs(24 * 3600);
const JOIN_PAUSE: Duration = Duration::from_millis(500);
/// Exit status of a plan that leaves a system behind.
const INCOMPLETE: u8 = 1;

pub(super) async fn run(session: &mut Session, verb: RecoverVerb) -> Result<u8, Failure> {
    let (name, systems, on, no_start, is_plan, wait) = match verb {
        RecoverVerb::Site(arguments) => return site(session, arguments).await,
        RecoverVerb::Pool { name, on, no_start, plan, wait } => {
            return pool(session, RecoverPoolRequest { name, on, no_start }, plan, wait).await;
        }
        RecoverVerb::Node { name, systems, on, no_start, plan, wait } => (name, systems, on, no_start, plan, wait),
    };
    let (request, acp) = (RecoverNodeRequest { name: name.clone(), systems, on, no_start }, session.patient());
    let plan = acp.service(ORCHESTRATOR)?.plan::<RecoverNode>(request.clone()).await?;
    let found = plan.details::<RecoverNode>()?;
    let mirrors = plan.effects.iter().filter(|effect| effect.contains(" from its copy on ")).cloned();
    let lines: Vec<String> = mirrors.chain(found.systems.iter().map(describe)).chain(volumes(&plan)).collect();
    plan.warnings.iter().for_each(|warning| say(&format!("note: {warning}")));
    if is_plan || lines.is_empty() {
        let text = if lines.is_empty() { format!("node {name} has no system to recover") } else { lines.join("\n") };
        session.out.done(&text, &found)?;
        return Ok(if found.systems.iter().all(|row| row.problem.is_empty()) { crate::DONE } else { INCOMPLETE });
    }
    lines.iter().for_each(|line| say(line));
    session.confirm(&format!(
        "confirm that {name} is powered off, and continue its systems from these copies, losing all later changes and the \
         snapshots that the copies lack"
    ))?;
    procedure::run::<RecoverNode>(session, &acp, request, wait).await
}

async fn pool(session: &mut Session, request: RecoverPoolRequest, is_plan: bool, wait: Wait) -> Result<u8, Failure> {
    let (name, acp) = (request.name.clone(), session.patient());
    let plan = acp.service(ORCHESTRATOR)?.plan::<RecoverPool>(request.clone()).await?;
    let (found, effects) = (plan.details::<RecoverPool>()?, plan.effects.join("\n"));
    if is_plan || effects.is_empty() {
        plan.warnings.iter().for_each(|warning| say(&format!("note: {warning}")));
        let text = if effects.is_empty() { format!("pool {name} works, and lacks no disk") } else { effects };
        session.out.done(&text, &found)?;
        return Ok(if found.systems.iter().all(|row| row.problem.is_empty()) { crate::DONE } else { INCOMPLETE });
    }
    say(&effects);
    plan.warnings.iter().for_each(|warning| say(&format!("note: {warning}")));
    session.confirm(&format!(
        "confirm that the data of pool {name} is lost, with its snapshots and all changes since these backups"
    ))?;
    procedure::run::<RecoverPool>(session, &acp, request, wait).await
}

/// Has the hub restore the configuration, and the orchestrator the data. Both continue where an earlier attempt has ended.
async fn site(session: &mut Session, arguments: SiteArgs) -> Result<u8, Failure> {
    let SiteArgs { kit, at, hosts, pools, uplinks, drill, new_secrets, address, no_start, plan: is_plan } = arguments;
    let (kit, pools, uplinks) =
        (super::repository::read_kit(&kit)?, pools.into_iter().collect(), uplinks.into_iter().collect());
    let request = RestoreSiteRequest {
        kit,
        at: at.clone(),
        hosts: Some(hosts),
        pools,
        uplinks,
        drill,
        new_secrets,
        address,
        root_key_hash: None,
    };
    let (hub, before) = (session.patient().daemon(HUB)?, session.call::<agent::GetStatus>(AGENT, Empty {}).await?);
    if before.cluster.as_ref().is_none_or(|cluster| cluster.uid != request.kit.cluster) {
        let planned = hub.plan::<RestoreSite>(request.clone()).await?.details::<RestoreSite>()?;
        if is_plan {
            return session.out.done(&planned.changes.join("\n"), &planned).map(|()| crate::DONE);
        }
        planned.changes.iter().for_each(|change| say(change));
        let off = if drill { "" } else { "confirm that the old site is off, and " };
        session.confirm(&format!("{off}replace the configuration of this host by that of cluster {}", planned.name))?;
        let restored = hub
            .call::<RestoreSite>(RestoreSiteRequest { root_key_hash: root_key_of(session, &before)?, ..request })
            .await?;
        become_member(session, restored.name.as_str()).await?;
        wait_followed(session, &restored.epoch).await?;
    } else {
        hub.plan::<RestoreSite>(request).await?;
        say(
            "note: this host already has the configuration, with the pools, uplinks and repository of the first attempt",
        );
    }
    let (request, acp) = (RecoverSiteRequest { at, no_start }, session.patient());
    let count = async || {
        let mut nodes = session.list(Kind::Node, Vec::new()).await?;
        nodes.retain(|node| !node.runtime.is_witness);
        let new = nodes.iter().filter(|node| node.spec[NOTES]["tags"][LOST_SITE].is_null()).count();
        Ok::<_, Failure>((u32::try_from(new).unwrap_or(u32::MAX), new < nodes.len()))
    };
    let (joined, has_lost) = count().await?;
    let systems = session.list(Kind::System, Vec::new()).await?;
    if !has_lost && systems.iter().all(|system| system.spec[NOTES]["tags"][LOST_COPY].is_null()) {
        let text = "this host is in the cluster of that kit, and nothing is left to recover; for a lost node: acpctl recover node NODE";
        return session.out.done(text, &RecoveryPlan::default()).map(|()| crate::DONE);
    } else if is_plan {
        let plan = acp.service(ORCHESTRATOR)?.plan::<RecoverSite>(request).await?;
        let found = plan.details::<RecoverSite>()?;
        plan.warnings.iter().for_each(|warning| say(&format!("note: {warning}")));
        let mut lines: Vec<String> = found.systems.iter().map(describe).chain(volumes(&plan)).collect();
        if !has_lost {
            // Only second copies are left.
            lines.extend(plan.effects.iter().cloned());
        }
        session.out.done(&lines.join("\n"), &found)?;
        return Ok(if found.systems.iter().all(|row| row.problem.is_empty()) { crate::DONE } else { INCOMPLETE });
    } else if joined < hosts {
        let lifetime_ms = u64::try_from(JOIN_LIMIT.as_millis()).ok();
        let token = session
            .call::<CreateToken>(
                HUB,
                CreateTokenRequest { lifetime_ms, uses: Some(hosts - joined), no_root_key: false },
            )
            .await?;
        let members = session.call::<agent::ListMembers>(AGENT, Empty {}).await?.nodes;
        let address = members
            .into_iter()
            .find(|member| member.name == before.name)
            .map(|member| member.address)
            .unwrap_or_default();
        say(&format!("waiting for {} more; on each host, run this command, and give it the token:", hosts - joined));
        say(&format!("acpctl node join {address} --token-file -\n{}", token.secret));
        let check = || async {
            if count().await?.0 >= hosts {
                Ok(())
            } else {
                Err(Failure::unavailable("the other hosts have not joined"))
            }
        };
        until(Instant::now() + JOIN_LIMIT, JOIN_PAUSE, "the other hosts", check).await?;
    }
    procedure::run::<RecoverSite>(session, &acp, request, Wait::default()).await
}

/// Returns the effects of a plan on detached volumes.
fn volumes(plan: &Plan) -> impl Iterator<Item = String> {
    plan.effects.iter().filter(|effect| effect.starts_with(&BackupKind::Volume.path(""))).cloned()
}

fn describe(RecoveredSystem { name, source, target, start, problem }: &RecoveredSystem) -> String {
    let Some(target) = target else { return format!("{name}: cannot be recovered: {problem}") };
    let source =
        source.as_ref().map_or_else(|| "it has no data".to_owned(), |copy| format!("from {}", copy.describe(now_ms())));
    let state = match (start, problem.as_str()) {
        (true, _) => "it is started",
        (false, "") => "it stays off",
        (false, problem) => problem,
    };
    format!("{name}: to {target}, {source}; {state}")
}
