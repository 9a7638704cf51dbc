//! Converts measurements into samples for the history: numbers are stored as they are, counters as rates.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use acp_base::{Name, Uid};
use acp_io_time_series::{FIELDS_MAX, Sample};
use acp_wire_model::{
    Kind, Object,
    object::{Facet, Slot},
};
use serde_json::Value;

/// Name in the history of the number of packets per second that a guest has sent with a forged source address.
pub(crate) const REFUSED: &str = "refused_packets_per_s";

/// Maximum age of a measurement. If it is older, its reporter is offline.
const AGE_MAX_MS: u64 = 30_000;

/// Kinds of objects for which history is stored. The nodes are first, so that [`Counters`] knows their IDs.
pub(crate) const KEPT: [Kind; 5] = [Kind::Node, Kind::Network, Kind::Pool, Kind::System, Kind::Source];

/// Counters that only `/metrics` exports.
const ONLY_EXPORTED: [&str; 3] = ["cpu_ms", "disk_read_bytes", "disk_written_bytes"];

/// Last value of each counter, with its time.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    last: HashMap<(String, String), (Duration, f64)>,
    /// IDs of the nodes by their current names.
    nodes: HashMap<String, String>,
}

/// Returns the key of an object in the history. Networks and pools have a separate history on each node, which is given
/// by its ID.
pub(crate) fn key(kind: Kind, uid: Uid, node: &str) -> String {
    if matches!(kind, Kind::Network | Kind::Pool) { format!("{uid}@{node}") } else { uid.to_string() }
}

/// Returns the nodes that measure an object, with their measurements.
pub(crate) fn nodes(object: &Object) -> impl Iterator<Item = (&str, &Slot)> {
    let measured = object.slots.iter().filter(|slot| slot.facet == Facet::Stats);
    measured.filter_map(|slot| Some((slot.reporter.split_once('@')?.1, slot)))
}

/// Returns the requested node, or else the first node that measures the object.
pub(crate) fn place<'a>(object: &'a Object, on: Option<&'a Name>) -> Option<&'a str> {
    on.map(Name::as_str).or_else(|| nodes(object).next().map(|(node, _)| node))
}

impl Counters {
    /// Returns the key of a pool on a node in the history.
    pub(crate) fn pool_key(&self, pool: Uid, node: &Name) -> String {
        key(Kind::Pool, pool, self.nodes.get(node.as_str()).map_or(node.as_str(), String::as_str))
    }

    /// Converts the measurements of an object into samples. `now` is the time of any monotonic clock.
    pub(crate) fn take(&mut self, object: &Object, now: Duration) -> Vec<Sample> {
        let mut samples: BTreeMap<String, Vec<(String, f64)>> = BTreeMap::new();
        if object.kind == Kind::Node {
            self.nodes.insert(object.name.clone(), object.uid.to_string());
        }
        for (node, slot) in nodes(object).filter(|(_, slot)| slot.age_ms < AGE_MAX_MS) {
            let node = self.nodes.get(node).map_or(node, String::as_str);
            let key = key(object.kind, object.uid, node);
            // After a migration, the new node starts its own counters.
            let counter = format!("{}@{node}", object.uid);
            let at = now.saturating_sub(Duration::from_millis(slot.age_ms));
            let values = numbers(object.kind, &slot.data).into_iter();
            let kept = values.filter_map(|(name, value)| match name.strip_suffix("_total") {
                Some(counted) => Some((format!("{counted}_per_s"), self.rate(&counter, counted, at, value)?)),
                None => Some((name, value)),
            });
            let kept: Vec<(String, f64)> = kept.collect();
            let sample = samples.entry(key).or_default();
            // Just after a migration, both nodes report measurements. The higher value is from the node where the
            // system runs.
            for (name, value) in kept {
                match sample.iter_mut().find(|(known, _)| *known == name) {
                    Some((_, known)) => *known = value.max(*known),
                    None => sample.push((name, value)),
                }
            }
        }
        let samples = samples.into_iter().filter(|(_, values)| !values.is_empty());
        samples
            .map(|(object, mut values)| {
                values.truncate(FIELDS_MAX);
                Sample { object, values }
            })
            .collect()
    }

    /// Returns the growth of a counter per second. There is none for the first value and after a reset of the counter.
    fn rate(&mut self, object: &str, name: &str, at: Duration, value: f64) -> Option<f64> {
        let (before, was) = self.last.insert((object.to_owned(), name.to_owned()), (at, value))?;
        let seconds = at.saturating_sub(before).as_secs_f64();
        (seconds > 0.5 && value >= was).then(|| (value - was) / seconds)
    }

    /// Removes counters that were not updated since `before`.
    pub(crate) fn forget(&mut self, before: Duration) {
        self.last.retain(|_, (at, _)| *at >= before);
    }
}

/// Returns the numbers at the top level, and the sums over all links. For a network, only the first link counts: it is
/// the bridge, through which all traffic passes.
fn numbers(kind: Kind, data: &Value) -> Vec<(String, f64)> {
    let is_kept = |name: &str| kind == Kind::Source || !ONLY_EXPORTED.contains(&name);
    let fields = data.as_object().into_iter().flatten().filter(|(name, _)| is_kept(name));
    let mut numbers: Vec<(String, f64)> =
        fields.filter_map(|(name, value)| Some((name.clone(), value.as_f64()?))).collect();
    if let Some(links) = data["links"].as_array() {
        let counted = if kind == Kind::Network { links.get(..1).unwrap_or_default() } else { links.as_slice() };
        // Packets that a TAP device has sent were received by the guest.
        let seen = if kind == Kind::System { ["tx_bytes", "rx_bytes"] } else { ["rx_bytes", "tx_bytes"] };
        for (name, seen) in ["rx_bytes", "tx_bytes"].into_iter().zip(seen) {
            let sum = counted.iter().filter_map(|link| link[seen].as_f64()).sum();
            numbers.push((format!("{name}_total"), sum));
        }
        let refused: f64 = counted.iter().filter_map(|link| link["refused_packets"].as_f64()).sum();
        if kind == Kind::System && refused > 0.0 {
            numbers.push(("refused_packets_total".to_owned(), refused));
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: Kind, slots: &[(&str, u64, Value)]) -> Object {
        let slot = |(reporter, age_ms, data): &(&str, u64, Value)| json!({"reporter": reporter, "facet": "stats", "incarnation": 1, "sequence": 1, "age_ms": age_ms, "data": data});
        let slots: Vec<Value> = slots.iter().map(slot).collect();
        let object = json!({"kind": kind, "uid": Uid::from_u128(1), "name": "x", "version": 1, "slots": slots});
        serde_json::from_value(object).expect("an object")
    }

    #[test]
    fn gauges_are_kept_and_counters_become_rates() {
        let (mut counters, second) = (Counters::default(), Duration::from_secs);
        let links =
            |bytes: u64| json!({"links": [{"link": "a", "rx_bytes": bytes, "tx_bytes": 0}, {"rx_bytes": bytes}]});
        let web = |bytes| {
            object(Kind::System, &[("hypervisor@n1", 0, json!({"cpu_percent": 3.5})), ("network@n1", 0, links(bytes))])
        };
        let first = counters.take(&web(100), second(10));
        assert_eq!(first[0].values, [("cpu_percent".to_owned(), 3.5)]);
        let next = counters.take(&web(200), second(20));
        let rates = [("cpu_percent", 3.5), ("rx_bytes_per_s", 0.0), ("tx_bytes_per_s", 20.0)];
        assert_eq!(next[0].values, rates.map(|(name, value)| (name.to_owned(), value)));
        let anew = counters.take(&web(0), second(30));
        assert!(anew[0].values.iter().all(|(name, _)| name != "tx_bytes_per_s"), "the guest was started again");
        let lan = |bytes| object(Kind::Network, &[("network@n1", 0, links(bytes))]);
        counters.take(&lan(0), second(30));
        assert_eq!(counters.take(&lan(100), second(40))[0].values[0].1, 10.0, "the bridge has all of it");
    }

    #[test]
    fn migration_causes_a_gap_instead_of_a_spike() {
        let (mut counters, second) = (Counters::default(), Duration::from_secs);
        let on = |node: &str, bytes: u64| {
            object(Kind::System, &[(&format!("network@{node}"), 0, json!({"links": [{"rx_bytes": bytes}]}))])
        };
        counters.take(&on("n1", 100), second(10));
        assert_eq!(counters.take(&on("n2", 9_000_000), second(20)), []);
        let next = counters.take(&on("n2", 9_000_100), second(30));
        assert_eq!(next[0].values[1], ("tx_bytes_per_s".to_owned(), 10.0));
    }

    #[test]
    fn pools_are_sampled_per_node_and_stale_stats_are_skipped() {
        let free = |bytes: u64| json!({"free_bytes": bytes});
        let pool = object(
            Kind::Pool,
            &[("storage@n1", 0, free(1)), ("storage@n2", 9, free(2)), ("storage@n3", AGE_MAX_MS, free(3))],
        );
        let samples = Counters::default().take(&pool, Duration::from_secs(60));
        let nodes: Vec<&str> = samples.iter().filter_map(|sample| sample.object.split('@').nth(1)).collect();
        assert_eq!(nodes, ["n1", "n2"]);
        let mut counters = Counters::default();
        let mut place_under = |name: &str| {
            let node = Object { name: name.to_owned(), ..object(Kind::Node, &[]) };
            counters.take(&node, Duration::from_secs(60));
            let pool = object(Kind::Pool, &[(&format!("storage@{name}"), 0, free(1))]);
            counters.take(&pool, Duration::from_secs(60)).remove(0).object
        };
        assert_eq!(place_under("n1"), place_under("west"), "the history goes on when the node is renamed");
    }
}
