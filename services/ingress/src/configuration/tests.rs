//! Tests of the configuration of nginx.

use serde_json::{Value, json};

use super::*;

fn declared(objects: &[(Kind, &str, Value)]) -> BTreeMap<Uid, (u64, DeclaredObject)> {
    let read = |(uid, (kind, name, spec)): (u128, &(Kind, &str, Value))| {
        let (uid, name, spec) = (Uid::from_u128(uid), (*name).to_owned(), spec.clone());
        let object = Object { kind: *kind, name, uid, version: 1, spec, runtime: <_>::default(), slots: vec![] };
        (uid, (1, DeclaredObject::read(&object, &BTreeMap::new()).expect("it is readable")))
    };
    (1..).zip(objects).map(read).collect()
}

/// Returns the state on n1 or n2, in a cluster of both, where the other node accepts requests for `relayed`.
fn ways_on(
    node: &str,
    objects: &[(Kind, &str, Value)],
    relayed: &[&str],
) -> (BTreeMap<Uid, (IngressSpec, IngressRoutes)>, Peers) {
    let name = |text: &str| text.parse::<Name>().expect("a name");
    let other = if node == "n1" { ("n2", [192, 0, 2, 2]) } else { ("n1", [192, 0, 2, 1]) };
    let said = json!({ "relayed": relayed });
    let said = BTreeMap::from([(name(other.0), serde_json::from_value(said).expect("a status"))]);
    let peers = Peers {
        takes_requests: node == "n1",
        addresses: [(name(other.0), other.1.into())].into(),
        said: (1..9).map(|uid| (Uid::from_u128(uid), said.clone())).collect(),
    };
    (local_ingresses(&name(node), &declared(objects), &peers), peers)
}

fn system(name: &str, node: &str, address: &str) -> (Kind, &'static str, Value) {
    let name: &'static str = if name == "web" { "web" } else { "api" };
    (Kind::System, name, json!({"node": node, "nics": {"lan": {"slot": 1, "address": address}}}))
}

fn site() -> NodeSettings<'static> {
    NodeSettings { directory: "/d", keys: "/k", has_ipv6: false, certificates: 7 }
}

/// Returns the lines after the constant part.
fn lines(text: &str) -> Vec<&str> {
    text.lines().skip_while(|line| !line.contains("upstream")).collect()
}

#[test]
fn all_kinds_that_are_read_are_watched() {
    // The copy panics if it is asked for another kind.
    let mirror = Mirror::new(acp_io_rpc::Client::new("/nowhere"), KINDS.to_vec());
    assert_eq!(DeclaredObject::all(&mirror), BTreeMap::new());
}

#[test]
fn a_system_in_a_network_without_ipv4_is_reached_over_ipv6() {
    let network = serde_json::from_value(json!({ "address6": "fd00:77::1/64" })).expect("a network");
    let networks = BTreeMap::from([("six".parse().expect("a name"), network)]);
    let spec = json!({ "node": "n1", "nics": { "lan": { "slot": 1, "network": "six", "address6": "fd00:77::80" } } });
    let (name, uid) = ("web".to_owned(), Uid::from_u128(1));
    let object = Object { kind: Kind::System, name, uid, version: 1, spec, runtime: <_>::default(), slots: vec![] };
    let Some(DeclaredObject::System(_name, _node, address)) = DeclaredObject::read(&object, &networks) else {
        panic!("it is a system");
    };
    assert_eq!(address, Some("fd00:77::80".parse().expect("an address")));
}

#[test]
fn requests_go_straight_to_the_systems_of_this_node() {
    let objects = [
        system("web", "n1", "10.77.0.2"),
        (Kind::Ingress, "shop", json!({"host": "shop.example.org", "systems": ["web"], "port": 8080})),
        (
            Kind::Ingress,
            "safe",
            json!({"host": "shop.example.org", "path": "/pay", "systems": ["web"], "tls": "/etc/tls"}),
        ),
    ];
    let (ways, mut peers) = ways_on("n1", &objects, &[]);
    peers.addresses.clear();
    let text = configuration(&ways, &peers, site()).expect("something is open");
    let (shop, safe) = (own_upstream(Uid::from_u128(2)), own_upstream(Uid::from_u128(3)));
    let expected = [
        format!("    upstream {shop} {{ server 10.77.0.2:8080; }}"),
        format!("    upstream {safe} {{ server 10.77.0.2:80; }}"),
        "    server { listen 80 default_server; return 404; }".to_owned(),
        "    server { listen 443 ssl default_server; ssl_reject_handshake on; }".to_owned(),
        format!(
            "    server {{ listen 80; server_name shop.example.org; location / {{ proxy_pass http://{shop}; }} \
                 location /pay {{ return 301 https://$host$request_uri; }} }}"
        ),
        format!(
            "    server {{ listen 443 ssl; server_name shop.example.org; ssl_certificate /etc/tls/fullchain.pem; \
                 ssl_certificate_key /etc/tls/privkey.pem; location /pay {{ proxy_pass http://{safe}; }} \
                 location / {{ return 404; }} }}"
        ),
        "}".to_owned(),
    ];
    assert_eq!(lines(&text), expected);
}

#[test]
fn only_the_challenge_is_answered_until_the_first_certificate_arrives() {
    let shop = json!({"host": "shop.example.org", "systems": ["web"], "tls": "acme"});
    let (mut ways, mut peers) = ways_on("n1", &[system("web", "n1", "10.77.0.2"), (Kind::Ingress, "shop", shop)], &[]);
    peers.addresses.clear();
    ways.values_mut().for_each(|(_spec, way)| way.thumbprint = Some("print".to_owned()));
    let text = configuration(&ways, &peers, site()).expect("it answers the challenge");
    assert!(text.contains("acme-challenge") && text.contains("location / { return 503; }"), "{text}");
    assert!(!text.contains("proxy_pass") && !text.contains("ssl_certificate"), "{text}");
}

#[test]
fn requests_are_proxied_to_systems_on_any_node() {
    let objects = [
        system("web", "n1", "10.77.0.2"),
        system("api", "n2", "10.78.0.3"),
        (Kind::Ingress, "shop", json!({"host": "shop.example.org", "systems": ["web", "api"]})),
    ];
    let uid = Uid::from_u128(3);
    let (entrance, peers) = ways_on("n1", &objects, &["api"]);
    assert_eq!(entrance[&uid].1.awaited, [""; 0]);
    assert_eq!(entrance[&uid].1.answered, ["api".parse::<Name>().expect("a name")]);
    let text = configuration(&entrance, &peers, site()).expect("it takes requests");
    let nodes = format!(
        "upstream {} {{ server 127.0.0.1:4792 weight=1; server 192.0.2.2:4792 weight=1; keepalive 16; }}",
        upstream(uid)
    );
    assert!(text.contains(&nodes) && text.contains("listen 80;"), "{text}");

    // Because of its role, n2 does not accept requests from outside. It answers only other nodes, and only for its
    // own system.
    let (inner, peers) = ways_on("n2", &objects, &[]);
    let text = configuration(&inner, &peers, site()).expect("it answers n1");
    assert!(!text.contains("listen 80") && text.contains("listen 4792 ssl; server_name shop.example.org;"), "{text}");
    assert!(text.contains("server 10.78.0.3:80;") && !text.contains("10.77.0.2"), "{text}");
    assert_eq!(text.matches("ssl_verify_client on").count(), text.matches("listen 4792").count(), "{text}");

    let (silent, _) = ways_on("n1", &objects, &[]);
    assert_eq!(silent[&uid].1.awaited, ["api is on n2, which forwards no requests to it"]);
}

#[test]
fn upstream_address_reassigned_to_another_system_is_detected() {
    let shop = |system: &str| (Kind::Ingress, "shop", json!({"host": "shop.example.org", "systems": [system]}));
    let (before, peers) = ways_on("n1", &[system("web", "n1", "10.77.0.2"), shop("web")], &[]);
    let text = configuration(&before, &peers, site()).expect("it is open");
    let is_astray = |objects: &[_]| has_stale_upstream(&text, &"n1".parse().expect("a name"), &declared(objects));
    assert!(!is_astray(&[system("web", "n1", "10.77.0.2"), shop("web")]));
    assert!(!is_astray(&[system("api", "n1", "10.77.0.3"), shop("api")]), "nobody has it");
    assert!(!is_astray(&[system("api", "n2", "10.77.0.2"), shop("web")]), "that is another node's");
    assert!(is_astray(&[system("api", "n1", "10.77.0.2"), shop("web")]));
    assert!(is_astray(&[system("api", "n1", "10.77.0.2")]), "the ingress is gone as well");
}
