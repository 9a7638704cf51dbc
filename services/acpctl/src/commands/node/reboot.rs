//! `acpctl node reboot` and `shutdown`. The nodes do the work. Several reboots are an upgrade without packages,
//! which continues without this command. Shutdowns are started on one node after the other.

use std::time::Duration;

use acp_base::{Code, Failure, Name, listed};
use acp_client::{Connection, home::CLUSTER};
use acp_io_rpc::until;
use acp_wire_api::{
    Empty,
    agent::GetStatus,
    cluster::{
        GetDrain, GetDrainRequest, RebootNode, RebootNodeRequest, RebootPlan, ShutdownNode, StartUpgrade,
        UpgradeRequest,
    },
    hub::NodeFilter,
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    maintenance::{MaintenanceAction, MaintenanceState, MaintenanceStep},
    upgrade::RebootPolicy,
};
use serde_json::json;
use tokio::time::Instant;

use super::{
    CANNOT, done,
    drain::{explain, moving},
};
use crate::{args::RebootArgs, commands::cluster::AGENT, progress::Progress, session::Session};

/// Interval at which the progress is read.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Timeout for reading the progress.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for a host to go down and to come back.
const BACK_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Time limit for the migrations from or to a node, including the copies of disks.
const MIGRATIONS_LIMIT: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of systems that a question names.
const NAMES_MAX: usize = 12;

pub(super) async fn run(session: &mut Session, action: MaintenanceAction, how: RebootArgs) -> Result<u8, Failure> {
    let mut nodes = how.nodes.names.clone();
    let is_rolling = action == MaintenanceAction::Reboot && nodes.len() > 1;
    if how.wait.no_wait && nodes.len() > 1 && !is_rolling {
        return Err(Failure::invalid("--no-wait takes one node, because each node waits for the one before it"));
    }
    session.check_known(Kind::Node, &nodes).await?;
    // This command loses its connection when its own node goes down, so that one comes last.
    let own = session.acp().on(None).call::<GetStatus>(AGENT, Empty {}).await?.name;
    nodes.sort_by_key(|node| *node == own);
    let mut plans = Vec::new();
    for node in &nodes {
        plans.push((node, plan(session, action, node, &how).await?));
    }
    let mut obstacles: Vec<String> =
        plans.iter().flat_map(|(_node, plan)| &plan.obstacles).map(ToString::to_string).collect();
    let rolling = if is_rolling && obstacles.is_empty() {
        Some(plan_rolling(session, &how, &mut obstacles).await?)
    } else {
        None
    };
    if how.plan {
        let lines = plans.iter().flat_map(|(node, plan)| effects(node, plan));
        let text = lines.chain(obstacles.iter().cloned()).collect::<Vec<_>>().join("\n");
        let fields: Vec<_> = plans.iter().map(|(node, plan)| json!({ "name": node, "plan": plan.details })).collect();
        session.out.done(&text, &json!({ "nodes": fields }))?;
        return Ok(if obstacles.is_empty() { crate::DONE } else { CANNOT });
    }
    let verb = if action == MaintenanceAction::Reboot { "reboot" } else { "power off" };
    let all = listed(&nodes, usize::MAX);
    if !obstacles.is_empty() {
        return Err(Failure::precondition(format!("cannot {verb} {all}:\n  {}", obstacles.join("\n  "))));
    }
    let details = plans
        .iter()
        .map(|(node, plan)| Ok((*node, plan.details::<RebootNode>()?)))
        .collect::<Result<Vec<_>, Failure>>()?;
    session.confirm(&format!("{verb} {all}{}", interruptions(&details)))?;
    if let Some(request) = rolling {
        let started = session.patient().service(CLUSTER)?.of_controller().call::<StartUpgrade>(request).await?;
        return crate::commands::upgrade::progress::follow(session, started, how.wait.no_wait).await;
    }
    for (position, node) in nodes.iter().enumerate() {
        if let Err(mut failure) = one(session, action, node, *node == own, &how).await {
            if let Some(rest @ [_, ..]) = nodes.get(position + 1..) {
                failure.message = format!("{}; not begun: {}", failure.message, listed(rest, usize::MAX));
            }
            return Err(failure);
        }
    }
    Ok(crate::DONE)
}

/// Plans the upgrade that reboots these nodes, and adds its obstacles.
async fn plan_rolling(
    session: &Session,
    how: &RebootArgs,
    obstacles: &mut Vec<String>,
) -> Result<UpgradeRequest, Failure> {
    let (mut skip, mut first) = (Vec::new(), None);
    for node in session.list(Kind::Node, Vec::new()).await? {
        let name: Name =
            node.name.parse().map_err(|error| Failure::internal(format!("node {}: {error}", node.name)))?;
        match how.nodes.names.iter().position(|given| *given == name || given.as_str() == node.uid.to_string()) {
            None => skip.push(name),
            // The upgrade would wait for it.
            Some(_) if MaintenanceState::of(&node).is_some_and(|state| state.is_drained()) => {
                obstacles.push(format!("{name} is drained; reboot it alone, or first: acpctl node undrain {name}"));
            }
            Some(0) => first = Some(name),
            Some(_later) => {}
        }
    }
    let request = UpgradeRequest {
        sha256: None,
        version: None,
        keep_version: true,
        host: false,
        reboot: Some(RebootPolicy::Always),
        move_all: how.move_all,
        stop: how.stop,
        first,
        skip,
        watch_s: Some(0),
    };
    let plan = session
        .patient()
        .service(CLUSTER)?
        .of_controller()
        .plan_with_obstacles::<StartUpgrade>(request.clone())
        .await?;
    obstacles.extend(plan.obstacles.iter().map(ToString::to_string));
    Ok(request)
}

fn request(node: &Name, how: &RebootArgs) -> RebootNodeRequest {
    RebootNodeRequest { node: node.clone(), move_all: how.move_all, stop: how.stop, force: how.force }
}

async fn plan(session: &Session, action: MaintenanceAction, node: &Name, how: &RebootArgs) -> Result<Plan, Failure> {
    let controller = session.patient().service(CLUSTER)?.of_controller();
    let planned = match action {
        MaintenanceAction::Shutdown => controller.plan_with_obstacles::<ShutdownNode>(request(node, how)).await,
        _ => controller.plan_with_obstacles::<RebootNode>(request(node, how)).await,
    };
    match planned {
        Ok(plan) => Ok(plan),
        Err(failure) => Err(explain(session, node, failure).await),
    }
}

fn effects(node: &Name, plan: &Plan) -> Vec<String> {
    if plan.effects.is_empty() && plan.obstacles.is_empty() {
        vec![format!("{node}: no system is affected")]
    } else {
        plan.effects.clone()
    }
}

/// Returns the end of the question: what is interrupted.
fn interruptions(plans: &[(&Name, RebootPlan)]) -> String {
    let stops = plans
        .iter()
        .flat_map(|(_node, plan)| plan.shutdowns.iter().chain(plan.unmovable.iter().map(|stay| &stay.system)));
    let stops: Vec<&Name> = stops.collect();
    let stops = (!stops.is_empty()).then(|| format!(", and shut down {} meanwhile", listed(&stops, NAMES_MAX)));
    let quorum = plans.iter().find_map(|(_node, plan)| plan.no_quorum.as_ref()).map(|reason| format!("; {reason}"));
    stops.into_iter().chain(quorum).collect()
}

/// Reboots or shuts down one node, and waits for the end as far as this program can see it.
async fn one(
    session: &mut Session,
    action: MaintenanceAction,
    node: &Name,
    is_own: bool,
    how: &RebootArgs,
) -> Result<u8, Failure> {
    let request = request(node, how);
    let controller = session.patient().service(CLUSTER)?.of_controller();
    let begun = match action {
        MaintenanceAction::Shutdown => controller.call::<ShutdownNode>(request).await?,
        _ => controller.call::<RebootNode>(request).await?,
    };
    let (word, see) = (action.word(), format!("to see the progress: acpctl node show {node}"));
    if how.wait.no_wait {
        return done(session, node, &format!("has begun its {word}; {see}"));
    }
    let watcher = Watcher::new(session, node, begun.version);
    let is_down =
        watcher.wait_while(&[MaintenanceStep::Migrate, MaintenanceStep::Stop], MIGRATIONS_LIMIT).await?.is_going_down();
    let what = match (action, is_down, is_own) {
        (MaintenanceAction::Shutdown, true, true) => {
            "is powering off; its systems start when it is switched on".to_owned()
        }
        (MaintenanceAction::Shutdown, true, false) => {
            watcher.wait_until_off().await?;
            "has stopped and is powering off; its systems start when it is switched on".to_owned()
        }
        (_, true, true) => format!("is rebooting; {see}"),
        _ => {
            watcher.wait_while(&[MaintenanceStep::Down, MaintenanceStep::Check], BACK_LIMIT).await?;
            let is_drained = watcher.ended().await?.is_drained();
            format!("has rebooted{}", if is_drained { ", and is still drained" } else { "" })
        }
    };
    drop(watcher);
    done(session, node, &what)
}

/// Follows the maintenance of a node in the log. Missing answers are expected while hosts reboot.
pub(super) struct Watcher<'a> {
    acp: Connection,
    node: &'a Name,
    /// Version of the node's spec that contains the request.
    version: u64,
    progress: Progress,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(session: &Session, node: &'a Name, version: u64) -> Self {
        Self { acp: session.acp().on(None).timeout(ANSWER_LIMIT), node, version, progress: Progress::new() }
    }

    async fn spec(&self) -> Result<MaintenanceState, Failure> {
        let object = self.acp.objects().get(Kind::Node, self.node.as_str()).await?;
        let spec = MaintenanceState::of(&object).filter(|_| object.version >= self.version);
        spec.ok_or_else(|| Failure::unavailable("the request has not arrived here"))
    }

    /// Waits until the systems are back. Fails if the maintenance has failed.
    pub(super) async fn ended(&self) -> Result<MaintenanceState, Failure> {
        let spec = self.wait_while(&[MaintenanceStep::Restore], MIGRATIONS_LIMIT).await?;
        match &spec.maintenance_failure {
            Some(reason) => Err(Failure::precondition(format!("node {}: {reason}", self.node))),
            None => Ok(spec),
        }
    }

    /// Waits while the maintenance is in one of these steps, and returns the spec afterwards. A drain that lasts does not count.
    async fn wait_while(&self, steps: &[MaintenanceStep], limit: Duration) -> Result<MaintenanceState, Failure> {
        let node = self.node;
        let look = || async {
            let spec = self.spec().await.map_err(|failure| failure.message)?;
            let is_working = spec.is_going_down() || steps.contains(&MaintenanceStep::Restore);
            let step = spec.maintenance.as_ref().map(|maintenance| maintenance.step);
            let state = match step.filter(|step| is_working && steps.contains(step)) {
                None => return Ok(spec),
                Some(MaintenanceStep::Migrate) => {
                    let there = self.acp.on(Some(node));
                    moving(node, &there.call::<GetDrain>(CLUSTER, GetDrainRequest::default()).await.unwrap_or_default())
                }
                Some(MaintenanceStep::Install) => format!("waiting for the upgrade of {node}"),
                Some(MaintenanceStep::Stop) => format!("waiting for the guests of {node} to shut down"),
                Some(MaintenanceStep::Down) => format!("waiting for {node} to reboot"),
                Some(MaintenanceStep::Check) => format!("waiting for the services of {node}"),
                Some(MaintenanceStep::Restore) => format!("bringing back the systems of {node}"),
            };
            self.progress.say(&state);
            Err(state)
        };
        until(Instant::now() + limit, LOOK_EVERY, "a maintenance", look).await.map_err(|state| self.late(limit, &state))
    }

    /// Waits until the node has left the control plane, which happens after its guests have shut down.
    async fn wait_until_off(&self) -> Result<(), Failure> {
        let state = format!("waiting for {} to shut down", self.node);
        let look = || async {
            self.progress.say(&state);
            if let Some(reason) = self.spec().await.ok().and_then(|spec| spec.maintenance_failure) {
                return Ok(Err(Failure::precondition(format!("node {}: {reason}", self.node))));
            }
            // The control plane does not answer if this node was its only controller.
            let is_on = match self.acp.nodes().presence(NodeFilter::default()).await {
                Ok(listed) => listed.nodes.iter().any(|one| one.node.name == *self.node && one.online),
                Err(_unknown) => self.acp.on(Some(self.node)).call::<GetStatus>(AGENT, Empty {}).await.is_ok(),
            };
            if is_on { Err(&state) } else { Ok(Ok(())) }
        };
        let off = until(Instant::now() + BACK_LIMIT, LOOK_EVERY, "a shutdown", look).await;
        off.map_err(|state| self.late(BACK_LIMIT, state))?
    }

    fn late(&self, limit: Duration, state: &str) -> Failure {
        let (node, minutes) = (self.node, limit.as_secs() / 60);
        let text = format!("node {node} is not done after {minutes} minutes: {state}; look at the console of its host");
        Failure::new(Code::DeadlineExceeded, text)
    }
}
