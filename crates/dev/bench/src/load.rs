//! Generates load with many concurrent clients. Each client makes one call at a time.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::figure::{micros, percentile};

/// Results of a measurement.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadResult {
    /// Duration of every call in microseconds
    times: Vec<f64>,
    seconds: f64,
}

impl LoadResult {
    /// Adds the results of another round.
    pub(crate) fn add(&mut self, other: Self) {
        self.times.extend(other.times);
        self.seconds += other.seconds;
    }

    /// Returns the calls per second.
    pub(crate) fn rate(&self) -> f64 {
        f64::from(u32::try_from(self.times.len()).unwrap_or(u32::MAX)) / self.seconds
    }

    /// Returns the microseconds that this share of the calls did not exceed.
    pub(crate) fn within(&self, share: f64) -> f64 {
        percentile(&mut self.times.clone(), share)
    }
}

/// Runs every client for this duration. Calls that are still running at the end are completed and count.
pub(crate) async fn run<C>(
    clients: &mut [C],
    time: Duration,
    call: impl AsyncFn(&mut C) -> Result<()>,
) -> Result<LoadResult> {
    let begun = Instant::now();
    let each = clients.iter_mut().map(async |client| {
        let mut times = Vec::new();
        while begun.elapsed() < time {
            let started = Instant::now();
            call(client).await?;
            times.push(micros(started.elapsed()));
        }
        Ok::<_, anyhow::Error>(times)
    });
    let times = futures_util::future::try_join_all(each).await?.concat();
    Ok(LoadResult { times, seconds: begun.elapsed().as_secs_f64() })
}
