//! Logs and metrics of the process.

use std::{
    io::IsTerminal,
    sync::{Arc, OnceLock},
    time::Duration,
};

use acp_base::Failure;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use tokio::{sync::watch, time::timeout};
use tracing_subscriber::{
    Registry,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt,
    reload,
    util::SubscriberInitExt,
};

use crate::{Fatal, arguments::LogFormat, repeated_failures::RepeatedFailures};

/// Changes the log filter while the daemon is running.
#[derive(Clone, Debug)]
pub(crate) struct LogControl {
    handle: Option<reload::Handle<Targets, Registry>>,
    /// The filter with which the daemon has started.
    configured: Arc<str>,
    current: watch::Sender<String>,
}

impl LogControl {
    /// Creates a control for daemons in a test, where the test configures logging.
    pub(crate) fn detached() -> Self {
        Self { handle: None, configured: "info".into(), current: watch::Sender::default() }
    }

    /// Sets the log filter, and returns the previous one.
    pub(crate) fn set(&self, filter: &str) -> Result<String, Failure> {
        let parsed = parse_filter(filter).map_err(Failure::invalid)?;
        if let Some(handle) = &self.handle {
            handle
                .reload(parsed)
                .map_err(|error| Failure::internal(format!("cannot change the log filter: {error}")))?;
        }
        Ok(self.current.send_replace(filter.to_owned()))
    }

    /// Returns a task that restores the configured filter after this time. It ends early if the filter is set again.
    pub(crate) fn restore_after(&self, time: Duration) -> impl Future<Output = ()> + use<> {
        let (control, mut changes) = (self.clone(), self.current.subscribe());
        async move {
            if timeout(time, changes.changed()).await.is_err() {
                match control.set(&control.configured) {
                    Ok(previous) => tracing::info!(previous, "the configured log level is restored"),
                    Err(failure) => tracing::error!(%failure, "cannot restore the configured log level"),
                }
            }
        }
    }
}

/// Parses a log filter: a level, optionally followed by levels per module. Regular expressions are not supported, to
/// keep the programs small.
fn parse_filter(filter: &str) -> Result<Targets, String> {
    // An unknown level would be interpreted as the name of a module.
    let is_level = |part: &str| !part.is_empty() && part.parse::<LevelFilter>().is_ok();
    let stray = filter.split(',').find(|part| !part.contains('=') && !is_level(part));
    match (stray, filter.parse::<Targets>()) {
        (None, Ok(targets)) => Ok(quiet_libraries(filter, targets)),
        _ => Err(format!(
            "{filter:?} is not a log level: use off, error, warn, info, debug, trace or a filter like \
             info,acp_cluster=debug"
        )),
    }
}

/// Libraries that log internal details, and report errors from which they recover by themselves. ACP's own crates log
/// what operators need to know.
const CHATTY: [&str; 1] = ["openraft"];

/// Reduces the log of these libraries: warnings are logged only if the default level is `debug` or lower. A filter that
/// names the library is not changed.
fn quiet_libraries(filter: &str, targets: Targets) -> Targets {
    let is_searching = targets.default_level().is_some_and(|level| level >= LevelFilter::DEBUG);
    let most = if is_searching { LevelFilter::WARN } else { LevelFilter::OFF };
    CHATTY
        .iter()
        .filter(|name| !filter.contains(**name))
        .fold(targets, |targets, name| targets.with_target(*name, most))
}

/// Starts logging to standard error or to the journal. `failures` receives the warnings too.
pub(crate) fn start(format: LogFormat, filter: &str, failures: RepeatedFailures) -> Result<LogControl, Fatal> {
    let (layer, handle) = reload::Layer::new(parse_filter(filter).map_err(Fatal::config)?);
    let registry = Registry::default().with(layer).with(failures);
    let human = match format {
        LogFormat::Auto => std::io::stderr().is_terminal(),
        LogFormat::Human => true,
        LogFormat::Json | LogFormat::Journald => false,
    };
    let started = if format == LogFormat::Journald {
        let journald = tracing_journald::layer()
            .map_err(|error| Fatal::config(format!("the journal does not take logs: {error}")))?;
        registry.with(journald).try_init()
    } else if human {
        registry.with(tracing_subscriber::fmt::layer().with_writer(std::io::stderr)).try_init()
    } else {
        let json = tracing_subscriber::fmt::layer().json().flatten_event(true).with_current_span(true);
        registry.with(json.with_span_list(false).with_writer(std::io::stderr)).try_init()
    };
    started.map_err(|error| Fatal::internal(format!("cannot start logging: {error}")))?;
    Ok(LogControl { handle: Some(handle), configured: filter.into(), current: watch::Sender::new(filter.to_owned()) })
}

/// Returns the metrics of the process in the text format of Prometheus.
pub(crate) fn metrics() -> &'static PrometheusHandle {
    static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();
    HANDLE.get_or_init(|| {
        let recorder = PrometheusBuilder::new().build_recorder();
        let handle = recorder.handle();
        if metrics::set_global_recorder(recorder).is_err() {
            tracing::warn!("metrics are not available: the process already has another recorder");
        }
        handle
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_timer_of_the_last_change_restores_the_level() {
        let control = LogControl::detached();
        control.set("debug").expect("a level");
        let first = control.restore_after(Duration::ZERO);
        control.set("trace").expect("a level");
        let second = control.restore_after(Duration::ZERO);
        first.await;
        assert_eq!(*control.current.borrow(), "trace");
        control.set("loud").expect_err("no level");
        second.await;
        assert_eq!(*control.current.borrow(), "info");
    }

    #[test]
    fn valid_log_filters_parse_and_invalid_ones_are_rejected() {
        for good in ["off", "info", "TRACE", "info,acp_cluster=debug", "warn,acp_io_daemon::server=trace"] {
            parse_filter(good).unwrap_or_else(|error| panic!("{error}"));
        }
        let hushed = |filter: &str| {
            let targets = parse_filter(filter).expect("a filter");
            !targets.would_enable("openraft::core", &tracing::Level::ERROR)
        };
        assert_eq!(["info", "warn", "debug", "info,openraft=error"].map(hushed), [true, true, false, false]);
        for bad in ["loud", "", "info,acp_cluster=loud", "a=b=c"] {
            assert!(parse_filter(bad).is_err(), "{bad}");
        }
    }
}
