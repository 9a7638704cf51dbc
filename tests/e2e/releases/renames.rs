//! Today's place and value of each field of format 1. The tables are written by hand, and share nothing with the migration.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Values of an object by their paths, like `/spec/disks/root/pool`.
pub(super) type Fields = BTreeMap<String, Value>;

/// Fields of a system that have moved into a section under the same name.
const SECTIONS: [(&str, &str); 3] = [
    (
        "/spec/vm",
        "clock cpu_features cpu_model firmware hotplug hugepages machine nic_queues numa_nodes os secure_boot time_zone \
         tpm watchdog",
    ),
    (
        "/spec/container",
        "arguments burst_cpus burst_memory command env files hostname hosts init layered_disks read_only restart \
         stop_signal sysctls tmpfs user workdir",
    ),
    ("/runtime", "hold previous_image"),
];

/// Kind, path below the spec in format 1, and today's path.
const MOVES: &[(&str, &str, &str)] = &[
    ("alarm", "of", "/spec/object_kind"),
    ("alarm", "told", "/spec/notified"),
    ("alarm", "told_end", "/spec/notified_resolved"),
    ("element", "place", "/spec/location"),
    ("element", "serves", "/spec/dependent_nodes"),
    ("mute", "only", "/spec/filter"),
    ("node", "ended_turn", "/runtime/last_upgrade_turn"),
    ("pipeline", "alive_s", "/spec/heartbeat_s"),
    ("pipeline", "gives", "/spec/output_type"),
    ("pipeline", "only", "/spec/filter"),
    ("pipeline", "silent_s", "/spec/stale_after_s"),
    ("pipeline", "takes", "/spec/inputs"),
    ("rule", "of", "/spec/object_kind"),
    ("rule", "when", "/spec/condition"),
    ("system", "apart", "/spec/placement/anti_affinity"),
    ("system", "balance", "/spec/placement/balance"),
    ("system", "boot_from_cd", "/spec/vm/boot/0"),
    ("system", "cd", "/spec/vm/cd/0"),
    ("system", "check", "/spec/container/health_check/probe"),
    ("system", "check_every_s", "/spec/container/health_check/interval_s"),
    ("system", "check_failures", "/spec/container/health_check/failures"),
    ("system", "check_grace_s", "/spec/container/health_check/grace_s"),
    ("system", "check_timeout_s", "/spec/container/health_check/timeout_s"),
    ("system", "cloud", "/spec/vm/cloud_init"),
    ("system", "disks/root/leftover_in", "/runtime/stale_copies/root"),
    ("system", "made", "/runtime/created_volumes"),
    ("system", "only", "/spec/placement/node_selector"),
    ("system", "power", "/runtime/power/intent"),
    ("system", "stop_s", "/spec/stop_timeout_s"),
    ("system", "together", "/spec/placement/affinity"),
    ("upgrade", "work/back", "/spec/work/rollback"),
    ("window", "does", "/spec/tasks"),
];

fn today_path(kind: &str, path: &str) -> String {
    let below = |field: &str| {
        let rest = path.strip_prefix("/spec/")?.strip_prefix(field)?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    };
    let moves = MOVES.iter().filter(|(of, ..)| *of == kind);
    let mut moved = moves.filter_map(|(_kind, old, new)| Some(format!("{new}{}", below(old)?)));
    let sections = SECTIONS.iter().filter(|_section| kind == "system");
    let mut in_section = sections
        .flat_map(|(section, fields)| fields.split_whitespace().map(move |field| (section, field)))
        .filter_map(|(section, field)| Some(format!("{section}/{field}{}", below(field)?)));
    moved.next().or_else(|| in_section.next()).unwrap_or_else(|| path.to_owned())
}

fn today_value(kind: &str, path: &str, value: Value) -> Value {
    match (kind, path) {
        ("system", "/spec/vm/boot/0") if value == true => json!("cd"),
        ("pipeline", "/spec/start") if value == "by_hand" => json!("manual"),
        ("pipeline", "/spec/start") if value == "with_node" => json!("automatic"),
        // The scope `operate` included commands in guests.
        ("grant" | "user", "/spec/may") if value == "operate" => json!("exec"),
        ("firewall", "/spec/rules/http/port") => json!(value.to_string()),
        _ => value,
    }
}

/// Returns the fields that keep the behaviour of format 1 where a default has changed.
fn former_defaults(kind: &str, fields: &Fields) -> Vec<(&'static str, Value)> {
    let has = |path: &str, value: Value| fields.get(path) == Some(&value);
    match kind {
        "system" if has("/spec/type", json!("container")) => {
            // A container had a terminal, could not gain privileges, and lacked two of Docker's capabilities.
            let mut defaults = vec![
                ("/spec/container/tty", json!(true)),
                ("/spec/container/no_new_privileges", json!(true)),
                ("/spec/container/cap_drop/0", json!("AUDIT_WRITE")),
                ("/spec/container/cap_drop/1", json!("MKNOD")),
                // The health check of its image was not used.
                ("/spec/container/health_check/probe", json!("none")),
            ];
            if fields.contains_key("/spec/container/health_check/probe") {
                defaults.push(("/spec/container/health_check/timeout_s", json!(5)));
                defaults.push(("/spec/container/restart_unhealthy", json!(true)));
            }
            defaults
        }
        "system" if has("/spec/floating", json!(true)) => vec![("/runtime/power/generation", json!(0))],
        // No disk told its guest that it is an SSD.
        "system" if has("/spec/disks/root/bus", json!("sata")) => {
            vec![("/spec/disks/root/ssd", json!(false)), ("/spec/disks/copy/ssd", json!(false))]
        }
        // Other networks could connect to the guests behind NAT.
        "network" if has("/spec/nat", json!(true)) => vec![("/spec/reachable", json!(true))],
        "window" => vec![("/spec/time_zone", json!("UTC"))],
        // Backups were not tested automatically.
        "schedule" if fields.contains_key("/spec/backup") => vec![("/spec/test_every_s", json!(0))],
        _ => Vec::new(),
    }
}

/// Returns the fields that an object of format 1 must have today.
pub(super) fn from_format_1(kind: &str, fields: Fields) -> Fields {
    let convert = |(path, value): (String, Value)| {
        let path = today_path(kind, &path);
        let value = today_value(kind, &path, value);
        (path, value)
    };
    let mut fields: Fields = fields.into_iter().map(convert).collect();
    for (path, value) in former_defaults(kind, &fields) {
        fields.entry(path.to_owned()).or_insert(value);
    }
    fields
}
