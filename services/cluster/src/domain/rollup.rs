//! Rolls up measurements for other domains: every 10 s, the newest value of each measurement is published as a state.
//!
//! Relays forward only state, because measurements change every second. So other domains see the resource usage of
//! nodes, pools and systems with a delay of a few seconds and its age, for a tenth of the traffic.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::BootInstant;
use acp_core_status_sync::SlotKey;
use acp_wire_model::{Kind, object::Facet};

/// Publishing interval. A node with a hundred systems then sends 2 KB/s to other domains.
const EVERY: Duration = Duration::from_secs(10);

/// Suffix of the reporter's name for these slots. Names of services contain no slash.
const SUFFIX: &str = "/newest";

/// Measurements since the last publication.
#[derive(Debug, Default)]
pub(super) struct RollUps {
    newest: BTreeMap<SlotKey, Arc<[u8]>>,
    at: Option<BootInstant>,
}

impl RollUps {
    /// Records a measurement. The first ones are published immediately.
    pub(super) fn note(&mut self, now: BootInstant, key: &SlotKey, value: &Arc<[u8]>) {
        if key.facet == Facet::Stats && matches!(key.kind, Kind::Node | Kind::Pool | Kind::System) {
            self.newest.insert(abroad(key), Arc::clone(value));
            self.at.get_or_insert(now);
        }
    }

    /// Removes one measurement, or all, because they are no longer valid.
    pub(super) fn forget(&mut self, measurement: Option<&SlotKey>) {
        self.newest.retain(|key, _| measurement.is_some_and(|gone| *key != abroad(gone)));
    }

    /// Returns when [`Self::due`] has something to publish.
    pub(super) fn next_deadline(&self) -> Option<BootInstant> {
        self.at.filter(|_| !self.newest.is_empty())
    }

    /// Returns the measurements that are to be published now.
    pub(super) fn due(&mut self, now: BootInstant) -> BTreeMap<SlotKey, Arc<[u8]>> {
        if self.next_deadline().is_none_or(|at| now < at) {
            return BTreeMap::new();
        }
        self.at = Some(now + EVERY);
        std::mem::take(&mut self.newest)
    }
}

/// Returns the key under which a measurement is published to other domains.
pub(super) fn abroad(key: &SlotKey) -> SlotKey {
    SlotKey { reporter: Arc::from(format!("{}{SUFFIX}", key.reporter)), facet: Facet::Status, ..key.clone() }
}

/// Returns the measurement that is published under this key, or `None` if the key is not a rolled-up one.
pub(super) fn measured(key: &SlotKey) -> Option<SlotKey> {
    Some(SlotKey { reporter: Arc::from(key.reporter.strip_suffix(SUFFIX)?), facet: Facet::Stats, ..key.clone() })
}

/// Returns whether this reporter name belongs to rolled-up measurements.
pub(super) fn is_reporter(name: &str) -> bool {
    name.ends_with(SUFFIX)
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;

    use super::*;

    #[test]
    fn the_latest_measurements_are_sent_at_intervals() {
        let key = |kind, facet| SlotKey { kind, uid: Uid::from_u128(1), reporter: Arc::from("hypervisor"), facet };
        let value = |byte: u8| -> Arc<[u8]> { Arc::from([byte]) };
        let (measurement, start) = (key(Kind::System, Facet::Stats), BootInstant::from_millis(5));
        let mut rollups = RollUps::default();
        rollups.note(start, &key(Kind::System, Facet::Status), &value(0));
        rollups.note(start, &key(Kind::Service, Facet::Stats), &value(0));
        assert_eq!(rollups.next_deadline(), None, "state crosses by itself, and services are nobody's matter abroad");
        rollups.note(start, &measurement, &value(1));
        let said = rollups.due(start);
        assert_eq!(said, BTreeMap::from([(abroad(&measurement), value(1))]));
        assert_eq!(said.keys().next().and_then(measured), Some(measurement.clone()));
        assert_eq!(measured(&measurement), None);
        for (after, byte) in [(1, 2), (9, 3)] {
            let now = start + Duration::from_secs(after);
            rollups.note(now, &measurement, &value(byte));
            assert!(rollups.due(now).is_empty());
        }
        assert_eq!(rollups.due(start + EVERY).into_values().collect::<Vec<_>>(), [value(3)]);
        assert_eq!(rollups.next_deadline(), None);

        let other = key(Kind::Node, Facet::Stats);
        for gone in [Some(&measurement), None] {
            rollups.note(start, &measurement, &value(4));
            rollups.note(start, &other, &value(5));
            rollups.forget(gone);
            let left = gone.map(|_| abroad(&other));
            assert!(rollups.due(start + EVERY * 9).into_keys().eq(left), "what ended is not said afterwards");
            rollups.at = None;
        }
    }
}
