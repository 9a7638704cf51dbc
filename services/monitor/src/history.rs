//! History of measurements, stored on this controller's disk.

use std::{path::Path, sync::Arc};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_core_health::days_until_full;
use acp_io_daemon::{Health, wall_now};
use acp_io_rpc::Client;
use acp_io_time_series::{Sample, SeriesQuery, Store, StoreError};
use acp_wire_api::{
    cluster::{Get, GetRequest},
    monitor::{AVERAGES_MAX, CpuAverages, FieldSeries, Series, SeriesRequest},
};
use acp_wire_model::Kind;

use crate::samples::{KEPT, key, place};

/// File name in the state directory.
const FILE: &str = "series.sqlite";

/// Maximum and default number of points in an answer. The default is about the width of a chart in pixels.
const POINTS_MAX: u32 = 2_000;
const POINTS_DEFAULT: u32 = 700;

/// Time over which the processor time of a system is averaged, in seconds, and the number of its parts.
const AVERAGE_S: u64 = 3_600;
const AVERAGE_POINTS: u32 = 20;

/// Number of days on which the forecast of a pool is based. They have seven daily changes.
const FORECAST_DAYS: u64 = 8;
const DAY_S: u64 = 86_400;

/// Time over which the current free space of a pool is averaged, in seconds.
const RECENT_S: u64 = 60;

/// Store of the history, or the reason why it is not available. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct History {
    store: Result<Arc<Mutex<Store>>, String>,
}

impl History {
    /// Opens the file. Without it, the monitor still does everything else.
    pub(crate) fn open(state: &Path, health: &Health) -> Self {
        let path = state.join(FILE);
        let store = Store::open(&path).map(|store| Arc::new(Mutex::new(store))).map_err(|error| {
            let text = format!("no history is kept: {}: {}", path.display(), reason(&error));
            tracing::error!(reason = text, "cannot open the history");
            health.degrade(text.clone());
            text
        });
        Self { store }
    }

    pub(crate) async fn write(&self, samples: Vec<Sample>) {
        let Ok(store) = self.store.clone() else { return };
        let write = move || store.lock().write(wall_now().0 / 1_000, &samples);
        match tokio::task::spawn_blocking(write).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(reason = reason(&error), "cannot store measurements"),
            Err(error) => tracing::warn!(%error, "cannot store measurements"),
        }
    }

    pub(crate) async fn cpu_averages(&self, systems: Vec<Uid>) -> Result<CpuAverages, Failure> {
        if systems.len() > AVERAGES_MAX {
            return Err(Failure::invalid(format!(
                "systems: there are {}; the maximum is {AVERAGES_MAX}",
                systems.len()
            )));
        }
        let store = self.store.clone().map_err(|reason| Failure::new(Code::FailedPrecondition, reason))?;
        let now = wall_now().0 / 1_000;
        let average = move |system: Uid| -> Result<f64, StoreError> {
            let (object, fields) = (key(Kind::System, system, ""), vec!["cpu_percent".to_owned()]);
            let (from, points) = (now.saturating_sub(AVERAGE_S), AVERAGE_POINTS.into());
            let series = store.lock().read(&SeriesQuery { object, fields, from, to: now, points }, now)?;
            let points = series.and_then(|series| series.fields.into_iter().next()).unwrap_or_default().1;
            let sum = points.iter().filter_map(|[average, _largest]| *average).fold(0.0, |sum, one| sum + one);
            Ok(sum / points.len().max(1) as f64)
        };
        let read = move || systems.into_iter().map(average).collect::<Result<Vec<f64>, StoreError>>();
        let read = tokio::task::spawn_blocking(read).await.map_err(|error| Failure::internal(error.to_string()))?;
        Ok(CpuAverages { percent: read.map_err(|error| Failure::internal(reason(&error)))? })
    }

    /// Returns the days until the pool with this key is full. Returns `None` if that is unknown.
    pub(crate) async fn full_in_days(&self, object: String) -> Option<u32> {
        let (store, now) = (self.store.clone().ok()?, wall_now().0 / 1_000);
        tokio::task::spawn_blocking(move || forecast(&store.lock(), &object, now)).await.ok()?
    }

    pub(crate) async fn read(&self, client: &Client, request: SeriesRequest) -> Result<Series, Failure> {
        let SeriesRequest { kind, name, on, fields, from_ms, to_ms, points } = request;
        if !KEPT.contains(&kind) {
            let kinds = KEPT.map(Kind::name).join(", ");
            return Err(Failure::invalid(format!("no history is kept of {}, but of {kinds}", kind.one())));
        }
        let (now, points) = (wall_now().0, points.unwrap_or(POINTS_DEFAULT));
        let to_ms = to_ms.unwrap_or(now).min(now);
        if !(1..=POINTS_MAX).contains(&points) {
            return Err(Failure::invalid(format!("points: {points} is not within 1 and {POINTS_MAX}")));
        }
        if from_ms >= to_ms {
            return Err(Failure::invalid("from: the time has to begin before it ends, and before now"));
        }
        let look = GetRequest { local: Some(false), ..GetRequest::named(kind, &name) };
        let cluster = client.service("cluster");
        let object = cluster.call::<Get>(look).await?.object;
        let place = place(&object, on.as_ref()).unwrap_or_default();
        let node = cluster.call::<Get>(GetRequest::named(Kind::Node, place)).await;
        let node = node.map_or_else(|_unknown| place.to_owned(), |reply| reply.object.uid.to_string());
        let object = key(kind, object.uid, &node);
        let full_in_days = if kind == Kind::Pool { self.full_in_days(object.clone()).await } else { None };
        let store = self.store.clone().map_err(|reason| Failure::new(Code::FailedPrecondition, reason))?;
        let wanted =
            SeriesQuery { object, fields, from: from_ms / 1_000, to: to_ms.div_ceil(1_000), points: points.into() };
        let read = move || store.lock().read(&wanted, now / 1_000);
        let read = tokio::task::spawn_blocking(read).await.map_err(|error| Failure::internal(error.to_string()))?;
        let series = read.map_err(|error| Failure::internal(reason(&error)))?;
        let series = series.ok_or_else(|| Failure::not_found(format!("nothing was measured of {kind} {name} yet")))?;
        let fields = series.fields.into_iter().map(|(name, points)| {
            let (average, max) = points.into_iter().map(|[average, max]| (average, max)).unzip();
            FieldSeries { name, average, max }
        });
        Ok(Series { from_ms: series.from * 1_000, step_s: series.step, fields: fields.collect(), full_in_days })
    }
}

fn forecast(store: &Store, object: &str, now: u64) -> Option<u32> {
    let free_bytes = |to: u64, span_s: u64, points: u64| -> Option<Vec<Option<f64>>> {
        let (object, fields) = (object.to_owned(), vec!["free_bytes".to_owned()]);
        let query = SeriesQuery { object, fields, from: to.saturating_sub(span_s), to, points };
        let (_name, points) = store.read(&query, now).ok()??.fields.pop()?;
        Some(points.into_iter().map(|[average, _largest]| average).collect())
    };
    let days = free_bytes(now - now % DAY_S, FORECAST_DAYS * DAY_S, FORECAST_DAYS)?;
    days_until_full(&days, free_bytes(now, RECENT_S, 1)?.into_iter().flatten().next()?)
}

fn reason(error: &StoreError) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}
