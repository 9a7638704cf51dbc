//! Maintenance of this node: performs the steps of the drain, reboot, shutdown or upgrade in its spec. This does not depend on the
//! caller that requested it.
//!
//! Not part of this module: which step comes next (`acp_core_maintenance`). During a reboot, the guests that remain are
//! shut down and started by the hypervisor, and are not recorded in the log. So they start again without a quorum.

mod guests;
mod install;
mod migrations;
mod restore;
mod spec;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Mutex, Name};
use acp_core_maintenance::{Facts, Guests, Installation, Next, fail, next, quorum_obstacle};
use acp_core_placement::View;
use acp_io_daemon::wall_now;
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{
    Empty,
    cluster::{Drain, RebootPlan},
    framework::{GetBootId, ListUnits, PowerOffHost, RebootHost},
    hub::{GetQuorum, Transfer, TransferRequest},
};
use acp_wire_model::{
    entry::NodeVerdict,
    maintenance::{Maintenance, MaintenanceAction, MaintenanceStep},
    unit::UnitState,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::install::FETCH_LIMIT;
pub(crate) use self::spec::{NodeRecord, NodeSpecs, difference, read as read_node};
use crate::{packages::Packages, peers::Peers, placing::Placer, service::Handle};

/// Pause before a failed or blocked step is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Time limit for handing over the leadership before the host goes down.
const HANDOVER_LIMIT: Duration = Duration::from_secs(15);

/// Performs the maintenance of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Maintainer {
    pub(crate) client: Client,
    pub(crate) database: Handle,
    pub(crate) specs: NodeSpecs,
    pub(crate) placer: Placer,
    pub(crate) packages: Packages,
    pub(crate) peers: watch::Receiver<Arc<Peers>>,
    progress: Arc<watch::Sender<Drain>>,
    /// Systems whose migration has failed, with the time.
    failed: Arc<Mutex<BTreeMap<Name, Instant>>>,
    /// Start of this daemon.
    started: Instant,
}

/// State of the current step. It is lost when the daemon restarts.
#[derive(Debug)]
struct CurrentStep {
    /// The step, and its start according to the log.
    key: Option<(MaintenanceStep, u64)>,
    began: Instant,
    /// See [`Facts::remaining`].
    remaining: Option<Vec<String>>,
    /// Whether the host was told to go down.
    is_host_told: bool,
    /// See [`Facts::guests`].
    guests: Guests,
    /// Last answer of the hypervisor about its guests, or the start of the step.
    answered: Instant,
}

impl CurrentStep {
    fn new(key: Option<(MaintenanceStep, u64)>) -> Self {
        let began = Instant::now();
        Self { key, began, remaining: None, is_host_told: false, guests: Guests::Running, answered: began }
    }
}

impl Maintainer {
    pub(crate) fn new(
        client: Client,
        specs: NodeSpecs,
        placer: Placer,
        packages: Packages,
        peers: watch::Receiver<Arc<Peers>>,
    ) -> Self {
        let database = specs.database.clone();
        let started = Instant::now();
        Self {
            client,
            database,
            specs,
            placer,
            packages,
            peers,
            progress: Arc::default(),
            failed: Arc::default(),
            started,
        }
    }

    /// Runs until the daemon is drained.
    pub(crate) async fn run(self, drain: CancellationToken) {
        // Notified whenever this node's spec has changed.
        let (mut changes, mut current) = (self.peers.clone(), CurrentStep::new(None));
        let steps = async {
            loop {
                changes.mark_unchanged();
                let pause = self.step(&mut current).await.unwrap_or_else(|failure| {
                    tracing::debug!(%failure, "cannot continue the maintenance of this node yet");
                    RETRY_PAUSE
                });
                if let Ok(Err(_closed)) = timeout(pause, changes.changed()).await {
                    return;
                }
            }
        };
        drain.run_until_cancelled(steps).await;
    }

    /// Returns the progress of the migrations.
    pub(crate) fn progress(&self) -> Drain {
        self.progress.borrow().clone()
    }

    /// Returns the effects of a reboot or shutdown. Nothing is changed.
    pub(crate) async fn plan_reboot(&self, move_all: bool) -> Result<RebootPlan, Failure> {
        self.boot_id().await?;
        let reboot = Maintenance { move_all, ..Maintenance::new(MaintenanceAction::Reboot, String::new(), 0) };
        let (view, here) = (self.placer.view().await?, self.here());
        let Drain { migrations, unmovable: mut stays, .. } = self.plan(&reboot).await?;
        stays.retain(|stay| stay.is_on);
        let leaving = self.leaving(&reboot, &view);
        let shutdowns = view.systems_on(&here).filter(|system| system.is_on && !leaving.contains(system));
        let shutdowns = shutdowns.map(|system| system.name.clone()).collect();
        Ok(RebootPlan { migrations, shutdowns, unmovable: stays, no_quorum: quorum_obstacle(&view, &here) })
    }

    /// Performs the next action. Returns how long to wait afterwards, unless the spec of the node changes.
    async fn step(&self, current: &mut CurrentStep) -> Result<Duration, Failure> {
        let own = self.own().await?;
        let key = own.spec.maintenance.as_ref().map(|maintenance| (maintenance.step, maintenance.since_ms));
        if current.key != key {
            let holds_guests = |key| matches!(key, Some((MaintenanceStep::Stop | MaintenanceStep::Down, _since)));
            if holds_guests(current.key) && !holds_guests(key) {
                self.restart_guests().await;
            }
            *current = CurrentStep::new(key);
            self.progress.send_replace(Drain::default());
            self.failed.lock().clear();
        }
        let Some(maintenance) = &own.spec.maintenance else { return Ok(Duration::MAX) };
        match self.decide(maintenance, current).await? {
            Next::Write(spec) => {
                if let Some(reason) = &spec.maintenance_failure {
                    tracing::warn!("{reason}");
                }
                self.specs.write(&own, &spec, self.actor()).await?;
            }
            Next::Install => self.begin_install(&own, maintenance).await?,
            Next::Migrate if maintenance.action == MaintenanceAction::Drain => {
                return self.drain(own.version, maintenance).await;
            }
            Next::Migrate => current.remaining = self.evacuate(maintenance).await?,
            Next::StopGuests => {
                current.guests = self.stop_guests(maintenance.force, current).await;
                if current.guests == Guests::Running {
                    return Ok(RETRY_PAUSE);
                }
            }
            Next::GoDown => {
                // The guests stay off only as long as the hypervisor is asked for that.
                current.guests = Guests::Running;
                if !current.is_host_told {
                    self.go_down(&own, maintenance).await?;
                    current.is_host_told = true;
                }
                return Ok(RETRY_PAUSE);
            }
            Next::Wait => return Ok(RETRY_PAUSE),
            Next::Restore => self.restore(&own, maintenance).await?,
        }
        Ok(Duration::ZERO)
    }

    async fn decide(&self, maintenance: &Maintenance, current: &CurrentStep) -> Result<Next, Failure> {
        let (view, node) = (self.placer.view().await?, self.here());
        let needs_boot = maintenance.is_going_down() && !current.is_host_told;
        let boot =
            match if needs_boot { self.boot_id().await } else { Ok(maintenance.boot.clone().unwrap_or_default()) } {
                Err(failure) if failure.code != Code::FailedPrecondition => return Err(failure),
                boot => boot,
            };
        let unready = if maintenance.step == MaintenanceStep::Check { self.unready(&view).await? } else { None };
        let is_installing = maintenance.step == MaintenanceStep::Install && maintenance.boot.is_some();
        let installation = if is_installing { self.installation(maintenance).await? } else { Installation::New };
        let facts = Facts {
            node: &node,
            view: &view,
            boot: boot.as_deref().map_err(|failure| failure.message.as_str()),
            now: wall_now(),
            waited: current.began.elapsed(),
            remaining: current.remaining.as_deref(),
            guests: &current.guests,
            unready: unready.as_deref(),
            installation: &installation,
        };
        Ok(next(maintenance, &facts))
    }

    /// Tells the host to reboot or to power off. If it refuses, the maintenance fails.
    async fn go_down(&self, own: &NodeRecord, maintenance: &Maintenance) -> Result<(), Failure> {
        if let Err(failure) = self.hand_over_leadership().await {
            tracing::info!(%failure, "cannot transfer the leadership before the host goes down");
        }
        tracing::info!(by = maintenance.by, "beginning the {} of the host", maintenance.action.word());
        let told = match maintenance.action {
            MaintenanceAction::Shutdown => self.framework().call::<PowerOffHost>(Empty {}).await,
            _ => self.framework().call::<RebootHost>(Empty {}).await,
        };
        match told {
            Err(refusal) if refusal.code == Code::FailedPrecondition => {
                self.specs.write(own, &fail(maintenance, &refusal.message, wall_now()), self.actor()).await.map(drop)
            }
            told => told.map(drop),
        }
    }

    /// Lets another voter lead, if this node does. The hub also tries that when it ends, but has little time then, and the guests
    /// of other nodes need a leader for their leases.
    async fn hand_over_leadership(&self) -> Result<(), Failure> {
        if self.peers.borrow().is_alone() {
            return Ok(());
        }
        let hub = self.client.own("hub").by(&self.actor()).deadline(HANDOVER_LIMIT);
        if hub.call::<GetQuorum>(Empty {}).await?.leader == Some(self.here()) {
            hub.call::<Transfer>(TransferRequest { to: None }).await?;
        }
        Ok(())
    }

    /// Returns why this node is not ready after its boot.
    async fn unready(&self, view: &View) -> Result<Option<String>, Failure> {
        let units = self.framework().call::<ListUnits>(Empty {}).await?.units;
        let is_settled = |state| matches!(state, UnitState::Ready | UnitState::Stopped);
        if let Some(unit) = units.iter().find(|unit| !unit.name.contains('@') && !is_settled(unit.status.state)) {
            return Ok(Some(format!("service {} is not ready", unit.name)));
        }
        let is_online = view.node(&self.here()).is_some_and(|node| node.standing == NodeVerdict::Online);
        Ok((!is_online).then(|| "the cluster does not see the node as online".to_owned()))
    }

    async fn boot_id(&self) -> Result<String, Failure> {
        Ok(self.framework().call::<GetBootId>(Empty {}).await?.id)
    }

    async fn own(&self) -> Result<NodeRecord, Failure> {
        let node = self.peers.borrow().node;
        self.specs.get(node).await
    }

    pub(crate) fn here(&self) -> Name {
        self.peers.borrow().here.clone()
    }

    pub(crate) fn actor(&self) -> String {
        format!("cluster@{}", self.here())
    }

    fn framework(&self) -> ServiceClient {
        self.client.own("framework")
    }

    pub(crate) fn hypervisor(&self) -> ServiceClient {
        self.client.own("hypervisor").by(&self.actor())
    }
}
