//! Rules of other programs as listed by `nft -j list ruleset` 1.0.6, and the reported problems before and after
//! applying the suggested commands.

use acp_base::Uid;
use acp_core_network::{BRIDGE_FILTER_SYSCTL, DesiredState, ForeignFilters, NetworkInput, ObservedState};
use acp_wire_model::network::NetworkSpec;
use serde_json::{Value, json};

/// A table with a base chain and its rules.
struct Rules {
    table: [&'static str; 2],
    chain: &'static str,
    objects: Vec<Value>,
}

impl Rules {
    fn of(table: [&'static str; 2], chain: &'static str, hook: &str, policy: &str) -> Self {
        let body = json!({ "family": table[0], "table": table[1], "name": chain, "hook": hook, "policy": policy });
        Self { table, chain, objects: vec![json!({ "chain": body })] }
    }

    fn rule(mut self, chain: &str, expr: Value) -> Self {
        let [family, table] = self.table;
        self.objects.push(json!({ "rule": { "family": family, "table": table, "chain": chain, "expr": expr } }));
        self
    }

    /// Returns the problems of a network on a host with `br_netfilter`, without and with an additional first rule.
    fn problems(self, spec: NetworkSpec, advised: Value) -> [Vec<String>; 2] {
        let network = NetworkInput {
            uid: Uid::from_u128(1),
            name: "lan".parse().expect("a name"),
            version: 1,
            runtime: Default::default(),
            spec,
        };
        let desired = DesiredState::from_specs(&[], &[network], &[]);
        let sysctls = [(BRIDGE_FILTER_SYSCTL.to_owned(), "1".to_owned())].into();
        let observed = ObservedState { sysctls, ..ObservedState::default() };
        let problems = |rules: &Self| {
            let filters = ForeignFilters::of_listing(&json!({ "nftables": rules.objects }));
            filters.problems(&desired, &observed).iter().map(ToString::to_string).collect()
        };
        let (before, chain) = (problems(&self), self.chain);
        let mut changed = self.rule(chain, advised);
        changed.objects.rotate_right(1);
        [before, problems(&changed)]
    }
}

fn network() -> NetworkSpec {
    NetworkSpec::at("10.77.0.1/24")
}

fn is(left: Value, right: Value) -> Value {
    json!({ "match": { "op": "==", "left": left, "right": right } })
}

fn link(key: &str, link: &str) -> Value {
    is(json!({ "meta": { "key": key } }), json!(link))
}

fn port(field: &str, port: u16) -> Value {
    is(json!({ "payload": { "protocol": "udp", "field": field } }), json!(port))
}

#[test]
fn each_blocking_firewall_is_reported_with_its_remedy_until_fixed() {
    let (accept, drop) = (json!({ "accept": null }), json!({ "drop": null }));
    let tracked = json!({ "xt": { "type": "match", "name": "conntrack" } });
    let docker = |family| {
        Rules::of([family, "filter"], "FORWARD", "forward", "drop")
            .rule("FORWARD", json!([link("oifname", "docker0"), tracked, accept]))
            .rule("FORWARD", json!([link("iifname", "docker0"), accept]))
            .rule("DOCKER-USER", json!([{ "return": null }]))
    };
    let jump = |target: &str| json!({ "jump": { "target": target } });
    let extension = |name: &str| json!({ "xt": { "type": "match", "name": name } });
    // None of the rules that accept applies to guests, and no rule jumps to the last chain.
    let ufw = Rules::of(["ip", "filter"], "INPUT", "input", "drop")
        .rule("INPUT", json!([tracked, accept]))
        .rule("INPUT", json!([port("sport", 67), port("dport", 68), accept]))
        .rule("INPUT", json!([jump("ufw-not-local")]))
        .rule("INPUT", json!([jump("ufw-user-input")]))
        .rule("ufw-not-local", json!([extension("addrtype"), { "return": null }]))
        .rule("ufw-not-local", json!([drop]))
        .rule("ufw-user-input", json!([extension("multiport"), accept]))
        .rule("ufw-user-input", json!([link("iifname", "acpb0000000002"), accept]))
        .rule("ufw-user-limit-accept", json!([accept]));
    let firewalld = Rules::of(["inet", "firewalld"], "filter_INPUT", "input", "accept")
        .rule("filter_INPUT", json!([jump("zones")]))
        .rule("zones", json!([link("iifname", "eth0"), { "goto": { "target": "trusted" } }]))
        .rule("trusted", json!([accept]))
        .rule("filter_INPUT", json!([{ "reject": { "type": "icmpx", "expr": "admin-prohibited" } }]));
    let site = Rules::of(["inet", "site"], "input", "input", "drop");
    let both = NetworkSpec { address6: Some("fd00:77::1/64".to_owned()), ..network() };
    let (guests, dhcp) = ("the traffic of guests", "the DHCP requests of guests");
    let to_bridges = "iptables -I DOCKER-USER -i acpb+ -j ACCEPT && iptables -I DOCKER-USER -o acpb+ -j ACCEPT";
    for (rules, spec, dropped, place, remedy) in [
        (docker("ip"), network(), guests, "table ip filter, chain FORWARD", to_bridges.to_owned()),
        (docker("ip6"), both.clone(), guests, "table ip6 filter, chain FORWARD", to_bridges.replace("ipt", "ip6t")),
        (
            ufw,
            network(),
            dhcp,
            "table ip filter, chain INPUT",
            ["53", "67,547 proto udp"]
                .map(|port| format!("ufw prepend allow in on acpb+ to any port {port}"))
                .join(" && "),
        ),
        (
            firewalld,
            network(),
            dhcp,
            "table inet firewalld, chain filter_INPUT",
            "firewall-cmd --permanent --zone=trusted --change-interface=acpb0000000001 && firewall-cmd --reload".into(),
        ),
        (
            site,
            both,
            dhcp,
            "table inet site, chain input",
            ["udp dport { 53, 67, 547 }", "tcp dport 53"]
                .map(|ports| format!("nft insert rule inet site input iifname \"acpb*\" {ports} accept"))
                .join(" && "),
        ),
    ] {
        let expected = format!("the firewall of this node drops {dropped} ({place}); to allow this traffic: {remedy}");
        let [before, after] = rules.problems(spec, json!([link("iifname", "acpb*"), accept]));
        assert_eq!((before, after), (vec![expected], Vec::new()));
    }
    assert_eq!(docker("ip6").problems(network(), Value::Null)[0], [""; 0], "the network has no IPv6");
}

#[test]
fn rules_that_may_accept_guest_traffic_are_not_reported() {
    let accept = json!({ "accept": null });
    let source = json!({ "payload": { "protocol": "ip", "field": "saddr" } });
    let own = json!({ "prefix": { "addr": "10.77.0.0", "len": 16 } });
    for (hook, rule) in [
        ("forward", json!([is(source.clone(), json!("@friends")), accept])),
        ("forward", json!([is(json!({ "meta": { "key": "mark" } }), json!(7)), accept])),
        ("forward", json!([{ "vmap": { "key": source, "data": "@verdicts" } }])),
        ("forward", json!([{ "queue": { "num": 0 } }])),
        ("forward", json!([is(source, own), accept])),
        ("input", json!([port("dport", 67), accept])),
    ] {
        let [before, after] = Rules::of(["inet", "site"], hook, hook, "drop").problems(network(), rule.clone());
        assert_eq!((before.len(), after), (1, Vec::new()), "{rule}");
    }
    assert_eq!(Rules::of(["inet", "acp"], "forward", "forward", "drop").problems(network(), Value::Null)[0], [""; 0]);
}

#[test]
fn a_physical_network_is_opened_only_within_its_bridge() {
    let wire = NetworkSpec { address: None, uplink: Some("eth1".to_owned()), ..network() };
    let bridge = "acpb0000000001";
    let docker = Rules::of(["ip", "filter"], "FORWARD", "forward", "drop").rule("DOCKER-USER", json!([]));
    let [before, after] =
        docker.problems(wire, json!([link("iifname", bridge), link("oifname", bridge), { "accept": null }]));
    let remedy = format!("iptables -I DOCKER-USER -i {bridge} -o {bridge} -j ACCEPT");
    assert!(before.len() == 1 && before[0].ends_with(&remedy) && after.is_empty(), "{before:?} {after:?}");
}

#[test]
fn rules_for_other_packets_do_not_hide_a_problem() {
    let accept = json!({ "accept": null });
    let source = json!({ "payload": { "protocol": "ip", "field": "saddr" } });
    let states = json!({ "set": [["established", accept], ["invalid", { "drop": null }]] });
    for (hook, rule) in [
        // A DHCP request has no source address yet.
        ("input", json!([is(source, json!({ "prefix": { "addr": "10.77.0.0", "len": 16 } })), accept])),
        ("input", json!([{ "vmap": { "key": { "ct": { "key": "state" } }, "data": states } }])),
        ("input", json!([link("iifname", "acpb*"), port("dport", 53), accept])),
        ("output", json!([port("dport", 53), accept])),
    ] {
        let [_before, after] = Rules::of(["inet", "site"], hook, hook, "drop").problems(network(), rule.clone());
        assert_eq!(after.len(), 1, "{rule}");
    }
}
