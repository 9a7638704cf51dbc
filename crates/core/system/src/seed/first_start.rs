//! Settings that a guest applies only at its first start: SSH keys, the password and user data.
//!
//! **Invariant**: a spec never shows such a setting that the guest will not get.

use std::collections::BTreeSet;

use acp_base::Name;
use acp_wire_model::system::{DiskSpec, PowerIntent, SystemSpec, SystemStatus, ssh_keys};

/// Progress of a system towards its first start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Its node has not reported it.
    Unknown,
    /// No guest has used its boot disk.
    New,
    /// The system has not run, but its boot disk is a copy, which can have the keys of the original.
    Copied,
    /// The system has run, here or under its identity elsewhere.
    Started,
}

impl Stage {
    /// Returns the stage of a system. After it `has_moved`, its node does not know whether it has run before.
    pub fn of(spec: &SystemSpec, status: Option<&SystemStatus>, has_moved: bool) -> Self {
        let Some(status) = status else { return Self::Unknown };
        if status.has_new_boot_disk {
            return Self::New;
        }
        let is_unused = status.intent == PowerIntent::Off && status.exit.is_none() && status.pid.is_none();
        if is_unused && !has_moved && spec.identity.is_none() { Self::Copied } else { Self::Started }
    }
}

/// Returns whether a guest keeps the settings of its first start on this disk.
pub fn is_boot_disk(spec: &SystemSpec, name: &Name, disk: &DiskSpec) -> bool {
    spec.starts_from(name) || disk.mount.as_deref() == Some("/")
}

/// Returns the keys that let somebody in. Their order and the form of their files do not count.
fn keys(spec: &SystemSpec) -> BTreeSet<String> {
    let items = spec.vm.cloud_init.iter().flat_map(|cloud| &cloud.keys).chain(&spec.container.root_keys);
    items.flat_map(|item| ssh_keys::read(item).unwrap_or_default()).collect()
}

/// Checks that the guest will apply a change of its spec.
///
/// # Errors
/// The field, why it cannot change, and what to do instead.
pub fn check_change(name: &Name, old: &SystemSpec, new: &SystemSpec, stage: Stage) -> Result<(), String> {
    let [then, now] = [old, new].map(|spec| spec.vm.cloud_init.clone().unwrap_or_default());
    let keys_field = if new.is_container() { "container.root_keys" } else { "vm.cloud_init.keys" };
    let fields = [
        (keys_field, keys(old) != keys(new)),
        ("vm.cloud_init.password", then.password != now.password),
        ("vm.cloud_init.user_data", then.user_data != now.user_data),
    ];
    let Some((field, _)) = fields.into_iter().find(|(_field, differs)| *differs) else { return Ok(()) };
    let loses_password = then.password.is_some() && now.password.is_none();
    let (field, reason) = match stage {
        Stage::New => return Ok(()),
        Stage::Unknown => {
            return Err(format!(
                "{field}: the node of {name} has not reported whether it has run; try again when it has"
            ));
        }
        Stage::Started => (field, format!("{name} has run, and its guest applies this only at the first start")),
        Stage::Copied if !keys(old).is_subset(&keys(new)) => (
            keys_field,
            format!("the disk of {name} is a copy, and keeps the keys of the original, so keys can only be added"),
        ),
        Stage::Copied if loses_password => {
            ("vm.cloud_init.password", format!("the disk of {name} is a copy, and keeps the password of the original"))
        }
        Stage::Copied => return Ok(()),
    };
    let rebuild = match new.is_container() {
        true => String::new(),
        false => format!(
            ", or stop it, give it a new boot disk, and repeat this before it starts: acpctl system rebuild {name}"
        ),
    };
    Err(format!("{field}: {reason}; make the change inside the guest{rebuild}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn key(comment: &str) -> String {
        format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{} {comment}", "A".repeat(43))
    }

    fn machine(cloud: &Value) -> SystemSpec {
        let mut spec = SystemSpec::on("n1".parse().expect("a name"));
        spec.vm.cloud_init = serde_json::from_value(cloud.clone()).expect("settings");
        spec
    }

    #[test]
    fn only_changes_that_the_guest_will_apply_are_accepted() {
        let (name, [a, b]) = ("web".parse().expect("a name"), ["a", "b"].map(key));
        let old = machine(&json!({ "keys": [a, b], "password": "$6$a" }));
        for (cloud, expected) in [
            (json!({ "keys": [b, format!("\u{feff}{a}")], "password": "$6$a", "network_config": "{}" }), [true; 4]),
            (json!({ "keys": [a, b, key("c")], "password": "$6$a" }), [true, true, false, false]),
            (json!({ "keys": [a, b], "password": "$6$b" }), [true, true, false, false]),
            (json!({ "keys": [a, b], "password": "$6$a", "user_data": "#!/bin/sh" }), [true, true, false, false]),
            (json!({ "keys": [a], "password": "$6$a" }), [true, false, false, false]),
            (json!({ "keys": [a, b] }), [true, false, false, false]),
            (Value::Null, [true, false, false, false]),
        ] {
            let is_accepted = |stage| check_change(&name, &old, &machine(&cloud), stage).is_ok();
            assert_eq!(
                [Stage::New, Stage::Copied, Stage::Started, Stage::Unknown].map(is_accepted),
                expected,
                "{cloud}"
            );
        }
        let (mut container, without) = (machine(&Value::Null), machine(&Value::Null));
        container.container.root_keys = vec![a];
        assert!(check_change(&name, &container, &without, Stage::Started).is_err());
    }

    #[test]
    fn a_system_that_came_from_elsewhere_counts_as_started() {
        let off = json!({ "state": "stopped", "intent": "off", "node": "n1", "since_ms": 1 });
        let (off, mut spec): (SystemStatus, _) =
            (serde_json::from_value(off).expect("a status"), machine(&Value::Null));
        assert_eq!(Stage::of(&spec, Some(&off), false), Stage::Copied);
        assert_eq!(Stage::of(&spec, Some(&off), true), Stage::Started);
        spec.identity = Some(acp_base::Uid::from_u128(7));
        assert_eq!(Stage::of(&spec, Some(&off), false), Stage::Started);
        assert_eq!(Stage::of(&spec, Some(&SystemStatus { has_new_boot_disk: true, ..off }), true), Stage::New);
    }
}
