//! `acpctl upgrade`. The cluster does the work; these commands start it, change it, and show its progress.

mod finish;
pub(super) mod progress;

use std::{fs, path::Path};

use acp_base::{Code, Failure, Name, listed, to_base64, to_hex};
use acp_client::home::CLUSTER;
use acp_wire_api::{
    Empty, Method,
    cluster::{
        AbortUpgrade, PACKAGE_PART_BYTES_MAX, PackagePart, PauseUpgrade, PlannedUpgrade, ResumeUpgrade,
        RollBackUpgrade, SkipUpgradeNode, SkipUpgradeNodeRequest, StartUpgrade, UpgradeReply, UpgradeRequest,
        UploadPackage, UploadPackageRequest,
    },
};
use acp_wire_model::{
    Kind,
    upgrade::{RebootPolicy, UpgradeNodeState, UpgradeSpec, UpgradeState},
};
use sha2::{Digest as _, Sha256};

use super::in_turn;
use crate::{
    args::{UpgradeArgs, UpgradeVerb},
    error,
    output::age,
    progress::Progress,
    session::Session,
};

/// Exit status of a plan that cannot be carried out.
const CANNOT: u8 = Code::FailedPrecondition.exit_status();

/// Maximum number of nodes that a sentence names.
const NAMES_MAX: usize = 20;

/// Start of every Debian package.
const PACKAGE_START: &[u8] = b"!<arch>\ndebian-binary";

pub(super) async fn run(session: &mut Session, verb: Option<UpgradeVerb>) -> Result<u8, Failure> {
    match verb.unwrap_or(UpgradeVerb::Show) {
        UpgradeVerb::Show => progress::show(session).await,
        UpgradeVerb::Plan(what) | UpgradeVerb::Start { what, only_plan: true, .. } => {
            let (_request, plan) = plan(session, what).await?;
            let obstacles = plan.obstacles.iter().map(|obstacle| format!("not possible: {obstacle}"));
            session.out.done(&summary(&plan).into_iter().chain(obstacles).collect::<Vec<_>>().join("\n"), &plan)?;
            Ok(if plan.obstacles.is_empty() { crate::DONE } else { CANNOT })
        }
        UpgradeVerb::Start { what, follow, .. } => start(session, what, follow.no_wait).await,
        UpgradeVerb::Pause => {
            let upgrade = order::<PauseUpgrade>(session, Empty {}).await?.upgrade;
            stopped(session, &upgrade, "is paused", "to continue: acpctl upgrade resume")
        }
        UpgradeVerb::Abort => {
            let upgrade = order::<AbortUpgrade>(session, Empty {}).await?.upgrade;
            stopped(session, &upgrade, "is aborted", "to see which nodes are upgraded: acpctl upgrade show")
        }
        UpgradeVerb::Resume(follow) => {
            let resumed = order::<ResumeUpgrade>(session, Empty {}).await?;
            progress::follow(session, resumed, follow.no_wait).await
        }
        UpgradeVerb::Skip(nodes) => in_turn(session, Kind::Node, &nodes.names, skip).await,
        UpgradeVerb::Rollback(follow) => {
            let last = progress::last(session).await?;
            if let Some(version) = last.as_ref().and_then(UpgradeSpec::reversible_version) {
                session.confirm(&format!("replace version {version} with the previous one, node by node"))?;
            }
            let begun = order::<RollBackUpgrade>(session, Empty {}).await?;
            progress::follow(session, begun, follow.no_wait).await
        }
        UpgradeVerb::Finish { plan } => finish::run(session, plan).await,
    }
}

async fn order<M: Method>(session: &Session, request: M::Request) -> Result<M::Reply, Failure> {
    session.patient().service(CLUSTER)?.of_controller().call::<M>(request).await
}

async fn start(session: &mut Session, what: UpgradeArgs, no_wait: bool) -> Result<u8, Failure> {
    let (request, plan) = plan(session, what).await?;
    let title = plan.upgrade.work.title();
    if !plan.obstacles.is_empty() {
        return Err(Failure::precondition(format!("cannot start the {title}:\n  {}", plan.obstacles.join("\n  "))));
    }
    if plan.upgrade.nodes_in(UpgradeNodeState::Waiting).is_empty() {
        return session.out.done(&summary(&plan).join("\n"), &plan).map(|()| crate::DONE);
    }
    error::say(&summary(&plan).join("\n"));
    session.confirm(&format!("start the {title}"))?;
    // A newer package may have been published while the question was open.
    let request = match plan.upgrade.work.version {
        Some(version) => UpgradeRequest { version: Some(version), ..request },
        None => UpgradeRequest { keep_version: true, version: None, sha256: None, ..request },
    };
    let started: UpgradeReply = order::<StartUpgrade>(session, request).await?;
    progress::follow(session, started, no_wait).await
}

async fn plan(session: &Session, what: UpgradeArgs) -> Result<(UpgradeRequest, PlannedUpgrade), Failure> {
    let UpgradeArgs { package, to, keep_version, host, reboot, move_all, stop, first, skip, watch } = what;
    let progress = Progress::new();
    let sha256 = match package {
        Some(path) => Some(upload(session, &path, &progress).await?),
        None => None,
    };
    let watch_s = watch.map(|time| u32::try_from(time.millis().div_ceil(1_000)).unwrap_or(u32::MAX));
    let request =
        UpgradeRequest { sha256, version: to, keep_version, host, reboot, move_all, stop, first, skip, watch_s };
    progress.say("the nodes fetch and check the packages");
    let plan = session
        .patient()
        .service(CLUSTER)?
        .of_controller()
        .plan_with_obstacles::<StartUpgrade>(request.clone())
        .await?;
    Ok((request, plan.details::<StartUpgrade>()?))
}

/// Uploads a package, and returns its SHA-256.
async fn upload(session: &Session, path: &Path, progress: &Progress) -> Result<String, Failure> {
    let file = fs::read(path).map_err(|error| Failure::invalid(format!("cannot read {}: {error}", path.display())))?;
    if !file.starts_with(PACKAGE_START) {
        return Err(Failure::invalid(format!("{} is not a Debian package", path.display())));
    }
    let (sha256, file_bytes, mut offset) = (to_hex(&Sha256::digest(&file)), file.len() as u64, 0);
    for bytes in file.chunks(PACKAGE_PART_BYTES_MAX) {
        progress.count("uploading the package", offset, file_bytes);
        let part = PackagePart { data: to_base64(bytes), file_bytes };
        session.call::<UploadPackage>(CLUSTER, UploadPackageRequest { sha256: sha256.clone(), offset, part }).await?;
        offset += bytes.len() as u64;
    }
    Ok(sha256)
}

/// Returns the lines that describe a plan.
fn summary(plan: &PlannedUpgrade) -> Vec<String> {
    let UpgradeSpec { work, watch_s, nodes, .. } = &plan.upgrade;
    let waiting = plan.upgrade.nodes_in(UpgradeNodeState::Waiting);
    let Some((first, others)) = waiting.split_first() else {
        return vec!["there is nothing to do: all nodes are up to date".to_owned()];
    };
    let mut from: Vec<&str> = waiting.iter().filter_map(|name| nodes.0[*name].from.as_deref()).collect();
    from.sort_unstable();
    from.dedup();
    let steps = [
        work.version.as_ref().map(|version| match from.as_slice() {
            [] => format!("ACP {version}"),
            from => format!("ACP {} -> {version}", from.join(", ")),
        }),
        work.host.then(|| "updates of the host".to_owned()),
        (work.reboot == RebootPolicy::Needed).then(|| "a reboot if needed".to_owned()),
        (work.reboot == RebootPolicy::Always).then(|| "a reboot".to_owned()),
    ];
    let steps: Vec<String> = steps.into_iter().flatten().collect();
    let guests = if work.reboot == RebootPolicy::Never { "; guests keep running" } else { "" };
    let watch = (*watch_s > 0 && !others.is_empty()).then(|| {
        format!("{first} must show no new error for {} before the others follow", age(u64::from(*watch_s) * 1_000))
    });
    let order = waiting.iter().map(|name| name.as_str()).take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    let more = if waiting.len() > NAMES_MAX { ", ..." } else { "" };
    let lines = [format!("{}{guests}", listed(&steps, NAMES_MAX)), format!("order of the nodes: {order}{more}")];
    lines.into_iter().chain(watch).chain(plan.effects.iter().cloned()).collect()
}

async fn skip(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    let upgrade = order::<SkipUpgradeNode>(session, SkipUpgradeNodeRequest { name: name.clone() }).await?.upgrade;
    let next = if upgrade.state == UpgradeState::Paused { "; to continue: acpctl upgrade resume" } else { "" };
    session.out.done(&format!("the {} leaves out {name}{next}", upgrade.work.title()), &upgrade)?;
    Ok(crate::DONE)
}

fn stopped(session: &mut Session, upgrade: &UpgradeSpec, state: &str, advice: &str) -> Result<u8, Failure> {
    let working = upgrade.nodes_in(UpgradeNodeState::Working);
    let working = working.first().map(|node| format!(" after the turn of {node}")).unwrap_or_default();
    session.out.done(&format!("the {} {state}{working}; {advice}", upgrade.work.title()), upgrade)?;
    Ok(crate::DONE)
}
