//! Checks of single fields of a system that are no rules of the log.

use acp_base::Failure;
use acp_core_system::seed;
use acp_io_daemon::Caller;
use acp_wire_model::Kind;
use serde_json::Value;

/// Rejects cloud-init user data that a guest would not understand at its first start. This is not a rule of the log,
/// because cloud-init changes with its versions.
pub(super) fn check_first_boot(kind: Kind, spec: &Value) -> Result<(), Failure> {
    let check = |field: &str, check: fn(&str) -> Result<(), String>| {
        let text = spec["vm"]["cloud_init"][field].as_str().filter(|_| kind == Kind::System);
        text.map_or(Ok(()), check).map_err(|reason| Failure::invalid(format!("vm.cloud_init.{field}: {reason}")))
    };
    check("user_data", seed::check_user_data).and(check("network_config", seed::check_network_config))
}

/// Rejects an unknown time zone. This is checked here because the log must not depend on files of a host.
pub(super) fn check_time_zone(kind: Kind, spec: &Value) -> Result<(), Failure> {
    let is_known = |zone| jiff::tz::TimeZone::get(zone).is_ok_and(|zone| !zone.is_unknown());
    let (field, zone) = if kind != Kind::System {
        ("time_zone", &spec["time_zone"])
    } else {
        ("vm.time_zone", &spec["vm"]["time_zone"])
    };
    match zone.as_str().filter(|_| matches!(kind, Kind::System | Kind::Window | Kind::Schedule)) {
        Some(zone) if !is_known(zone) => Err(Failure::invalid(format!(
            "{field}: {zone:?} is not in the package tzdata of this node; give a name like Europe/Oslo; to list all: timedatectl \
             list-timezones"
        ))),
        _ => Ok(()),
    }
}

/// Rejects changes to the fields of a disk in which a service records its progress.
pub(super) fn check_disk_progress(caller: &Caller, patch: &Value) -> Result<(), Failure> {
    for (name, disk) in patch["disks"].as_object().into_iter().flatten() {
        if disk.get("restoring").is_some() && caller.daemon() != Some("backup") {
            return Err(Failure::precondition(format!(
                "disks.{name}: restoring: only the restore changes this, because the disk lacks data until it is done; to \
                 give up the restore, delete the system"
            )));
        }
        if disk.get("moving_to").is_some() && caller.daemon() != Some("hypervisor") {
            return Err(Failure::precondition(format!(
                "disks.{name}: moving_to: only the move of a disk changes this; to end a move, cancel its job"
            )));
        }
    }
    Ok(())
}
