//! Tests of the network settings that need the scope admin.

use acp_base::Code;
use acp_io_varlink::CallContext;
use acp_wire_api::{Scope, cluster as api};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::{
    node::{Node, directory, valid},
    secrets::acting,
};

fn system(nic: Value) -> Value {
    json!({ "nics": { "lan": nic } })
}

#[tokio::test]
async fn a_writer_cannot_capture_the_traffic_of_a_node_or_leave_the_isolation() {
    let directory = directory();
    let node = Node::start(directory.path());
    node.create(Kind::Network, "lan", json!({ "address": "10.77.0.1/24" })).await.expect("root may");
    let (mut writer, mut admin) = (acting(&node, Scope::Write).await, acting(&node, Scope::Admin).await);
    let create = |kind, name: &str, spec| api::CreateRequest::new(kind, valid(name), None, spec);
    for (kind, name, spec, said) in [
        (Kind::Network, "far", json!({ "address": "172.31.0.1/24" }), "choose a subnet of 10.78.0.0/16"),
        (Kind::Network, "wide", json!({ "address": "10.78.0.1/15" }), "address: 10.78.0.1/15"),
        (Kind::Network, "six", json!({ "address": "10.78.1.1/24", "address6": "2001:db8::1/64" }), "address6: "),
        (Kind::Network, "wire", json!({ "uplink": "eth0" }), "uplink: "),
        (Kind::Network, "dmz", json!({ "trunk": "wire", "vlan": 4 }), "trunk: "),
        (Kind::Stack, "shop", json!({ "source": "{}", "restores_source": true }), "restores_source: "),
        (Kind::System, "monitor", system(json!({ "management": true })), "nics.lan: management: "),
        (Kind::System, "router", system(json!({ "trusted": true })), "nics.lan: trusted: "),
        (Kind::System, "proxy", system(json!({ "forwards": { "a": "443:443" } })), "forwarding port 443 "),
        (Kind::System, "login", system(json!({ "forwards": { "a": "9943:443" } })), "forwarding port 9943 "),
    ] {
        let step = api::PlanStep::new(api::PlanAction::Create, kind, valid(name));
        let plan = api::PlanRequest { steps: vec![api::PlanStep { spec: Some(spec.clone()), ..step }] };
        let request = create(kind, name, spec);
        for refused in [
            writer.call::<api::Plan>(&plan, CallContext::default()).await.expect_err(name),
            writer.call::<api::Create>(&request, CallContext::default()).await.expect_err(name),
        ] {
            assert!(refused.code == Code::PermissionDenied && refused.message.contains(said), "{name}: {refused}");
        }
        if name != "wide" {
            admin.call::<api::Create>(&request, CallContext::default()).await.expect(name);
        }
    }
    for request in [
        create(Kind::Network, "own", json!({ "address": "10.78.2.1/24", "address6": "fd00:78::1/64" })),
        create(Kind::System, "web", system(json!({ "forwards": { "a": "8080:80" } }))),
    ] {
        writer.call::<api::Create>(&request, CallContext::default()).await.expect("it harms nobody");
    }
    for (kind, name, patch, is_allowed) in [
        (Kind::Network, "own", json!({ "address": "172.30.0.1/24" }), false),
        (Kind::Network, "far", json!({ "mtu": 1400 }), true),
        (Kind::Network, "wire", json!({ "mtu": 1400 }), false),
        (Kind::System, "web", system(json!({ "management": true })), false),
        (Kind::System, "monitor", json!({ "autostart": true }), false),
        (Kind::System, "router", json!({ "autostart": true }), false),
        (Kind::System, "proxy", json!({ "autostart": true }), true),
    ] {
        let uid = node.get(kind, name).await.expect("it exists").uid;
        let request = api::UpdateRequest { kind, uid, patch, runtime: None, if_version: None };
        let refused = writer.call::<api::Update>(&request, CallContext::default()).await.err();
        assert_eq!(refused.map(|failure| failure.code), (!is_allowed).then_some(Code::PermissionDenied), "{name}");
    }
    let uid = node.get(Kind::Network, "dmz").await.expect("it exists").uid;
    let request = api::DeleteRequest { kind: Kind::Network, uid };
    let refused = writer.call::<api::Delete>(&request, CallContext::default()).await.expect_err("it is physical");
    assert_eq!(refused.code, Code::PermissionDenied);

    // Neither setting would have an effect.
    let on_wire = system(json!({ "network": "wire", "management": true }));
    let internal = json!({ "address": "10.9.0.1/24", "nat": false, "reachable": true });
    for (kind, spec, said) in [(Kind::System, on_wire, "management: "), (Kind::Network, internal, "reachable: ")] {
        let refused = node.create(kind, "useless", spec).await.expect_err(said);
        assert!(refused.code == Code::InvalidArgument && refused.message.contains(said), "{refused}");
    }
    node.stop().await;
}
