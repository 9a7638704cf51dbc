//! Translates the keys of a service that describe the rights and the limits of its program.

use acp_wire_model::{
    Kind,
    container::{CAPABILITIES, GRANTED_CAPABILITIES},
};
use serde_json::{Value, json};

use crate::{
    keys::{Key, whole},
    names::{PART_MAX, fit},
    program::either,
    services::{Instance, Translator},
};

/// Lowest and highest limit for the number of a container's processes.
const PIDS: (u64, u64) = (16, 4096);

fn capability(key: &Key<'_>) -> String {
    key.text().unwrap_or_default().to_uppercase().replace("CAP_", "")
}

impl Translator<'_> {
    pub(crate) fn rights(&mut self, system: &mut Instance<'_>) {
        let (service, container) = (&system.service, &mut system.spec["container"]);
        let mut added = Vec::new();
        for key in service.get("cap_add").children() {
            let name = capability(&key);
            if GRANTED_CAPABILITIES.contains(&name.as_str()) {
                let had = system.old.and_then(|old| old.spec["container"]["cap_add"].as_array());
                if !had.is_some_and(|had| had.contains(&json!(name))) {
                    self.need_grant(name.clone());
                }
            } else if !CAPABILITIES.contains(&name.as_str()) {
                key.changed(format!("the container runs without {name}; if it needs that, use a virtual machine"));
                continue;
            }
            added.push(name);
        }
        let dropped = service.get("cap_drop").children();
        let dropped =
            dropped.iter().map(capability).filter(|name| name == "ALL" || CAPABILITIES.contains(&name.as_str()));
        (container["cap_add"], container["cap_drop"]) = (json!(added), dropped.collect());
        container["group_add"] = json!(service.get("group_add").texts());
        for option in service.get("security_opt").children() {
            let text = option.text().unwrap_or_default();
            match text.split_once([':', '=']).unwrap_or((&text, "true")) {
                ("no-new-privileges", value) => container["no_new_privileges"] = json!(value == "true"),
                // Containers have no profile of AppArmor, and no label of SELinux.
                ("apparmor", "unconfined") | ("label", _) => {}
                ("seccomp", "unconfined") => option.changed("the container keeps its filter for system calls"),
                _ => option.refuse("containers cannot have this option; remove it, or use a virtual machine"),
            }
        }
        limits(service, container);
        for device in service.get("devices").children() {
            let [path, inside, permissions] =
                ["source", "target", "permissions"].map(|key| device.get(key).text().unwrap_or_default());
            if !permissions.contains('w') {
                device.changed("the container can also write to the device");
            }
            self.device(&device, path.trim_end_matches('/'), &inside, &mut system.spec);
        }
    }

    /// Adds a device, with the mapping that grants it.
    pub(crate) fn device(&mut self, device: &Key<'_>, path: &str, inside: &str, spec: &mut Value) {
        if !path.starts_with("/dev/") {
            return device.refuse("name a device file below /dev");
        }
        let found = self.all(Kind::Mapping).find(|mapping| mapping.spec["paths"][self.node.as_str()] == path);
        let mapping = found.and_then(|found| found.name.parse().ok()).unwrap_or_else(|| {
            let name = fit(&format!("{}-{}", self.name, path.trim_start_matches("/dev/")), PART_MAX);
            self.need_grant(path.to_owned());
            self.declare(device, Kind::Mapping, &name, json!({ "paths": { self.node.as_str(): path } }));
            name
        });
        let inside = Some(inside.trim_end_matches('/')).filter(|inside| *inside != path);
        spec["devices"][mapping.as_str()] = json!({ "mapping": mapping, "path": inside });
    }
}

fn limits(service: &Key<'_>, container: &mut Value) {
    for limit in service.get("ulimits").children() {
        let part = |key: &str| limit.text().or_else(|| limit.get(key).text()).unwrap_or_else(|| "0".to_owned());
        container["ulimits"][limit.name()] = json!(format!("{}:{}", part("soft"), part("hard")));
    }
    for sysctl in service.get("sysctls").children() {
        match sysctl.name().starts_with("net.") {
            true => container["sysctls"][sysctl.name()] = json!(sysctl.text()),
            false => sysctl.changed("it is left out; a container can only set parameters that begin with net."),
        }
    }
    let paths = ["pids_limit", "deploy.resources.limits.pids"];
    let pids = either(service, paths).and_then(whole);
    if let Some(key) = paths.iter().map(|path| service.at(path)).find(Key::is_set)
        && pids.is_none_or(|pids| !(PIDS.0..=PIDS.1).contains(&pids))
    {
        key.changed(format!("the limit is between {} and {}", PIDS.0, PIDS.1));
    }
    container["pids_limit"] = json!(pids.map(|pids| pids.clamp(PIDS.0, PIDS.1)));
    container["shm_size_bytes"] = json!(service.get("shm_size").parsed::<u64>());
}
