//! Helper functions for several scenarios: kill or freeze units, and wait until they work again.

use std::time::Duration;

use acp_dev_testkit::{node::unit_name, process::Identity, wait_for};
use anyhow::Result;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::fixtures::world::{LIMIT, World};

pub(crate) use acp_dev_testkit::subject::Subject;

pub(crate) use super::stopwatch::Stopwatch;

/// Maximum time without a killed daemon on a loaded machine. The promise is 1 s, measured by the benchmark `recover`.
pub(crate) const BACK_LIMIT: Duration = Duration::from_secs(10);
/// Maximum time until the state and the reason are correct after the end of a unit, on a loaded machine. The promise is
/// 1 s.
pub(crate) const TOLD_LIMIT: Duration = Duration::from_secs(5);

/// Returns a unit from the framework: `state`, `reason`, `pid`, `restarts`, `exit`.
pub(crate) fn unit(world: &World, name: &str) -> Result<Value> {
    let name = unit_name(world.node.layout(), name)?;
    let mut reply = world.call("framework", "acp.framework.GetUnit", json!({ "name": name }))?;
    Ok(reply["unit"]["status"].take())
}

/// Creates and starts a system, without waiting for its guest.
pub(crate) fn started<'a>(world: &'a World, name: &'static str) -> Result<Subject<'a>> {
    world.create(name)?;
    world.start_system(name)?;
    Subject::of(&world.node, name)
}

/// Sends a signal to all of these processes. Returns the time.
pub(crate) fn signal_all(victims: &[Identity], signal: Signal) -> Result<Stopwatch> {
    let at = Stopwatch::start();
    victims.iter().try_for_each(|victim| victim.signal(signal))?;
    Ok(at)
}

/// Kills a unit. Returns the time until another process of it works.
pub(crate) fn kill(subject: &Subject<'_>, unit: &str) -> Result<Duration> {
    let killed = subject.process(unit)?;
    let at = signal_all(&[killed], Signal::KILL)?;
    wait_works(subject, unit, killed, LIMIT)?;
    Ok(at.elapsed())
}

/// Waits until another process than `before` does the unit's work.
pub(crate) fn wait_works(subject: &Subject<'_>, unit: &str, before: Identity, limit: Duration) -> Result<()> {
    wait_for(&format!("{unit} to do its work again"), limit, || {
        subject.works(unit, before).map_err(|error| format!("{error:#}"))
    })
}
