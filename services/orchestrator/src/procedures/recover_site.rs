//! Brings back the data of a lost site, after the hub has restored its configuration.
//!
//! **Invariant**: an old node is removed only when nothing is left on it. Until all are gone, no backup is deleted.

use std::time::Duration;

use acp_base::{Code, Failure, Name};
use acp_client::Connection;
use acp_io_rpc::until;
use acp_wire_api::{
    backup::{ListSeries, ListSeriesRequest},
    cluster::RecoverSiteRequest,
    hub::{RemoveNode, RemoveNodeRequest},
    hypervisor::StartSystem,
    orchestrator::RecoverSite,
    plan::Plan,
};
use acp_wire_model::{
    Kind, Object,
    notes::NOTES,
    object::Facet,
    repository::{BackupKind, LOST_AFTER, LOST_COPY, LOST_SITE, second_copy_patch},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    Procedure,
    copies::{Copies, Source},
    recover,
};
use crate::{
    calls::{StepCalls, System, to_name},
    steps::Step,
};

/// Time for which new hosts may still be setting up their pools and opening the repositories, and the interval of the checks.
const REPORTS_LIMIT: Duration = Duration::from_secs(90);
const REPORTS_PAUSE: Duration = Duration::from_millis(200);

pub(crate) async fn prepare(
    acp: Connection,
    RecoverSiteRequest { at, no_start }: RecoverSiteRequest,
) -> Result<Procedure, Failure> {
    let (lost, mut hosts): (Vec<Object>, Vec<Object>) =
        acp.objects().list(Kind::Node, Vec::new()).await?.into_iter().partition(is_lost);
    hosts.retain(|host| !host.runtime.is_witness);
    let (here, names) =
        (acp.here().await?, lost.iter().map(|node| to_name(&node.name)).collect::<Result<Vec<_>, _>>()?);
    let (mut plan, mut steps) = (Plan::default(), Vec::new());
    if !lost.is_empty() {
        let reported = until(Instant::now() + REPORTS_LIMIT, REPORTS_PAUSE, "the reports of the new hosts", || {
            check_reports(&acp, &hosts, &names)
        });
        plan.warnings.extend(reported.await.err().map(|failure| failure.message));
    }
    let (copies, all) = (Copies::new(&acp, at).await?, acp.objects().list(Kind::System, Vec::new()).await?);
    let systems: Vec<Object> =
        all.iter().filter(|system| names.iter().any(|node| system.spec["node"] == node.as_str())).cloned().collect();
    let mut found = recover::find_copies(&acp, names.clone(), &systems, None).await?;
    let objects = recover::add_steps(&copies, &mut found, (&systems, no_start), &mut plan, &mut steps).await?;
    steps.extend(recover::stacks::left_behind(&acp, &names, &mut plan).await?);
    for rest in rest(&copies, (&lost, &hosts, &here), &all, no_start).await? {
        plan.effects.push(format!("{} is restored on {}", rest.source.path(), rest.target));
        steps.push(Step::RestoreRest(rest));
    }
    for (node, name) in lost.iter().zip(&names) {
        let former_name = &recover::shares::tag(node, LOST_SITE).unwrap_or_default();
        let targets = &recover::servers(&acp, former_name.parse().ok().as_ref()).await?;
        let loss = recover::volumes::Loss { node: name, former_name, pool: None, is_reset: false, targets };
        steps.extend(recover::volumes::plan(&copies, &loss, &mut plan).await?);
    }
    // The old nodes go first, so that none becomes a partner.
    steps.extend((!lost.is_empty()).then_some(Step::RemoveLostNodes(names)));
    // An earlier attempt may have brought a system back without its second copy.
    for system in all.iter().filter(|system| recover::shares::tag(system, LOST_COPY).is_some()) {
        plan.effects.push(format!("{} gets its second copy again, if another host can take it", system.name));
        steps.push(Step::RecoverMirror(to_name(&system.name)?));
    }
    if !steps.is_empty() {
        let next = "repeat the command to continue; to give up what is left on a node: acpctl node remove NODE --force";
        steps.push(Step::FinishRecovery(next.to_owned()));
    }
    let plan = plan.with_details::<RecoverSite>(&found).without_checking("the data in the copies");
    Ok(Procedure { verb: "site-recover", object: (Kind::Node, here.to_string()), objects, steps, undone: None, plan })
}

fn is_lost(node: &Object) -> bool {
    node.spec[NOTES]["tags"][LOST_SITE].is_string()
}

/// Fails until each host has reported itself, and its pools, networks and repositories, and the old nodes count as offline.
async fn check_reports(acp: &Connection, hosts: &[Object], lost: &[Name]) -> Result<(), Failure> {
    let offline = acp.nodes().offline().await;
    if let Some(node) = lost.iter().find(|node| !offline.contains(node)) {
        return Err(Failure::unavailable(format!("node {node} is not known to be offline")));
    }
    for (kind, service) in
        [(Kind::Node, "hypervisor"), (Kind::Pool, "storage"), (Kind::Network, "network"), (Kind::Repository, "backup")]
    {
        for object in acp.objects().list(kind, Vec::new()).await? {
            let is_reported = |host: &&Object| {
                object
                    .slots
                    .iter()
                    .any(|slot| slot.facet == Facet::Status && slot.reporter == format!("{service}@{}", host.name))
            };
            if let Some(host) =
                hosts.iter().filter(|host| kind != Kind::Node || host.uid == object.uid).find(|host| !is_reported(host))
            {
                return Err(Failure::unavailable(format!("{} has not reported {kind} {}", host.name, object.name)));
            }
        }
    }
    Ok(())
}

/// Finds what no system of the configuration brings back: other images, unused shares, and systems that are newer than it.
async fn rest(
    copies: &Copies<'_>,
    (lost, hosts, here): (&[Object], &[Object], &Name),
    systems: &[Object],
    no_start: bool,
) -> Result<Vec<Rest>, Failure> {
    let Some(first) = lost.first() else { return Ok(Vec::new()) };
    let (acp, mut found) = (copies.acp, Vec::new());
    let rest = |source: Source, target: &Name, lost: &Object| {
        Ok::<_, Failure>(Rest {
            start: source.was_running && !no_start,
            source,
            target: target.clone(),
            lost: to_name(&lost.name)?,
        })
    };
    for image in acp.objects().list(Kind::Image, Vec::new()).await? {
        if !image.slots.iter().any(|slot| slot.data["present"] == true) {
            let source = copies.of(here, BackupKind::Image, &to_name(&image.name)?).await?.into_iter().next();
            found.extend(source.map(|source| rest(source, here, first)).transpose()?);
        }
    }
    for share in acp.objects().list(Kind::Share, Vec::new()).await? {
        let mut seen = Vec::new();
        let users = || systems.iter().filter(|system| !system.spec["shares"][&share.name].is_null());
        // An earlier recovery has replaced the files that its other nodes had.
        if recover::shares::was_moved_with_stack(&share) && users().count() > 0 {
            continue;
        }
        // In a pool that is not shared, each node has files of its own.
        for node in lost.iter().filter(|node| users().all(|system| system.spec["node"] != node.name.as_str())) {
            let successor = hosts
                .iter()
                .find(|host| node.spec[NOTES]["tags"][LOST_SITE] == host.name && share.spec["nodes"].is_null());
            let target = successor.map_or_else(|| Ok(here.clone()), |host| to_name(&host.name))?;
            if let Some(source) = copies.of_share(&target, &share, &to_name(&node.name)?).await?.filter(|one| {
                !one.is_empty && !seen.contains(&one.id) && (one.identity != share.uid || users().count() == 0)
            }) {
                seen.push(source.id.clone());
                found.push(rest(source, &target, node)?);
            }
        }
    }
    // Sequence numbers are those of the repository with the configuration.
    let after = first.spec[NOTES]["tags"][LOST_AFTER].as_str().and_then(|tag| tag.split_once('/'));
    if let Some((name, Ok(after))) = after.map(|(name, sequence)| (name, sequence.parse::<u64>())) {
        let name = to_name(name)?;
        let series = acp.call::<ListSeries>("backup", ListSeriesRequest { name, from: None }).await?.series;
        for later in
            series.iter().filter(|one| one.kind == BackupKind::System && !one.exists && one.first_sequence > after)
        {
            found.extend(
                copies
                    .of(here, later.kind, &later.name)
                    .await?
                    .into_iter()
                    .next()
                    .map(|source| rest(source, here, first))
                    .transpose()?,
            );
        }
    }
    Ok(found)
}

/// The restore of something that no system of the configuration needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Rest {
    pub(crate) source: Source,
    target: Name,
    lost: Name,
    start: bool,
}

impl Rest {
    /// Returns the system that it starts.
    pub(crate) fn started(&self) -> Option<&Name> {
        self.start.then_some(&self.source.name)
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let restored = async {
            let other = self.source.restore(calls, &self.target, &self.lost).await?;
            if self.start {
                let system = System::read(&calls.acp, &self.source.name).await?;
                calls.act::<StartSystem>(&system, system.name.clone().into()).await?;
            }
            let gap = self.source.gap().map(|gap| format!("; {gap}")).unwrap_or_default();
            Ok::<_, Failure>(format!(
                "is on {}{}{gap}",
                self.target,
                other.map(|name| format!(" as share {name}")).unwrap_or_default()
            ))
        };
        match restored.await {
            Err(failure) if matches!(failure.code, Code::Cancelled | Code::PermissionDenied) => return Err(failure),
            result => recover::record(calls, &self.source.path(), result.map_err(|failure| failure.message)),
        }
        Ok(())
    }
}

/// Gives a recovered system its second copy. If no host can take it, the system keeps its tag, which `health` reports.
pub(crate) async fn add_second_copy(calls: &StepCalls<'_>, name: &Name) -> Result<(), Failure> {
    if calls.run.output("failed").get(name.as_str()).is_some() {
        return Ok(());
    }
    let result = calls.run.output("recovered")[name.as_str()].as_str().unwrap_or("is back").to_owned();
    let added = async {
        let uid = calls.acp.objects().get_consistent(Kind::System, name.as_str()).await?.uid;
        calls.acp.objects().change(Kind::System, uid, second_copy_patch(), None).await
    };
    let remark = match added.await {
        Ok(_written) => "its second copy is being created".to_owned(),
        Err(failure) if failure.code == Code::Cancelled => return Err(failure),
        Err(failure) => format!("it has one copy: {}", failure.message),
    };
    recover::record(calls, name.as_str(), Ok(format!("{result}; {remark}")));
    Ok(())
}

/// Removes the old nodes without systems. All stay if something else has failed, so that the same command finds it again.
pub(crate) async fn remove_nodes(calls: &StepCalls<'_>, lost: &[Name]) -> Result<(), Failure> {
    let (failed, acp) = (calls.run.output("failed"), &calls.acp);
    let (systems, nodes) =
        (acp.objects().list(Kind::System, Vec::new()).await?, acp.objects().list(Kind::Node, Vec::new()).await?);
    if failed.as_object().is_some_and(|rows| rows.keys().any(|name| systems.iter().all(|system| system.name != *name)))
    {
        return Ok(());
    }
    for name in lost.iter().filter(|name| nodes.iter().any(|node| node.name == name.as_str() && is_lost(node))) {
        if systems.iter().all(|system| system.spec["node"] != name.as_str()) {
            crate::calls::optional(
                acp.call::<RemoveNode>("hub", RemoveNodeRequest { name: name.clone(), force: false }).await,
            )?;
        }
    }
    Ok(())
}
