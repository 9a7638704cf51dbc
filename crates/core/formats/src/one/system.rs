//! The parts of a system whose type or default has changed.

use acp_wire_model::container::NO_PROBE;
use serde_json::{Value, json};

use super::object::parts;

/// Fields of `vm` that have ended for containers: format 1 accepted them there, and ignored them.
const ENDED_FOR_CONTAINERS: [&str; 2] = ["cd", "cloud_init"];

/// Capabilities that root in a container did not have in format 1.
const LATER_CAPABILITIES: [&str; 2] = ["AUDIT_WRITE", "MKNOD"];

/// Time limit of a health check in format 1, in seconds.
const CHECK_TIMEOUT_S: u32 = 5;

/// Converts the fields that have another type. All fields of the top level are at their new paths.
pub(super) fn convert_types(spec: &mut Value, runtime: &mut Value) {
    for (name, disk) in parts(spec, "disks") {
        if let Some(pool) = disk.as_object_mut().and_then(|disk| disk.remove("leftover_in")) {
            runtime["stale_copies"][name] = pool;
        }
    }
    if let Some(power) = runtime.get_mut("power") {
        power["generation"] = json!(0);
    }
    let is_container = spec["type"] == "container";
    let Some(vm) = spec.get_mut("vm").and_then(Value::as_object_mut) else { return };
    vm.retain(|field, _value| !is_container || !ENDED_FOR_CONTAINERS.contains(&field.as_str()));
    if let Some(image) = vm.get_mut("cd") {
        *image = json!([image.take()]);
    }
    if let Some(boot) = vm.get_mut("boot")
        && let Some(is_cd_first) = boot.as_bool()
    {
        *boot = if is_cd_first { json!(["cd"]) } else { json!([]) };
    }
}

/// Writes the old value of each default that has changed.
pub(super) fn keep_defaults(spec: &mut Value) {
    for (_name, disk) in parts(spec, "disks").filter(|(_name, disk)| disk["bus"] == "sata") {
        set_default(disk, "ssd", json!(false));
    }
    if spec["type"] == "container" {
        keep_defaults_of_container(spec);
    } else if spec["cpus"].as_u64().is_some_and(|cpus| cpus > 1) && spec["vm"]["os"] != "windows" {
        // A restore creates a new system, which would get a queue for each processor.
        set_default(&mut spec["vm"], "nic_queues", json!(1));
    }
}

fn set_default(part: &mut Value, field: &str, value: Value) {
    if part[field].is_null() {
        part[field] = value;
    }
}

fn keep_defaults_of_container(spec: &mut Value) {
    let container = &mut spec["container"];
    // Every program had a terminal, and could not gain rights.
    container["tty"] = json!(true);
    container["no_new_privileges"] = json!(true);
    container["cap_drop"] = json!(LATER_CAPABILITIES);
    // Format 2 refuses to restart an unhealthy program that is never restarted otherwise.
    let can_restart = container["restart"] != "never";
    let check = &mut container["health_check"];
    if check["probe"].is_null() {
        // The health check of the image was not used.
        check["probe"] = json!(NO_PROBE);
        return;
    }
    if check["probe"] == NO_PROBE {
        // This was a command like any other.
        check["probe"] = json!(format!("'{NO_PROBE}'"));
    }
    set_default(check, "timeout_s", json!(CHECK_TIMEOUT_S));
    container["restart_unhealthy"] = json!(can_restart);
}
