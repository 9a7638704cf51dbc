//! Restores the protection of this node's systems: finds a new partner, and moves a system away from a failed disk.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::State;
use acp_core_storage::mirror::status::MirroredSystem;
use acp_io_daemon::wall_now;
use acp_io_rpc::until;
use acp_wire_api::hypervisor::{MoveSystem, MoveSystemRequest, ShutdownSystem, ShutdownSystemRequest};
use acp_wire_model::{
    Kind,
    entry::{Action, NodeVerdict},
    mirror::MirrorPhase,
    system::PowerIntent,
};
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::App;

/// Interval of the checks. A disk counts as failed at the second one, because a new primary may not have reported yet.
const PERIOD: Duration = Duration::from_secs(15);

/// Number of checks after which a failed move is repeated. Each attempt restarts a container.
const CHECKS_PER_MOVE: u32 = 40;

/// Time for which a partner may be away before a spare node replaces it, in milliseconds.
const PARTNER_AWAY_MAX_MS: u64 = 30 * 60_000;

/// Runs until it is dropped.
pub(crate) async fn run(app: Arc<App>) {
    let (mut period, mut suspects) = (interval(PERIOD), BTreeMap::<Uid, u32>::new());
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        period.tick().await;
        let here = app.here();
        let own = move |state: &State| {
            let systems = state
                .objects(Kind::System)
                .filter(|system| system.runtime.mirror.is_some() && system.nodes.is_only(&here));
            systems
                .filter_map(|system| Some((system.uid, system.runtime.is_on(), system.mirrored()?)))
                .collect::<Vec<_>>()
        };
        let before = std::mem::take(&mut suspects);
        for (uid, is_on, system) in app.database.look(own).await.unwrap_or_default() {
            let done = match system.mirror.phase {
                _ if !system.spec.floating => Ok(()),
                MirrorPhase::Both if app.has_lost_its_disk(&system).await => {
                    let checks = before.get(&uid).map_or(0, |checks| (checks + 1) % CHECKS_PER_MOVE);
                    suspects.insert(uid, checks);
                    if checks == 1 { app.leave_disk(uid, &system, is_on).await } else { Ok(()) }
                }
                MirrorPhase::Both | MirrorPhase::New => Ok(()),
                MirrorPhase::Sole | MirrorPhase::Resync => app.replace_partner(uid, &system).await,
            };
            if let Err(failure) = done {
                tracing::info!(system = %system.name, %failure, "cannot restore the protection of a system yet");
            }
        }
    }
}

impl App {
    async fn has_lost_its_disk(&self, MirroredSystem { spec, mirror, .. }: &MirroredSystem) -> bool {
        let copy = async |node| self.copy_on(&mirror.pool, node).await.ok().flatten();
        copy(Some(&spec.node)).await.is_some_and(|own| own.version == mirror.version && !own.is_attached)
            && copy(spec.partner.as_ref()).await.is_some_and(|other| other.is_usable)
    }

    /// Moves a system to the copy that it already uses. A container restarts for that.
    async fn leave_disk(
        &self,
        uid: Uid,
        MirroredSystem { name, spec, .. }: &MirroredSystem,
        is_on: bool,
    ) -> Result<(), Failure> {
        let Some(to) = spec.partner.clone() else { return Ok(()) };
        let (hypervisor, restarts) = (self.maintainer.client.service("hypervisor"), is_on && spec.is_container());
        let reason = Some(format!("the disk of node {} has failed", spec.node));
        let moved = async {
            if restarts {
                let request = ShutdownSystemRequest { name: name.clone(), within_ms: None, force: false };
                self.maintainer.ended(hypervisor.call::<ShutdownSystem>(request).await?).await?;
            }
            let request = MoveSystemRequest { name: name.clone(), to, reason, pause_max_ms: None };
            self.maintainer.ended(hypervisor.call::<MoveSystem>(request).await?).await
        };
        let moved = moved.await;
        if restarts {
            let start = Action::Power { system: uid, intent: PowerIntent::On, report: None };
            until(Instant::now() + PERIOD * CHECKS_PER_MOVE, PERIOD, "the start of a container", || {
                self.order_own(&start)
            })
            .await?;
        }
        moved
    }

    /// Gives the second copy to the first spare node that can take it. A parked partner is expected back.
    async fn replace_partner(
        &self,
        uid: Uid,
        MirroredSystem { spec, mirror, .. }: &MirroredSystem,
    ) -> Result<(), Failure> {
        if mirror.partner.is_some() && wall_now().0.saturating_sub(mirror.since_ms) < PARTNER_AWAY_MAX_MS {
            return Ok(());
        }
        let view = self.placer.view().await?;
        let partner = spec.partner.as_ref().and_then(|partner| view.node(partner));
        if partner.is_some_and(|partner| partner.standing != NodeVerdict::Down || partner.parked) {
            return Ok(());
        }
        let spare = view.nodes().filter(|(name, node)| {
            **name != spec.node
                && node.standing == NodeVerdict::Online
                && !(node.is_witness || node.drained || node.parked)
        });
        let mut result = Ok(());
        for node in spare.map(|(name, _node)| name.clone()).collect::<Vec<Name>>() {
            let action = Action::Update {
                kind: Kind::System,
                uid,
                patch: json!({ "partner": node }),
                runtime: None,
                if_version: None,
            };
            result = async {
                self.check_mirror(&action).await?;
                self.order_own(&action).await
            }
            .await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn order_own(&self, action: &Action) -> Result<(), Failure> {
        let actor = (format!("cluster@{}", self.here()), String::new());
        crate::failover::order(&self.proposals, &self.database, actor, action).await?.refused.map_or(Ok(()), Err)
    }
}
