//! Rules for containers.

use acp_wire_model::{Kind, entry::Action};
use serde_json::json;

use crate::{
    rules::with,
    world::{World, image, name, uid},
};

#[test]
fn a_dependency_follows_the_new_name_of_its_container() {
    let mut world = World::furnished();
    world.create(Kind::Image, "nginx", with(image("default"), "format", json!("oci"))).expect("an image");
    let spec = json!({"node": "n1", "disks": {"root": {"image": "nginx"}}});
    world.create(Kind::System, "job", spec.clone()).expect("a container");
    world.create(Kind::System, "web", with(spec, "container", json!({"depends_on": {"job": {}}}))).expect("another");
    let uid = world.uid_of(Kind::System, "job");
    world.order(Action::Rename { kind: Kind::System, uid, name: name("migrate") });
    let spec = world.spec_of(Kind::System, "web");
    let dependencies = spec["container"]["depends_on"].as_object().expect("it has one");
    assert_eq!(Vec::from_iter(dependencies.keys()), ["migrate"]);
}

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

#[test]
fn a_stored_container_whose_backups_omit_disks_names_the_change_that_it_accepts() {
    let mut world = World::furnished();
    world.create(Kind::Image, "nginx", with(image("default"), "format", json!("oci"))).expect("an image");
    let disk = |mount: &str| json!({"size_bytes": 1_u64 << 30, "mount": mount, "backup": false});
    let spec =
        json!({"node": "n1", "disks": {"root": {"image": "nginx"}, "cache": disk("/cache"), "logs": disk("/logs")}});
    world.create(Kind::System, "web", spec).expect("the rules of format 2 accept it");
    let web = world.uid_of(Kind::System, "web");
    let refused = world.update(Kind::System, web, json!({"cpus": 2})).expect_err("the rules of format 2 refuse it");
    let remedy = "acpctl system set web --disk cache,backup=yes --disk logs,backup=yes";
    assert!(refused.message.ends_with(remedy), "{refused}");
    let patch = json!({"disks": {"cache": {"backup": true}, "logs": {"backup": true}}});
    world.update(Kind::System, web, patch).expect("the remedy");
    world.update(Kind::System, web, json!({"cpus": 2})).expect("a change");
}

#[test]
fn a_change_after_an_update_outdates_its_rollback() {
    let rollback = json!({"job": uid(1), "image": uid(2), "snapshot": "before-update", "taken_ms": 5, "containers": 1});
    for (patch, is_outdated) in [
        (json!({"disks": {"root": {"image": "broken"}}}), true),
        (json!({"container": {"env": {"A": "b"}}}), true),
        (json!({"autostart": true, "notes": {"tags": {"team": "shop"}}}), false),
    ] {
        let mut world = World::furnished();
        for name in ["debian", "broken"] {
            world.create(Kind::Image, name, with(image("default"), "format", json!("oci"))).expect("an image");
        }
        world.create(Kind::System, "web", container(json!({}))).expect("a container");
        let web = world.uid_of(Kind::System, "web");
        world.change_runtime(web, json!({"rollbacks": [rollback]})).expect("an update");
        world.update(Kind::System, web, patch.clone()).expect("a change");
        let found = &world.state().get(web).expect("it exists").runtime.rollbacks[0];
        assert_eq!(found.is_outdated, is_outdated, "{patch}");
    }
}

#[test]
fn a_failed_update_keeps_the_earlier_rollback_unless_somebody_has_changed_the_container() {
    for (change, is_outdated) in [(json!({}), false), (json!({"container": {"env": {"A": "b"}}}), true)] {
        let mut world = World::furnished();
        for name in ["debian", "broken"] {
            world.create(Kind::Image, name, with(image("default"), "format", json!("oci"))).expect("an image");
        }
        let set_image = |image: &str| json!({"disks": {"root": {"image": image}}});
        world.create(Kind::System, "web", container(json!({}))).expect("a container");
        let (web, debian) = (world.uid_of(Kind::System, "web"), world.uid_of(Kind::Image, "debian"));
        world.update(Kind::System, web, set_image("broken")).expect("the new image");
        let [earlier, own] = [1, 2]
            .map(|job| json!({"job": uid(job), "image": debian, "snapshot": "s", "taken_ms": 5, "containers": 1}));
        let trial = json!({"job": uid(2), "since_ms": 5, "peers": []});
        world.change_runtime(web, json!({"rollbacks": [earlier, own], "trial": trial})).expect("an update");
        world.update(Kind::System, web, change.clone()).expect("a change");
        world.update(Kind::System, web, set_image("debian")).expect("the revert");
        world.change_runtime(web, json!({"rollbacks": [earlier]})).expect("the undo");
        let found = &world.state().get(web).expect("it exists").runtime.rollbacks[0];
        assert_eq!(found.is_outdated, is_outdated, "{change}");
    }
}

fn container(own: serde_json::Value) -> serde_json::Value {
    json!({"node": "n1", "type": "container", "disks": {"root": {"image": "debian"}}, "container": own})
}

#[test]
fn containers_share_the_paths_of_a_mapping_and_machines_get_none() {
    let mut world = World::furnished();
    world.create(Kind::Image, "debian", with(image("default"), "format", json!("oci"))).expect("an image");
    for path in ["/dev", "/dev/", "/dev/../etc", "/dev/shm/link", "/dev/vfio/1", "dri"] {
        world.create(Kind::Mapping, "gpu", json!({"paths": {"n1": path}})).expect_err(path);
    }
    world
        .create(Kind::Mapping, "gpu", json!({"paths": {"n1": "/dev/dri"}, "devices": {"n1": ["usb-1"]}}))
        .expect_err("both");
    world.create(Kind::Mapping, "gpu", json!({"paths": {"n1": "/dev/dri"}})).expect("a mapping");
    world.create(Kind::Mapping, "dongle", json!({"devices": {"n1": ["usb-1"]}})).expect("a mapping");
    for name in ["one", "two"] {
        world.create(Kind::System, name, with(container(json!({})), "devices", json!({"gpu": {}}))).expect(name);
    }
    for (spec, devices, expected) in [
        (json!({"node": "n1"}), json!({"gpu": {}}), "only containers can use"),
        (container(json!({})), json!({"dongle": {}}), "is for virtual machines"),
        (container(json!({})), json!({"gpu": {"path": "/etc"}}), "cannot be a device"),
    ] {
        let refused = world.create(Kind::System, "other", with(spec, "devices", devices)).expect_err(expected);
        assert!(refused.message.contains(expected), "{refused}");
    }
}

#[test]
fn a_system_container_keeps_its_kind_and_its_image() {
    let mut world = World::furnished();
    for name in ["debian", "newer"] {
        world.create(Kind::Image, name, with(image("default"), "format", json!("oci"))).expect("an image");
    }
    world.create(Kind::System, "host", container(json!({"system_container": true}))).expect("a container");
    let host = world.uid_of(Kind::System, "host");
    world
        .update(Kind::System, host, json!({"disks": {"root": {"image": "newer"}}}))
        .expect_err("its files would be lost");
    world.update(Kind::System, host, json!({"container": {"system_container": false}})).expect_err("another kind");
    world
        .create(Kind::System, "app", container(json!({"root_keys": ["ssh-ed25519 AAAAC3"]})))
        .expect_err("nobody reads them");
    world
        .create(Kind::System, "app", container(json!({"builder": true, "command": "sh"})))
        .expect_err("it runs no program");
}

#[test]
fn only_admins_create_or_change_a_container_with_a_grant() {
    let spec = |spec| acp_core_cdb::Spec::System(serde_json::from_value(spec).expect("a spec"));
    let limits = acp_core_cdb::WriterLimits { subnets: Vec::new() };
    let (plain, unlimited) =
        (spec(container(json!({"cap_add": ["CHOWN"], "read_only": true}))), spec(container(json!({}))));
    for before in [None, Some(&plain)] {
        assert!(limits.check(before, Some(&unlimited)).expect_err("no limit").message.contains("without a disk at /"));
    }
    limits.check(None, Some(&plain)).expect("Docker's default");
    for granted in [
        container(json!({"cap_add": ["NET_ADMIN"]})),
        container(json!({"system_container": true})),
        with(container(json!({})), "devices", json!({"gpu": {}})),
    ] {
        let mut changed = granted.clone();
        changed["container"]["command"] = json!("sh");
        let (granted, changed) = (spec(granted), spec(changed));
        for (before, after) in
            [(None, &granted), (Some(&plain), &granted), (Some(&granted), &changed), (Some(&granted), &plain)]
        {
            let refused = limits.check(before, Some(after)).expect_err("it needs an admin");
            assert!(refused.message.contains("needs the scope admin"), "{refused}");
        }
        limits.check(Some(&granted), Some(&granted)).expect("nothing changes");
    }
}
