//! Detects failures that occur repeatedly in the log of a daemon.
//!
//! Code that retries an operation logs each failure. Thus the log sees the failures of all reconcilers, schedules and
//! clean-up tasks, and none of them has to report its health itself. Repeated failures are part of the daemon's health.

use std::{collections::BTreeMap, fmt, sync::Arc};

use acp_base::{BootInstant, Mutex, Recurrence};
use acp_wire_model::unit::REPEATED;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

use crate::boot_now;

/// Fields of log messages about invalid requests. Such requests do not affect the health of the daemon.
const OF_OTHERS: [&str; 3] = ["omitted", "from", "caller"];

/// Fields that contain the cause of a failure. All other fields identify the object, and distinguish failures.
const CAUSES: [&str; 4] = ["failure", "error", "reason", "problem"];

/// Maximum number of distinct failures. Beyond that, the least recent one is removed.
const KNOWN_MAX: usize = 64;

/// Maximum number of failures in the daemon's health.
const NAMED_MAX: usize = 5;

/// Warnings and errors in the log. It is cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct RepeatedFailures {
    known: Arc<Mutex<BTreeMap<String, Failure>>>,
}

#[derive(Debug, Default)]
struct Failure {
    recurrence: Recurrence,
    last: BootInstant,
    cause: String,
}

impl RepeatedFailures {
    fn note(&self, now: BootInstant, what: String, cause: String) {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX && !known.contains_key(&what) {
            let oldest = known.iter().min_by_key(|(_, failure)| failure.last).map(|(what, _)| what.clone());
            oldest.and_then(|what| known.remove(&what));
        }
        let failure = known.entry(what).or_default();
        failure.recurrence.begin(now);
        (failure.last, failure.cause) = (now, cause);
    }

    /// Returns a sentence for each failure that occurs repeatedly.
    pub(crate) fn sentences(&self, now: BootInstant) -> Vec<String> {
        let known = self.known.lock();
        let repeated = known.iter().filter(|(_, failure)| failure.recurrence.is_on(now));
        let sentence = |(what, Failure { recurrence, cause, .. }): (&String, &Failure)| {
            let cause = if cause.is_empty() { String::new() } else { format!(": {cause}") };
            format!("{REPEATED}{what}{cause} ({} times)", recurrence.count())
        };
        repeated.take(NAMED_MAX).map(sentence).collect()
    }
}

impl<S: Subscriber> Layer<S> for RepeatedFailures {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        let fields = event.metadata().fields();
        if *event.metadata().level() > Level::WARN || OF_OTHERS.iter().any(|name| fields.field(name).is_some()) {
            return;
        }
        let mut said = LogMessage::default();
        event.record(&mut said);
        let what = if said.objects.is_empty() {
            said.message
        } else {
            format!("{} ({})", said.message, said.objects.join(", "))
        };
        self.note(boot_now(), what, said.cause);
    }
}

/// A log message with its fields.
#[derive(Debug, Default)]
struct LogMessage {
    message: String,
    objects: Vec<String>,
    cause: String,
}

impl LogMessage {
    fn take(&mut self, field: &Field, text: String) {
        match field.name() {
            "message" => self.message = text,
            name if CAUSES.contains(&name) => self.cause = text,
            name => self.objects.push(format!("{name} {text}")),
        }
    }
}

impl Visit for LogMessage {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.take(field, value.to_owned());
    }

    /// Numbers change with every attempt and do not identify an object.
    fn record_u64(&mut self, _field: &Field, _value: u64) {}

    fn record_i64(&mut self, _field: &Field, _value: i64) {}

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.take(field, format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn a_repeated_failure_is_reported_until_it_stops() {
        let (failures, begun) = (RepeatedFailures::default(), BootInstant::from_millis(1_000_000));
        let note = |seconds, cause: &str| {
            failures.note(begun + Duration::from_secs(seconds), "cannot renew".to_owned(), cause.to_owned());
        };
        note(0, "refused");
        note(30, "refused");
        assert_eq!(failures.sentences(begun + Duration::from_secs(30)), [""; 0]);
        note(60, "no route");
        let said = ["keeps failing: cannot renew: no route (3 times)"];
        assert_eq!(failures.sentences(begun + Duration::from_secs(100)), said);
        assert_eq!(failures.sentences(begun + Duration::from_secs(121)), [""; 0]);
    }

    #[test]
    fn failures_are_tracked_per_object_and_rejected_calls_are_ignored() {
        let failures = RepeatedFailures::default();
        let subscriber = tracing_subscriber::Registry::default().with(failures.clone());
        tracing::subscriber::with_default(subscriber, || {
            for count in 0..2_u64 {
                tracing::warn!(system = "web", count, error = %format!("full {count}"), "a snapshot could not be taken");
            }
            tracing::warn!(system = "db", "a snapshot could not be taken");
            tracing::warn!(omitted = 0, reason = "no such key", "call refused");
            tracing::info!("all is well");
        });
        let known = failures.known.lock();
        let what: Vec<&str> = known.keys().map(String::as_str).collect();
        assert_eq!(what, ["a snapshot could not be taken (system db)", "a snapshot could not be taken (system web)"]);
        assert_eq!(known["a snapshot could not be taken (system web)"].cause, "full 1");
    }
}
