//! Tests of the files that ACP writes for the links of a host.

use acp_core_network::host_links::{Change, Host, HostLink, LiveState, Manager, Request, UnitFile, duid_of_dhclient};
use acp_wire_api::network::SetLinkRequest;
use serde_json::{Value, json};

const INTERFACES: &str = "auto lo eno1\niface lo inet loopback\n\niface eno1 inet static\n  address 10.0.0.2/24\n  # note\n  gateway 10.0.0.1\nauto eno9\n";

/// Returns a host whose card `eno1` has a static address from ifupdown. `eno2` and `eno3` are unused.
fn host() -> Host {
    let card = |number: u8| {
        let mac = format!("02:00:00:00:00:0{number}");
        let live = LiveState { mtu: 1500, ..LiveState::default() };
        (format!("eno{number}"), HostLink { permanent_mac: Some(mac.clone()), mac, live, ..HostLink::default() })
    };
    let mut host = Host { links: (1..=3).map(card).collect(), ..Host::default() };
    let first = host.links.get_mut("eno1").expect("it exists");
    first.manager = Manager::Ifupdown;
    first.live.addresses = vec![json!({ "family": "inet", "local": "10.0.0.2", "prefixlen": 24 })];
    first.live.routes =
        vec![json!({ "dst": "default", "gateway": "10.0.0.1" }), json!({ "dst": "10.0.0.0/24", "protocol": "kernel" })];
    host.interfaces.insert("/etc/network/interfaces".to_owned(), INTERFACES.to_owned());
    host
}

fn request(fields: Value) -> SetLinkRequest {
    serde_json::from_value(fields).expect("a request")
}

fn commit(host: &mut Host, request: &Request) -> Change {
    let change = host.change(request).expect("it is accepted");
    host.files = change.after.clone();
    host.interfaces.extend(
        change
            .commit
            .iter()
            .filter(|(path, _text)| path.contains("interfaces"))
            .filter_map(|(path, text)| Some((path.clone(), text.clone()?))),
    );
    change
}

#[test]
fn a_bridge_gets_the_settings_of_its_card_and_a_reset_restores_the_stanza() {
    let mut host = host();
    let change = commit(&mut host, &Request::AddBridge(request(json!({ "link": "eno1" }))));
    let (card, bridge) = (&change.after.networks["eno1"], &change.after.networks["acph0"]);
    assert_eq!((card.get("Network", "Bridge"), card.get("Network", "Address")), (Some("acph0"), None));
    assert_eq!(card.get("Match", "PermanentMACAddress"), change.after.devices["acph0"].get("NetDev", "MACAddress"));
    assert_eq!(
        (bridge.get("Network", "Address"), bridge.get("Route", "Gateway")),
        (Some("10.0.0.2/24"), Some("10.0.0.1"))
    );
    assert_eq!(change.moved_from, ["eno1"]);
    assert!(change.trial.keys().all(|path| path.starts_with("/run/")), "a power failure must undo the trial");
    assert!(
        host.interfaces["/etc/network/interfaces"]
            .contains("iface eno1 inet manual\n#acp# iface eno1 inet static\n#acp#   address")
    );
    assert!(
        host.change(&Request::AddBridge(request(json!({ "link": "eno1" })))).is_ok_and(|again| again.trial.is_empty())
    );

    let change = commit(&mut host, &Request::RemoveBridge("eno1".to_owned()));
    assert_eq!((change.after.networks.len(), host.interfaces["/etc/network/interfaces"].as_str()), (0, INTERFACES));
}

#[test]
fn a_bond_that_the_operator_has_set_outlives_the_bridge_of_a_network() {
    let mut host = host();
    let bond = json!({ "link": "eno2+eno3", "bond": "lacp", "addresses": ["10.9.0.1/24"], "mtu": 9000 });
    commit(&mut host, &Request::Set(request(bond)));
    commit(&mut host, &Request::AddBridge(request(json!({ "link": "eno3+eno2" }))));
    assert_eq!(host.files.networks["acph0"].get("Network", "Address"), Some("10.9.0.1/24"));
    assert!(host.files.networks.values().all(|file| file.get("Link", "MTUBytes") == Some("9000")));
    commit(&mut host, &Request::RemoveBridge("eno2+eno3".to_owned()));
    assert_eq!(host.files.networks.keys().collect::<Vec<_>>(), ["acpo0", "eno2", "eno3"]);
    let file = &host.files.networks["acpo0"];
    assert_eq!((file.get("Network", "Address"), file.get("Network", "Bridge")), (Some("10.9.0.1/24"), None));
    assert_eq!(host.files.devices["acpo0"].get("Bond", "Mode"), Some("802.3ad"));
}

#[test]
fn invalid_requests_are_refused_with_their_reason() {
    for (fields, reason) in [
        (json!({ "link": "eno7" }), "no network card"),
        (json!({ "link": "eno1\n[Network]" }), "no network card"),
        (json!({ "link": "eno1.5000" }), "VLAN tag"),
        (json!({ "link": "eno2+eno2" }), "twice"),
        (json!({ "link": "eno2", "bond": "lacp" }), "cards to bond"),
        (json!({ "link": "eno2", "addresses": ["10.9.0.1"] }), "not like"),
        (json!({ "link": "eno2", "addresses": ["none", "dhcp"] }), "not like"),
        (json!({ "link": "eno2", "addresses": ["10.9.0.0/24"] }), "of the subnet itself"),
        (json!({ "link": "eno2", "addresses": ["10.9.0.255/24"] }), "of the subnet itself"),
        (json!({ "link": "eno1", "gateway": "10.1.0.1" }), "not another host in a subnet"),
        (json!({ "link": "eno1", "dns": ["1.1.1.1\nDHCP=yes"] }), "not the IP address"),
        (json!({ "link": "eno1", "copy_again": true }), "had no file"),
    ] {
        let refusal = host().change(&Request::Set(request(fields))).expect_err(reason);
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn a_lease_keeps_its_client_identifier_and_an_edited_source_is_found() {
    let mut host = host();
    let card = host.links.get_mut("eno2").expect("it exists");
    card.live.addresses = vec![json!({ "family": "inet", "local": "10.2.0.9", "prefixlen": 24, "dynamic": true })];
    card.live.client_id =
        [vec![0xff, 0, 0, 1, 2], duid_of_dhclient("default-duid \"\\000\\001\\\"A\";").expect("a DUID")].concat();
    card.source = Some((
        "10-eno2.network".to_owned(),
        UnitFile::parse("[Match]\nName=eno2\n[Network]\nDHCP=yes\nNTP=ntp.example"),
    ));
    commit(&mut host, &Request::AddBridge(request(json!({ "link": "eno2" }))));
    let bridge = &host.files.networks["acph0"];
    let keys = [("Match", "Name"), ("Network", "NTP"), ("DHCPv4", "IAID"), ("DHCPv4", "DUIDRawData")];
    assert_eq!(keys.map(|(section, key)| bridge.get(section, key)), ["acph0", "ntp.example", "258", "22:41"].map(Some));
    assert_eq!(host.edited_sources().count(), 0);
    host.links
        .get_mut("eno2")
        .and_then(|card| card.source.as_mut())
        .expect("it has one")
        .1
        .add("Network", "DNS", "10.2.0.1");
    assert_eq!(host.edited_sources().count(), 1);
    commit(&mut host, &Request::Set(request(json!({ "link": "eno2", "copy_again": true }))));
    assert_eq!(
        (host.edited_sources().count(), host.files.networks["acph0"].get("Network", "DNS")),
        (0, Some("10.2.0.1"))
    );
}
