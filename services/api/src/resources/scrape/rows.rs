//! Converts objects into rows of the metrics. A value that is unknown or outdated has no row.

use std::collections::BTreeMap;

use acp_base::WallTime;
use acp_core_health::{Alarm, Measurements, is_muted};
use acp_wire_model::{
    Object,
    alarm::{MuteSpec, Severity},
    object::{Facet, Slot},
};
use serde_json::Value;

use super::table::{self, Lines, seconds};

/// Age in milliseconds from which a report is outdated.
pub const AGE_MAX_MS: u64 = 60_000;

fn home(system: &Object) -> &str {
    system.spec["node"].as_str().unwrap_or_default()
}

fn labels<'a>(lines: &Lines, system: &'a Object) -> [(&'a str, &'a str); 3] {
    [("node", home(system)), ("project", lines.project_of(&system.name)), ("system", &system.name)]
}

/// Returns a field from the current reports of a node. Several services report about the same object.
fn field<'a>(object: &'a Object, node: &str, facet: Facet, name: &str) -> Option<&'a Value> {
    let is_current = |slot: &&Slot| slot.facet == facet && slot.age_ms < AGE_MAX_MS && slot.node() == Some(node);
    object.slots.iter().filter(is_current).find_map(|slot| slot.data.get(name))
}

fn measured(object: &Object, node: &str, name: &str) -> Option<u64> {
    field(object, node, Facet::Stats, name)?.as_u64()
}

pub(super) fn node_usage(lines: &mut Lines, node: &Object) {
    let labels = [("node", node.name.as_str())];
    let size = field(node, &node.name, Facet::Status, "memory_bytes").and_then(Value::as_u64);
    let used =
        size.zip(measured(node, &node.name, "memory_available_bytes")).map(|(all, free)| all.saturating_sub(free));
    lines.put_known(&table::NODE_CPU, &labels, measured(node, &node.name, "cpu_ms").map(seconds));
    lines.put_known(&table::NODE_MEMORY_USED, &labels, used);
    lines.put_known(&table::NODE_MEMORY_SIZE, &labels, size);
}

pub(super) fn node_state(lines: &mut Lines, node: &Object, is_online: bool, is_parked: bool) {
    let labels = [("node", node.name.as_str())];
    lines.put(&table::NODE_UP, &labels, u8::from(is_online));
    lines.put(&table::NODE_MAINTENANCE, &labels, u8::from(is_parked || !node.spec["maintenance"].is_null()));
}

/// Adds the usage of a system if it runs on the node `here`.
pub fn system_usage(lines: &mut Lines, system: &Object, here: &str) {
    let Some(used) = measured(system, here, "memory_bytes").filter(|_| home(system) == here) else { return };
    let labels = labels(lines, system);
    let size = field(system, here, Facet::Status, "memory_now_bytes").unwrap_or(&system.spec["memory_bytes"]);
    lines.put(&table::SYSTEM_MEMORY_USED, &labels, used);
    lines.put_known(&table::SYSTEM_MEMORY_SIZE, &labels, size.as_u64());
    lines.put_known(&table::SYSTEM_CPU, &labels, measured(system, here, "cpu_ms").map(seconds));
    lines.put_known(&table::SYSTEM_DISK_READ, &labels, measured(system, here, "disk_read_bytes"));
    lines.put_known(&table::SYSTEM_DISK_WRITTEN, &labels, measured(system, here, "disk_written_bytes"));
    for link in field(system, here, Facet::Stats, "links").and_then(Value::as_array).into_iter().flatten() {
        let Some(nic) = link["nic"].as_str() else { continue };
        let labels = [labels[0], labels[1], labels[2], ("nic", nic)];
        // The host sends on a tap what the guest receives.
        lines.put_known(&table::SYSTEM_RECEIVE, &labels, link["tx_bytes"].as_u64());
        lines.put_known(&table::SYSTEM_TRANSMIT, &labels, link["rx_bytes"].as_u64());
    }
}

/// Adds whether a system runs and should run. The last intent that a silent node has reported still counts.
pub fn system_state(lines: &mut Lines, system: &Object) {
    let labels = labels(lines, system);
    let slot = system.slots.iter().find(|slot| slot.facet == Facet::Status && slot.node() == Some(home(system)));
    let status = slot.map_or(&Value::Null, |slot| &slot.data);
    let is_running = status["state"] == "running" && slot.is_some_and(|slot| slot.age_ms < AGE_MAX_MS);
    // A guest that QEMU has paused, for example on a full pool, has a reason.
    let is_resting = status["phase"] == "completed"
        || (status["state"] == "paused" && status["reason"].as_str().is_none_or(str::is_empty));
    let is_on = match system.spec["floating"] == true {
        true => Some(system.runtime.is_on()),
        false => slot.map(|slot| slot.data["intent"] == "on"),
    };
    lines.put(&table::SYSTEM_RUNNING, &labels, u8::from(is_running));
    lines.put_known(&table::SYSTEM_SHOULD_RUN, &labels, is_on.map(|is_on| u8::from(is_on && !is_resting)));
    lines.put_known(&table::SYSTEM_HEALTHY, &labels, status["healthy"].as_bool().filter(|_| is_running).map(u8::from));
}

pub(super) fn pool(lines: &mut Lines, pool: &Object) {
    for slot in pool.slots.iter().filter(|slot| slot.facet == Facet::Stats && slot.age_ms < AGE_MAX_MS) {
        let number = |name| slot.data[name].as_u64();
        let (Some(node), Some(size), Some(free)) = (slot.node(), number("capacity_bytes"), number("free_bytes")) else {
            continue;
        };
        let labels = [("node", node), ("pool", &pool.name)];
        lines.put(&table::POOL_USED, &labels, size.saturating_sub(free));
        lines.put(&table::POOL_SIZE, &labels, size);
    }
}

/// Adds the scheduled backups and replicas of these systems.
pub fn copies(lines: &mut Lines, known: &Measurements, systems: &[Object], now: WallTime) {
    let systems: BTreeMap<_, _> = systems.iter().map(|system| (system.uid, system)).collect();
    for (copies, target, success, interval) in [
        (known.scheduled_backups(now), "repository", &table::BACKUP_SUCCESS, &table::BACKUP_INTERVAL),
        (known.scheduled_replicas(now), "node", &table::REPLICA_SUCCESS, &table::REPLICA_INTERVAL),
    ] {
        for (copy, system) in copies.iter().filter_map(|copy| Some((copy, systems.get(&copy.system)?))) {
            let labels = [("project", lines.project_of(&system.name)), ("system", &system.name), (target, copy.target)];
            lines.put(success, &labels, seconds(copy.taken_ms.unwrap_or(0)));
            lines.put_known(interval, &labels, copy.every_ms.map(seconds));
        }
    }
}

pub(super) fn alarms(lines: &mut Lines, alarms: &[Object], mutes: &[Object], now: WallTime) {
    let mutes: Vec<MuteSpec> = mutes.iter().filter_map(|mute| mute.spec_as().ok()).collect();
    let open = |object: &Object| {
        let alarm = Alarm { uid: object.uid, version: object.version, spec: object.spec_as().ok()? };
        let is_open = alarm.spec.ended_ms.is_none() && !is_muted(&object.name.parse().ok()?, &alarm, now, &mutes);
        is_open.then_some(alarm.spec.severity)
    };
    let open: Vec<Severity> = alarms.iter().filter_map(open).collect();
    for (severity, name) in [(Severity::Warning, "warning"), (Severity::Error, "error")] {
        lines.put(&table::ALARMS, &[("severity", name)], open.iter().filter(|one| **one == severity).count());
    }
}

/// Adds the quotas that a project has.
pub(super) fn quotas(lines: &mut Lines, project: &Object) {
    let usage = project.slots.iter().filter(|slot| slot.facet == Facet::Stats).min_by_key(|slot| slot.age_ms);
    for field in ["systems", "cpus", "memory_bytes", "disk_bytes"] {
        let Some(limit) = project.spec[field].as_u64() else { continue };
        let labels = [("project", project.name.as_str()), ("resource", field.trim_end_matches("_bytes"))];
        lines.put(&table::QUOTA_LIMIT, &labels, limit);
        lines.put_known(&table::QUOTA_USED, &labels, usage.and_then(|slot| slot.data[field].as_u64()));
    }
}
