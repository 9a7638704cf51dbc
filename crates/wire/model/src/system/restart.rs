//! Restart policies, and changes of a spec that take effect only after a restart.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::SystemSpec;
use crate::device::DeviceClass;

/// Restart policy of a container's program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Restart {
    /// Restart it unless it has ended with status 0.
    #[default]
    Failure,
    /// Always restart it.
    Always,
    /// Never restart it: the container is then stopped.
    Never,
}

impl SystemSpec {
    /// Lists the differences from the spec of the running guest that need a restart.
    pub fn restart_reasons(&self, running: &Self) -> Vec<String> {
        let (now, then) = (self, running);
        let plain = [
            ("cpus", now.cpus != then.cpus),
            ("memory", now.memory_bytes != then.memory_bytes),
            ("firmware", now.firmware() != then.firmware()),
            ("secure-boot", now.has_secure_boot() != then.has_secure_boot()),
            ("tpm", now.has_tpm() != then.has_tpm()),
            ("os", now.is_windows() != then.is_windows()),
            ("hotplug", now.hotplug != then.hotplug),
            ("hugepages", now.hugepages != then.hugepages),
            ("numa-nodes", now.numa_nodes() != then.numa_nodes()),
            ("nic-queues", now.nic_queues.unwrap_or_default() != then.nic_queues.unwrap_or_default()),
            ("vhost-user", !now.changed_vhost_user_slots(then).is_empty()),
            ("machine", now.machine.is_some_and(|machine| then.machine.is_some_and(|then| then != machine))),
            ("cpu-model", now.cpu_model() != then.cpu_model()),
            ("cpu-features", now.cpu_features != then.cpu_features),
            ("clock", now.clock.unwrap_or_default() != then.clock.unwrap_or_default()),
            ("time-zone", now.time_zone != then.time_zone),
            ("watchdog", now.watchdog != then.watchdog),
            ("boot-from-cd", now.boot_from_cd != then.boot_from_cd),
            ("shares", now.shares != then.shares),
            ("devices", now.devices_of(DeviceClass::Pci) != then.devices_of(DeviceClass::Pci)),
            ("cloud", now.cloud != then.cloud),
            ("command", now.command != then.command),
            ("arguments", now.arguments != then.arguments),
            ("env", now.env != then.env),
            ("user", now.user != then.user),
            ("workdir", now.workdir != then.workdir),
            ("hostname", now.hostname != then.hostname),
            ("hosts", now.hosts != then.hosts),
            ("sysctls", now.sysctls != then.sysctls),
            ("files", now.files != then.files),
            ("tmpfs", now.tmpfs != then.tmpfs),
            ("read-only", now.read_only != then.read_only),
            ("check", now.health_check() != then.health_check()),
            ("stop", now.is_container() && (&now.stop_signal, now.stop_s) != (&then.stop_signal, then.stop_s)),
            ("burst", (now.burst_memory, now.burst_cpus) != (then.burst_memory, then.burst_cpus)),
            ("layered-disks", now.layered_disks != then.layered_disks),
            ("hold", now.hold != then.hold),
            ("restart", now.restart != then.restart),
            ("init", now.init != then.init),
        ];
        plain.into_iter().filter(|(_, is_other)| *is_other).map(|(field, _)| field.to_owned()).collect()
    }
}
