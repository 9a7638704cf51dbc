//! A model of the kernel: applies the steps of a plan to an observed state.

use std::net::IpAddr;

use acp_base::{Name, Uid};
use acp_core_network::{
    Alias, Cidr, DesiredState, LinkKind, NetworkInput, ObservedLink, ObservedOverlay, ObservedState, Plan, Step,
    SystemInput, advertisements_sysctl, no_ipv6_sysctl, plan,
};
use acp_wire_model::{
    network::NetworkSpec,
    prefix::Prefix,
    system::{NicSpec, SlotNumber, SystemSpec},
};

pub(crate) fn name(text: &str) -> Name {
    text.parse().expect("a good name")
}

pub(crate) fn network(uid: u128, address: &str) -> NetworkInput {
    let name = name(&format!("net{uid}"));
    NetworkInput {
        uid: Uid::from_u128(uid),
        name,
        version: 1,
        runtime: Default::default(),
        spec: NetworkSpec::at(address),
    }
}

pub(crate) fn system(uid: u128, networks: &[u128]) -> SystemInput {
    let nic = |(slot, network)| {
        let name = name(&format!("net{network}"));
        (name.clone(), NicSpec { slot: SlotNumber::new(slot), network: Some(name), ..NicSpec::default() })
    };
    let spec = SystemSpec { nics: (1..).zip(networks).map(nic).collect(), ..SystemSpec::on(name("here")) };
    SystemInput {
        uid: Uid::from_u128(uid),
        name: name(&format!("sys{uid}")),
        version: 1,
        runtime: Default::default(),
        spec,
    }
}

pub(crate) fn desired(networks: &[NetworkInput], systems: &[SystemInput]) -> DesiredState {
    DesiredState::from_specs(&[], networks, systems)
}

/// A new network namespace with a loopback link, forwarding off, and a name server that guests can reach.
pub(crate) fn fresh() -> ObservedState {
    let lo = ObservedLink { name: "lo".to_owned(), kind: LinkKind::Other("physical".to_owned()), ..link(1, "lo") };
    let sysctls = [(acp_core_network::FORWARDING_SYSCTL.to_owned(), "0".to_owned())].into();
    ObservedState {
        links: vec![lo],
        sysctls,
        name_servers: Some(vec![[9, 9, 9, 9].into()]),
        ..ObservedState::default()
    }
}

pub(crate) fn link(index: u32, name: &str) -> ObservedLink {
    ObservedLink {
        index,
        name: name.to_owned(),
        kind: LinkKind::Other("dummy".to_owned()),
        alias: None,
        mac: None,
        master: None,
        up: false,
        mtu: 1500,
        addresses: Vec::new(),
        addresses6: Vec::new(),
    }
}

/// A tap as created by the service: marked, not attached, down.
pub(crate) fn tap(index: u32, name: &str, system: u128) -> ObservedLink {
    ObservedLink { kind: LinkKind::Tap, alias: Some(Alias(Uid::from_u128(system)).to_string()), ..link(index, name) }
}

fn find<'a>(observed: &'a mut ObservedState, name: &str) -> &'a mut ObservedLink {
    observed
        .links
        .iter_mut()
        .find(|link| link.name == name)
        .unwrap_or_else(|| panic!("a step names {name}, which is not there"))
}

pub(crate) fn perform(observed: &mut ObservedState, step: &Step) {
    match step {
        Step::CreateBridge { link: name, mac, .. } => {
            assert!(observed.link(name).is_none(), "{name} exists");
            let index = observed.links.iter().map(|link| link.index).max().unwrap_or(0) + 1;
            observed.sysctls.insert(no_ipv6_sysctl(name), "0".to_owned());
            observed.sysctls.insert(advertisements_sysctl(name), "1".to_owned());
            observed.links.push(ObservedLink { kind: LinkKind::Bridge, mac: Some(*mac), ..link(index, name) });
        }
        Step::MarkBridge { network, link } => find(observed, link).alias = Some(Alias(*network).to_string()),
        Step::SetSysctl { key, value, .. } => {
            *observed.sysctls.get_mut(key).expect("a sysctl that exists") = value.clone();
        }
        Step::RemoveAddress { link, address, .. } => {
            find(observed, link).addresses.retain(|found| Prefix::from(*found) != *address);
            find(observed, link).addresses6.retain(|found| found != address);
        }
        Step::AddAddress { link, address, .. } => match address.address() {
            IpAddr::V4(old) => find(observed, link).addresses.push(Cidr::observed(old, address.length())),
            IpAddr::V6(_) => find(observed, link).addresses6.push(*address),
        },
        Step::SetUp { link, .. } => find(observed, link).up = true,
        Step::SetMtu { link, mtu, .. } => find(observed, link).mtu = *mtu,
        Step::Attach { link, bridge, .. } => {
            find(observed, link).master = Some(find(&mut observed.clone(), bridge).index)
        }
        Step::StandOverlay { link: name, bridge, vni, local, mtu, network } => {
            let index = observed.links.iter().map(|link| link.index).max().unwrap_or(0) + 1;
            let index = observed.link(name).map_or(index, |link| link.index);
            let master = observed.link(bridge).map(|bridge| bridge.index);
            observed.links.retain(|link| link.name != *name);
            let (kind, alias) = (LinkKind::Other("vxlan".to_owned()), Some(Alias(*network).to_string()));
            observed.links.push(ObservedLink { kind, alias, master, up: true, mtu: *mtu, ..link(index, name) });
            let remotes = observed.overlays.remove(&index).unwrap_or_default().remotes;
            observed.overlays.insert(index, ObservedOverlay { vni: *vni, local: Some(*local), remotes });
        }
        Step::SetRemotes { link, remotes, .. } => {
            let index = find(observed, link).index;
            observed.overlays.entry(index).or_default().remotes = remotes.clone();
        }
        Step::StandVlan { network, link: name, bridge, trunk, tag } => {
            let index = observed.links.iter().map(|link| link.index).max().unwrap_or(0) + 1;
            let index = observed.link(name).map_or(index, |link| link.index);
            let [master, below] = [bridge, trunk].map(|link| observed.link(link).map(|link| link.index));
            observed.links.retain(|link| link.name != *name);
            let (kind, alias) = (LinkKind::Other("vlan".to_owned()), Some(Alias(*network).to_string()));
            observed.links.push(ObservedLink { kind, alias, master, up: true, ..link(index, name) });
            observed.vlans.insert(index, (below.expect("the trunk's bridge stands"), *tag));
        }
        Step::DeleteWay { link, .. } | Step::DeleteBridge { link, .. } => delete(observed, link),
    }
}

/// Deletes a link like the kernel does: its ports are released.
pub(crate) fn delete(observed: &mut ObservedState, name: &str) {
    let index = find(observed, name).index;
    observed.links.retain(|link| link.index != index);
    observed.sysctls.remove(&no_ipv6_sysctl(name));
    observed.sysctls.remove(&advertisements_sysctl(name));
    for port in observed.links.iter_mut().filter(|link| link.master == Some(index)) {
        port.master = None;
    }
}

/// Creates a plan, executes it and returns it.
pub(crate) fn reconcile(desired: &DesiredState, observed: &mut ObservedState) -> Plan {
    let plan = plan(desired, observed);
    for step in &plan.steps {
        perform(observed, step);
    }
    plan
}
