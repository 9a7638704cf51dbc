//! Overlapping subnets: rejected in proposals, accepted in the log when a node brings them.

use acp_wire_model::{Kind, entry::Action};
use serde_json::{Value, json};

use crate::world::{World, name, uid};

#[test]
fn subnets_on_the_same_node_cannot_overlap() {
    let mut world = World::of_two();
    world.create(Kind::Network, "here", json!({"address": "10.7.0.1/24", "nodes": ["n1"]})).expect("free");
    let lan = world.uid_of(Kind::Network, "lan");
    let asked = |world: &World, spec: Value| {
        let action = Action::Create { kind: Kind::Network, name: name("x"), uid: uid(0x99), spec };
        world.state().shares_no_subnet(&action).map_err(|refusal| refusal.message)
    };
    for (address, nodes, said) in [
        (
            "10.0.0.129/25",
            json!(null),
            "10.0.0.129/25 overlaps 10.0.0.1/24 of network \"lan\", which is also on every node",
        ),
        ("10.7.0.1/16", json!(["n1", "n2"]), "overlaps 10.7.0.1/24 of network \"here\", which is also on n1"),
    ] {
        let refused = asked(&world, json!({"address": address, "nodes": nodes})).expect_err("it could not stand");
        assert!(refused.contains(said), "{refused}");
    }
    for free in [json!({"address": "10.7.0.1/24", "nodes": ["n2"]}), json!({"uplink": "eth1"})] {
        assert_eq!(asked(&world, free), Ok(()));
    }
    let changed = |world: &World, uid, patch| {
        world
            .state()
            .shares_no_subnet(&Action::Update { kind: Kind::Network, uid, patch, runtime: None, if_version: None })
            .is_ok()
    };
    assert!(changed(&world, lan, json!({"address": "10.0.0.1/16"})), "its own");
    assert!(!changed(&world, lan, json!({"address": "10.7.0.1/16"})));
    let brought = world.create(Kind::Network, "brought", json!({"address": "10.0.0.1/24", "nodes": ["n2"]}));
    let brought = brought.expect("with its guests").record.uid;
    assert!(changed(&world, brought, json!({"nat": false})), "what is so already keeps nobody from the rest");
    assert!(!changed(&world, brought, json!({"nodes": null})), "nor does it spread");
    world.update(Kind::Network, lan, json!({"address6": "fd00:7::1/64"})).expect("valid");
    let refused = asked(&world, json!({"address": "10.9.0.1/24", "address6": "fd00:7::2/64"})).expect_err("the same");
    assert!(refused.starts_with("address6: fd00:7::2/64 overlaps fd00:7::1/64 of network \"lan\""), "{refused}");
}
