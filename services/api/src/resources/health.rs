//! Health and measurements of the cluster, as reported by the monitors, and the support bundle.

use acp_base::{Failure, Name};
use acp_client::support_bundle::{CALL_LIMIT, collect, pack};
use acp_io_daemon::wall_now;
use acp_wire_api::{
    framework::ReadHostReport,
    monitor::{GetScore, GetSeries, Score, ScoreRequest, Series, SeriesRequest},
};

use crate::{
    call::Call,
    operation::Operation,
    parameter,
    response::{Archive, OkResponse},
};

/// Default length of a time series, in milliseconds.
const LAST_MS: u64 = 3_600_000;

pub(super) fn operations() -> Vec<Operation> {
    let about = "Returns the health score of the cluster: each problem with its start time, its effect on the \
        score, and its remedy.";
    let score = Operation::get("/score", "getScore", about, score).takes(&[&parameter::KIND]).calls::<GetScore>();
    let about = "Returns the measurements of a node, network, pool or system as a time series.";
    let chosen = [&parameter::MEASURED, &parameter::ON, &parameter::SINCE, &parameter::TO, &parameter::POINTS];
    let series = Operation::get("/series/{kind}/{object}", "getSeries", about, series);
    let about =
        "Returns a support bundle: versions, health, objects, events and the logs of all nodes, without secrets.";
    let bundle = Operation::get("/support-bundle", "getSupportBundle", about, support_bundle).calls::<ReadHostReport>();
    vec![score, series.takes(&chosen).calls::<GetSeries>(), bundle]
}

async fn support_bundle(call: Call) -> Result<Archive, Failure> {
    let parts = collect(&call.acp().timeout(CALL_LIMIT), async { Vec::new() }).await?;
    let packed = tokio::task::spawn_blocking(|| pack(parts)).await.unwrap_or_else(|panic| Err(panic.into()));
    let (archive, _missing) = packed.map_err(|error| Failure::internal(format!("cannot pack the bundle: {error}")))?;
    Ok(Archive(archive))
}

async fn score(call: Call) -> Result<OkResponse<Score>, Failure> {
    Ok(OkResponse(call.ask::<GetScore>(ScoreRequest { kind: call.query("kind")? }).await?))
}

async fn series(call: Call) -> Result<OkResponse<Series>, Failure> {
    let now = wall_now().0;
    let moment = |name: &str| {
        let text = call.query::<String>(name)?;
        text.map(|text| moment(&text, now).ok_or_else(|| unread(name, &text))).transpose()
    };
    let fields = call.query::<String>("fields")?.unwrap_or_default();
    let request = SeriesRequest {
        kind: call.path("kind")?,
        name: call.path("object")?,
        on: call.query::<Name>("on")?,
        fields: fields.split(',').filter(|field| !field.is_empty()).map(str::to_owned).collect(),
        from_ms: moment("from")?.unwrap_or_else(|| now.saturating_sub(LAST_MS)),
        to_ms: moment("to")?,
        points: call.query("points")?,
    };
    Ok(OkResponse(call.ask::<GetSeries>(request).await?))
}

fn unread(name: &str, text: &str) -> Failure {
    let shown: String = text.chars().take(32).collect();
    Failure::invalid(format!(
        "{name}: {shown:?} is neither milliseconds since 1970 nor a relative time such as -90m or -7d"
    ))
}

/// Parses a time: milliseconds since 1970, or relative to now, such as `-90m`.
pub fn moment(text: &str, now_ms: u64) -> Option<u64> {
    let Some(ago) = text.strip_prefix('-') else { return text.parse().ok() };
    let (number, unit) = ago.split_at_checked(ago.len().checked_sub(1)?)?;
    let unit_ms: u64 = match unit {
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    Some(now_ms.saturating_sub(number.parse::<u64>().ok()?.checked_mul(unit_ms)?))
}
