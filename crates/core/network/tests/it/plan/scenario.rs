//! Tests of plans for individual situations.

use std::{collections::BTreeMap, net::IpAddr};

use acp_base::Uid;
use acp_core_network::{
    Alias, Cidr, DesiredState, FORWARDING6_SYSCTL, LinkKind, ObservedLink, ObservedRoute, ObservedState, PeerAddresses,
    Plan, Problem, advertisements_sysctl, bridge_link, bridge_mac, nft_document, plan,
};
use acp_wire_model::{network::NetworkSpec, resource::BoundedU32};

use crate::plan::model::{delete, desired, fresh, link, name, network, reconcile, system, tap};

const BRIDGE: &str = "acpb0000000001";
const TAP: &str = "acpt00000000070";

fn steps(plan: &Plan) -> Vec<String> {
    plan.steps.iter().map(ToString::to_string).collect()
}

fn one_network() -> DesiredState {
    desired(&[network(1, "10.77.0.1/24")], &[system(7, &[1])])
}

fn built() -> ObservedState {
    let mut observed = fresh();
    reconcile(&one_network(), &mut observed);
    observed
}

fn change(observed: &mut ObservedState, name: &str, change: impl FnOnce(&mut ObservedLink)) {
    change(observed.links.iter_mut().find(|link| link.name == name).expect("the link is there"));
}

#[test]
fn a_network_is_created_from_scratch_and_the_next_plan_is_empty() {
    let mut observed = fresh();
    let first = reconcile(&one_network(), &mut observed);
    assert_eq!(
        steps(&first),
        [
            "create bridge acpb0000000001",
            "mark bridge acpb0000000001",
            "set net/ipv6/conf/acpb0000000001/disable_ipv6 to 1",
            "add 10.77.0.1/24 to acpb0000000001",
            "set acpb0000000001 up",
            "set net/ipv4/ip_forward to 1",
        ]
    );
    assert_eq!(plan(&one_network(), &observed), Plan::default());
    assert_eq!(observed.link(BRIDGE).and_then(ObservedLink::bridge_of), Some(Uid::from_u128(1)));
}

#[test]
fn enabling_ipv6_forwarding_keeps_accepting_router_advertisements() {
    let mut lan = network(1, "10.77.0.1/24");
    lan.spec.address6 = Some("fd00:77::1/64".to_owned());
    let (wanted, plain) = (desired(&[lan], &[]), desired(&[network(1, "10.77.0.1/24")], &[]));
    let mut observed = built();
    observed.links.push(link(8, "eth0"));
    observed
        .sysctls
        .extend([(advertisements_sysctl("eth0"), "1".to_owned()), (FORWARDING6_SYSCTL.to_owned(), "0".to_owned())]);
    assert_eq!(
        steps(&reconcile(&wanted, &mut observed)),
        [
            "set net/ipv6/conf/acpb0000000001/disable_ipv6 to 0",
            "set net/ipv6/conf/acpb0000000001/accept_ra to 0",
            "add fd00:77::1/64 to acpb0000000001",
            "set net/ipv6/conf/eth0/accept_ra to 2",
            "set net/ipv6/conf/all/forwarding to 1",
        ]
    );
    assert_eq!(plan(&wanted, &observed), Plan::default());
    assert_eq!(steps(&reconcile(&plain, &mut observed)), ["set net/ipv6/conf/acpb0000000001/disable_ipv6 to 1"]);
}

#[test]
fn an_externally_deleted_bridge_is_recreated_with_its_taps() {
    let mut observed = built();
    observed.links.push(tap(9, TAP, 7));
    assert_eq!(
        steps(&reconcile(&one_network(), &mut observed)),
        ["attach acpt00000000070 to acpb0000000001", "set acpt00000000070 up"]
    );
    delete(&mut observed, BRIDGE);
    let repaired = reconcile(&one_network(), &mut observed);
    assert!(steps(&repaired).contains(&"attach acpt00000000070 to acpb0000000001".to_owned()), "{repaired:?}");
    assert_eq!(plan(&one_network(), &observed), Plan::default());
}

#[test]
fn each_drift_is_repaired_with_minimal_steps() {
    type Deviation = (fn(&mut ObservedLink), &'static [&'static str]);
    let deviations: [Deviation; 4] = [
        (|link| link.up = false, &["set acpb0000000001 up"]),
        (|link| link.addresses.clear(), &["add 10.77.0.1/24 to acpb0000000001"]),
        (
            |link| link.addresses = vec!["10.99.0.1/24".parse().unwrap()],
            &["remove 10.99.0.1/24 from acpb0000000001", "add 10.77.0.1/24 to acpb0000000001"],
        ),
        (|link| link.alias = None, &["mark bridge acpb0000000001"]),
    ];
    for (deviate, expected) in deviations {
        let mut observed = built();
        change(&mut observed, BRIDGE, deviate);
        assert_eq!(steps(&reconcile(&one_network(), &mut observed)), expected);
        assert_eq!(plan(&one_network(), &observed), Plan::default());
    }
}

#[test]
fn forwarding_is_switched_on_only_where_a_network_needs_it() {
    let mut quiet = network(1, "10.77.0.1/24");
    quiet.spec.nat = false;
    let mut observed = fresh();
    let plan = reconcile(&desired(&[quiet], &[]), &mut observed);
    assert!(!steps(&plan).iter().any(|step| step.contains("ip_forward")), "{plan:?}");
    assert_eq!(observed.sysctls[acp_core_network::FORWARDING_SYSCTL], "0");
}

#[test]
fn a_kernel_without_ipv6_needs_no_sysctl() {
    let mut observed = built();
    observed.sysctls.clear();
    assert_eq!(plan(&one_network(), &observed), Plan::default());
}

#[test]
fn the_bridge_of_a_deleted_network_is_removed_after_its_last_port() {
    let mut observed = built();
    observed.links.push(tap(9, TAP, 7));
    reconcile(&one_network(), &mut observed);
    let none = desired(&[], &[]);
    let waiting = plan(&none, &observed);
    assert!(waiting.steps.is_empty());
    assert!(matches!(&waiting.problems[..], [Problem::StillUsed { port, .. }] if port == TAP), "{waiting:?}");
    delete(&mut observed, TAP);
    assert_eq!(steps(&reconcile(&none, &mut observed)), ["delete bridge acpb0000000001"]);
    assert_eq!(observed.links.len(), 1);
}

#[test]
fn the_bridge_of_an_invalid_spec_is_kept() {
    let observed = built();
    let plan = plan(&desired(&[network(1, "10.77.0.0/24")], &[]), &observed);
    assert!(plan.steps.is_empty());
    assert!(matches!(&plan.problems[..], [Problem::Rejected { .. }]), "{plan:?}");
}

#[test]
fn a_foreign_link_with_a_conflicting_name_is_reported_and_not_modified() {
    let uid = Uid::from_u128(1);
    let bridge = ObservedLink { kind: LinkKind::Bridge, ..link(5, BRIDGE) };
    let cases = [
        (link(5, BRIDGE), "type dummy"),
        (bridge.clone(), "type bridge"),
        (
            ObservedLink { alias: Some("uplink".to_owned()), mac: Some(bridge_mac(uid)), ..bridge.clone() },
            "type bridge, alias \"uplink\"",
        ),
        (
            ObservedLink { alias: Some(Alias(Uid::from_u128(2)).to_string()), ..bridge },
            "type bridge, alias \"acp:00000000",
        ),
        (ObservedLink { alias: Some(Alias(uid).to_string()), ..link(5, BRIDGE) }, "type dummy, alias"),
        (ObservedLink { kind: LinkKind::Unknown, ..link(5, BRIDGE) }, "unknown type"),
    ];
    for (foreign, found) in cases {
        let mut observed = fresh();
        observed.links.extend([foreign, tap(9, TAP, 7)]);
        let plan = plan(&one_network(), &observed);
        assert_eq!(steps(&plan), ["set net/ipv4/ip_forward to 1"]);
        let text = plan.problems.iter().map(ToString::to_string).collect::<String>();
        assert!(text.contains(found) && text.contains("ip link delete acpb0000000001"), "{text}");
    }
}

#[test]
fn a_partially_created_bridge_is_completed() {
    let mut observed = fresh();
    let newborn = ObservedLink { kind: LinkKind::Bridge, mac: Some(bridge_mac(Uid::from_u128(1))), ..link(5, BRIDGE) };
    observed.links.push(newborn);
    reconcile(&one_network(), &mut observed);
    assert_eq!(plan(&one_network(), &observed), Plan::default());
    assert_eq!(observed.link(BRIDGE).and_then(ObservedLink::bridge_of), Some(Uid::from_u128(1)));
}

/// The node failed after creating a bridge and before marking it, and the network was deleted in the meantime.
#[test]
fn a_partially_created_bridge_without_a_network_is_deleted() {
    let mut observed = fresh();
    let newborn = ObservedLink { kind: LinkKind::Bridge, mac: Some(bridge_mac(Uid::from_u128(1))), ..link(5, BRIDGE) };
    observed.links.push(ObservedLink { alias: Some("mine".to_owned()), ..newborn.clone() });
    reconcile(&desired(&[], &[]), &mut observed);
    assert!(observed.link(BRIDGE).is_some(), "somebody else's alias makes it somebody else's");
    observed.links.pop();
    observed.links.push(newborn);
    reconcile(&desired(&[], &[]), &mut observed);
    assert!(observed.link(BRIDGE).is_none(), "it stays for ever");
}

#[test]
fn an_alias_or_name_alone_does_not_make_a_link_managed() {
    let uid = Uid::from_u128(3);
    let alias = Some(Alias(uid).to_string());
    let mut observed = fresh();
    observed.links.push(ObservedLink { kind: LinkKind::Bridge, alias: alias.clone(), ..link(5, "br-uplink") });
    observed.links.push(ObservedLink { kind: LinkKind::Bridge, ..link(6, &bridge_link(uid)) });
    observed.links.push(ObservedLink { kind: LinkKind::Tap, alias, ..link(7, "tap0") });
    assert_eq!(plan(&desired(&[], &[]), &observed), Plan::default());
}

#[test]
fn overlap_detection_finds_foreign_subnets_and_ignores_managed_ones() {
    let mut observed = built();
    let cidr = "10.77.0.1/16".parse().expect("a good address");
    assert_eq!(observed.overlapping(&cidr), None);
    observed.links.push(ObservedLink { addresses: vec!["10.77.9.2/24".parse().unwrap()], ..link(5, "eth0") });
    assert_eq!(observed.overlapping(&cidr).map(|(link, _)| link.name.as_str()), Some("eth0"));
}

#[test]
fn non_blocking_problems_are_reported_and_the_network_is_still_created() {
    let mut observed = fresh();
    let uplink = link(5, "eth0");
    let route = |destination: Cidr, metric| ObservedRoute { destination, link: uplink.index, metric };
    let default = |prefix| route(Cidr::observed([0, 0, 0, 0].into(), prefix), 100);
    observed.routes = vec![default(0), default(1), route("10.1.0.1/8".parse().expect("a good address"), 0)];
    observed.links.extend([uplink.clone(), tap(9, TAP, 7)]);
    observed.name_servers = None;
    let problems = reconcile(&one_network(), &mut observed).problems;
    let [Problem::Crossed { .. }, Problem::NoNameServer { .. }] = &problems[..] else { panic!("{problems:?}") };
    assert!(problems[0].to_string().contains("10.1.0.1/8 by link eth0"), "{}", problems[0]);
    assert!(observed.link(TAP).is_some_and(|tap| tap.master.is_some()), "its taps are attached");
    observed.routes.pop();
    observed.name_servers = Some(Vec::new());
    assert_eq!(plan(&one_network(), &observed), Plan::default());
}

#[test]
fn a_new_network_does_not_take_the_traffic_of_a_narrow_route() {
    let mut observed = fresh();
    let route = |text: &str| ObservedRoute { destination: text.parse().expect("a good address"), link: 5, metric: 0 };
    observed.routes = vec![route("10.0.0.1/8"), route("10.77.0.1/23")];
    observed.links.push(link(5, "eth0"));
    let problems = reconcile(&one_network(), &mut observed).problems;
    let [problem @ Problem::Overlap { .. }] = &problems[..] else { panic!("{problems:?}") };
    assert!(problem.to_string().contains("10.77.0.1/23 of a route over link eth0"), "{problem}");
    assert!(observed.links.iter().all(|link| link.bridge_of().is_none()));
}

/// The node whose overlays are tested, and another one.
const NODES: [Uid; 2] = [Uid::from_u128(101), Uid::from_u128(102)];

/// Returns the nodes' own addresses, and optionally their addresses in the tunnel.
fn ways(tunnel: Option<BTreeMap<Uid, IpAddr>>) -> PeerAddresses {
    let plain = [(NODES[0], [192, 0, 2, 1].into()), (NODES[1], [192, 0, 2, 2].into())];
    PeerAddresses { plain: Some(plain.into()), tunnel }
}

/// Sets the addresses of all overlays on the first node. The two nodes have these names.
fn lead(wanted: &mut DesiredState, names: [&str; 2], ways: &PeerAddresses, observed: &ObservedState) {
    wanted.lead_overlays(Some(NODES[0]), &names.map(name).into_iter().zip(NODES).collect(), ways, observed);
}

#[test]
fn an_overlay_connects_to_the_other_nodes_and_the_next_plan_is_empty() {
    let mut span = network(1, "10.64.0.1/18");
    (span.spec.vni, span.spec.encrypt) = (BoundedU32::new(7), false);
    span.spec.nodes = Some(vec![name("n1"), name("n2")]);
    let (mut wanted, mut observed) = (desired(std::slice::from_ref(&span), &[]), fresh());
    lead(&mut wanted, ["n1", "n2"], &ways(None), &observed);
    let built = steps(&reconcile(&wanted, &mut observed));
    for step in [
        "create overlay acpx0000000001 with ID 7 and local address 192.0.2.1",
        "connect overlay acpx0000000001 to 1 other nodes",
    ] {
        assert!(built.iter().any(|built| built == step), "{step}: {built:?}");
    }
    assert_eq!(plan(&wanted, &observed), Plan::default());
    assert_eq!(wanted.networks[&Uid::from_u128(1)].mtu, Some(1450));
    let document = nft_document(&wanted, &fresh());
    let mut rules = document["nftables"].as_array().expect("a list").iter().map(|command| &command["add"]["rule"]);
    let first = rules.find(|rule| rule["chain"] == "forward" && !rule.to_string().contains("maxseg"));
    let first = first.expect("a rule").to_string();
    assert!(
        ["192.0.2.2", "4789", r#"{"drop":null}"#].iter().all(|part| first.contains(part)),
        "guests enter it: {first}"
    );
    span.spec.nodes = Some(vec![name("west"), name("n2")]);
    let mut renamed = desired(&[span], &[]);
    lead(&mut renamed, ["west", "n2"], &ways(None), &observed);
    assert_eq!(plan(&renamed, &observed), Plan::default(), "another name moves no node");
    let ended = steps(&reconcile(&desired(&[], &[]), &mut observed));
    assert_eq!(ended, ["delete bridge acpb0000000001", "delete acpx0000000001"]);
}

/// After a restart, the service does not know the addresses of the other nodes yet.
#[test]
fn an_overlay_is_kept_while_peers_are_unknown_unless_it_needs_encryption() {
    let mut span = network(1, "10.64.0.1/18");
    (span.spec.vni, span.spec.encrypt) = (BoundedU32::new(7), false);
    let (mut wanted, mut observed) = (desired(&[span], &[]), fresh());
    lead(&mut wanted, ["n1", "n2"], &ways(None), &observed);
    reconcile(&wanted, &mut observed);
    lead(&mut wanted, ["n1", "n2"], &PeerAddresses::default(), &observed);
    assert_eq!(plan(&wanted, &observed), Plan::default());
    let overlays = wanted.bridges.values_mut().filter_map(|bridge| bridge.overlay.as_mut());
    overlays.for_each(|overlay| overlay.encrypt = true);
    lead(&mut wanted, ["n1", "n2"], &PeerAddresses::default(), &observed);
    assert_eq!(steps(&plan(&wanted, &observed)), ["delete acpx0000000001"]);
}

#[test]
fn an_encrypted_overlay_is_not_created_without_a_tunnel() {
    let mut span = network(1, "10.64.0.1/18");
    span.spec.vni = BoundedU32::new(7);
    let mut wanted = desired(&[span], &[]);
    for known in [None, Some(BTreeMap::new())] {
        let is_known = known.is_some();
        lead(&mut wanted, ["n1", "n2"], &ways(known), &fresh());
        let plan = reconcile(&wanted, &mut fresh());
        assert!(!steps(&plan).iter().any(|step| step.contains("overlay")), "{plan:?}");
        assert_eq!(matches!(&plan.problems[..], [Problem::NotEncrypted { .. }]), is_known, "{plan:?}");
    }
}

#[test]
fn a_vlan_is_a_port_on_the_bridge_of_its_trunk() {
    let wire = |uid, change: fn(&mut NetworkSpec)| {
        let mut network = network(uid, "10.0.0.1/24");
        network.spec.address = None;
        change(&mut network.spec);
        network
    };
    let trunk = wire(1, |spec| spec.uplink = Some("eth1".to_owned()));
    let dmz = wire(2, |spec| (spec.trunk, spec.vlan) = (Some(name("net1")), BoundedU32::new(40)));
    let (wanted, mut observed) = (desired(&[trunk, dmz], &[]), fresh());
    let built = steps(&reconcile(&wanted, &mut observed));
    assert!(built.contains(&"create VLAN 40 of acpb0000000001 as acpv0000000002".to_owned()), "{built:?}");
    assert_eq!(plan(&wanted, &observed), Plan::default());
}

#[test]
fn a_bridge_loses_its_address_when_its_network_gets_an_uplink() {
    let mut wire = network(1, "10.77.0.1/24");
    (wire.spec.address, wire.spec.uplink) = (None, Some("eth2".to_owned()));
    assert_eq!(steps(&plan(&desired(&[wire], &[]), &built())), ["remove 10.77.0.1/24 from acpb0000000001"]);
}

#[test]
fn the_requested_mtu_is_applied_and_a_smaller_port_mtu_is_reported() {
    let mut wire = network(1, "10.77.0.1/24");
    (wire.spec.address, wire.spec.uplink, wire.spec.mtu) = (None, Some("eth1".to_owned()), BoundedU32::new(9000));
    let (wanted, mut observed) = (desired(&[wire], &[system(7, &[1])]), fresh());
    observed.links.push(tap(9, TAP, 7));
    reconcile(&wanted, &mut observed);
    assert_eq!(plan(&wanted, &observed), Plan::default());
    let bridge = observed.link(BRIDGE).expect("it stands").clone();
    assert_eq!((bridge.mtu, observed.link(TAP).map(|tap| tap.mtu)), (9000, Some(9000)));
    observed.links.push(ObservedLink { master: Some(bridge.index), ..link(5, "eth1") });
    let narrowed = plan(&wanted, &observed);
    let said = narrowed.problems[0].to_string();
    assert!(
        said.contains("eth1 cannot transmit packets larger than 1500 bytes") && !narrowed.problems[0].is_blocking(),
        "{said}"
    );
    let own = format!("set the MTU of {BRIDGE} to 1500 bytes");
    assert!(steps(&narrowed).contains(&own), "what the node itself sends gets through");
}
