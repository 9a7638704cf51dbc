//! Polls data that no watch delivers: the online state of the nodes, and measurements.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Code, Failure, Name};
use acp_client::conditions;
use acp_core_health::Measurements;
use acp_io_daemon::{Context, Reconciler, boot_now};
use acp_io_rpc::Client;
use acp_io_time_series::Sample;
use acp_wire_api::{
    Empty,
    cluster::{GetDomain, GetFailover, List, ListMisfits, ListRequest, Outcome, Selector, WhatIf, WhatIfRequest},
    hub::{GetStatus, ListKeys, ListNodes, ListNodesReply, ListRoles, NodeFilter, NodePresence},
};
use acp_wire_model::{Kind, Object, alarm::RuleSpec};
use tokio::sync::watch;

use crate::{
    history::History,
    samples::{Counters, KEPT, REFUSED},
};

/// Interval at which the control plane is asked for the online state of the nodes. It detects changes within seconds.
pub(crate) const NODES_PERIOD: Duration = Duration::from_secs(2);

/// Interval at which measurements are read. The services measure every few seconds.
pub(crate) const MEASUREMENTS_PERIOD: Duration = Duration::from_secs(10);

/// Interval of the what-if calculation for the loss of a node, and of the forecasts for pools.
/// They can take a moment if there are very many systems.
const HOMELESS_PERIOD: Duration = Duration::from_secs(60);

/// Number of consecutive failures of the hub after which the state of the nodes counts as unknown. The hub may be
/// restarting.
const FAILURES_MAX: u32 = 5;

/// State of the members according to the control plane. `told` is `None` while that does not answer.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    pub(crate) told: Option<ListNodesReply>,
    /// Name of the cluster, or of the node if it is in no cluster.
    pub(crate) cluster: String,
}

impl Nodes {
    /// Returns the members, or none while the control plane does not answer.
    pub(crate) fn members(&self) -> &[NodePresence] {
        self.told.as_ref().map_or(&[], |told| told.nodes.as_slice())
    }
}

pub(crate) async fn nodes(mut reconciler: Reconciler, context: Context, told: watch::Sender<Arc<Nodes>>) {
    let hub = context.client.own("hub").deadline(NODES_PERIOD);
    let mut failures = 0;
    let mut cluster = None;
    while reconciler.due().await {
        reconciler.done(match hub.call::<ListNodes>(NodeFilter::default()).await {
            Ok(reply) => {
                failures = 0;
                if cluster.is_none() {
                    let status = hub.call::<GetStatus>(Empty {}).await.ok();
                    cluster = status.and_then(|status| status.cluster).map(|cluster| cluster.name.to_string());
                }
                let cluster = cluster.clone().unwrap_or_else(|| context.node().to_string());
                told.send_replace(Arc::new(Nodes { told: Some(reply), cluster }));
                Ok(())
            }
            Err(failure) => {
                failures += 1;
                if failures == FAILURES_MAX {
                    let cluster = told.borrow().cluster.clone();
                    told.send_replace(Arc::new(Nodes { told: None, cluster }));
                }
                // A node that is in no cluster has no list, which is no problem.
                if failure.code == Code::FailedPrecondition { Ok(()) } else { Err(failure) }
            }
        });
    }
}

/// Kinds without a history whose reports are evaluated as well.
const OTHERS: [Kind; 7] =
    [Kind::Service, Kind::Schedule, Kind::Repository, Kind::Backup, Kind::Replica, Kind::Share, Kind::Image];

/// Time after which a counter without updates is removed.
const COUNTERS_KEPT: Duration = Duration::from_secs(300);

pub(crate) async fn measurements(
    mut reconciler: Reconciler,
    context: Context,
    told: watch::Sender<Arc<Measurements>>,
    history: History,
) {
    let client = &context.client;
    let mut counters = Counters::default();
    let (mut homeless, mut asked) = (BTreeMap::new(), None::<Instant>);
    let (mut forecasts, mut misfits) = (BTreeMap::new(), Vec::new());
    let mut outdated = BTreeSet::new();
    while reconciler.due().await {
        let is_due = asked.is_none_or(|asked| asked.elapsed() >= HOMELESS_PERIOD);
        if is_due {
            asked = Some(Instant::now());
            misfits =
                client.service("cluster").call::<ListMisfits>(Empty {}).await.map_or(misfits, |reply| reply.systems);
            homeless = unplaceable_if_lost(client).await.unwrap_or_else(|failure| {
                tracing::debug!(%failure, "cannot compute which systems would have no place after the loss of a node");
                BTreeMap::new()
            });
        }
        reconciler.done(match measure(client, &context.node(), &mut counters).await {
            Ok((mut measured, samples)) => {
                measured.take_homeless(homeless.clone());
                measured.take_misfits(&misfits);
                if is_due {
                    crate::outdated::update(client, &measured.version_dependent_nodes(), &mut outdated).await;
                    forecasts.clear();
                    for place @ (pool, node) in measured.pools() {
                        let days = history.full_in_days(counters.pool_key(*pool, node)).await;
                        forecasts.extend(days.map(|days| (place.clone(), days)));
                    }
                }
                measured.take_forecasts(forecasts.clone());
                measured.take_outdated(outdated.clone());
                told.send_replace(Arc::new(measured));
                history.write(samples).await;
                Ok(())
            }
            Err(failure) => Err(failure),
        });
    }
}

/// Returns for each node which systems would have no place if it were lost. Pinned systems and those of low priority do
/// not count, since they are meant to wait.
/// Returns nothing if there is only one node.
async fn unplaceable_if_lost(client: &Client) -> Result<BTreeMap<Name, String>, Failure> {
    let request = WhatIfRequest { change: "lose any".to_owned() };
    let outcomes = client.service("cluster").call::<WhatIf>(request).await?.outcomes;
    let is_alone = outcomes.len() < 2;
    let told = |outcome: Outcome| {
        let node = outcome.change.strip_prefix("lose ")?.parse().ok()?;
        let homeless = || outcome.unmovable.iter().filter(|stay| !stay.may_wait);
        let first = homeless().next()?;
        let others = match homeless().map(|stay| stay.systems.len()).sum::<usize>() {
            0 | 1 => String::new(),
            all => format!(", and {} more have none either", all - 1),
        };
        Some((node, format!("if it is lost, system {} has no place: {}{others}", first.systems.first()?, first.reason)))
    };
    Ok(outcomes.into_iter().filter(|_| !is_alone).filter_map(told).collect())
}

async fn measure(
    client: &Client,
    here: &Name,
    counters: &mut Counters,
) -> Result<(Measurements, Vec<Sample>), Failure> {
    let (mut measured, mut samples) = (Measurements::of(here, boot_now()), Vec::new());
    let now = Duration::from_nanos(boot_now().as_nanos());
    for kind in KEPT.into_iter().chain(OTHERS) {
        let take = |object: &Object| {
            measured.take(object);
            if KEPT.contains(&kind) {
                let taken = counters.take(object, now);
                let refused = taken.iter().flat_map(|sample| &sample.values).find(|(name, _)| name == REFUSED);
                if let Some((_name, packets)) = refused {
                    measured.take_refused(object, *packets);
                }
                samples.extend(taken);
            }
        };
        each(client, kind, Vec::new(), take).await?;
    }
    for (name, rule) in rules(client).await? {
        // The status of the rule contains the error.
        let Ok(wanted) = conditions(rule.object_kind, &rule.condition) else { continue };
        let mut hit = Vec::new();
        match each(client, rule.object_kind, wanted, |object| hit.push(object.uid)).await {
            Ok(()) => measured.take_declared(&name, &rule, hit),
            Err(failure) if matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) => return Err(failure),
            // A rejected rule must not block the others.
            Err(failure) => tracing::warn!(rule = %name, %failure, "cannot evaluate a rule"),
        }
    }
    for (schedule, filter) in measured.backed_up() {
        // The status of the schedule contains the error.
        let Ok(wanted) = conditions(Kind::System, &filter) else { continue };
        let mut systems = Vec::new();
        each(client, Kind::System, wanted, |object| systems.push(object.uid)).await?;
        measured.take_backed_up(schedule, systems);
    }
    counters.forget(now.saturating_sub(COUNTERS_KEPT));
    let domain = client.service("cluster").call::<GetDomain>(Empty {}).await?;
    let clocks = domain.peers.into_iter().filter_map(|peer| Some((peer.node, peer.clock_offset_ms?)));
    measured.take_clocks(here, clocks);
    if let Ok(failover) = client.service("cluster").call::<GetFailover>(Empty {}).await {
        measured.take_floating(failover.systems);
    }
    // A node that is in no cluster has no roles.
    if let Ok(reply) = client.own("hub").call::<ListRoles>(Empty {}).await {
        measured.take_roles(reply.roles);
    }
    if let Ok(reply) = client.own("hub").call::<ListKeys>(Empty {}).await {
        measured.take_keys(reply.keys);
    }
    Ok((measured, samples))
}

/// Returns the rules that operators have declared.
async fn rules(client: &Client) -> Result<Vec<(Name, Arc<RuleSpec>)>, Failure> {
    let mut rules = Vec::new();
    let take = |object: &Object| {
        rules.extend(object.name.parse().ok().zip(object.spec_as().ok().map(Arc::new)));
    };
    each(client, Kind::Rule, Vec::new(), take).await?;
    Ok(rules)
}

/// Calls `look` for every object of a kind that matches all selectors, with the slots of all nodes. Reads the objects
/// in batches.
pub(crate) async fn each(
    client: &Client,
    kind: Kind,
    selectors: Vec<Selector>,
    mut look: impl FnMut(&Object),
) -> Result<(), Failure> {
    let request = ListRequest { kind: Some(kind), selectors, min_index: None, local: Some(false) };
    let mut replies = client.service("cluster").stream::<List>(request).await?.bounded();
    while let Some(reply) = replies.next().await {
        reply?.objects.iter().for_each(&mut look);
    }
    Ok(())
}
