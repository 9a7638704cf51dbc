//! The option `--network` of an import: connects the interfaces of an exported system to other networks.

use acp_wire_api::orchestrator::import::NetworkChoice;
use serde_json::{Value, json};

/// Applies the choices to the spec of an archive.
pub(super) fn choose(spec: &mut Value, choices: &[NetworkChoice]) {
    let Some(nics) = spec.get_mut("nics").and_then(Value::as_object_mut) else { return };
    nics.retain(|name, nic| {
        let old = nic["network"].as_str().unwrap_or(name);
        let choice = |from: Option<&str>| choices.iter().find(|choice| choice.from.as_deref() == from);
        let Some(choice) = choice(Some(old)).or(choice(None)) else { return true };
        choice.to.as_ref().map(|network| nic["network"] = json!(network)).is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_networks_change() {
        let mut spec = json!({ "nics": { "a": { "network": "inner" }, "b": { "network": "dmz" }, "lan": {} } });
        let choices = json!([{ "from": "inner", "to": "lab" }, { "from": "dmz" }]);
        choose(&mut spec, &serde_json::from_value::<Vec<_>>(choices).expect("choices"));
        assert_eq!(spec, json!({ "nics": { "a": { "network": "lab" }, "lan": {} } }));
    }
}
