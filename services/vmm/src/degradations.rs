//! Current problems of the vmm, combined into one sentence for its health status.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Mutex;
use acp_io_daemon::Health;

/// Part of the vmm that can have a problem. Each part is reported independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// The connection to QEMU.
    Machine,
    /// The console's log.
    ConsoleLog,
    /// Storage of the lease.
    Lease,
}

/// Current problem of each part. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Degradations {
    health: Health,
    reasons: Arc<Mutex<BTreeMap<Part, String>>>,
}

impl Degradations {
    /// Starts without problems.
    pub(crate) fn new(health: Health) -> Self {
        Self { health, reasons: Arc::default() }
    }

    /// Sets the problem of a part, or clears it.
    pub(crate) fn set(&self, part: Part, reason: Option<String>) {
        let mut reasons = self.reasons.lock();
        match reason {
            Some(reason) => drop(reasons.insert(part, reason)),
            None => drop(reasons.remove(&part)),
        }
        let all: Vec<_> = reasons.values().map(String::as_str).collect();
        self.health.degrade(all.join("; "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clearing_one_degradation_keeps_the_other() {
        let health = Health::default();
        let degradations = Degradations::new(health.clone());
        degradations.set(Part::ConsoleLog, Some("no log".into()));
        degradations.set(Part::Machine, Some("no QEMU".into()));
        assert_eq!(health.reason(), "no QEMU; no log");
        degradations.set(Part::Machine, None);
        assert_eq!(health.reason(), "no log");
        degradations.set(Part::ConsoleLog, None);
        assert_eq!(health.reason(), "");
    }
}
