//! Translates the keys of a service that describe the rights and the limits of its program.

use acp_wire_model::container::CAPABILITIES;
use serde_json::{Value, json};

use super::{check_keys, entries, is_true, program::bytes, texts};

/// Adds them to the section `container` of a spec.
pub(super) fn translate(service: &Value, container: &mut Value) -> Result<(), String> {
    let mut fields = json!({ "ulimits": {} });
    let names = |key: &str| texts(&service[key]).into_iter().map(|name| name.to_uppercase().replace("CAP_", ""));
    fields["cap_add"] = names("cap_add").collect();
    fields["cap_drop"] =
        names("cap_drop").filter(|name| name == "ALL" || CAPABILITIES.contains(&name.as_str())).collect();
    for key in ["group_add", "dns", "dns_search"] {
        fields[key] = json!(texts(&service[key]));
    }
    for option in texts(&service["security_opt"]) {
        match option.split_once([':', '=']).unwrap_or((option, "true")) {
            ("no-new-privileges", value) => fields["no_new_privileges"] = json!(value == "true"),
            // Containers have no profile of AppArmor, and no label of SELinux.
            ("apparmor", "unconfined") | ("label", _) => {}
            _ => {
                return Err(format!(
                    "security_opt: containers cannot have {option}; remove it, or use a virtual machine"
                ));
            }
        }
    }
    for (name, limit) in entries(&service["ulimits"]) {
        check_keys(&format!("ulimits.{name}"), limit, "soft hard")?;
        let part = |key: &str| limit.as_str().or(limit[key].as_str()).unwrap_or_default();
        fields["ulimits"][name] = json!(format!("{}:{}", part("soft"), part("hard")));
    }
    if let Some(text) = service["pids_limit"].as_str().or(service["deploy"]["resources"]["limits"]["pids"].as_str()) {
        let count: i64 = text.parse().map_err(|_error| format!("pids_limit: {text:?} is not a number"))?;
        fields["pids_limit"] = json!(Some(count).filter(|count| *count > 0));
    }
    fields["shm_size_bytes"] = json!(service["shm_size"].as_str().map(bytes).transpose()?);
    fields["tty"] = json!(is_true(&service["tty"]));
    let is_given = |value: &Value| ![json!(null), json!(false), json!([]), json!({})].contains(value);
    entries(&fields).filter(|(_key, value)| is_given(value)).for_each(|(key, value)| container[key] = value.clone());
    Ok(())
}
