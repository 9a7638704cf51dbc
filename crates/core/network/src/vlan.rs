//! VLAN networks: a VLAN link on the bridge of the trunk network is a port of the VLAN's own bridge.
//!
//! So tagged frames reach the physical network, and also those guests of the trunk on this node that may use tags.
//! Other guests do not see them.

use serde_json::{Value, json};

use crate::{
    desired::{DesiredBridge, DesiredState},
    diff::Plan,
    expressions::{any_of, equals, matches, meta, payload, rule, verdict},
    link::vlan_link,
    observed::ObservedState,
    step::Step,
};

/// Returns the desired lower link (by index) and the tag of a network's VLAN link.
pub(crate) fn wanted(bridge: &DesiredBridge, desired: &DesiredState, observed: &ObservedState) -> Option<(u32, u32)> {
    let (trunk, tag) = bridge.vlan.as_ref()?;
    Some((observed.link(&trunk_of(desired, trunk)?.link)?.index, *tag))
}

fn trunk_of<'a>(desired: &'a DesiredState, name: &acp_base::Name) -> Option<&'a DesiredBridge> {
    desired.bridges.values().find(|bridge| bridge.name == *name)
}

/// Plans the creation or repair of a network's VLAN link.
pub(crate) fn stand(plan: &mut Plan, bridge: &DesiredBridge, desired: &DesiredState, observed: &ObservedState) {
    let Some((name, tag)) = &bridge.vlan else { return };
    let Some(trunk) = trunk_of(desired, name) else { return };
    let there = observed.link(&vlan_link(bridge.uid)).filter(|there| there.is_transport_of(bridge.uid));
    let master = observed.link(&bridge.link).map(|bridge| bridge.index);
    let is_whole = there.is_some_and(|there| {
        let found = observed.vlans.get(&there.index).copied();
        there.alias.is_some() && there.up && there.master == master && found == wanted(bridge, desired, observed)
    });
    if !is_whole {
        plan.steps.push(Step::StandVlan {
            network: bridge.uid,
            link: vlan_link(bridge.uid),
            bridge: bridge.link.clone(),
            trunk: trunk.link.clone(),
            tag: *tag,
        });
    }
}

/// Returns a rule that drops tagged frames to guests in the trunk network that may not use tags.
pub(crate) fn untagged(family: &str, chain: &str, desired: &DesiredState) -> Option<Value> {
    desired.bridges.values().find(|bridge| bridge.vlan.is_some())?;
    let trusted: Vec<String> = desired.taps.values().filter(|tap| tap.is_trusted).map(|tap| tap.link.clone()).collect();
    let mut conditions = vec![equals(meta("oifname"), json!("acpt*")), equals(payload("ether", "type"), json!("vlan"))];
    if !trusted.is_empty() {
        conditions.push(matches("!=", meta("oifname"), any_of(trusted)));
    }
    conditions.push(verdict("drop"));
    Some(rule(family, chain, "frames of VLANs", json!(conditions)))
}
