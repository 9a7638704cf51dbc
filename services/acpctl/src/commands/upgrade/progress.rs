//! Shows and follows the progress of an upgrade.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Code, Failure, Mutex, Name, listed};
use acp_client::Connection;
use acp_io_rpc::until;
use acp_wire_api::cluster::UpgradeReply;
use acp_wire_model::{
    Kind,
    maintenance::MaintenanceStep,
    node::NodeSpec,
    upgrade::{UPGRADE, UpgradeNode, UpgradeNodeState, UpgradeSpec, UpgradeState},
};
use serde_json::json;
use tokio::time::Instant;

use super::NAMES_MAX;
use crate::{
    error,
    output::{Column, Style::Plain, ago, now_ms, to_value},
    progress::Progress,
    session::Session,
};

const COLUMNS: &[Column] = &[
    Column("NODE", "/node", Plain),
    Column("STATE", "/state", Plain),
    Column("VERSION", "/version", Plain),
    Column("STEP", "/step", Plain),
];

/// Interval at which the progress is read.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Timeout for reading the progress. The services of this node restart during its turn.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Time for which an upgrade is followed without `--timeout`.
const FOLLOW_LIMIT: Duration = Duration::from_secs(48 * 3600);

/// Returns the current or last upgrade.
pub(super) async fn last(session: &Session) -> Result<Option<UpgradeSpec>, Failure> {
    Ok(session.list(Kind::Upgrade, Vec::new()).await?.first().and_then(|object| object.spec_as().ok()))
}

pub(super) async fn show(session: &mut Session) -> Result<u8, Failure> {
    let Some(upgrade) = last(session).await? else {
        session.out.done("no upgrade has been started; to check for one: acpctl upgrade plan", &json!({}))?;
        return Ok(crate::DONE);
    };
    if !session.out.is_for_people() {
        return session.out.object(&to_value(&upgrade)?).map(|()| crate::DONE);
    }
    let mut rows = Vec::new();
    for (name, node) in upgrade.in_order() {
        let step = step(session.acp(), name, node).await;
        rows.push(json!({ "node": name, "state": node.state, "version": version(&upgrade, node), "step": step }));
    }
    let started = format!("started by {} {}", upgrade.by, ago(now_ms().saturating_sub(upgrade.started_ms)));
    let text = format!("{}\n{started}\n\n{}", state(&upgrade), session.out.table(&rows, COLUMNS));
    session.out.writer().text(&text)?;
    Ok(crate::DONE)
}

/// Waits until the upgrade is no longer running. Fails if it was paused or aborted.
pub(in crate::commands) async fn follow(
    session: &mut Session,
    begun: UpgradeReply,
    no_wait: bool,
) -> Result<u8, Failure> {
    let running = format!("the {} is running; to see the progress: acpctl upgrade show", begun.upgrade.work.title());
    if no_wait {
        return session.out.done(&running, &begun.upgrade).map(|()| crate::DONE);
    }
    let (acp, progress) = (session.acp().on(None).timeout(ANSWER_LIMIT), Progress::new());
    let done: BTreeSet<Name> = begun.upgrade.nodes_in(UpgradeNodeState::Done).into_iter().cloned().collect();
    let done = Mutex::new(done);
    let look = || async {
        let object =
            acp.objects().get(Kind::Upgrade, UPGRADE).await.ok().filter(|object| object.version >= begun.version);
        let upgrade: UpgradeSpec = object.and_then(|object| object.spec_as().ok()).ok_or("no answer")?;
        for name in upgrade.nodes_in(UpgradeNodeState::Done) {
            if done.lock().insert(name.clone()) {
                error::say(&format!("{name} is done"));
            }
        }
        if upgrade.state != UpgradeState::Running {
            return Ok(upgrade);
        }
        let mut line = upgrade.reason.clone();
        for (name, node) in upgrade.in_order() {
            if let (None, Some(step)) = (&line, step(&acp, name, node).await) {
                line = Some(format!("{name}: {step}"));
            }
        }
        progress.say(&line.unwrap_or_default());
        Err("it is running")
    };
    let limit = Instant::now() + session.timeout().unwrap_or(FOLLOW_LIMIT);
    let ended = until(limit, LOOK_EVERY, "an upgrade", look).await;
    drop(progress);
    let upgrade = ended.map_err(|_state| Failure::new(Code::DeadlineExceeded, running))?;
    match upgrade.state {
        UpgradeState::Paused | UpgradeState::Aborted => Err(Failure::precondition(state(&upgrade))),
        _ => session.out.done(&state(&upgrade), &upgrade).map(|()| crate::DONE),
    }
}

/// Describes the state of an upgrade, with the commands that fit it.
fn state(upgrade: &UpgradeSpec) -> String {
    let reason = upgrade.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let state = match upgrade.state {
        UpgradeState::Running => format!("is running{reason}"),
        UpgradeState::Waiting => format!("is waiting{reason}\n  it continues by itself"),
        UpgradeState::Aborted => format!("was aborted{reason}"),
        UpgradeState::Paused => {
            let held =
                [UpgradeNodeState::Failed, UpgradeNodeState::Watching].map(|state| upgrade.nodes_in(state)).concat();
            let skip = held.first().map(|node| format!("\n  to leave out {node}: acpctl upgrade skip {node}"));
            let is_reversible = upgrade.work.version.is_some() && !upgrade.work.rollback;
            let back =
                if is_reversible { "\n  to return to the previous version: acpctl upgrade rollback" } else { "" };
            format!("is paused{reason}\n  to continue: acpctl upgrade resume{}{back}", skip.unwrap_or_default())
        }
        UpgradeState::Done => match upgrade.nodes_in(UpgradeNodeState::Skipped).as_slice() {
            [] => format!("is done{reason}"),
            skipped => format!("is done, except for {}{reason}", listed(skipped, NAMES_MAX)),
        },
    };
    format!("the {} {state}", upgrade.work.title())
}

/// Returns the version of a node, as far as the upgrade knows it.
fn version<'a>(upgrade: &'a UpgradeSpec, node: &'a UpgradeNode) -> Option<&'a String> {
    let (old, new) = (node.from.as_ref(), upgrade.work.version.as_ref().or(node.from.as_ref()));
    let (before, after) = if upgrade.work.rollback { (new, old) } else { (old, new) };
    match node.state {
        UpgradeNodeState::Watching | UpgradeNodeState::Done => after,
        // A turn may have ended at any step.
        _ if node.turn.is_some() => None,
        _ => before,
    }
}

/// Returns what a node is doing for the upgrade.
async fn step(acp: &Connection, name: &Name, node: &UpgradeNode) -> Option<&'static str> {
    match node.state {
        UpgradeNodeState::Watching => return Some("watching for new errors"),
        UpgradeNodeState::Working => {}
        _ => return None,
    }
    let spec: NodeSpec = acp.objects().get(Kind::Node, name.as_str()).await.ok()?.spec_as().ok()?;
    Some(match spec.maintenance?.step {
        MaintenanceStep::Install => "installing packages",
        MaintenanceStep::Migrate => "migrating systems",
        MaintenanceStep::Stop => "shutting down guests",
        MaintenanceStep::Down => "rebooting",
        MaintenanceStep::Check => "starting services",
        MaintenanceStep::Restore => "bringing back systems",
    })
}
