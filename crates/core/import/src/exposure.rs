//! Compares the network that an exported system had with the one of the same name in the cluster that imports it.
//!
//! **Invariant**: without a choice of the operator, an import lifts no isolation and no firewall rule.

use acp_wire_model::{
    firewall::{FirewallSpec, Rule},
    network::NetworkSpec,
};
use serde::{Deserialize, Serialize};

/// The hosts outside its network with which a guest can exchange packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reach {
    /// None.
    Closed,
    /// The hosts to which it connects.
    Nat,
    /// Also the hosts that connect to it.
    Reachable,
    /// The hosts of a physical network, with its VLAN tag.
    Physical(Option<u32>),
}

/// Isolation and firewall of a network interface. Archives store it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Exposure {
    reach: Reach,
    /// Rules of its firewall; absent: it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    firewall: Option<Vec<Rule>>,
}

impl Exposure {
    /// Describes an interface in this network, behind this firewall.
    pub fn new(network: &NetworkSpec, firewall: Option<FirewallSpec>) -> Self {
        let reach = match (network.is_routed() && network.nat, network.reachable) {
            _ if network.is_physical() => Reach::Physical(network.vlan.map(|tag| tag.get())),
            (false, _) => Reach::Closed,
            (true, false) => Reach::Nat,
            (true, true) => Reach::Reachable,
        };
        Self { reach, firewall: firewall.map(|firewall| firewall.rules.0.into_values().collect()) }
    }

    /// Returns why this may expose a guest more than `exported` did, as a clause about the network.
    pub fn exceeds(&self, exported: Option<&Self>) -> Option<String> {
        let Some(exported) = exported else {
            return Some(format!(
                "{}, and the archive does not say how the system was isolated",
                self.reach.describe()
            ));
        };
        let is_narrower = matches!((self.reach, exported.reach), (Reach::Closed, _) | (Reach::Nat, Reach::Reachable));
        if self.reach != exported.reach && !is_narrower {
            return Some(format!("{}, but the exported one {}", self.reach.describe(), exported.reach.describe()));
        }
        let has_all = |rules: &[Rule], of: &[Rule]| of.iter().all(|rule| rules.contains(rule));
        match (&self.firewall, exported.firewall.as_ref()?) {
            (None, _) => Some("has no firewall, but the exported system had one".to_owned()),
            (Some(rules), before) if has_all(rules, before) && has_all(before, rules) => None,
            (Some(_), _) => Some("would filter it with other firewall rules than the exported system had".to_owned()),
        }
    }
}

impl Reach {
    fn describe(self) -> String {
        match self {
            Self::Closed => "is closed to other networks".to_owned(),
            Self::Nat => "has NAT".to_owned(),
            Self::Reachable => "is reachable from other networks".to_owned(),
            Self::Physical(None) => "is a physical network".to_owned(),
            Self::Physical(Some(tag)) => format!("is VLAN {tag} of a physical network"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn exposure(network: &Value, rules: Option<Value>) -> Exposure {
        let firewall = rules.map(|rules| serde_json::from_value(json!({ "rules": rules })).expect("a firewall"));
        Exposure::new(&serde_json::from_value(network.clone()).expect("a network"), firewall)
    }

    #[test]
    fn a_network_of_the_same_name_must_not_reach_further() {
        let address = "10.1.0.1/24";
        let networks = [
            json!({}),
            json!({ "address": address, "nat": false }),
            json!({ "address": address }),
            json!({ "address": address, "reachable": true }),
            json!({ "uplink": "eth1" }),
            json!({ "trunk": "lan", "vlan": 20 }),
        ];
        let all = networks.map(|network| exposure(&network, None));
        let fitting = |exported| (0..all.len()).filter(|here| all[*here].exceeds(exported).is_none()).collect();
        let found: Vec<Vec<usize>> = all.iter().map(Some).chain([None]).map(fitting).collect();
        assert_eq!(found, [&[0, 1][..], &[0, 1], &[0, 1, 2], &[0, 1, 2, 3], &[0, 1, 4], &[0, 1, 5], &[]]);
    }

    #[test]
    fn a_firewall_must_have_the_exported_rules() {
        let behind = |rules| exposure(&json!({ "address": "10.1.0.1/24" }), rules);
        let (web, ssh) = (json!({ "protocol": "tcp", "port": "80" }), json!({ "protocol": "tcp", "port": "22" }));
        let exported = behind(Some(json!({ "web": web })));
        let exported: Exposure = serde_json::from_value(json!(exported)).expect("an archive can store it");
        for (rules, fits) in [
            (Some(json!({ "renamed": web })), true),
            (Some(json!({ "web": web, "ssh": ssh })), false),
            (Some(json!({})), false),
            (None, false),
        ] {
            assert_eq!(behind(rules.clone()).exceeds(Some(&exported)).is_none(), fits, "{rules:?}");
        }
        assert_eq!(exported.exceeds(Some(&behind(None))), None);
    }
}
