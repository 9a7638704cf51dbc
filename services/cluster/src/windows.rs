//! Starts upgrades and migrations in maintenance windows, while this node leads the log.
//!
//! Not part of this module: when an upgrade is due (`acp_core_maintenance`), and the upgrade itself (`upgrade`).

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Failure, Name};
use acp_core_cdb::{Spec, State};
use acp_core_maintenance::{OpenWindows, automatic_upgrade, upgrade::may_start};
use acp_io_daemon::{every, wall_now};
use acp_wire_api::{
    cluster::{BalanceSystem, FindMigrations, FindMigrationsRequest, UpgradeRequest},
    hypervisor::MoveSystemRequest,
};
use acp_wire_model::{Kind, entry::NodeVerdict, upgrade::RebootPolicy, window::WindowTask};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::upgrade::{Upgrader, health_errors, read};

/// Interval at which the windows are looked at.
const PERIOD: Duration = Duration::from_secs(5);

/// Pause after a migration, after an error, and while the cluster is not well. Nodes measure their memory in this time.
const SHORT_PAUSE: Duration = Duration::from_secs(30);

/// Pause after a plan without migrations.
const LONG_PAUSE: Duration = Duration::from_secs(300);

/// Time limit for a plan of migrations.
const PLAN_LIMIT: Duration = Duration::from_secs(120);

/// Maximum time to wait for a migration.
const MIGRATION_LIMIT: Duration = Duration::from_secs(3_600);

/// Time for which a system stays after its migration has failed.
const FAILED_PAUSE: Duration = Duration::from_secs(86_400);

/// Returns the windows that are open now.
pub(crate) fn open_windows(state: &State) -> OpenWindows {
    let windows = state.objects(Kind::Window).filter_map(|record| match &record.spec {
        Spec::Window(spec) => Some((&record.name, spec)),
        _ => None,
    });
    let nodes: Vec<_> = state.objects(Kind::Node).map(|record| record.name.clone()).collect();
    OpenWindows::in_time_zones(windows, &nodes, wall_now(), |zone, time| time.offset_ms(zone))
}

/// Does the tasks of open windows. A new leader repeats a plan, and may repeat a migration that has failed.
#[derive(Debug)]
pub(crate) struct WindowRunner {
    upgrader: Upgrader,
    /// The windows for which an upgrade was last planned.
    planned: OpenWindows,
    /// Systems whose migration has failed, with the time.
    failed: BTreeMap<Name, Instant>,
}

impl WindowRunner {
    pub(crate) fn new(upgrader: Upgrader) -> Self {
        Self { upgrader, planned: OpenWindows::default(), failed: BTreeMap::new() }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(mut self, drain: CancellationToken) {
        let mut period = every(PERIOD);
        let rounds = async {
            // A change of the open windows ends a pause.
            let mut paused = (OpenWindows::default(), Instant::now());
            loop {
                period.tick().await;
                let open = self.upgrader.node.database.look(open_windows).await.unwrap_or_default();
                if open == paused.0 && (open == OpenWindows::default() || Instant::now() < paused.1) {
                    continue;
                }
                let pause = self.round(&open).await.unwrap_or_else(|failure| {
                    tracing::info!(%failure, "cannot do the tasks of the maintenance window yet");
                    SHORT_PAUSE
                });
                paused = (open, Instant::now() + pause);
            }
        };
        drain.run_until_cancelled(rounds).await;
    }

    /// Starts an upgrade or does one migration. Returns the pause before the next round.
    async fn round(&mut self, open: &OpenWindows) -> Result<Duration, Failure> {
        if !self.upgrader.leads().await {
            return Ok(PERIOD);
        }
        let node = self.upgrader.node.clone();
        let last = node.database.look(read).await?;
        let last_spec = last.as_ref().map(|last| &last.spec);
        let view = node.placer.view().await?;
        if let Some((_opened_ms, window)) = open.due_upgrade(last_spec).filter(|_| *open != self.planned) {
            let absent = view.nodes().filter(|(name, node)| {
                node.standing != NodeVerdict::Online || node.parked || node.drained || !open.maintains(name)
            });
            let request = UpgradeRequest {
                keep_version: true,
                host: open.does(WindowTask::Updates),
                reboot: open.does(WindowTask::Reboots).then_some(RebootPolicy::Needed),
                skip: absent.map(|(name, _node)| name.clone()).collect(),
                ..UpgradeRequest::default()
            };
            let by = format!("window {window}");
            match automatic_upgrade(self.upgrader.plan(&request, &by).await?, last_spec) {
                Some(upgrade) => drop(self.upgrader.write(last.as_ref(), &upgrade, by).await?),
                None => tracing::info!(%window, "no host needs an update or a reboot"),
            }
            self.planned = open.clone();
            return Ok(PERIOD);
        }
        let is_upgrading = last_spec.is_some_and(|last| may_start(last).is_err());
        if !open.does(WindowTask::Balance) || is_upgrading || view.nodes().any(|(_name, node)| node.is_going_down) {
            return Ok(SHORT_PAUSE);
        }
        if health_errors(&node.client).await.is_none_or(|errors| !errors.is_empty()) {
            return Err(Failure::precondition("no system is migrated while there are errors; see: acpctl health"));
        }
        let closed = view.nodes().filter(|(name, _node)| !open.does_on(WindowTask::Balance, name));
        let staying = closed.flat_map(|(name, _node)| view.systems_on(name)).filter(|system| system.spec.floating);
        let staying = staying.map(|system| system.name.clone()).collect();
        self.balance(staying).await
    }

    /// Does the first migration of a new plan that leaves these systems where they are.
    async fn balance(&mut self, staying: Vec<Name>) -> Result<Duration, Failure> {
        let node = &self.upgrader.node;
        self.failed.retain(|_system, at| at.elapsed() < FAILED_PAUSE);
        let request =
            FindMigrationsRequest { disks: false, skip: self.failed.keys().cloned().chain(staying).collect() };
        let plan = node.client.own("cluster").deadline(PLAN_LIMIT).call::<FindMigrations>(request).await?;
        let Some(first) = plan.moves.into_iter().next() else { return Ok(LONG_PAUSE) };
        let (system, from, to) = (first.system, first.from, first.to);
        tracing::info!(%system, %from, %to, reason = first.reason, "migrating a system in a maintenance window");
        let source = node.client.on(Some(&from).filter(|from| **from != node.here())).service("cluster");
        let request = MoveSystemRequest { name: system.clone(), to, reason: Some(first.reason), pause_max_ms: None };
        if let Err(failure) = source.deadline(MIGRATION_LIMIT).call::<BalanceSystem>(request).await {
            tracing::warn!(%system, %failure, "cannot migrate a system in a maintenance window");
            self.failed.insert(system, Instant::now());
        }
        Ok(SHORT_PAUSE)
    }
}
