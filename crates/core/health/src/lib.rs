//! Health of the cluster: finds problems and their causes, calculates the health score, and suggests remedies.
//!
//! The steps are `(status of all objects, time) -> findings -> episodes -> score`. A rule finds problems at one instant.
//! [`Health`] remembers since when they exist, waits for the hold time, and applies hysteresis to measured values. This
//! crate does no I/O: it neither collects the data nor sends notifications, and does not store measurements.
//!
//! **Invariants**: A problem that results from another problem is counted and not listed. A remedy never comes from the text of a
//! report, which can quote a guest. All monitors with the same data give the same result.

mod alarms;
mod backups;
mod coverage;
mod episodes;
mod forecast;
mod measurements;
mod remedy;
mod root_cause;
mod rules;
mod scheduled;
mod score;
mod subject;
mod wording;

pub use alarms::{Alarm, Alarms, Order, is_muted, is_outdated, message, unmuted_ms, unwritten};
pub use episodes::{Health, Question};
pub use forecast::days_until_full;
pub use measurements::Measurements;
pub use remedy::examples;
pub use rules::{MAJORITY, RuleInput};
pub use scheduled::ScheduledCopy;
pub use subject::{Subject, complaints};
