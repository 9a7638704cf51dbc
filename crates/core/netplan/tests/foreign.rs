//! Rules of other programs as listed by `nft -j list ruleset` 1.0.6, and the reported problems before and after
//! applying the suggested commands.

use acp_base::Uid;
use acp_core_netplan::{BRIDGE_FILTER_SYSCTL, DesiredState, ForeignFilters, NetworkInput, ObservedState};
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

    /// Returns the problems of a network on a host with `br_netfilter`, without and with an additional rule.
    fn problems(self, spec: NetworkSpec, advised: Value) -> [Vec<String>; 2] {
        let network = NetworkInput { uid: Uid::from_u128(1), name: "lan".parse().expect("a name"), version: 1, spec };
        let desired = DesiredState::from_specs(&[], &[network], &[]);
        let sysctls = [(BRIDGE_FILTER_SYSCTL.to_owned(), "1".to_owned())].into();
        let observed = ObservedState { sysctls, ..ObservedState::default() };
        let problems = |rules: &Self| {
            let filters = ForeignFilters::of_listing(&json!({ "nftables": rules.objects }));
            filters.problems(&desired, &observed).iter().map(ToString::to_string).collect()
        };
        let (before, chain) = (problems(&self), self.chain);
        [before, problems(&self.rule(chain, advised))]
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
fn each_firewall_is_reported_with_its_own_command_until_that_was_run() {
    let (accept, drop) = (json!({ "accept": null }), json!({ "drop": null }));
    let tracked = json!({ "xt": { "type": "match", "name": "conntrack" } });
    let docker = |family| {
        Rules::of([family, "filter"], "FORWARD", "forward", "drop")
            .rule("FORWARD", json!([link("oifname", "docker0"), tracked, accept]))
            .rule("FORWARD", json!([link("iifname", "docker0"), accept]))
            .rule("DOCKER-USER", json!([{ "return": null }]))
    };
    let ufw = Rules::of(["ip", "filter"], "INPUT", "input", "drop")
        .rule("INPUT", json!([tracked, accept]))
        .rule("INPUT", json!([port("sport", 67), port("dport", 68), accept]))
        .rule("ufw-not-local", json!([drop]));
    let firewalld = Rules::of(["inet", "firewalld"], "filter_INPUT", "input", "accept")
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
            "ufw allow in on acpb+ to any port 53,67 proto udp".into(),
        ),
        (
            firewalld,
            network(),
            dhcp,
            "table inet firewalld, chain filter_INPUT",
            "firewall-cmd --permanent --zone=trusted --add-interface=acpb+ && firewall-cmd --reload".into(),
        ),
        (
            site,
            both,
            dhcp,
            "table inet site, chain input",
            "nft insert rule inet site input iifname \"acpb*\" udp dport { 53, 67, 547 } accept".into(),
        ),
    ] {
        let expected = format!("the firewall of this node drops {dropped} ({place}); to allow this traffic: {remedy}");
        let [before, after] = rules.problems(spec, json!([link("iifname", "acpb*"), accept]));
        assert_eq!((before, after), (vec![expected], Vec::new()));
    }
    assert_eq!(docker("ip6").problems(network(), Value::Null)[0], [""; 0], "the network has no IPv6");
}

#[test]
fn what_may_accept_the_packets_of_guests_is_left_alone() {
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
