//! Handlers for failover: its status, switching it off and on, and confirmations that a node is off.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::{Failure, Name};
use acp_core_cdb::{Spec, State};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty, Method,
    cluster::{Arm, Disarm, Failover, FloatingSystem, GetFailover, UnheardNode, Vouch},
};
use acp_wire_model::{
    Kind,
    entry::{Action, ArmingAct},
};

use super::App;

/// Default duration without failover. Maintenance of a switch, for example, takes some minutes.
const DISARMED_MS: u64 = 3_600_000;

pub(super) async fn get(app: Arc<App>, _call: Call<GetFailover>) -> Result<Failover, Failure> {
    app.database.look(failover).await
}

pub(super) async fn disarm(app: Arc<App>, call: Call<Disarm>) -> Result<Empty, Failure> {
    let act = ArmingAct::Disarm { for_ms: call.request.for_ms.unwrap_or(DISARMED_MS) };
    app.arm(&call, act).await
}

pub(super) async fn arm(app: Arc<App>, call: Call<Arm>) -> Result<Empty, Failure> {
    // Nothing to change needs no log entry. This replica may not have applied another confirmed write yet.
    app.reach(Some(app.hubs.read_index().await?)).await?;
    if app.database.look(|state| state.arming().disarmed_until.is_none()).await? {
        return Ok(Empty {});
    }
    app.arm(&call, ArmingAct::Arm).await
}

pub(super) async fn vouch(app: Arc<App>, call: Call<Vouch>) -> Result<Empty, Failure> {
    let name = call.request.node.clone();
    let found = app.database.look(move |state| state.find(Kind::Node, name.as_str()).map(|node| node.uid)).await?;
    let node = found.ok_or_else(|| Failure::not_found(format!("there is no node {}", call.request.node)))?;
    app.arm(&call, ArmingAct::Vouch { node }).await
}

impl App {
    async fn arm<M: Method>(&self, call: &Call<M>, act: ArmingAct) -> Result<Empty, Failure> {
        let by = (self.actor(&call.caller, &call.context), call.context.id.clone());
        let outcome = crate::failover::order(&self.proposals, &self.database, by, &Action::Arming { act }).await?;
        outcome.refused.map_or(Ok(Empty {}), Err)
    }
}

fn failover(state: &State) -> Failover {
    let (arming, mut unreachable) = (state.arming(), BTreeMap::<Name, u32>::new());
    let name = |uid| state.get(uid).map(|node| node.name.clone());
    let resting = state.leases().values().filter(|lease| arming.disarmed_until.is_none() && lease.term <= arming.floor);
    for node in resting.filter_map(|lease| name(lease.holder?)) {
        *unreachable.entry(node).or_default() += 1;
    }
    let systems = state.objects(Kind::System).filter_map(|record| match &record.spec {
        Spec::System(spec) if record.runtime.is_on() => Some(FloatingSystem {
            name: record.name.clone(),
            node: spec.node.clone(),
            has_lease: state.lease(record.uid).is_some_and(|lease| lease.holder.is_some()),
            failover_limit: crate::failover::describe_limit(state, record, wall_now()),
        }),
        _other => None,
    });
    let mut systems: Vec<FloatingSystem> = systems.collect();
    systems.sort_by(|a, b| a.name.cmp(&b.name));
    let unreachable = unreachable.into_iter().map(|(node, systems)| UnheardNode { node, systems }).collect();
    Failover { disarmed_until_ms: arming.disarmed_until.map(|until| until.0), systems, unreachable }
}
