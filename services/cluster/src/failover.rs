//! Failover of floating systems: starts them on another node if their node has failed or cannot run them. Runs next to
//! the leader of the log.
//!
//! Not part of this module: when a failover is due (`acp_core_lease::Failover`), and which node is best
//! (`acp_core_placement`).
//!
//! **Invariant**: a system runs only once even if a decision here is wrong. The log rejects a `Move` unless the system
//! and its lease are unchanged since the decision, and the storage locks out a node that writes too late.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure, Name, Uid, WallTime};
use acp_core_cdb::{FailoverState, Hash, Record, Spec, State};
use acp_core_lease::{Failover, UnleasedSystem};
use acp_core_placement::{View, refusals, turn};
use acp_io_daemon::{boot_now, every, wall_now};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    hub::{GetQuorum, Proposal},
};
use acp_wire_model::{
    Kind,
    entry::{Action, ArmingAct, NodeVerdict},
    system::SystemSpec,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    peers::Peers,
    placing::Placer,
    proposer::{PendingProposal, ProposalOutcome},
    service::Handle,
};

/// Interval at which systems without a lease are searched, a small part of the few seconds within which they should run
/// again.
const PERIOD: Duration = Duration::from_millis(200);

/// Maximum number of failovers of one system within [`STARTS_WINDOW`], counted in the log. A system that no node can
/// run would move from node to node forever.
const STARTS_MAX: usize = 3;

/// See [`STARTS_MAX`].
const STARTS_WINDOW: Duration = Duration::from_secs(600);

/// Time for which a file server may keep the locks of a lost node: 90 s with NFS and 60 s with Ceph, plus one retry.
const LOCKS_KEPT_MAX: Duration = Duration::from_secs(120);

/// Time for which one view of the cluster is reused for several systems. It is shorter than the time for which
/// placements are remembered.
const VIEW_MAX: Duration = Duration::from_secs(2);

/// Time limit for this node's hub to report the leader.
const LEADER_LIMIT: Duration = Duration::from_secs(1);

/// Task that restarts the floating systems of the cluster while this node leads.
#[derive(Debug)]
pub(crate) struct FailoverTask {
    pub(crate) client: Client,
    pub(crate) database: Handle,
    pub(crate) proposals: mpsc::Sender<PendingProposal>,
    pub(crate) peers: watch::Receiver<Arc<Peers>>,
    pub(crate) placer: Placer,
}

/// The `Move` entry of a failover, without the target node.
#[derive(Debug)]
struct Order {
    name: Name,
    version: u64,
    from: Name,
    /// Reason in a few words.
    cause: String,
}

impl FailoverTask {
    /// Runs until the daemon is drained.
    pub(crate) async fn run(self, drain: CancellationToken) {
        let (mut failover, mut period) = (Failover::default(), every(PERIOD));
        let mut peers = self.peers.clone();
        // The idle systems depend on the log only, so they are computed again only if it has changed.
        let mut known = (Hash::ZERO, FailoverState::default(), Vec::new());
        loop {
            let has_work = async { peers.wait_for(|peers| !peers.is_alone() && peers.is_controller).await.is_ok() };
            if drain.run_until_cancelled(has_work).await != Some(true)
                || drain.run_until_cancelled(period.tick()).await.is_none()
            {
                return;
            }
            let at = known.0;
            let news = |state: &State| (state.hash(), state.arming(), idle(state));
            match self.database.look(move |state| (state.hash() != at).then(|| news(state))).await {
                Ok(Some(news)) => known = news,
                Ok(None) => {}
                Err(_ending) => continue,
            }
            let (_hash, arming, idle) = &known;
            if let Some(until) = arming.disarmed_until {
                if wall_now() >= until && self.leads().await {
                    self.arm().await;
                }
                continue;
            }
            let due = failover.due(boot_now(), idle);
            if due.is_empty() || !self.leads().await {
                continue;
            }
            let mut seen = None;
            for one in due {
                let Err(failure) = self.start_elsewhere(one, &mut failover, &mut seen).await else { continue };
                if failover.failed(one.system, boot_now()) {
                    tracing::warn!(system = %one.system, %failure, "cannot restart a floating system on another node yet");
                } else {
                    tracing::debug!(system = %one.system, %failure, "still cannot restart the system on another node");
                }
            }
        }
    }

    /// Returns whether this node's hub is the leader, as far as it knows. If it is wrong, another node proposes the
    /// same `Move`, and one of the two is rejected.
    async fn leads(&self) -> bool {
        let hub = self.client.own("hub").deadline(LEADER_LIMIT);
        let leader = hub.call::<GetQuorum>(Empty {}).await.ok().and_then(|quorum| quorum.leader);
        leader.is_some_and(|leader| leader == self.peers.borrow().here)
    }

    /// Moves a system to the first node of the ranking that can run it. `seen` is the view that was used for the
    /// previous system.
    async fn start_elsewhere(
        &self,
        one: UnleasedSystem,
        failover: &mut Failover,
        seen: &mut Option<(Instant, View)>,
    ) -> Result<(), Failure> {
        let Some(Order { name, version, from, cause }) = self.database.look(move |state| to_order(state, one)).await?
        else {
            return Ok(());
        };
        if self.database.look(move |state| awaits_locks(state, one, wall_now())).await? {
            return Ok(());
        }
        if self.database.look(move |state| starts(state, one.system, wall_now(), STARTS_WINDOW)).await? >= STARTS_MAX {
            let text = format!(
                "system {name} was restarted on other nodes {STARTS_MAX} times within {STARTS_WINDOW:?}; waiting \
                 before the next attempt"
            );
            return Err(Failure::precondition(text));
        }
        let view = match seen.take().filter(|(at, _view)| at.elapsed() < VIEW_MAX) {
            Some(known) => known,
            None => (Instant::now(), self.placer.view().await?.for_failover()),
        };
        let (_at, view) = seen.insert(view);
        let Some(system) = view.system(&name).cloned() else { return Ok(()) };
        let mut ranked = self.placer.rank(view, &system);
        let mut fit = "fits best";
        if !ranked.iter().any(|(to, share)| *to != from && share.is_ok())
            && let Some(mut emptier) = view.after_preemption(&system)
        {
            (ranked, fit) = (self.placer.rank(&mut emptier, &system), "has room without its systems of low priority");
        }
        let nodes = self.database.look(nodes).await?;
        let able = ranked.iter().filter_map(|(to, share)| Some((to, *nodes.get(to)?, share.as_ref().ok()?)));
        let mut able: Vec<_> = able.filter(|(_to, node, _share)| *node != one.node).collect();
        // The reason why a system does not run on a node is not always known here. Nodes where it has failed before
        // come last, so it does not alternate between the nodes with the most free capacity.
        able.sort_by_key(|(_to, node, _share)| failover.recently_failed_on(one.system, *node));
        for (to, node, share) in able {
            let term = (one.term > 0).then_some(one.term);
            let reason = format!("{cause}; node {to} {fit}: {share}");
            let action = Action::Move {
                system: one.system,
                from: one.node,
                to: node,
                version,
                term,
                replica: None,
                is_migration: false,
                reason,
            };
            match self.order(&action).await? {
                None => {
                    tracing::info!(system = %name, %from, %to, "restarting a floating system on another node");
                    self.placer.put(&system, to);
                    failover.moved(one, boot_now());
                    return Ok(());
                }
                // Another node was faster, or the system runs again.
                Some(refusal) if refusal.code == Code::Conflict => return Ok(()),
                Some(refusal) => tracing::info!(system = %name, %to, %refusal, "a node cannot run the system"),
            }
        }
        let reason = refusals(&ranked).join("; ");
        Err(Failure::precondition(format!("{cause}, and no other node can run system {name}: {reason}")))
    }

    /// Switches failover on again when the time is over for which an operator switched it off.
    async fn arm(&self) {
        if let Err(failure) = self.order(&Action::Arming { act: ArmingAct::Arm }).await {
            tracing::warn!(%failure, "cannot switch failover on again, although the requested time is over");
        }
    }

    async fn order(&self, action: &Action) -> Result<Option<Failure>, Failure> {
        let actor = format!("cluster@{}", self.peers.borrow().here);
        order(&self.proposals, &self.database, (actor, String::new()), action).await.map(|outcome| outcome.refused)
    }
}

/// Proposes an action for this actor and request. Returns after it has been applied here.
pub(crate) async fn order(
    proposals: &mpsc::Sender<PendingProposal>,
    database: &Handle,
    (actor, request): (String, String),
    action: &Action,
) -> Result<ProposalOutcome, Failure> {
    let action = serde_json::to_value(action).map_err(|error| Failure::internal(error.to_string()))?;
    let (bytes, ending) = (action.to_string().len(), || Failure::unavailable("the cluster service is stopping"));
    let (answer, ordered) = oneshot::channel();
    let proposal = Proposal { actor, request, action };
    proposals.send(PendingProposal { proposal, bytes, answer }).await.map_err(|_unsent| ending())?;
    let outcome = ordered.await.map_err(|_ended| ending().changed(Change::Unknown))??;
    database.reach(outcome.index).await?;
    Ok(outcome)
}

/// Returns the floating systems that should run but have no lease, in the order in which they select their nodes.
fn idle(state: &State) -> Vec<UnleasedSystem> {
    let idle = |record: &Arc<Record>| {
        // Most systems are pinned and end here.
        let spec = system(record).filter(|_| record.runtime.is_on())?;
        let lease = state.lease(record.uid);
        if lease.is_some_and(|lease| lease.holder.is_some()) {
            return None;
        }
        let node = state.find(Kind::Node, spec.node.as_str())?.uid;
        let is_away = matches!(state.verdict(node), NodeVerdict::Down | NodeVerdict::Unmanaged);
        let idle = UnleasedSystem { system: record.uid, node, term: lease.map_or(0, |lease| lease.term), is_away };
        Some((turn(spec), idle))
    };
    let mut found: Vec<_> = state.objects(Kind::System).filter_map(idle).collect();
    found.sort_by_key(|(turn, _idle)| *turn);
    found.into_iter().map(|(_turn, idle)| idle).collect()
}

fn nodes(state: &State) -> BTreeMap<Name, Uid> {
    state.objects(Kind::Node).map(|node| (node.name.clone(), node.uid)).collect()
}

/// Returns how often a system was recently restarted on another node, according to the log.
fn starts(state: &State, system: Uid, now: WallTime, window: Duration) -> usize {
    let window = u64::try_from(window.as_millis()).unwrap_or(u64::MAX);
    let elsewhere = state.lease(system).unwrap_or_default().elsewhere;
    elsewhere.iter().flatten().filter(|at| now.0.saturating_sub(at.0) < window).count()
}

/// Returns the explanation and the remedy if a system that should run has used up its failovers.
pub(crate) fn describe_limit(state: &State, record: &Record, now: WallTime) -> Option<String> {
    system(record).filter(|_| record.runtime.is_on())?;
    let lease = state.lease(record.uid)?;
    let age = Duration::from_millis(now.0.saturating_sub(lease.elsewhere[STARTS_MAX - 1]?.0));
    let (left, window) = (STARTS_WINDOW.checked_sub(age)?.as_secs() / 60 + 1, STARTS_WINDOW.as_secs() / 60);
    let text = format!(
        "it has used up its {STARTS_MAX} failovers in {window} minutes; the next one is possible in {left} min"
    );
    Some(match lease.holder {
        Some(_) => text,
        None => format!("{text}; to start it on another node now: acpctl system set {} --on NODE", record.name),
    })
}

/// Returns whether a system has just come to its node, and its file server may still lock its disks. Any other node would
/// wait too, and the moves would use up the failovers that the system needs when its next node is lost.
fn awaits_locks(state: &State, one: UnleasedSystem, now: WallTime) -> bool {
    let disks =
        state.get(one.system).and_then(|record| system(record)).into_iter().flat_map(|spec| spec.disks.0.values());
    let mut pools = disks.filter_map(|disk| state.find(Kind::Pool, disk.pool.as_ref()?.as_str()));
    !one.is_away
        && starts(state, one.system, now, LOCKS_KEPT_MAX) > 0
        && pools.any(|pool| matches!(&pool.spec, Spec::Pool(pool) if pool.driver.is_remote()))
}

/// Builds the `Move` of a failover. Returns `None` if the system or its node no longer exists.
fn to_order(state: &State, one: UnleasedSystem) -> Option<Order> {
    let (record, from) = (state.get(one.system)?, state.get(one.node)?.name.clone());
    let cause = match state.verdict(one.node) {
        NodeVerdict::Online => format!("node {from} does not run the system"),
        standing => format!("node {from} is {}", standing.word()),
    };
    let cause = if record.runtime.mirror.is_some() { format!("{cause}; no write was lost") } else { cause };
    Some(Order { name: record.name.clone(), version: record.version, from, cause })
}

fn system(record: &Record) -> Option<&SystemSpec> {
    match &record.spec {
        Spec::System(spec) => Some(spec),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use acp_base::EpochId;
    use acp_core_cdb::{Outcome, encode};
    use acp_wire_model::{entry::Entry, system::PowerIntent};
    use serde_json::json;

    use super::*;

    const NODE: Uid = Uid::from_u128(1);

    fn apply(state: &mut State, action: Action) {
        let (index, epoch) = (state.index() + 1, EpochId { number: 1, id: Uid::from_u128(9) });
        let entry = Entry {
            index,
            epoch,
            time: WallTime(index),
            actor: "root".into(),
            request: String::new(),
            action,
            ruling: None,
        };
        let outcome = state.apply(&encode(&entry));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    #[test]
    fn a_system_waits_for_the_locks_of_its_server_unless_its_node_is_lost() {
        use acp_core_membership::{Command, Digest, NewNode, NewToken};
        use acp_wire_model::entry::LeaseAct;
        let (name, uid) = (|text: &str| text.parse::<Name>().expect("a name"), Uid::from_u128);
        let node = |number: u8| NewNode {
            uid: uid(number.into()),
            name: name(&format!("n{number}")),
            address: ([10, 9, 0, number], 9_000).into(),
            key: Digest::of(&[number]),
            root_key: None,
            systems: Vec::new(),
            witness: None,
        };
        let (mut state, token, system) = (State::default(), Digest::of(b"t"), uid(100));
        apply(&mut state, Action::Genesis { cluster: uid(8), node: NODE, node_name: name("n1") });
        apply(&mut state, Action::FeatureLevel { level: 1 });
        for command in [
            Command::Init { cluster: uid(8), name: name("prod"), authority: "30".to_owned(), node: node(1) },
            Command::CreateToken(NewToken {
                uid: uid(7),
                digest: token,
                lifetime_ms: 3_600_000,
                uses: 1,
                no_root_key: false,
            }),
            Command::Join { token, node: node(2) },
        ] {
            apply(&mut state, Action::Membership { command: json!(command) });
        }
        let spec = json!({"driver": "nfs", "source": "nas:/vms"});
        apply(&mut state, Action::Create { kind: Kind::Pool, name: name("nas"), uid: uid(99), spec });
        let spec = json!({"node": "n1", "floating": true, "disks": {"root": {"pool": "nas", "size_bytes": 1 << 30}}});
        apply(&mut state, Action::Create { kind: Kind::System, name: name("db"), uid: system, spec });
        apply(&mut state, Action::Power { system, intent: PowerIntent::On, report: None });
        for act in [LeaseAct::Grant { node: NODE }, LeaseAct::Revoke { node: NODE, term: 1 }] {
            apply(&mut state, Action::Lease { system, act });
        }
        let waits = |state: &State, is_away, now_s: u64| {
            awaits_locks(state, UnleasedSystem { is_away, ..idle(state)[0] }, WallTime(now_s * 1_000))
        };
        assert!(!waits(&state, false, 1), "the first failover is not delayed");
        let version = state.get(system).expect("declared").version;
        apply(
            &mut state,
            Action::Move {
                system,
                from: NODE,
                to: uid(2),
                version,
                term: Some(1),
                replica: None,
                is_migration: false,
                reason: String::new(),
            },
        );
        assert_eq!(
            [waits(&state, false, 100), waits(&state, true, 100), waits(&state, false, 121)],
            [true, false, false]
        );
        let limit = |state: &State, now_s: u64| describe_limit(state, state.get(system)?, WallTime(now_s * 1_000));
        for (from, to) in [(uid(2), NODE), (NODE, uid(2))] {
            assert_eq!(limit(&state, 1), None);
            let version = state.get(system).expect("declared").version;
            apply(
                &mut state,
                Action::Move {
                    system,
                    from,
                    to,
                    version,
                    term: Some(1),
                    replica: None,
                    is_migration: false,
                    reason: String::new(),
                },
            );
        }
        assert!(limit(&state, 130).is_some_and(|text| text.contains("in 8 min; to start it")));
        assert_eq!(limit(&state, 601), None);
        // The log accepts the remedy.
        apply(
            &mut state,
            Action::Update {
                kind: Kind::System,
                uid: system,
                patch: json!({"node": "n1"}),
                runtime: None,
                if_version: None,
            },
        );
    }

    #[test]
    fn systems_are_placed_by_start_order_and_then_by_size() {
        let name = |text: &str| text.parse::<Name>().expect("a name");
        let mut state = State::default();
        apply(&mut state, Action::Genesis { cluster: Uid::from_u128(8), node: NODE, node_name: name("n1") });
        apply(&mut state, Action::FeatureLevel { level: 1 });
        let systems = [("a", None, 1_u64), ("b", None, 2), ("c", Some(10), 1)];
        for ((called, start_order, gib), uid) in systems.into_iter().zip(100..) {
            let memory = gib << 30;
            let spec =
                json!({"node": "n1", "cpus": 1, "memory_bytes": memory, "floating": true, "start_order": start_order});
            apply(
                &mut state,
                Action::Create { kind: Kind::System, name: name(called), uid: Uid::from_u128(uid), spec },
            );
            apply(&mut state, Action::Power { system: Uid::from_u128(uid), intent: PowerIntent::On, report: None });
        }
        let order: Vec<u128> = idle(&state).into_iter().map(|one| one.system.as_u128()).collect();
        assert_eq!(order, [102, 101, 100]);
    }
}
