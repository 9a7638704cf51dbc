//! Selects the networks of an exported system: those of the same name if they isolate it as well, or those of `--network`.

use std::collections::BTreeMap;

use acp_base::{Failure, Name};
use acp_core_import::Exposure;
use acp_wire_api::orchestrator::import::NetworkChoice;
use acp_wire_model::{Kind, Object, network::NetworkSpec, project::qualify, system::SystemSpec};
use serde_json::{Value, json};

use crate::session::Session;

/// Exposures by the names of the interfaces.
pub(super) type Exposures = BTreeMap<Name, Exposure>;

/// Returns the exposures that a system with this name and spec has in this cluster. An interface whose network is missing has none.
pub(super) async fn exposures(session: &Session, system: &str, spec: &SystemSpec) -> Result<Exposures, Failure> {
    let mut exposures = Exposures::new();
    if spec.nics.0.is_empty() {
        return Ok(exposures);
    }
    let project = session.acp().objects().project_of(system).await?;
    let networks = session.list(Kind::Network, Vec::new()).await?;
    let firewalls = session.list(Kind::Firewall, Vec::new()).await?;
    // As in the log, a short name means the project's own object, unless the project may use the one with that name.
    let find = |all: &[Object], name: &Name| {
        let named = |name: &str| all.iter().find(|object| object.name == name);
        let exact = named(name.as_str());
        let usable = exact.filter(|object| project.has(&object.name) || project.uses(object.kind, &object.name));
        usable.or_else(|| named(&qualify(name.as_str(), &project.name))).or(exact).cloned()
    };
    for (name, nic) in &spec.nics.0 {
        let Some(network) = find(&networks, nic.network.as_ref().unwrap_or(name)) else { continue };
        let unreadable =
            |error| Failure::internal(format!("cannot read the network or firewall of nic {name}: {error}"));
        let network: NetworkSpec = network.spec_as().map_err(unreadable)?;
        let firewall = nic.firewall.as_ref().or(network.firewall.as_ref()).and_then(|name| find(&firewalls, name));
        let firewall = firewall.map(|firewall| firewall.spec_as()).transpose().map_err(unreadable)?;
        exposures.insert(name.clone(), Exposure::new(&network, firewall));
    }
    Ok(exposures)
}

/// Refuses an interface that would be more exposed `here` than it was, unless the operator has chosen its network.
pub(super) fn check(
    spec: &SystemSpec,
    exported: &Exposures,
    here: &Exposures,
    choices: &[NetworkChoice],
) -> Result<(), Failure> {
    for (name, nic) in &spec.nics.0 {
        let network = nic.network.as_ref().unwrap_or(name);
        if choice_for(network.as_str(), choices).is_none()
            && let Some(reason) = here.get(name).and_then(|here| here.exceeds(exported.get(name)))
        {
            return Err(Failure::precondition(format!(
                "nic {name}: network {network} {reason}; choose another one with --network {network}=OTHER, or accept it with \
                 --network {network}={network}"
            )));
        }
    }
    Ok(())
}

fn choice_for<'a>(network: &str, choices: &'a [NetworkChoice]) -> Option<&'a NetworkChoice> {
    let choice = |from: Option<&str>| choices.iter().find(|choice| choice.from.as_deref() == from);
    choice(Some(network)).or(choice(None))
}

/// Applies the choices to the spec of an archive.
pub(super) fn choose(spec: &mut Value, choices: &[NetworkChoice]) {
    let Some(nics) = spec.get_mut("nics").and_then(Value::as_object_mut) else { return };
    nics.retain(|name, nic| {
        let old = nic["network"].as_str().unwrap_or(name);
        let Some(choice) = choice_for(old, choices) else { return true };
        choice.to.as_ref().map(|network| nic["network"] = json!(network)).is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_more_open_network_of_the_same_name_needs_a_choice() {
        let spec = json!({ "node": "n1", "nics": { "a": { "network": "inner" } } });
        let spec = serde_json::from_value(spec).expect("a spec");
        let [closed, nat] = ["closed", "nat"]
            .map(|reach| serde_json::from_value::<Exposures>(json!({ "a": { "reach": reach } })).expect("exposures"));
        let refusal = check(&spec, &closed, &nat, &[]).expect_err("it had no NAT").message;
        assert!(refusal.contains("network inner has NAT") && refusal.ends_with("--network inner=inner"), "{refusal}");
        check(&spec, &Exposures::new(), &nat, &[]).expect_err("the archive does not say");
        check(&spec, &nat, &nat, &[]).expect("it is the same");
        let choices: Vec<_> = serde_json::from_value(json!([{ "from": "inner", "to": "inner" }])).expect("choices");
        check(&spec, &closed, &nat, &choices).expect("the operator has decided");
    }

    #[test]
    fn only_the_chosen_networks_change() {
        let mut spec = json!({ "nics": { "a": { "network": "inner" }, "b": { "network": "dmz" }, "lan": {} } });
        let choices = json!([{ "from": "inner", "to": "lab" }, { "from": "dmz" }]);
        choose(&mut spec, &serde_json::from_value::<Vec<_>>(choices).expect("choices"));
        assert_eq!(spec, json!({ "nics": { "a": { "network": "lab" }, "lan": {} } }));
    }
}
