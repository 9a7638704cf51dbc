//! Metrics in the Prometheus text format. [`table`] lists them.
//!
//! Each node exports itself and its guests. All rows are read with the rights of the caller.
//!
//! **Invariant**: only a voter with a quorum exports the state of the cluster. A node that is cut off would report itself as
//! up, and so hide its own alert.

pub(crate) mod rows;
pub(crate) mod table;

use std::time::Duration;

use acp_base::{Code, Failure, Name};
use acp_client::{conditions, versions};
use acp_core_health::Measurements;
use acp_io_daemon::wall_now;
use acp_wire_api::{
    Empty, agent,
    cluster::{self, List, ListRequest, Selector},
    daemon::GetMetrics,
    daemons::NOUNS,
    hub::{GetQuorum, ListKeys, ListNodes, NodeFilter},
    monitor::{GetScore, ScoreRequest},
};
use acp_wire_model::{Kind, Object};
use axum::http::StatusCode;
use utoipa::{PartialSchema, openapi::schema::Schema};

use self::table::{Lines, seconds};
use crate::{
    call::Call,
    operation::{METRICS_PATH, Operation},
    parameter,
    response::{ApiResponse, Content, Reply, ResponseSpec, Schemas},
};

/// Media type of the Prometheus text format.
const TEXT: &str = "text/plain; version=0.0.4";

/// Timeout for the hub and the monitor. Without their answers, the other metrics still arrive within Prometheus' 10 s.
const CONTROLLER_LIMIT: Duration = Duration::from_secs(2);

/// Lifetime up to which a key is meant to expire, like that of a link to the web interface. `health` has the same limit.
const SHORT_KEY_MS: u64 = 14 * 24 * 3_600_000;

pub(super) fn operations() -> Vec<Operation> {
    let about = "Returns the metrics of this node and its guests, and on a voter those of the cluster, for Prometheus.";
    vec![Operation::get(METRICS_PATH, "getMetrics", about, scrape).takes(&[&parameter::SCOPE]).calls::<List>()]
}

/// Timeout for a daemon to return its metrics, so that stopped daemons do not delay the response.
const DAEMON_LIMIT: Duration = Duration::from_millis(500);

/// Response in the Prometheus text format.
#[derive(Debug)]
struct MetricsText(String);

impl ApiResponse for MetricsText {
    fn possible() -> Vec<ResponseSpec> {
        let schema: utoipa::openapi::RefOr<Schema> = String::schema();
        let (about, content) = ("As it is now.", Some((TEXT, schema)));
        vec![ResponseSpec { status: StatusCode::OK, about, content, has_location: false }]
    }

    fn schemas(_schemas: &mut Schemas) {}

    fn into_reply(self) -> Result<Reply, Failure> {
        let content = Content::Whole(self.0.into());
        Ok(Reply { status: StatusCode::OK, media_type: TEXT, location: None, version: None, content })
    }
}

async fn scrape(call: Call) -> Result<MetricsText, Failure> {
    match call.query::<String>("scope")?.as_deref() {
        None | Some("cluster") => of_objects(&call).await,
        Some("node") => Ok(of_daemons(&call).await),
        Some(other) => Err(Failure::invalid(format!("scope: {other:?} must be `cluster` or `node`"))),
    }
}

async fn of_objects(call: &Call) -> Result<MetricsText, Failure> {
    let agent = call.app.client.own("agent").call::<agent::GetStatus>(Empty {}).await?;
    let here = &agent.name;
    let mut lines = Lines::new(agent.cluster.as_ref().map_or(here, |cluster| &cluster.name).as_str());
    let is_voter = is_voter_with_quorum(call, agent.node).await;
    let nodes = list(call, Kind::Node, Vec::new(), false).await?;
    let projects = list(call, Kind::Project, Vec::new(), false).await?;
    lines.projects.extend(projects.iter().map(|project| project.name.clone()));
    let filter = if is_voter { String::new() } else { format!("spec.node={here}") };
    let systems = list(call, Kind::System, conditions(Kind::System, &filter)?, false).await?;
    this_node(call, here, &mut lines).await?;
    nodes.iter().filter(|node| node.uid == agent.node).for_each(|node| rows::node_usage(&mut lines, node));
    systems.iter().for_each(|system| rows::system_usage(&mut lines, system, here.as_str()));
    if is_voter {
        projects.iter().for_each(|project| rows::quotas(&mut lines, project));
        systems.iter().for_each(|system| rows::system_state(&mut lines, system));
        match agent.cluster {
            Some(_) => members(call, &nodes, &mut lines).await,
            None => nodes.iter().for_each(|node| rows::node_state(&mut lines, node, true, false)),
        }
        copies(call, &systems, &mut lines).await?;
        cluster_state(call, &mut lines).await?;
    }
    Ok(MetricsText(lines.text()))
}

/// Asks with the rights of this daemon, because the answer also decides about the rows of a caller who may not ask.
async fn is_voter_with_quorum(call: &Call, node: acp_base::Uid) -> bool {
    let own = |noun| call.app.client.own(noun).deadline(CONTROLLER_LIMIT);
    // Only controllers have a hub, and a call to a missing one would wait until its deadline.
    let members = own("agent").call::<agent::ListMembers>(Empty {}).await;
    if members.is_ok_and(|all| !all.epoch.is_empty() && !all.nodes.iter().any(|one| one.uid == node && one.controller))
    {
        return false;
    }
    own("hub").call::<GetQuorum>(Empty {}).await.is_ok_and(|quorum| {
        quorum.degraded.is_empty() && quorum.voters.iter().any(|voter| voter.uid == node && voter.role != "learner")
    })
}

/// Turns a refusal into `None`, so that a caller gets the metrics that it may see.
fn if_allowed<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(failure) if failure.code == Code::PermissionDenied => Ok(None),
        other => other.map(Some),
    }
}

/// Lists the objects that the caller may see, with the reports of this node or of all.
async fn list(call: &Call, kind: Kind, selectors: Vec<Selector>, is_local: bool) -> Result<Vec<Object>, Failure> {
    let request = ListRequest { kind: Some(kind), selectors, min_index: None, local: Some(is_local) };
    let all = async {
        let (mut replies, mut objects) = (call.service("cluster").stream::<List>(request).await?.bounded(), Vec::new());
        while let Some(reply) = replies.next().await {
            objects.extend(reply?.objects);
        }
        Ok(objects)
    };
    if_allowed(all.await).map(Option::unwrap_or_default)
}

async fn this_node(call: &Call, here: &Name, lines: &mut Lines) -> Result<(), Failure> {
    let node = ("node", here.as_str());
    if let Some(status) = if_allowed(call.ask::<cluster::GetStatus>(Empty {}).await)? {
        lines.put(&table::QUORUM, &[node], u8::from(status.degraded.is_empty()));
        lines.put(&table::BUILD_INFO, &[node, ("version", env!("CARGO_PKG_VERSION"))], 1);
    }
    // Instances of templates come and go with systems and jobs.
    for daemon in list(call, Kind::Service, conditions(Kind::Service, "name!=*@*")?, true).await? {
        let restarts = daemon.status().and_then(|status| status.data["restarts"].as_u64());
        lines.put_known(&table::DAEMON_RESTARTS, &[node, ("daemon", &daemon.name)], restarts);
    }
    Ok(())
}

async fn members(call: &Call, nodes: &[Object], lines: &mut Lines) {
    let members = call.service("hub").deadline(CONTROLLER_LIMIT).call::<ListNodes>(NodeFilter::default()).await;
    for member in members.into_iter().filter(|reply| reply.degraded.is_empty()).flat_map(|reply| reply.nodes) {
        if let Some(node) = nodes.iter().find(|node| node.uid == member.node.uid) {
            rows::node_state(lines, node, member.online, member.node.parked);
        }
    }
}

/// Adds backups and replicas. `health` expects the same ones.
async fn copies(call: &Call, systems: &[Object], lines: &mut Lines) -> Result<(), Failure> {
    let mut known = Measurements::default();
    list(call, Kind::Schedule, Vec::new(), false).await?.iter().for_each(|schedule| known.take(schedule));
    let schedules = known.backed_up();
    if schedules.is_empty() {
        return Ok(());
    }
    systems.iter().for_each(|system| known.take(system));
    for kind in [Kind::Backup, Kind::Replica] {
        list(call, kind, Vec::new(), false).await?.iter().for_each(|copy| known.take(copy));
    }
    for (schedule, filter) in schedules {
        // The status of the schedule contains the error.
        let Ok(filter) = conditions(Kind::System, &filter) else { continue };
        known.take_backed_up(schedule, list(call, Kind::System, filter, true).await?.iter().map(|system| system.uid));
    }
    let outdated = versions::outdated_among(&call.client, &known.version_dependent_nodes()).await;
    known.take_outdated(outdated);
    rows::copies(lines, &known, systems, wall_now());
    Ok(())
}

async fn cluster_state(call: &Call, lines: &mut Lines) -> Result<(), Failure> {
    let all = |kind| list(call, kind, Vec::new(), false);
    let ask = |noun| call.service(noun).deadline(CONTROLLER_LIMIT);
    let (hub, monitor) = (ask("hub"), ask("monitor"));
    let (keys, score) = tokio::join!(hub.call::<ListKeys>(Empty {}), monitor.call::<GetScore>(ScoreRequest::default()));
    for key in keys.into_iter().flat_map(|reply| reply.keys) {
        // The old secret of a rotated key is listed with `~` in its name.
        let expiry = key.expires_ms.filter(|end_ms| *end_ms > key.created_ms + SHORT_KEY_MS && !key.name.contains('~'));
        lines.put_known(&table::KEY_EXPIRY, &[("key", &key.name)], expiry.map(seconds));
    }
    lines.put_known(&table::SCORE, &[], score.ok().map(|score| score.score));
    all(Kind::Pool).await?.iter().for_each(|pool| rows::pool(lines, pool));
    for mirror in
        ask("cluster").call::<cluster::ListMirrors>(Empty {}).await.into_iter().flat_map(|reply| reply.mirrors)
    {
        let is_protected = mirror.state == acp_wire_model::mirror::MirrorHealth::Protected;
        lines.put(&table::MIRROR_PROTECTED, &[("system", mirror.system.as_str())], u8::from(is_protected));
        lines.put(&table::MIRROR_OUT_OF_SYNC, &[("system", mirror.system.as_str())], mirror.out_of_sync_bytes.0);
    }
    for certificate in all(Kind::Certificate).await? {
        let expiry = certificate.spec["expires_ms"].as_u64().map(seconds);
        lines.put_known(&table::CERTIFICATE_EXPIRY, &[("certificate", &certificate.name)], expiry);
    }
    rows::alarms(lines, &all(Kind::Alarm).await?, &all(Kind::Mute).await?, wall_now());
    Ok(())
}

/// Returns the metrics of this node's daemons. Daemons that are not running are left out.
async fn of_daemons(call: &Call) -> MetricsText {
    let mut text = String::new();
    for noun in NOUNS {
        match call
            .client
            .on(Some(&call.app.context.node()))
            .service(noun)
            .deadline(DAEMON_LIMIT)
            .call::<GetMetrics>(Empty {})
            .await
        {
            Ok(metrics) => text.push_str(&metrics.text),
            Err(failure) => tracing::debug!(%failure, noun, "the metrics do not contain this daemon"),
        }
    }
    MetricsText(text)
}
