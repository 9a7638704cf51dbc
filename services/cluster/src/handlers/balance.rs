//! Handlers for rebalancing.
//!
//! Not part of this module: which migration is best (`acp_core_placement`).
//!
//! **Invariant**: a plan contains only migrations that the hypervisors of both nodes have confirmed.

use acp_core_system::convergence::in_words;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_cdb::{Spec, State};
use acp_core_placement::{BalanceFacts, Balancer, Migration, View};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty,
    cluster::{BALANCE_REASON, BalanceMove, BalancePlan, BalanceSystem, FindMigrations, NodeLoad},
    hypervisor::{CheckMoveReply, MoveSystem, MoveSystemRequest, PredictMove},
    monitor::{AVERAGES_MAX, CpuAveragesRequest, GetCpuAverages},
};
use acp_wire_model::{Kind, entry::Action, window::WindowTask};
use tokio::time::{Instant, timeout_at};

use super::App;
use crate::windows::open_windows;

/// Maximum number of migrations in a plan, and of migrations that hypervisors are asked about.
const MOVES_MAX: usize = 10;
const ASKED_MAX: usize = 100;

/// Time limit for a hypervisor or a monitor to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);

/// Time before the deadline of a call at which a plan ends, so that the caller gets the part that is known.
const REPLY_RESERVE: Duration = Duration::from_secs(1);

/// Longest predicted pause of a guest that is worth a better balance, in milliseconds.
const PAUSE_MS_MAX: u64 = 1_000;

/// Time for which rebalancing does not migrate a system again, in milliseconds.
const REST_MS: u64 = 86_400_000;

pub(super) async fn find(app: Arc<App>, call: Call<FindMigrations>) -> Result<BalancePlan, Failure> {
    let (view, mut remaining) = (app.placer.view().await?, Vec::new());
    let cpu_percent = app.cpu_averages(&view).await.unwrap_or_else(|failure| {
        remaining.push(format!("processor load is unknown, and counts as 0: {}", failure.message));
        BTreeMap::new()
    });
    let held = call.request.skip.iter().map(|name| (name.clone(), "it is skipped".to_owned())).collect();
    let (with_disks, recent) = (call.request.disks, app.recently_balanced().await?);
    let facts = BalanceFacts { cpu_percent, with_disks, recent, held, refused: BTreeMap::new() };
    let mut balancer = Arc::new(Balancer { view, facts });
    let loads = balancer.loads().into_iter();
    let nodes =
        loads.map(|(name, load)| NodeLoad { name, cpu_percent: load.cpu, memory_percent: load.memory }).collect();
    let until = call.context.deadline.checked_sub(REPLY_RESERVE).unwrap_or_else(Instant::now);
    let (mut moves, mut asked) = (Vec::new(), 0);
    while let Some(migration) = compute(&balancer, Balancer::best).await? {
        asked += 1;
        let is_full = moves.len() == MOVES_MAX || asked > ASKED_MAX;
        let answer = if is_full { None } else { timeout_at(until, app.confirm(&migration)).await.ok() };
        let Some(answer) = answer else {
            remaining.push("more migrations may help; plan again after these".to_owned());
            break;
        };
        let (balancer, name) = (Arc::make_mut(&mut balancer), migration.system.name.clone());
        match answer {
            Ok(CheckMoveReply { pause_ms: Some(pause_ms), .. }) if pause_ms > PAUSE_MS_MAX => {
                let pause = in_words(Duration::from_millis(pause_ms));
                balancer.facts.held.insert(name, format!("a migration would pause its guest for about {pause}"));
            }
            Ok(CheckMoveReply { is_running: true, pause_ms: None, obstacles, .. }) if obstacles.is_empty() => {
                balancer.facts.held.insert(name, "the pause of its guest could not be predicted".to_owned());
            }
            Ok(reply) if reply.obstacles.is_empty() => {
                balancer.accept(&migration);
                moves.push(describe(migration, &reply));
            }
            Ok(reply) => drop(balancer.facts.refused.insert((name, migration.to), reply.obstacles.join("; "))),
            Err(failure) => drop(balancer.facts.held.insert(name, failure.message)),
        }
    }
    remaining.extend(compute(&balancer, Balancer::remaining).await?);
    Ok(BalancePlan { nodes, moves, remaining })
}

/// Migrates a system for a window. The leader of the log calls this, but the scope of a node does not allow migrations, so
/// this node checks that a window does.
pub(super) async fn migrate(app: Arc<App>, call: Call<BalanceSystem>) -> Result<Empty, Failure> {
    let (caller, name, here) = (call.caller.node(), call.request.name.clone(), app.here());
    let is_allowed = move |state: &State| {
        let system = state.find(Kind::System, name.as_str()).map(|record| &record.spec);
        caller.is_none_or(|caller| state.is_controller(caller))
            && open_windows(state).does_on(WindowTask::Balance, &here)
            && matches!(system, Some(Spec::System(spec)) if spec.floating && spec.placement.balance != Some(false))
    };
    app.reach(Some(app.hubs.read_index().await?)).await?;
    if !app.database.look(is_allowed).await? {
        let text = "only a controller may ask for this, for a floating system, while a window with balance is open";
        return Err(Failure::new(Code::PermissionDenied, text));
    }
    let started = app.maintainer.hypervisor().call::<MoveSystem>(call.request).await?;
    app.maintainer.ended(started).await.map(|()| Empty {})
}

/// Computes on a separate thread, because there may be very many systems.
async fn compute<T: Send + 'static>(balancer: &Arc<Balancer>, work: fn(&Balancer) -> T) -> Result<T, Failure> {
    let balancer = Arc::clone(balancer);
    let computed = tokio::task::spawn_blocking(move || work(&balancer)).await;
    computed.map_err(|error| Failure::internal(format!("the plan has failed: {error}")))
}

fn describe(Migration { system, to, reason }: Migration, reply: &CheckMoveReply) -> BalanceMove {
    BalanceMove {
        from: system.spec.node.clone(),
        to,
        reason: format!("{BALANCE_REASON}{reason}"),
        memory_bytes: if reply.is_running { system.spec.memory_bytes } else { ByteSize(0) },
        disk_bytes: if system.spec.floating { ByteSize(0) } else { reply.disk_bytes },
        system: system.name,
    }
}

impl App {
    /// Asks the hypervisor of a system for the obstacles and the pause of a migration. It measures for about two seconds.
    async fn confirm(&self, Migration { system, to, .. }: &Migration) -> Result<CheckMoveReply, Failure> {
        let from = Some(&system.spec.node).filter(|from| **from != self.here());
        let hypervisor = self.maintainer.client.on(from).service("hypervisor").deadline(ANSWER_LIMIT);
        hypervisor
            .call::<PredictMove>(MoveSystemRequest {
                name: system.name.clone(),
                to: to.clone(),
                reason: None,
                pause_max_ms: None,
            })
            .await
    }

    /// Returns the processor time of the running systems in the last hour, in percent of one processor.
    #[expect(clippy::cast_possible_truncation, reason = "a percentage is small, and the cast saturates")]
    async fn cpu_averages(&self, view: &View) -> Result<BTreeMap<Name, u64>, Failure> {
        let all = |state: &State| state.objects(Kind::System).map(|record| (record.name.clone(), record.uid)).collect();
        let mut systems: Vec<(Name, Uid)> = self.database.look(all).await?;
        systems.retain(|(name, _uid)| view.system(name).is_some_and(|system| system.is_on));
        let (monitor, mut averages) =
            (self.maintainer.client.service("monitor").deadline(ANSWER_LIMIT), BTreeMap::new());
        for part in systems.chunks(AVERAGES_MAX) {
            let request = CpuAveragesRequest { systems: part.iter().map(|(_name, uid)| *uid).collect() };
            let percent = monitor.call::<GetCpuAverages>(request).await?.percent;
            averages
                .extend(part.iter().zip(percent).map(|((name, _uid), percent)| (name.clone(), percent.round() as u64)));
        }
        Ok(averages)
    }

    /// Returns the systems that rebalancing has migrated in the last day. Drains and failovers do not count, so that a node
    /// gets systems again after its reboot.
    async fn recently_balanced(&self) -> Result<BTreeSet<Name>, Failure> {
        let since_ms = wall_now().0.saturating_sub(REST_MS);
        let moves = self.logged_moves().await?.into_iter().filter(|entry| entry.time.0 >= since_ms);
        let moved = moves.filter_map(|entry| match entry.action {
            Action::Move { system, reason, .. } if reason.contains(BALANCE_REASON) => Some(system),
            _ => None,
        });
        let moved: Vec<Uid> = moved.collect();
        self.database
            .look(move |state| moved.iter().filter_map(|uid| Some(state.get(*uid)?.name.clone())).collect())
            .await
    }
}
