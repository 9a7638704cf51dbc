//! Metrics of the whole cluster in the Prometheus text format, read from this node's replica. No other node is
//! contacted.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    time::Duration,
};

use acp_base::Failure;
use acp_wire_api::{
    Empty,
    cluster::{List, ListRequest},
    daemon::GetMetrics,
    daemons::NOUNS,
    monitor::{GetScore, ScoreRequest},
};
use acp_wire_model::{Kind, Object, object::Facet};
use axum::http::StatusCode;
use serde_json::Value;
use utoipa::{PartialSchema, openapi::schema::Schema};

use crate::{
    call::Call,
    operation::{METRICS_PATH, Operation},
    parameter,
    response::{ApiResponse, Content, Reply, ResponseSpec, Schemas},
};

/// Media type of the Prometheus text format.
const TEXT: &str = "text/plain; version=0.0.4";

/// Maximum age of a measurement in milliseconds. Older ones are left out.
pub const AGE_MAX_MS: u64 = 60_000;

/// Description of the health score.
pub const SCORE: &str = "Health score of the cluster, from 0 to 100.";

/// Timeout for the monitor. If no controller is reachable, the metrics have no score.
const SCORE_LIMIT: Duration = Duration::from_secs(1);

pub(super) fn operations() -> Vec<Operation> {
    let about = "Returns the metrics of the cluster in the Prometheus text format.";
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
        None | Some("cluster") => of_cluster(&call).await,
        Some("node") => Ok(of_node(&call).await),
        Some(other) => Err(Failure::invalid(format!("scope: {other:?} must be `cluster` or `node`"))),
    }
}

async fn of_cluster(call: &Call) -> Result<MetricsText, Failure> {
    let mut lines = Lines::default();
    for kind in Kind::ALL.iter().copied().filter(|kind| *kind != Kind::Job) {
        let request = ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(false) };
        let mut replies = call.service("cluster").stream::<List>(request).await?.bounded();
        while let Some(reply) = replies.next().await {
            reply?.objects.iter().for_each(|object| lines.take(object));
        }
    }
    let monitor = call.service("monitor").deadline(SCORE_LIMIT);
    match monitor.call::<GetScore>(ScoreRequest::default()).await {
        Ok(score) => lines.put("acp_score", SCORE, "", &score.score.to_string()),
        Err(failure) => tracing::debug!(%failure, "the metrics do not contain the health score"),
    }
    Ok(MetricsText(lines.text()))
}

/// Returns the metrics of this node's daemons. Daemons that are not running are left out.
async fn of_node(call: &Call) -> MetricsText {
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

/// Metrics by name, because the format requires all values of a metric in one group.
#[derive(Debug, Default)]
pub struct Lines(BTreeMap<String, Metric>);

/// All values of one metric.
#[derive(Debug, Default)]
struct Metric {
    about: String,
    values: BTreeSet<String>,
}

/// Numbers of a link that are not counters.
const LINK_GAUGES: [&str; 1] = ["speed_mbit"];

/// Returns the metric name for a field of an object. Most numbers of a link are exported as counters. For systems, the
/// directions are swapped: the host receives on a tap what the guest sends, and the metric describes the guest's side.
fn metric(object: &str, field: &str, is_link: bool) -> String {
    let field = field.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    if !is_link {
        return format!("acp_{object}_{field}");
    }
    let field = match (object, field.split_at_checked(3)) {
        ("system", Some(("rx_", rest))) => format!("tx_{rest}"),
        ("system", Some(("tx_", rest))) => format!("rx_{rest}"),
        _ => field,
    };
    let ending = if LINK_GAUGES.contains(&field.as_str()) { "" } else { "_total" };
    format!("acp_{object}_link_{field}{ending}")
}

impl Lines {
    pub fn take(&mut self, object: &Object) {
        let kind = object.kind.name();
        for slot in object.slots.iter().filter(|slot| slot.age_ms < AGE_MAX_MS) {
            let Some((_service, node)) = slot.reporter.split_once('@') else { continue };
            let labels = format!("name={:?},node={node:?}", object.name);
            if slot.facet == Facet::Status {
                if let Some(state) = slot.data["state"].as_str() {
                    let about = format!("State of the {kind}: 1 for the current state.");
                    self.put(&format!("acp_{kind}_state"), &about, &format!("{labels},state={state:?}"), "1");
                }
                continue;
            }
            self.numbers(kind, false, &labels, &slot.data);
            for link in slot.data["links"].as_array().into_iter().flatten() {
                let named = format!("{labels},link={:?}", link["link"].as_str().unwrap_or_default());
                self.numbers(kind, true, &named, link);
            }
        }
    }

    /// Adds all numeric fields of an object. Messages have arbitrary field names, and a single invalid name would make
    /// the whole scrape fail.
    fn numbers(&mut self, kind: &str, is_link: bool, labels: &str, data: &Value) {
        for (field, value) in data.as_object().into_iter().flatten().filter(|(_, value)| value.is_number()) {
            let name = metric(kind, field, is_link);
            let words = name.trim_start_matches("acp_").trim_end_matches("_total").replace('_', " ");
            self.put(&name, &format!("Measured by its node: {words}."), labels, &value.to_string());
        }
    }

    pub fn put(&mut self, name: &str, about: &str, labels: &str, value: &str) {
        let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let metric = self.0.entry(name.to_owned()).or_default();
        about.clone_into(&mut metric.about);
        metric.values.insert(format!("{labels} {value}"));
    }

    pub fn text(self) -> String {
        let mut text = String::new();
        for (name, Metric { about, values }) in self.0 {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            writeln!(text, "# HELP {name} {about}\n# TYPE {name} {kind}").expect("a string takes everything");
            values.iter().for_each(|line| writeln!(text, "{name}{line}").expect("a string takes everything"));
        }
        text
    }
}
