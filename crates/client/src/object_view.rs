//! Common representation of objects of all kinds, for the command line and for HTTP.

use std::cmp::Reverse;

use acp_wire_model::{
    Kind, Object,
    object::{Facet, Slot},
};
use serde_json::{Map, Value, json};

/// Age in milliseconds from which a report is no longer current.
const CURRENT_MS: u64 = 30_000;

/// Returns an object with these fields:
///
/// - `kind`, `name`, `uid`, `version` and `spec`
/// - `status`: from the first node that reports a reason, otherwise of the fullest pool, otherwise the newest
/// - `stats`: from all reporters on the same node; of each value, the newest
/// - `reporter`: the reporter of the status
/// - `age_ms`: the age of the newer of status and stats; null if there are no reports
/// - `node`, for kinds that each node reports for itself: the node of the reporter
/// - `nodes`, for pools and networks: `node`, `status`, `stats` and `age_ms` of each node
pub fn view(object: &Object) -> Value {
    // Ignore the status from other nodes. It is from the time before the system moved to its current node.
    let home = object.spec["node"].as_str();
    let has_problem = |slot: &&Slot| {
        let is_at_home = home.is_none_or(|home| slot.node() == Some(home));
        slot.facet == Facet::Status
            && is_at_home
            && slot.data["reason"].as_str().is_some_and(|reason| !reason.is_empty())
    };
    let troubled = object.slots.iter().find(has_problem);
    let status = troubled.or_else(|| fullest(object)).or_else(|| object.status());
    let place = status.or_else(|| object.stats()).map(Slot::node);
    let mut said = status.map(|slot| slot.data.clone());
    if let Some(said) = said.as_mut().filter(|_| object.kind == Kind::Schedule) {
        // Each node takes the snapshots of its own systems, so use the latest time of all nodes.
        let taken = object.slots.iter().filter_map(|slot| slot.data["taken_ms"].as_u64()).max();
        said["taken_ms"] = json!(taken);
    }
    // The node of its system reports the transfers to a replica.
    let is_anywhere = object.kind == Kind::Replica;
    let is_there = |slot: &&Slot| slot.facet == Facet::Stats && (is_anywhere || Some(slot.node()) == place);
    let stats: Vec<&Slot> = object.slots.iter().filter(is_there).collect();
    let newest = stats.iter().copied().min_by_key(|slot| slot.age_ms);
    let age_ms = [status, newest].into_iter().flatten().map(|slot| slot.age_ms).min();
    let mut view = json!({
        "kind": object.kind,
        "name": object.name,
        "uid": object.uid,
        "version": object.version,
        "spec": if object.spec.is_null() { json!({}) } else { object.spec.clone() },
        "status": said,
        "stats": merged(stats),
        "reporter": status.or(newest).map(|slot| slot.reporter.clone()),
        "age_ms": age_ms,
    });
    if matches!(object.kind, Kind::System | Kind::Node) || !object.runtime.is_empty() {
        view["runtime"] = json!(object.runtime);
    }
    if object.kind.is_per_node() {
        // A volume in a shared pool belongs to no node.
        view["node"] = if object.kind == Kind::Volume { view["status"]["node"].clone() } else { json!(place) };
    }
    if matches!(object.kind, Kind::Pool | Kind::Network) {
        view["nodes"] = nodes(object).into();
    }
    view
}

/// Returns the slots of a facet from the same node as this slot.
fn beside<'a>(object: &'a Object, slot: &'a Slot, facet: Facet) -> impl Iterator<Item = &'a Slot> {
    object.slots.iter().filter(move |other| other.facet == facet && other.node() == slot.node())
}

/// Returns the status of a pool on the node where it is fullest. Nodes that no longer report are left out.
fn fullest(object: &Object) -> Option<&Slot> {
    let current = object.slots.iter().filter(|slot| slot.facet == Facet::Status && slot.age_ms < CURRENT_MS);
    let used = |status| beside(object, status, Facet::Stats).find_map(|stats| stats.data["used_percent"].as_u64());
    current.filter(|_| object.kind == Kind::Pool).max_by_key(|status| (used(status), Reverse(status.age_ms)))
}

/// Returns the report of each node, sorted by node.
fn nodes(object: &Object) -> Vec<Value> {
    let mut statuses: Vec<&Slot> = object.slots.iter().filter(|slot| slot.facet == Facet::Status).collect();
    statuses.sort_by_key(|status| status.node());
    let report = |status: &Slot| {
        let stats = merged(beside(object, status, Facet::Stats).collect());
        json!({ "node": status.node(), "status": status.data, "stats": stats, "age_ms": status.age_ms })
    };
    statuses.into_iter().map(report).collect()
}

/// Merges the stats of several services. For a system, the hypervisor reports processor usage and the network service
/// reports traffic.
fn merged(mut slots: Vec<&Slot>) -> Value {
    slots.sort_by_key(|slot| Reverse(slot.age_ms));
    let values = slots.into_iter().filter_map(|slot| slot.data.as_object()).flatten();
    let all: Map<String, Value> = values.map(|(key, value)| (key.clone(), value.clone())).collect();
    if all.is_empty() { Value::Null } else { Value::Object(all) }
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;

    use super::*;

    fn slot(facet: Facet, age_ms: u64, data: Value) -> Slot {
        Slot { reporter: format!("r{age_ms}"), facet, incarnation: 1, sequence: 1, age_ms, data }
    }

    #[test]
    fn the_newest_slot_of_each_facet_is_shown() {
        let object = Object {
            kind: Kind::Volume,
            name: "default/a".into(),
            uid: Uid::from_u128(1),
            version: 0,
            spec: Value::Null,
            runtime: Default::default(),
            slots: vec![
                slot(Facet::Status, 900, json!({"old": true})),
                slot(Facet::Status, 800, json!({"old": false})),
                slot(Facet::Stats, 50, json!({"bytes": 1})),
                slot(Facet::Stats, 60, json!({"bytes": 2, "files": 3})),
            ],
        };
        let seen = view(&object);
        assert_eq!(seen["status"], json!({"old": false}));
        assert_eq!(
            (&seen["stats"], &seen["age_ms"], &seen["reporter"]),
            (&json!({"bytes": 1, "files": 3}), &json!(50), &json!("r800"))
        );
        assert_eq!((&seen["spec"], &seen["kind"]), (&json!({}), &json!("volume")));
    }

    #[test]
    fn reports_from_different_nodes_are_not_mixed() {
        let said = |node: &str, facet, age_ms| Slot {
            reporter: format!("storage@{node}"),
            ..slot(facet, age_ms, json!({ "node": node }))
        };
        let mut pool = Object {
            kind: Kind::Pool,
            name: "default".into(),
            uid: Uid::from_u128(1),
            version: 1,
            spec: Value::Null,
            runtime: Default::default(),
            slots: vec![
                said("n1", Facet::Status, 9),
                said("n1", Facet::Stats, 900),
                said("n2", Facet::Status, 90),
                said("n2", Facet::Stats, 5),
            ],
        };
        let nodes = |pool: &Object| {
            let seen = view(pool);
            [&seen["status"]["node"], &seen["stats"]["node"], &seen["reporter"]].map(|value| value.to_string())
        };
        assert_eq!(nodes(&pool), ["\"n1\"", "\"n1\"", "\"storage@n1\""]);
        let mut filling = pool.clone();
        (filling.slots[1].data["used_percent"], filling.slots[3].data["used_percent"]) = (json!(10), json!(80));
        assert_eq!(nodes(&filling)[1], "\"n2\"", "the list shows the fullest node");
        let each = view(&filling)["nodes"].clone();
        assert_eq!((&each[0]["stats"]["used_percent"], &each[1]["node"]), (&json!(10), &json!("n2")));
        filling.slots[2].age_ms = CURRENT_MS;
        assert_eq!(nodes(&filling)[1], "\"n1\"", "n2 is offline");
        let mut system = Object { kind: Kind::System, spec: json!({ "node": "n1" }), ..pool.clone() };
        system.slots[2].data["reason"] = json!("its disks cannot be opened");
        assert_eq!(nodes(&system)[0], "\"n1\"", "it did not start on n2, and is on n1 since");
        pool.slots[2].data["reason"] = json!("it is not mounted");
        assert_eq!(nodes(&pool), ["\"n2\"", "\"n2\"", "\"storage@n2\""]);
    }

    #[test]
    fn last_snapshot_time_of_a_schedule_is_the_latest_of_all_nodes() {
        let said = |age_ms, taken: Value| slot(Facet::Status, age_ms, json!({ "taken_ms": taken, "reason": "" }));
        let object = Object {
            kind: Kind::Schedule,
            name: "nightly".into(),
            uid: Uid::from_u128(1),
            version: 1,
            spec: Value::Null,
            runtime: Default::default(),
            slots: vec![said(5, Value::Null), said(9, json!(70)), said(7, json!(40))],
        };
        assert_eq!(view(&object)["status"]["taken_ms"], 70);
    }

    #[test]
    fn an_object_without_reports_has_no_status_or_age() {
        let object = Object {
            kind: Kind::System,
            name: "s".into(),
            uid: Uid::from_u128(1),
            version: 7,
            spec: json!({"cpus": 1}),
            runtime: Default::default(),
            slots: vec![],
        };
        let seen = view(&object);
        assert_eq!((&seen["status"], &seen["age_ms"]), (&Value::Null, &Value::Null));
    }
}
