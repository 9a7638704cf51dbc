//! Handlers for placement and what-if questions.

use std::sync::Arc;

use acp_base::{Failure, Name, Uid, by_reason};
use acp_core_cdb::{State, decode};
use acp_core_placement::{self as place, Change, RejectReason, what_if};
use acp_core_system::priority::reservable_cpu;
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::cluster::{
    ListMisfits, ListMisfitsReply, Misfit, Outcome, PastMove, PlannedMove, RankNodes, RankNodesReply, RankedNode,
    UnplaceableSystems, WhatIf, WhatIfReply,
};
use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
    node_filter,
    notes::Notes,
};
use serde_json::Value;

use super::App;
use crate::{error::read_failure, failover::describe_limit};

/// Digits of the ID that identify a removed node.
const ID_DIGITS: usize = 8;

/// Number of log entries that are searched for moves: several days of a busy cluster. The search takes a fraction of a
/// second.
const LOOKED_AT_MAX: u64 = 20_000;

/// Maximum number of misplaced and stuck systems returned. More would have the same causes.
const MISFITS_MAX: usize = 100;

/// Maximum number of moves returned.
const MOVES_MAX: usize = 10;

pub(super) async fn rank(app: Arc<App>, call: Call<RankNodes>) -> Result<RankNodesReply, Failure> {
    let (name, view) = (call.request.name, app.placer.view().await?);
    let unknown = || Failure::not_found(format!("there is no system {name}; see: acpctl system list"));
    let system = view.system(&name).ok_or_else(unknown)?;
    let ranked = place::rank(&view, system);
    let reasons = place::explain(&ranked);
    let staying = place::departure_obstacles(name.as_str(), &system.spec, system.is_on)
        .into_iter()
        .next()
        .filter(|_| !system.spec.floating);
    let ranked = ranked.into_iter().zip(reasons).map(|((name, share), reason)| match &staying {
        Some(obstacle) if share.is_ok() && name != system.spec.node => {
            RankedNode { name, fits: false, reason: format!("cannot take it: {obstacle}") }
        }
        _ => RankedNode { name, fits: share.is_ok(), reason },
    });
    let moves = moves(&app, &name).await?;
    let limit = move |state: &State| describe_limit(state, state.find(Kind::System, name.as_str())?, wall_now());
    let failover_limit = app.database.look(limit).await?;
    Ok(RankNodesReply { node: system.spec.node.clone(), moves, nodes: ranked.collect(), failover_limit })
}

/// Lists the `Move` entries of a system, read from the log.
async fn moves(app: &App, name: &Name) -> Result<Vec<PastMove>, Failure> {
    let named = name.clone();
    let uid = app.database.look(move |state| state.find(Kind::System, named.as_str()).map(|system| system.uid)).await?;
    let Some(uid) = uid else { return Ok(Vec::new()) };
    let mut found = app.logged_moves().await?;
    found.retain(|entry| matches!(entry.action, Action::Move { system, .. } if system == uid));
    let found = found.split_off(found.len().saturating_sub(MOVES_MAX));
    app.database.look(move |state| found.into_iter().filter_map(|entry| to_past_move(state, entry)).collect()).await
}

impl App {
    /// Returns the recent entries that have moved a system to another node, the oldest one first.
    pub(super) async fn logged_moves(&self) -> Result<Vec<Entry>, Failure> {
        let (newest, anchor) =
            (self.stored(0).await?, self.store.anchor().await.map_err(|error| read_failure(&error))?);
        let (mut next, mut found) = (newest.saturating_sub(LOOKED_AT_MAX).max(anchor.index) + 1, Vec::new());
        while next <= newest {
            let page = self.store.read(next, newest).await.map_err(|error| read_failure(&error))?;
            let Some(last) = page.rows.last() else { break };
            next = last.index + 1;
            let done = page.rows.iter().filter(|row| row.refused.is_none());
            found.extend(done.filter_map(|row| decode(&row.bytes, row.index).ok()).filter(is_move));
        }
        Ok(found)
    }

    /// Rejects a higher CPU reservation for a running system if its node has too little left.
    pub(super) async fn check_cpu_reserve(&self, uid: Uid, patch: &Value) -> Result<(), Failure> {
        let Some(wants) = patch["cpu_reserve_percent"].as_u64() else { return Ok(()) };
        let name = self.database.look(move |state| Some(state.get(uid)?.name.clone())).await?;
        let view = self.placer.view().await?;
        let system = name.and_then(|name| view.system(&name));
        let Some(system) = system.filter(|system| system.is_on && wants > system.spec.cpu_reserve().into()) else {
            return Ok(());
        };
        let node = &system.spec.node;
        let others = view.systems_on(node).filter(|other| other.is_on && other.name != system.name);
        let reserved = others.map(|other| u64::from(other.spec.cpu_reserve())).sum();
        match view.node(node).and_then(|node| node.host).map(|host| reservable_cpu(host.cpus, reserved)) {
            Some(free) if wants > free => Err(Failure::precondition(format!(
                "cpu_reserve_percent: {node} has {free}% of processor time left to reserve; reserve less, or move the \
                 system to another node first"
            ))),
            _ => Ok(()),
        }
    }

    /// Rejects the field `only` in a spec or patch if the node named there does not match it, or if no node does. Otherwise
    /// a typo would go unnoticed until a failover finds no node.
    pub(super) async fn check_only(&self, kind: Kind, spec: &Value) -> Result<(), Failure> {
        let Some(only) =
            spec["placement"]["node_selector"].as_str().filter(|_| kind == Kind::System).map(str::to_owned)
        else {
            return Ok(());
        };
        node_filter::check(&only).map_err(|reason| Failure::invalid(format!("only: {reason}")))?;
        let named = spec["node"].as_str().map(str::to_owned);
        let refusals = move |state: &State| {
            let nodes =
                state.objects(Kind::Node).filter(|node| named.as_ref().is_none_or(|named| node.name.as_str() == named));
            let refusals = nodes
                .map(|node| Some((node.name.clone(), node_filter::mismatch(&only, &Notes::of(&node.value).tags)?)));
            refusals.collect::<Option<Vec<_>>>().unwrap_or_default()
        };
        // The tag may have been set on another node a moment ago.
        if !self.database.look(refusals.clone()).await?.is_empty() {
            self.reach(Some(self.hubs.read_index().await?)).await?;
        }
        let refusals = self.database.look(refusals).await?;
        let Some((first, _reason)) = refusals.first().cloned() else { return Ok(()) };
        let ranked: Vec<_> =
            refusals.into_iter().map(|(node, reason)| (node, Err(RejectReason::Tags(reason)))).collect();
        let reason = place::refusals(&ranked).join("; ");
        Err(Failure::precondition(format!("only: {reason}; to tag a node: acpctl node set {first} --tag TAG=VALUE")))
    }
}

/// Returns whether the entry moves a system. A `Move` to the current node is not counted: it confirms that the
/// system stays there.
fn is_move(entry: &Entry) -> bool {
    matches!(&entry.action, Action::Move { from, to, .. } if from != to)
}

fn to_past_move(state: &State, entry: Entry) -> Option<PastMove> {
    let Action::Move { from, to, reason, .. } = entry.action else { return None };
    let name = |node: Uid| state.get(node).map_or_else(|| node.tail(ID_DIGITS), |node| node.name.to_string());
    Some(PastMove { index: entry.index, time_ms: entry.time.0, from: name(from), to: name(to), reason })
}

/// Answers a what-if question, on a separate thread, because there may be very many systems.
pub(super) async fn ask_what_if(app: Arc<App>, call: Call<WhatIf>) -> Result<WhatIfReply, Failure> {
    let change: Change = call.request.change.parse().map_err(Failure::invalid)?;
    let view = app.placer.view().await?;
    let thought = tokio::task::spawn_blocking(move || what_if(&view, &change)).await;
    let outcomes = thought.map_err(|error| Failure::internal(format!("the simulation failed: {error}")))?;
    let mut outcomes = outcomes.map_err(Failure::not_found)?;
    for thought in &mut outcomes {
        add_recovery(&app, thought).await?;
    }
    Ok(WhatIfReply { outcomes: outcomes.into_iter().map(outcome).collect() })
}

/// Tells for each pinned system of a lost node from which copy it could continue.
async fn add_recovery(app: &App, thought: &mut place::Outcome) -> Result<(), Failure> {
    let Change::Lose(node) = &thought.change else { return Ok(()) };
    let systems = thought.unmovable.iter().map(|stay| stay.system.clone()).collect();
    let request = acp_wire_api::cluster::FindCopiesRequest { nodes: vec![node.clone()], systems, on: None };
    for row in app.plan_recovery(&request, false).await?.systems {
        let stay = thought.unmovable.iter_mut().find(|stay| stay.system == row.name);
        let Some((stay, target)) = stay.zip(row.target) else { continue };
        let source = row.source.map(|source| format!(" from {}", source.describe(wall_now().0))).unwrap_or_default();
        stay.reason = format!("pinned to {node}; it can continue on {target}{source}: acpctl recover node {node}");
    }
    Ok(())
}

fn outcome(thought: place::Outcome) -> Outcome {
    let place::Outcome { change, migrations, unmovable } = thought;
    // Systems that cannot be placed for the same reason are grouped.
    let unmovable = by_reason(unmovable.into_iter().map(|stay| (stay.system, (stay.reason, stay.may_wait))));
    let homeless = |(systems, (reason, may_wait))| UnplaceableSystems { systems, reason, may_wait };
    Outcome {
        change: change.to_string(),
        migrations: migrations.into_iter().map(|(system, to)| PlannedMove { system, to }).collect(),
        unmovable: unmovable.into_iter().map(homeless).collect(),
    }
}

/// Finds the systems that are misplaced or stuck, on a separate thread, because there may be very many.
pub(super) async fn list_misfits(app: Arc<App>, _call: Call<ListMisfits>) -> Result<ListMisfitsReply, Failure> {
    let view = app.placer.view().await?;
    let found = tokio::task::spawn_blocking(move || {
        let judge = |system: &place::System| {
            let (is_stuck, reason) = match place::misfit(&view, system)? {
                place::Misfit::Misplaced(reason) => (false, reason),
                place::Misfit::Stuck(reason) => (true, reason),
            };
            Some(Misfit { system: system.name.clone(), is_stuck, reason })
        };
        view.systems().filter_map(judge).take(MISFITS_MAX).collect()
    });
    Ok(ListMisfitsReply {
        systems: found.await.map_err(|error| Failure::internal(format!("the check has failed: {error}")))?,
    })
}
