//! Tests of the rules that keep a node from routing between its own cards.

use acp_base::Uid;
use acp_core_network::{
    DesiredState, FORWARDING_SYSCTL, LinkKind, NetworkInput, ObservedLink, ObservedState, OwnForwarding, bridge_link,
    nft_document,
};
use acp_wire_model::network::NetworkSpec;
use serde_json::{Value, json};

const OWN: OwnForwarding = OwnForwarding { has_ipv4: true, has_ipv6: false };

fn link(index: u32, name: &str, kind: &str, master: Option<u32>) -> ObservedLink {
    let kind = match kind {
        "bridge" => LinkKind::Bridge,
        "tun" => LinkKind::Tap,
        other => LinkKind::Other(other.to_owned()),
    };
    let (name, addresses, addresses6) = (name.to_owned(), Vec::new(), Vec::new());
    ObservedLink { index, name, kind, alias: None, mac: None, master, up: true, mtu: 1500, addresses, addresses6 }
}

#[test]
fn packets_are_dropped_between_cards_but_not_for_docker_libvirt_or_a_vpn() {
    let links = vec![
        link(1, "lo", "physical", None),
        link(2, "eth0", "physical", Some(3)),
        link(3, "br0", "bridge", None),
        link(4, "eth1.20", "vlan", None),
        link(5, "docker0", "bridge", None),
        link(6, "veth1", "veth", Some(5)),
        link(7, "virbr0", "bridge", None),
        link(8, "vnet0", "tun", Some(7)),
        link(9, "wg0", "wireguard", None),
        link(10, "tun0", "tun", None),
        link(11, "cali1", "veth", None),
    ];
    let observed = ObservedState { links, ..ObservedState::default() };
    let dropped = |own_forwarding: OwnForwarding| -> Vec<Value> {
        let document = nft_document(&DesiredState { own_forwarding, ..DesiredState::default() }, &observed);
        let rules = document["nftables"].as_array().expect("a list").iter().map(|one| &one["add"]["rule"]["expr"]);
        let drops = rules.filter(|rule| rule[3] == json!({ "drop": null }));
        drops.map(|rule| (0..3).map(|at| rule[at]["match"]["right"].clone()).collect()).collect()
    };
    assert_eq!(dropped(OWN), [json!(["ipv4", "br0", "eth1.20"]), json!(["ipv4", "eth1.20", "br0"])]);
    assert_eq!(dropped(OwnForwarding::default()), [Value::Null; 0]);
}

#[test]
fn forwarding_that_the_host_has_switched_on_stays_its_own() {
    let (uid, name) = (Uid::from_u128(1), "lan".parse().expect("a name"));
    let spec = NetworkSpec { nat: true, ..NetworkSpec::at("10.77.0.1/24") };
    let nat =
        DesiredState::from_specs(&[], &[NetworkInput { uid, name, version: 1, runtime: <_>::default(), spec }], &[]);
    let (none, of_host) = (DesiredState::default(), OwnForwarding::default());
    for (case, earlier, desired, sysctl, has_bridge, expected) in [
        ("a new host", None, &nat, "0", false, OWN),
        ("a restart of the service", Some(OWN), &nat, "1", true, OWN),
        ("the last network is deleted", Some(OWN), &none, "1", false, OWN),
        ("a reboot after that", Some(OWN), &none, "0", false, of_host),
        ("a router gets ACP", None, &nat, "1", false, of_host),
        ("a restart on a router", Some(of_host), &nat, "1", true, of_host),
        ("a node without a record", None, &nat, "1", true, OWN),
    ] {
        let observed = ObservedState {
            links: Vec::from_iter(has_bridge.then(|| link(2, &bridge_link(uid), "bridge", None))),
            sysctls: [(FORWARDING_SYSCTL.to_owned(), sysctl.to_owned())].into(),
            ..ObservedState::default()
        };
        assert_eq!(OwnForwarding::next(earlier, desired, &observed), expected, "{case}");
    }
}
