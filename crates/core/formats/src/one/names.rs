//! Names of the fields of format 1, and their paths in format 2.

use acp_wire_model::{Kind, notes::NOTES};

/// The fields of one kind in format 1. Each list is separated by spaces.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields {
    /// Fields of the spec that have kept their place.
    pub(super) unchanged: &'static str,
    /// Fields of the spec that have moved, as `OLD:NEW`. `NEW` is a path with dots, which begins with `runtime` if the field has
    /// left the spec. If it ends with a dot, the field has kept its name.
    moved: &'static str,
    /// Further names that a condition could use: the fields of parts, of the status and of the measurements, without units.
    pub(super) others: &'static str,
}

const SYSTEM: Fields = Fields {
    unchanged: "node type cpus cpu_max_percent cpu_reserve_percent priority memory_bytes disks nics shares devices autostart \
        start_order floating",
    moved: "hotplug:vm. hugepages:vm. numa_nodes:vm. nic_queues:vm. os:vm. firmware:vm. secure_boot:vm. tpm:vm. machine:vm. \
        cpu_model:vm. cpu_features:vm. clock:vm. time_zone:vm. watchdog:vm. cd:vm. boot_from_cd:vm.boot cloud:vm.cloud_init \
        apart:placement.anti_affinity together:placement.affinity only:placement.node_selector balance:placement. \
        command:container. arguments:container. env:container. user:container. workdir:container. hostname:container. \
        hosts:container. sysctls:container. files:container. tmpfs:container. read_only:container. stop_signal:container. \
        burst_memory:container. burst_cpus:container. layered_disks:container. restart:container. init:container. \
        check:container.health_check.probe check_every_s:container.health_check.interval_s \
        check_timeout_s:container.health_check.timeout_s check_failures:container.health_check.failures \
        check_grace_s:container.health_check.grace_s stop_s:stop_timeout_s \
        power:runtime.power.intent made:runtime.created_volumes hold:runtime. previous_image:runtime.",
    others: "slot pool volume size image mount snapshot bus reserve restoring moving_to leftover_in network mac address address6 \
        firewall trusted default_route forwards aliases model mapping class path content mode owner state intent reason about \
        observed trouble pending cpus_now memory_now exit pid accelerator healthy restarts oom_kills since job cpu",
};

const NODE: Fields = Fields {
    unchanged: "maintenance",
    moved: "maintenance_failure:runtime. ended_turn:runtime.last_upgrade_turn",
    others: "cpus memory accelerator accelerator_reason kernel qemu machine_oldest machine_newest cpu_model cpu_model_reason \
        cpu_features cgroups cpu memory_available memory_committed memory_systems hugepages hugepages_available \
        hugepages_systems load_1 load_5 load_15 swap_used io_pressure celsius acp_version reboot_needed uptime links tunnel_key \
        ingress_certificate link carrier speed_mbit used_by",
};

const PIPELINE: Fields = Fields {
    unchanged: "nodes run every_s changed_only to as on start started_ms restart restarts_max fields environment memory_bytes \
        cpu_percent",
    moved: "gives:output_type takes:inputs only:filter silent_s:stale_after_s alive_s:heartbeat_s",
    others: "unit max state reason event_cursor observed runs_total given_total taken_total lost_total waiting",
};

const NETWORK: Fields = Fields {
    unchanged: "nodes uplink bond at trunk vlan vni encrypt address address6 dhcp nat mtu firewall",
    moved: "",
    others: "state reason observed link taps system nic links refused_packets rx rx_packets rx_dropped tx tx_packets tx_dropped",
};

const ALARM: Fields = Fields {
    unchanged: "by rule object at severity text remedy since_ms ended_ms count acknowledged",
    moved: "of:object_kind told:notified told_end:notified_resolved",
    others: "observed gone",
};

impl Fields {
    /// Returns the fields of a kind that could be declared in format 1.
    pub(super) const fn of(kind: Kind) -> Option<Self> {
        let (unchanged, moved, others) = match kind {
            Kind::System => return Some(SYSTEM),
            Kind::Node => return Some(NODE),
            Kind::Pipeline => return Some(PIPELINE),
            Kind::Network => return Some(NETWORK),
            Kind::Alarm => return Some(ALARM),
            Kind::Firewall => ("nodes rules", "", "direction action protocol port peer reason observed nics holds"),
            Kind::Pool => (
                "driver nodes source at shared reserve_bytes provision_max_percent",
                "",
                "state reason observed path identity growing capacity free used promised provisioned volumes snapshots images",
            ),
            Kind::Share => ("nodes pool size_bytes", "", "reason observed path"),
            Kind::Mapping => ("devices remote nodes", "", "reason observed ready"),
            Kind::Registry => ("host user password insecure ca", "", ""),
            Kind::Image => (
                "nodes pool format size_bytes virtual_size_bytes sha256 source firmware template",
                "",
                "present reason observed",
            ),
            Kind::Zone => ("nodes domain public records", "", "to reason observed names"),
            Kind::Issuer => ("url ca key", "", ""),
            Kind::Certificate => ("host issued_by chain key renew_ms expires_ms", "", ""),
            Kind::Ingress => {
                ("nodes host path systems port tls issuer", "", "reason observed reached relayed served_by")
            }
            Kind::Primary => ("node", "", "observed score"),
            Kind::Mute => ("until_ms note", "only:filter", "observed gone"),
            Kind::Rule => ("for_s severity text remedy", "of:object_kind when:condition", "reason observed"),
            Kind::Element => {
                ("type model serial url support_until source", "place:location serves:dependent_nodes", "")
            }
            Kind::Upgrade => (
                "by automatic started_ms state reason work earlier_version watch_s nodes",
                "",
                "order from turn old_errors",
            ),
            Kind::Window => ("at for_s days nodes paused", "does:tasks", ""),
            Kind::Repository => ("location login key nodes append_only", "", "state reason observed free backups"),
            Kind::Schedule => ("systems backup replicate every_s at keep", "", "taken reason observed"),
            Kind::Provider => (
                "issuer client_id client_secret groups_claim scopes recheck_s grace_s second_factor offline_grace_s",
                "",
                "reason observed",
            ),
            Kind::User => {
                ("display may groups disabled provider login", "", "state scope second_factor signed_in observed")
            }
            Kind::Grant => ("users groups may until_ms", "", "observed"),
            Kind::Manifest => ("objects", "", "kind name"),
            _ => return None,
        };
        Some(Self { unchanged, moved, others })
    }

    /// Lists the fields of the spec that have moved, each with its path in the object, like `spec.vm.tpm`.
    pub(super) fn moved(self) -> impl Iterator<Item = (&'static str, String)> {
        self.moved.split_whitespace().filter_map(|pair| pair.split_once(':')).map(|(old, new)| {
            let head = if new.starts_with("runtime.") { "" } else { "spec." };
            (old, format!("{head}{new}{}", if new.ends_with('.') { old } else { "" }))
        })
    }

    /// Returns the path in the object of a field of the spec, or `None` if format 1 has no such field.
    pub(super) fn path(self, field: &str) -> Option<String> {
        if self.unchanged.split_whitespace().chain([NOTES]).any(|known| known == field) {
            return Some(format!("spec.{field}"));
        }
        self.moved().find(|(old, _path)| *old == field).map(|(_old, path)| path)
    }
}

/// Fields outside the top of the spec that have moved, with their paths in both formats.
pub(super) const MOVED_PATHS: [(Kind, &str, &str); 15] = [
    (Kind::System, "spec.disks.*.leftover_in", "runtime.stale_copies.*"),
    (Kind::System, "status.about", "status.problem_field"),
    (Kind::System, "status.trouble", "status.problem"),
    (Kind::Node, "spec.maintenance.turn.work.back", "spec.maintenance.turn.work.rollback"),
    (Kind::Upgrade, "spec.work.back", "spec.work.rollback"),
    (Kind::Pipeline, "stats.given_total", "stats.produced_total"),
    (Kind::Pipeline, "stats.taken_total", "stats.received_total"),
    (Kind::Pool, "stats.promised_bytes", "stats.provisioned_bytes"),
    (Kind::Firewall, "status.holds", "status.applies_to"),
    (Kind::Ingress, "status.reached", "status.backends"),
    (Kind::Alarm, "status.gone_ms", "status.resolved_ms"),
    (Kind::Mute, "status.gone_ms", "status.resolved_ms"),
    (Kind::Volume, "status.made_ms", "status.created_ms"),
    (Kind::Snapshot, "status.places", "status.volume_ids"),
    (Kind::Replica, "status.places", "status.volume_ids"),
];

/// Values that have another name, with the field that has them in format 1.
///
/// The scope `operate` included consoles and programs in guests, which now need `exec`.
pub(super) const RENAMED_VALUES: [(Kind, &str, &str, &str); 7] = [
    (Kind::Alarm, "rule", "unheard", "spoofing"),
    (Kind::Pipeline, "start", "with_node", "automatic"),
    (Kind::Pipeline, "start", "by_hand", "manual"),
    (Kind::Firewall, "holds", "everybody", "all"),
    (Kind::User, "may", "operate", "exec"),
    (Kind::User, "scope", "operate", "exec"),
    (Kind::Grant, "may", "operate", "exec"),
];

/// Returns the value of a field in format 2.
pub(super) fn renamed_value<'a>(kind: Kind, field: &str, value: &'a str) -> &'a str {
    let found = RENAMED_VALUES.iter().find(|renamed| (renamed.0, renamed.1, renamed.2) == (kind, field, value));
    found.map_or(value, |renamed| renamed.3)
}
