//! Compares the nftables documents with golden files that `nft -j -f` accepts, and with the listing of nft 1.0.6
//! afterwards.

use acp_base::{Name, Uid};
use acp_core_network::{
    DesiredState, FirewallInput, NetworkInput, ObservedState, SystemInput, TableContent, bridge_document, nft_document,
};
use acp_wire_model::{
    network::NetworkSpec,
    system::{NicSpec, SlotNumber, SystemSpec},
};

fn network(uid: u128, name: &str, address: &str, nat: bool) -> NetworkInput {
    let name = name.parse::<Name>().expect("a good name");
    NetworkInput {
        version: 1,
        runtime: Default::default(),
        uid: Uid::from_u128(uid),
        name,
        spec: NetworkSpec { nat, ..NetworkSpec::at(address) },
    }
}

fn document(networks: &[NetworkInput]) -> serde_json::Value {
    nft_document(&DesiredState::from_specs(&[], networks, &[]), &ObservedState::default())
}

fn golden(text: &str) -> serde_json::Value {
    serde_json::from_str(text).expect("golden files are JSON")
}

#[test]
fn networks_with_and_without_nat_match_the_golden_file() {
    let networks = [network(1, "lan", "10.77.0.1/24", true), network(2, "inner", "192.168.5.9/28", false)];
    assert_eq!(document(&networks), golden(include_str!("../golden/two_networks.json")));
}

#[test]
fn the_table_is_deleted_without_networks() {
    assert_eq!(document(&[]), golden(include_str!("../golden/no_network.json")));
}

/// Returns the output of `nft -j list table inet acp` after loading `two_networks.json`.
fn listing() -> serde_json::Value {
    golden(include_str!("../golden/two_networks_listed.json"))
}

#[test]
fn a_listing_is_compared_with_the_document() {
    let document = golden(include_str!("../golden/two_networks.json"));
    let (wanted, found) = (TableContent::of_document(&document), TableContent::of_listing(&listing()));
    assert_eq!(wanted, found);
    let none = TableContent::of_document(&golden(include_str!("../golden/no_network.json")));
    assert_eq!(none, TableContent::default());
    assert!(!none.has_shape_of(&wanted) && !wanted.has_shape_of(&none));
}

#[test]
fn every_missing_or_changed_object_is_detected() {
    let wanted = TableContent::of_listing(&listing());
    let count = listing()["nftables"].as_array().expect("a list").len();
    for lost in 1..count {
        let mut listing = listing();
        listing["nftables"].as_array_mut().expect("a list").remove(lost);
        let found = TableContent::of_listing(&listing);
        assert!(found != wanted && !found.has_shape_of(&wanted), "object {lost}");
    }
    let mut reworded = listing();
    reworded["nftables"][count - 1]["rule"]["expr"] = serde_json::json!([{ "drop": null }]);
    let found = TableContent::of_listing(&reworded);
    assert!(found != wanted && found.has_shape_of(&wanted));
}

#[test]
fn a_port_is_forwarded_to_a_guest_unless_the_host_listens_on_it() {
    let name = |text: &str| text.parse::<Name>().expect("a good name");
    let forwards = serde_json::from_str(r#"{"ssh": "2222:22", "dns": "53:53/udp"}"#).expect("pairs of ports");
    let (slot, address) = (SlotNumber::new(1), Some("10.77.0.9".to_owned()));
    let nic = NicSpec { slot, network: Some(name("lan")), address, forwards, ..NicSpec::default() };
    let spec = SystemSpec { nics: [(name("lan"), nic)].into_iter().collect(), ..SystemSpec::on(name("here")) };
    let system =
        SystemInput { uid: Uid::from_u128(7), name: name("demo"), version: 1, runtime: Default::default(), spec };
    let mut desired = DesiredState::from_specs(&[], &[network(1, "lan", "10.77.0.1/24", true)], &[system]);
    let observed = ObservedState { listening: [(true, 53), (false, 53)].into(), ..ObservedState::default() };
    let problems: Vec<String> = desired.remove_unusable_forwards(&observed).iter().map(ToString::to_string).collect();
    let taken = "port 53/udp is not forwarded to system demo: a program on this node uses this port: choose another \
                 port, or stop the program";
    assert_eq!(problems, [taken]);
    let document = nft_document(&desired, &observed).to_string();
    let targets = document.matches(r#""dnat":{"addr":"10.77.0.9","family":"ip","port":22}"#).count();
    assert_eq!((targets, document.matches(r#""masquerade":null"#).count()), (3, 3), "{document}");
}

/// Returns the chain and the conditions of each rule that forwards, and the number of problems.
fn forwarding_rules(forward: &str, bound: &[(u16, [u8; 4])]) -> (Vec<String>, usize) {
    let nic = serde_json::json!({ "slot": 1, "network": "lan", "address": "10.77.0.9", "forwards": { "it": forward } });
    let spec = serde_json::from_value(serde_json::json!({ "node": "here", "nics": { "lan": nic } })).expect("valid");
    let name = "demo".parse().expect("a good name");
    let system = SystemInput { uid: Uid::from_u128(7), name, version: 1, runtime: Default::default(), spec };
    let mut desired = DesiredState::from_specs(&[], &[network(1, "lan", "10.77.0.1/24", true)], &[system]);
    let listening_inside = bound.iter().map(|(port, address)| (false, *port, (*address).into())).collect();
    let observed = ObservedState { listening_inside, ..ObservedState::default() };
    let problems = desired.remove_unusable_forwards(&observed).len();
    let document = nft_document(&desired, &observed);
    assert_eq!(document.to_string().contains("loopback_guard"), problems == 0);
    let describe = |rule: &serde_json::Value| {
        let expressions = rule["expr"].as_array().filter(|all| all.iter().any(|one| one["dnat"].is_object()))?;
        let tests = expressions.iter().map(|one| &one["match"]).filter(|test| test["left"]["payload"].is_object());
        let tests = tests
            .filter(|test| test["right"]["prefix"].is_null())
            .map(|test| format!(" {}{}", test["op"], test["right"]));
        Some(format!("{}{}", rule["chain"], tests.collect::<String>()).replace('"', ""))
    };
    (
        document["nftables"]
            .as_array()
            .expect("a list")
            .iter()
            .filter_map(|command| describe(&command["add"]["rule"]))
            .collect(),
        problems,
    )
}

#[test]
fn a_forwarding_answers_only_at_its_addresses_and_takes_no_port_of_the_node() {
    let (localhost, gateway) = ([127, 0, 0, 1], [10, 77, 0, 1]);
    let cases = [
        ("127.0.0.1:80:80", &[][..], "output ==127.0.0.1 ==80", 0),
        ("127.0.0.1:80:80", &[(80, localhost)], "", 1),
        ("80:80", &[(80, localhost)], "prerouting ==80, output ==80", 0),
        ("53:53", &[(53, gateway)], "prerouting !=10.77.0.1 ==53, output !=10.77.0.1 ==53, output ==127.0.0.1 ==53", 0),
        ("127.0.0.2:5-9:5-9", &[(7, localhost)], "output ==127.0.0.2 =={range:[5,9]}", 0),
        ("127.0.0.1:5-6:7-8", &[], "output ==127.0.0.1 ==5, output ==127.0.0.1 ==6", 0),
        ("192.0.2.1:80:80", &[], "", 1),
        ("[::]:80:80", &[], "", 1),
    ];
    for (forward, bound, rules, problems) in cases {
        let found = forwarding_rules(forward, bound);
        assert_eq!((found.0.join(", ").as_str(), found.1), (rules, problems), "{forward}");
    }
}

/// This also applies if the kernel passes packets within a bridge through `forward`.
#[test]
fn a_firewall_filters_only_packets_from_outside_the_bridge() {
    let spec = serde_json::from_str(r#"{"rules": {}}"#).expect("a good spec");
    let name = |text: &str| text.parse::<Name>().expect("a good name");
    let firewall =
        FirewallInput { uid: Uid::from_u128(3), name: name("web"), version: 1, runtime: Default::default(), spec };
    let nic = NicSpec {
        slot: SlotNumber::new(1),
        network: Some(name("lan")),
        address: Some("10.77.0.9".to_owned()),
        firewall: Some(name("web")),
        ..NicSpec::default()
    };
    let spec = SystemSpec { nics: [(name("lan"), nic)].into_iter().collect(), ..SystemSpec::on(name("here")) };
    let system =
        SystemInput { uid: Uid::from_u128(7), name: name("demo"), version: 1, runtime: Default::default(), spec };
    let document = nft_document(
        &DesiredState::from_specs(&[firewall], &[network(1, "lan", "10.77.0.1/24", true)], &[system]),
        &ObservedState::default(),
    );
    let rules = document["nftables"].as_array().expect("a list").iter().map(|command| &command["add"]["rule"]["expr"]);
    let jumps: Vec<_> = rules.filter(|rule| rule.to_string().contains(r#""target":"to_"#)).collect();
    let elsewhere =
        serde_json::json!({ "op": "!=", "left": { "meta": { "key": "iifname" } }, "right": "acpb0000000001" });
    assert_eq!((jumps.len(), &jumps[0][0]["match"]), (1, &elsewhere));
}

/// Covers firewalls set by the guest and by its network, both IP versions, and kernels that support connection tracking
/// within bridges.
#[test]
fn firewall_rules_are_placed_according_to_bridge_conntrack_support() {
    let name = |text: &str| text.parse::<Name>().expect("a good name");
    let rules =
        r#"{"rules": {"web": {"peer": "web"}, "no": {"direction": "out", "action": "drop", "protocol": "icmp"}}}"#;
    let spec = serde_json::from_str(rules).expect("a good spec");
    let firewall =
        FirewallInput { uid: Uid::from_u128(3), name: name("web"), version: 1, runtime: Default::default(), spec };
    let mut lan = network(1, "lan", "10.77.0.1/24", true);
    (lan.spec.firewall, lan.spec.address6) = (Some(name("web")), Some("fd00:77::1/64".to_owned()));
    let (address, mac) = (Some("10.77.0.9".to_owned()), Some("52:54:00:00:00:09".to_owned()));
    let nic = NicSpec { slot: SlotNumber::new(1), network: Some(name("lan")), address, mac, ..NicSpec::default() };
    let spec = SystemSpec { nics: [(name("lan"), nic)].into_iter().collect(), ..SystemSpec::on(name("here")) };
    let system =
        SystemInput { uid: Uid::from_u128(7), name: name("demo"), version: 1, runtime: Default::default(), spec };
    let mut desired = DesiredState::from_specs(&[firewall], &[lan], &[system]);
    let jumps = |document: serde_json::Value| {
        document.to_string().split(r#""jump":{"target":""#).skip(1).filter(|to| !to.starts_with("nfs_")).count()
    };
    // A stopped system has no rules against spoofing, unless it starts by itself.
    let none = ObservedState::default();
    assert_eq!(jumps(bridge_document(&desired, &none)), 0);
    desired.taps.values_mut().for_each(|tap| tap.is_expected = true);
    // In the `inet` table: one jump to and one from the guest for each IP version. In the `bridge` table: one to the
    // rules of the tap.
    assert_eq!((jumps(nft_document(&desired, &none)), jumps(bridge_document(&desired, &none))), (4, 1));
    desired.tracks_bridges = true;
    // Jumps to the rules of the tap, to the firewall for both directions, and twice to the packets that every guest
    // needs.
    assert_eq!((jumps(nft_document(&desired, &none)), jumps(bridge_document(&desired, &none))), (0, 5));
    let text = bridge_document(&desired, &none).to_string();
    assert!(text.contains("fd00:77::5054:ff:fe00:9") && text.contains(r#""right":"10.77.0.9""#), "{text}");
    let is_always = |rule: &&serde_json::Value| rule["chain"] == "always";
    let document = bridge_document(&desired, &none);
    let commands = document["nftables"].as_array().expect("a list").iter();
    let open: Vec<String> = commands
        .map(|command| &command["add"]["rule"])
        .filter(is_always)
        .map(|rule| rule["expr"].to_string())
        .collect();
    // The general rules must not allow DHCP packets to other destinations, nor packets from the physical network with
    // the node's address. Both could be used to bypass the firewall.
    let leads_on = |rule: &&String| rule.contains(r#""right":67"#) && !rule.contains("255.255.255.255");
    assert_eq!(open.iter().find(leads_on), None);
    let of_node: Vec<_> = open.iter().filter(|rule| rule.contains("10.77.0.1\"")).collect();
    assert!(of_node.len() == 2 && of_node.iter().all(|rule| rule.contains("acpt00000000070")), "{of_node:?}");
}
