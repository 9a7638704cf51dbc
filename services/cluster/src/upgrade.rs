//! Plans rolling upgrades, and gives the nodes their turns while this node leads the log.
//!
//! Not part of this module: which node is next (`acp_core_maintenance::upgrade`), and the turn itself, which is a
//! maintenance of that node.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::{Spec, State};
use acp_core_maintenance::upgrade::{Coordinator, Decision, Facts, HealthError, NodePackages, Options, Plan, plan};
use acp_io_daemon::{boot_now, every, new_uid, wall_now};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    cluster::{PrepareUpgrade, PrepareUpgradeRequest, UpgradeRequest},
    framework::HostPackages,
    hub::GetQuorum,
    monitor::{GetScore, ScoreRequest, Severity},
};
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
    upgrade::{UPGRADE, UpgradeNodeState, UpgradeSpec, UpgradeState, UpgradeWork},
};
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::{
    failover::order,
    maintenance::{FETCH_LIMIT, Maintainer, NodeRecord, difference, read_node},
    proposer::ProposalOutcome,
    windows::open_windows,
};

/// Interval at which an open upgrade is looked at.
const PERIOD: Duration = Duration::from_secs(1);

/// Time limit for this node's hub and for the monitor to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Default and maximum time for which the first node is watched, in seconds.
const WATCH_S_DEFAULT: u32 = 600;
const WATCH_S_MAX: u32 = 86_400;

/// Maximum number of nodes that fetch packages at the same time.
const FETCHING_MAX: usize = 16;

/// The upgrade as this replica knows it.
#[derive(Clone, Debug)]
pub(crate) struct UpgradeRecord {
    uid: Uid,
    version: u64,
    pub(crate) spec: UpgradeSpec,
}

/// Returns the current or last upgrade.
pub(crate) fn read(state: &State) -> Option<UpgradeRecord> {
    let record = state.find(Kind::Upgrade, UPGRADE)?;
    let Spec::Upgrade(spec) = &record.spec else { return None };
    Some(UpgradeRecord { uid: record.uid, version: record.version, spec: spec.clone() })
}

/// Coordinates upgrades. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Upgrader {
    pub(crate) node: Maintainer,
}

impl Upgrader {
    /// Runs until the daemon is drained.
    pub(crate) async fn run(self, drain: CancellationToken) {
        let (mut coordinator, mut period) = (Coordinator::default(), every(PERIOD));
        let rounds = async {
            loop {
                period.tick().await;
                match self.round(&mut coordinator).await {
                    Ok(true) => period.reset_immediately(),
                    Ok(false) => {}
                    Err(failure) => tracing::debug!(%failure, "cannot continue the upgrade yet"),
                }
            }
        };
        drain.run_until_cancelled(rounds).await;
    }

    /// Writes the next entry of an open upgrade. Returns whether there was one.
    async fn round(&self, coordinator: &mut Coordinator) -> Result<bool, Failure> {
        let open = self.node.database.look(open).await?;
        let Some((upgrade, nodes)) = open else {
            *coordinator = Coordinator::default();
            return Ok(false);
        };
        if !self.leads().await {
            // This node does not see what happens meanwhile, so that time must not count as healthy.
            *coordinator = Coordinator::default();
            return Ok(false);
        }
        let (errors, view) = (health_errors(&self.node.client).await, self.node.placer.view().await?);
        let specs = nodes.iter().map(|(name, node)| (name.clone(), node.spec.clone())).collect();
        let (version, now, instant) = (upgrade.version, wall_now(), boot_now());
        let windows = &self.node.database.look(open_windows).await?;
        let facts = Facts { version, specs: &specs, view: &view, errors: errors.as_deref(), windows, now, instant };
        match coordinator.next(&upgrade.spec, &facts) {
            Some(Decision::Upgrade(spec)) => self.write(Some(&upgrade), &spec, self.node.actor()).await?,
            Some(Decision::Node(name, spec)) => self.node.specs.write(&nodes[&name], &spec, self.node.actor()).await?,
            None => return Ok(false),
        };
        Ok(true)
    }

    /// Replaces the upgrade, and returns its new version when this replica has it.
    ///
    /// # Errors
    /// `Conflict` if it has changed since `old` was read.
    pub(crate) async fn write(
        &self,
        old: Option<&UpgradeRecord>,
        spec: &UpgradeSpec,
        by: String,
    ) -> Result<u64, Failure> {
        let kind = Kind::Upgrade;
        let action = match old {
            Some(old) if old.spec == *spec => return Ok(old.version),
            Some(old) => {
                let patch = difference(&json!(old.spec), json!(spec));
                Action::Update { kind, uid: old.uid, patch, runtime: None, if_version: Some(old.version) }
            }
            None => {
                let name = UPGRADE.parse().map_err(|_no_name| Failure::internal("the upgrade has no name"))?;
                Action::Create { kind, name, uid: new_uid(), spec: json!(spec) }
            }
        };
        let (by, database) = ((by, new_uid().to_string()), &self.node.database);
        let ProposalOutcome { index, refused } = order(&self.node.specs.proposals, database, by, &action).await?;
        refused.map_or(Ok(index), Err)
    }

    /// Lets all online nodes fetch and check the packages, and returns the plan.
    pub(crate) async fn plan(&self, request: &UpgradeRequest, by: &str) -> Result<Plan, Failure> {
        let UpgradeRequest { sha256, version, keep_version, host, reboot, move_all, stop, first, skip, watch_s } =
            request.clone();
        let watch_s = watch_s.unwrap_or(WATCH_S_DEFAULT);
        if watch_s > WATCH_S_MAX {
            return Err(Failure::invalid("the first node can be watched for at most a day"));
        }
        if keep_version && (sha256.is_some() || version.is_some()) {
            return Err(Failure::invalid("keep_version cannot be combined with a package or a version"));
        }
        for name in first.iter().chain(&skip) {
            self.node.specs.find(name).await?;
        }
        let reboot = reboot.unwrap_or_default();
        let mut work = UpgradeWork { version, sha256, rollback: false, host, reboot, move_all, stop };
        if !keep_version && work.version.is_none() {
            // All nodes must get the same version, also if their package sources differ.
            let own = PrepareUpgradeRequest { work: UpgradeWork { host: false, ..work.clone() }, newest: true };
            let own = self.node.prepare(own).await.map_err(|failure| failure.context(self.node.here()))?;
            work.version = Some(own.version);
        }
        let view = self.node.placer.view().await?;
        let online = view.nodes().filter(|(name, node)| node.standing == NodeVerdict::Online && !skip.contains(name));
        let asked: Vec<_> = online.map(|(name, _node)| self.prepare(name.clone(), work.clone())).collect();
        let found = stream::iter(asked).buffer_unordered(FETCHING_MAX).filter_map(std::future::ready).collect().await;
        let (leader, view) = (self.leader().await, self.node.placer.view().await?);
        let options = Options { by, work, watch_s, first: first.as_ref(), leader: leader.as_ref(), skip: &skip };
        Ok(plan(&view, &found, options, wall_now()))
    }

    /// Lets a node fetch the packages. Returns `None` if it goes offline meanwhile.
    async fn prepare(&self, name: Name, work: UpgradeWork) -> Option<(Name, Result<NodePackages, String>)> {
        let request = PrepareUpgradeRequest { work, newest: false };
        let asked = async {
            if name == self.node.here() {
                return self.node.prepare(request).await;
            }
            let there = self.node.client.on(Some(&name)).service("cluster").deadline(FETCH_LIMIT);
            there.call::<PrepareUpgrade>(request).await
        };
        // A call to a node that has lost power would end only at its deadline.
        let offline = async {
            let mut period = every(PERIOD);
            while self.node.specs.find(&name).await.is_ok_and(|node| node.is_online) {
                period.tick().await;
            }
        };
        let found = tokio::select! {
            found = asked => found,
            () = offline => return None,
        };
        let packages =
            |HostPackages { installed, updates, needs_reboot, .. }| NodePackages { installed, updates, needs_reboot };
        Some((name, found.map(packages).map_err(|failure| failure.message)))
    }

    /// Returns whether this node coordinates. If two nodes believe that, the log rejects the entries of the slower one.
    pub(crate) async fn leads(&self) -> bool {
        let peers = self.node.peers.borrow().clone();
        peers.is_alone() || (peers.is_controller && self.leader().await.as_ref() == Some(&peers.here))
    }

    async fn leader(&self) -> Option<Name> {
        self.node.client.own("hub").deadline(ANSWER_LIMIT).call::<GetQuorum>(Empty {}).await.ok()?.leader
    }
}

/// Returns the current errors of the cluster, or `None` if no monitor answers.
pub(crate) async fn health_errors(client: &Client) -> Option<Vec<HealthError>> {
    // Only controllers ask, and each has a monitor. That of another node refuses the call of a daemon.
    let monitor = client.own("monitor").deadline(ANSWER_LIMIT);
    let lines = monitor.call::<GetScore>(ScoreRequest::default()).await.ok()?.groups;
    let lines = lines.iter().filter(|line| line.severity == Severity::Error && line.kind != Kind::Upgrade);
    let errors = lines.flat_map(|line| {
        line.problems.iter().map(|problem| HealthError {
            key: format!("{} {} {}", line.rule, line.kind, problem.name),
            node: problem.node.clone(),
            text: format!("{} {}: {}", line.kind, problem.name, problem.text()),
        })
    });
    Some(errors.collect())
}

/// Returns the upgrade and all nodes, if the upgrade needs a coordinator.
fn open(state: &State) -> Option<(UpgradeRecord, BTreeMap<Name, NodeRecord>)> {
    let upgrade = read(state).filter(|upgrade| {
        matches!(upgrade.spec.state, UpgradeState::Running | UpgradeState::Waiting)
            || upgrade.spec.nodes.0.values().any(|node| node.state == UpgradeNodeState::Working)
    })?;
    let nodes = state.objects(Kind::Node).filter_map(|record| read_node(state, record));
    Some((upgrade, nodes.map(|node| (node.name.clone(), node)).collect()))
}

#[cfg(test)]
mod tests {
    use acp_base::Code;
    use acp_dev_fakes::{Nodes, only};
    use acp_io_daemon::Router;
    use acp_wire_api::monitor::{self, Score};

    use super::*;

    fn add_monitor(nodes: &mut Nodes, node: &str, answer: Result<Score, Failure>) {
        let mut router = Router::new();
        router.once::<GetScore, _, _>(move |_call| std::future::ready(answer.clone()));
        nodes.add(node, "monitor", vec![only::<GetScore>(monitor::interface())], router);
    }

    #[tokio::test]
    async fn the_own_monitor_is_asked_although_the_agent_prefers_another_controller() {
        let healthy = Score {
            at_ms: 0,
            score: 100,
            state: Severity::Healthy,
            summary: String::new(),
            groups: Vec::new(),
            kinds: Vec::new(),
        };
        let mut nodes = Nodes::start();
        add_monitor(&mut nodes, "n1", Ok(healthy));
        add_monitor(&mut nodes, "n2", Err(Failure::new(Code::PermissionDenied, "a daemon of another node")));
        nodes.script().hub = "n2".into();
        let errors = health_errors(&Client::new(nodes.run("n1"))).await;
        assert!(errors.expect("the monitor of n1 answers").is_empty());
    }
}
