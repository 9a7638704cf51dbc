//! Starts recovered systems in the order of their dependencies.

use acp_base::{Code, Failure};

use super::Recovery;
use crate::calls::StepCalls;

/// Sorts recoveries so that each one comes after those that it waits for, as far as there is no cycle.
pub(super) fn in_order(mut waiting: Vec<Recovery>) -> impl Iterator<Item = Recovery> {
    std::iter::from_fn(move || {
        let is_free = |one: &Recovery| waiting.iter().all(|other| !one.after.contains(&other.row.name));
        let next = waiting.iter().position(is_free).unwrap_or_default();
        (!waiting.is_empty()).then(|| waiting.remove(next))
    })
}

impl Recovery {
    /// Waits for the dependencies, and starts the system. One with dependencies must also become ready.
    pub(super) async fn start(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        // Another start would run a finished job again.
        let started = format!("started {}", self.system);
        if !calls.is_marked(&started) {
            let dependencies = calls.system(self.system).await?.spec.container.depends_on.0;
            for (other, wanted) in dependencies.iter().filter(|(other, _wanted)| self.after.contains(other)) {
                let met = match calls.run.output("failed").get(other.as_str()) {
                    Some(_problem) => Err(Failure::precondition(format!("it waits for {other}"))),
                    None => calls.wait_for(calls.acp.systems().get(other).await?.uid, wanted.condition, None).await,
                };
                met.or_else(
                    |failure| if wanted.optional && failure.code != Code::Cancelled { Ok(()) } else { Err(failure) },
                )?;
            }
            calls.start(self.system).await?;
            calls.mark(&started)?;
        }
        if self.after.is_empty() { Ok(()) } else { calls.wait_until_ready(self.system, None).await.map(drop) }
    }
}
