//! Defaults for objects that people create.

use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::{
    rules::with,
    world::{World, image},
};

const GIB: u64 = 1 << 30;

#[test]
fn a_system_gets_a_network_and_sizes_that_suit_its_image() {
    let mut world = World::furnished();
    world.create(Kind::Network, "default", json!({"address": "10.1.0.1/24"})).expect("network");
    world.create(Kind::Image, "cloud", with(image("default"), "virtual_size_bytes", json!(2 * GIB))).expect("image");
    for format in ["iso", "oci"] {
        world.create(Kind::Image, format, with(image("default"), "format", json!(format))).expect("image");
    }
    let mut created = |name: &str, mut spec: Value| {
        spec["node"] = json!("n1");
        world.state().add_system_defaults(&"new".parse().expect("a name"), &mut spec);
        world.create(Kind::System, name, spec).expect(name);
        world.spec_of(Kind::System, name)
    };
    let root = |image: &str| json!({"disks": {"root": {"image": image}}});
    let sizes = |spec: &Value| json!([spec["cpus"], spec["memory_bytes"], spec["disks"]["root"]["size_bytes"]]);
    let cloud = created("cloud", root("cloud"));
    assert_eq!((sizes(&cloud), &cloud["nics"]["default"]["network"]), (json!([2, GIB, 20 * GIB]), &json!("default")));
    let box_ = created("box", root("iso"));
    assert_eq!((sizes(&box_), &box_["vm"]["cd"]), (json!([2, 2 * GIB, 32 * GIB]), &json!(["iso"])));
    assert_eq!(created("container", root("oci"))["disks"]["own"]["mount"], "/");
    let given =
        created("given", json!({"cpus": 1, "nics": {}, "disks": {"root": {"image": "cloud", "size_bytes": 3 * GIB}}}));
    assert_eq!((sizes(&given), &given["nics"]["default"]), (json!([1, GIB, 3 * GIB]), &Value::Null));
}

#[test]
fn a_network_gets_a_subnet_that_no_network_and_no_route_uses() {
    let mut world = World::furnished();
    let routes = ["10.0.0.1/8", "172.16.0.1/12"].map(|route| route.parse().expect("a subnet"));
    for name in ["one", "two"] {
        let mut spec = json!({});
        world.state().add_network_defaults(&"new".parse().expect("a name"), &mut spec, &routes).expect("one is free");
        assert!(spec["address"].as_str().is_some_and(|address| address.starts_with("192.168.")), "{spec}");
        world.create(Kind::Network, name, spec).expect("it overlaps no other");
    }
    let all = [&routes[..], &["192.168.0.1/16".parse().expect("a subnet")]].concat();
    world
        .state()
        .add_network_defaults(&"new".parse().expect("a name"), &mut json!({}), &all)
        .expect_err("none is free");
}
