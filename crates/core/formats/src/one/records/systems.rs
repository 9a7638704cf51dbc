//! The hypervisor's record of a system.

use acp_wire_model::runtime::Power;
use serde_json::{Value, json};

use super::{Host, Record, check_fields, rename};
use crate::one::object;

/// Fields that have kept their names.
const FIELDS: &str = "uid name spec power deleting exit reason made started leased still leaves moves_disk comes reverts \
                      starts_again replicas";

pub(super) fn convert(record: &mut Record, host: Host<'_>) -> Result<(), String> {
    // Format 1 has always written this field.
    let Some(is_start_unreported) = record.remove("is_start_unreported") else { return Ok(()) };
    check_fields(record, FIELDS)?;
    let name = record.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
    let convert =
        |spec: Value| object("system", &name, spec).map_err(|error| format!("{}: {}", error.what, error.reason));
    if let Some(started) = record.get_mut("started").filter(|started| !started.is_null()) {
        *started = convert(started.take())?.spec;
    }
    if let Some(Value::Object(leaves)) = record.get_mut("leaves") {
        rename(leaves, "why", "reason");
    }
    let system = convert(record.remove("spec").unwrap_or_default())?;
    let (spec, runtime) = (system.spec, system.runtime);
    // A floating system followed the log, except for a start during this boot that the log did not know yet.
    let follows_log = spec["floating"] == true && !(is_start_unreported == true && host.is_same_boot);
    let observed = (!follows_log).then(|| runtime.power.unwrap_or(Power::NEW).generation);
    let fields = [("spec", spec), ("runtime", json!(runtime)), ("observed_generation", json!(observed))];
    record.extend(fields.map(|(field, value)| (field.to_owned(), value)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{HOST, converted},
        *,
    };

    const PATH: &str = "hypervisor/systems/a.json";

    #[test]
    fn both_specs_are_converted_and_the_power_intent_stays() {
        let spec = json!({"node": "n1", "firmware": "uefi", "tpm": true});
        let old = json!({
            "name": "web", "spec": spec, "started": spec, "power": "on", "is_start_unreported": false,
            "made": {"default/web-root": 4096}, "leaves": {"to": "n2", "why": "drain"},
        });
        let new = converted(PATH, &old, HOST).expect("format 1");
        for spec in ["spec", "started"] {
            assert_eq!([&new[spec]["vm"]["firmware"], &new[spec]["vm"]["tpm"]], [&json!("uefi"), &json!(true)]);
        }
        assert_eq!([&new["power"], &new["made"]], [&old["power"], &old["made"]]);
        assert_eq!(new["leaves"], json!({"to": "n2", "reason": "drain"}));
        assert_eq!(new["observed_generation"], 0, "the guest would stop when the system becomes floating");
        assert_eq!(converted(PATH, &new, HOST), Ok(new));
    }

    #[test]
    fn a_floating_system_follows_the_log_unless_its_start_is_unreported() {
        let observed = |is_start_unreported: bool, is_same_boot: bool| {
            let spec = json!({"node": "n1", "floating": true, "power": "off"});
            let old = json!({"name": "web", "spec": spec, "power": "on", "is_start_unreported": is_start_unreported});
            converted(PATH, &old, Host { is_same_boot, ..HOST }).expect("format 1")["observed_generation"].as_u64()
        };
        assert_eq!([observed(true, true), observed(true, false), observed(false, true)], [Some(0), None, None]);
    }

    #[test]
    fn an_unknown_field_of_a_spec_is_named_with_its_system() {
        let old = json!({"name": "web", "spec": {"colour": "red"}, "is_start_unreported": false});
        let refusal = converted(PATH, &old, HOST).expect_err("unknown");
        assert!(refusal.ends_with("system web: that format has no field \"colour\""), "{refusal}");
    }
}
