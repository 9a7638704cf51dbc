//! Restart policies, and changes of a spec that take effect only after a restart.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use super::{CloudSpec, DiskSpec, SystemSpec};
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
    fn cloud_init(&self) -> CloudSpec {
        self.vm.cloud_init.clone().unwrap_or_default()
    }

    /// Lists the differences from the spec of the running guest that need a restart.
    pub fn restart_reasons(&self, running: &Self) -> Vec<String> {
        let (now, then) = (self, running);
        let has_disk_changed = |differs: fn(&DiskSpec, &DiskSpec) -> bool| {
            now.disks.0.iter().any(|(name, disk)| then.disks.0.get(name).is_some_and(|old| differs(disk, old)))
        };
        let plain = [
            ("cpus", now.cpus != then.cpus),
            ("memory", now.memory_bytes != then.memory_bytes),
            ("firmware", now.firmware() != then.firmware()),
            ("secure-boot", now.has_secure_boot() != then.has_secure_boot()),
            ("tpm", now.has_tpm() != then.has_tpm()),
            ("os", now.is_windows() != then.is_windows()),
            ("hotplug", now.vm.hotplug != then.vm.hotplug),
            ("hugepages", now.vm.hugepages != then.vm.hugepages),
            ("numa-nodes", now.numa_nodes() != then.numa_nodes()),
            ("nic-queues", now.vm.nic_queues.unwrap_or_default() != then.vm.nic_queues.unwrap_or_default()),
            ("vhost-user", !now.changed_vhost_user_slots(then).is_empty()),
            ("machine", now.vm.machine.is_some_and(|machine| then.vm.machine.is_some_and(|then| then != machine))),
            ("hardware", now.hardware() != then.hardware()),
            ("drives", now.drives() != then.drives()),
            ("cache", has_disk_changed(|disk, old| disk.cache != old.cache)),
            ("ssd", has_disk_changed(|disk, old| disk.ssd.unwrap_or(true) != old.ssd.unwrap_or(true))),
            ("cpu-model", now.cpu_model() != then.cpu_model()),
            ("cpu-features", now.vm.cpu_features != then.vm.cpu_features),
            ("clock", now.vm.clock.unwrap_or_default() != then.vm.clock.unwrap_or_default()),
            ("time-zone", now.vm.time_zone != then.vm.time_zone),
            ("watchdog", now.vm.watchdog != then.vm.watchdog),
            ("boot", now.vm.boot != then.vm.boot),
            ("shares", now.shares != then.shares),
            (
                "devices",
                [DeviceClass::Pci, DeviceClass::Path]
                    .iter()
                    .any(|class| now.devices_of(*class) != then.devices_of(*class)),
            ),
            ("cloud-init", now.cloud_init().network_config != then.cloud_init().network_config),
            ("command", now.container.command != then.container.command),
            ("arguments", now.container.arguments != then.container.arguments),
            ("env", now.container.env != then.container.env),
            ("user", now.container.user != then.container.user),
            ("workdir", now.container.workdir != then.container.workdir),
            ("hostname", now.container.hostname != then.container.hostname),
            ("hosts", now.container.hosts != then.container.hosts),
            ("sysctls", now.container.sysctls != then.container.sysctls),
            ("files", now.container.files != then.container.files),
            ("tmpfs", now.container.tmpfs != then.container.tmpfs),
            ("read-only", now.container.read_only != then.container.read_only),
            (
                "check",
                (&now.container.health_check, now.container.restart_unhealthy)
                    != (&then.container.health_check, then.container.restart_unhealthy),
            ),
            (
                "stop",
                now.is_container()
                    && (&now.container.stop_signal, now.stop_timeout_s)
                        != (&then.container.stop_signal, then.stop_timeout_s),
            ),
            (
                "burst",
                (now.container.burst_memory, now.container.burst_cpus)
                    != (then.container.burst_memory, then.container.burst_cpus),
            ),
            ("layered-disks", now.container.layered_disks != then.container.layered_disks),
            (
                "restart",
                (now.container.restart, now.container.restarts_max)
                    != (then.container.restart, then.container.restarts_max),
            ),
            ("stdin-open", now.container.stdin_open != then.container.stdin_open),
            ("host-files", now.container.host_files != then.container.host_files),
            ("revision", now.container.revision != then.container.revision),
            ("init", now.container.init != then.container.init),
            ("tty", now.container.tty != then.container.tty),
            ("cap-drop", now.container.cap_drop != then.container.cap_drop),
            ("cap-add", now.container.cap_add != then.container.cap_add),
            ("no-new-privileges", now.container.no_new_privileges != then.container.no_new_privileges),
            ("group-add", now.container.group_add != then.container.group_add),
            ("ulimits", now.container.ulimits != then.container.ulimits),
            ("pids-limit", now.container.pids_limit != then.container.pids_limit),
            ("shm-size", now.container.shm_size_bytes != then.container.shm_size_bytes),
            ("dns", now.container.dns != then.container.dns),
            ("network-of", now.container.network_of != then.container.network_of),
            ("log-size", now.container.log_size_bytes != then.container.log_size_bytes),
            ("dns-search", now.container.dns_search != then.container.dns_search),
        ];
        plain.into_iter().filter(|(_, is_other)| *is_other).map(|(field, _)| field.to_owned()).collect()
    }
}
