//! Rules for containers.

use acp_wire_model::Kind;
use serde_json::json;

use crate::{
    rules::with,
    world::{World, image},
};

#[test]
fn a_container_image_creates_a_container_and_its_spec_is_validated() {
    let mut world = World::furnished();
    world.create(Kind::Image, "nginx", with(image("default"), "format", json!("oci"))).expect("an image");
    let root = |image: &str| json!({"node": "n1", "disks": {"root": {"image": image}}});
    let spec = with(root("nginx"), "command", json!("nginx -g 'daemon off;'"));
    world
        .create(Kind::System, "web", with(spec, "container", json!({"depends_on": {"other": {}}})))
        .expect("a container");
    let spec = world.spec_of(Kind::System, "web");
    assert_eq!(
        (&spec["type"], &spec["disks"]["root"]),
        (&json!("container"), &json!({"slot": 1, "pool": "default", "image": "nginx"}))
    );
    for (spec, expected) in [
        (with(root("base"), "type", json!("container")), "to create a virtual machine, omit the type"),
        (json!({"node": "n1", "type": "container"}), "a container needs a disk named root with its image"),
        (
            with(root("nginx"), "disks", json!({"root": {"image": "nginx"}, "data": {"size_bytes": 1_u64 << 30}})),
            "mount: give the path",
        ),
        (json!({"node": "n1", "disks": {"data": {"image": "nginx"}}}), "is a container image, not a disk image"),
        (
            json!({"node": "n1", "disks": {"root": {"image": "nginx", "size_bytes": 1_u64 << 30}}}),
            "no size, volume or mount point",
        ),
        (with(root("nginx"), "floating", json!(true)), "its files would stay on its node"),
        (with(root("nginx"), "container", json!({"command": "sh -c 'x"})), "command: a quote in it is not closed"),
        (with(root("nginx"), "container", json!({"restart_unhealthy": true})), "this needs a health check"),
        (with(root("nginx"), "container", json!({"depends_on": {"web": {}}})), "other would wait for itself"),
        (with(root("base"), "container", json!({"env": {"A": "b"}})), "env: only containers support this field"),
    ] {
        let refused = world.create(Kind::System, "other", spec).expect_err(expected);
        assert!(refused.message.contains(expected), "{refused}");
    }
    world.create(Kind::Image, "newer", with(image("default"), "format", json!("oci"))).expect("an image");
    let onto = |image: &str| json!({"disks": {"root": {"image": image}}});
    let web = world.uid_of(Kind::System, "web");
    world.update(Kind::System, web, onto("newer")).expect("its files lie above whichever image");
    world.update(Kind::System, web, onto("base")).expect_err("a disk's image");
}
