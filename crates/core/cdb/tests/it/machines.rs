//! Defaults for Windows, and the rules for firmware.

use acp_wire_model::Kind;
use acp_wire_model::entry::Action;
use serde_json::{Value, json};

use crate::world::World;

fn hardware(world: &World, name: &str) -> Value {
    let spec = world.spec_of(Kind::System, name);
    let fields =
        ["/cpus", "/vm/firmware", "/vm/secure_boot", "/vm/tpm", "/vm/clock", "/disks/root/bus", "/disks/more/bus"];
    fields.into_iter().filter_map(|field| spec.pointer(field).cloned()).collect()
}

#[test]
fn only_a_new_system_gets_the_hardware_for_windows() {
    let (mut world, disk) = (World::furnished(), json!({"size_bytes": 4096}));
    let spec = |os| json!({"node": "n1", "vm": {"os": os}, "disks": {"root": disk}});
    world.create(Kind::System, "new", spec("windows")).expect("valid");
    world.create(Kind::System, "old", spec("linux")).expect("valid");
    let [new, old] = ["new", "old"].map(|name| world.uid_of(Kind::System, name));
    assert_eq!(world.state().replacement(Kind::System, new, &spec("windows")).expect("valid"), json!({}));
    for uid in [new, old] {
        world.update(Kind::System, uid, json!({"vm": {"os": "windows"}, "disks": {"more": disk}})).expect("valid");
    }
    assert_eq!(hardware(&world, "new"), json!([2, "uefi", true, true, "local", "sata", "sata"]));
    assert_eq!(hardware(&world, "old"), json!([1, "bios", false, false, "utc", "virtio", "virtio"]));
    for (patch, reason) in [
        (json!({"vm": {"firmware": "bios"}}), "needs UEFI"),
        (json!({"disks": null}), "with the boot disk"),
        (json!({"vm": {"clock": "utc", "time_zone": "Europe/Oslo"}}), "no time zone"),
        (json!({"vm": {"hugepages": true}, "memory_bytes": 257 << 20}), "--memory 258MiB"),
        (json!({"vm": {"numa_nodes": 4}}), "multiple of 4 as --cpus"),
        (json!({"vm": {"numa_nodes": 2}, "memory_bytes": 258 << 20}), "multiple of 4MiB"),
        (json!({"vm": {"numa_nodes": 2, "hotplug": true}}), "--hotplug=no"),
    ] {
        assert!(world.update(Kind::System, new, patch).expect_err(reason).message.contains(reason));
    }
}

#[test]
fn a_device_is_in_one_mapping_which_stays_on_the_nodes_of_its_systems() {
    let mut world = World::of_two();
    let devices = json!({"devices": {"n1": ["pci-a"], "n2": ["pci-a"]}});
    let gpu = world.create(Kind::Mapping, "gpu", devices.clone()).expect("valid").record.uid;
    assert!(world.create(Kind::Mapping, "again", devices).expect_err("taken").message.contains("belongs to mapping"));
    world.create(Kind::System, "ml", json!({"node": "n1", "devices": {"gpu": {}}})).expect("valid");
    assert_eq!(
        world.spec_of(Kind::System, "ml")["devices"]["gpu"],
        json!({"slot": 1, "mapping": "gpu", "class": "pci"})
    );
    for (patch, reason) in [
        (json!({"devices": {"n1": null}}), "still uses"),
        (json!({"devices": {"n1": ["usb-a"], "n2": null}}), "either PCI or USB"),
        (json!({"devices": {"n2": ["pci-b", "pci-b"]}}), "twice"),
        (json!({"devices": {"n2": ["0000:41:00.0"]}}), "acpctl device list"),
        (json!({"nodes": ["n1"]}), "--unset device.NODE"),
    ] {
        let refusal = world.update(Kind::Mapping, gpu, patch).expect_err(reason);
        assert!(refusal.message.contains(reason), "{refusal}");
    }
    world.update(Kind::Mapping, gpu, json!({"devices": {"n2": null}})).expect("unused there");
    world.create(Kind::System, "far", json!({"node": "n2", "devices": {"gpu": {}}})).expect_err("no device there");
}

#[test]
fn a_remote_mapping_serves_all_nodes() {
    let mut world = World::of_two();
    let spec = |device| json!({"devices": {"n1": [device]}, "remote": true});
    assert!(world.create(Kind::Mapping, "gpu", spec("pci-a")).expect_err("PCI").message.contains("only USB"));
    let dongle =
        world.create(Kind::Mapping, "dongle", json!({"devices": {"n1": ["usb-a"]}})).expect("valid").record.uid;
    world.update(Kind::Mapping, dongle, json!({"remote": true})).expect("valid");
    assert_eq!(world.spec_of(Kind::Mapping, "dongle"), spec("usb-a"), "a snapshot of the log stores this value");
    world.create(Kind::System, "far", json!({"node": "n2", "devices": {"dongle": {}}})).expect("valid");
    let refusal = world.update(Kind::Mapping, dongle, json!({"remote": false})).expect_err("used on n2");
    assert!(refusal.message.contains("still uses"), "{refusal}");

    // The system outlives the last device, which can be replaced.
    for devices in [json!({"n1": null}), json!({"n2": ["usb-b"]})] {
        world.update(Kind::Mapping, dongle, json!({"devices": devices})).expect("valid");
        world.update(Kind::System, world.uid_of(Kind::System, "far"), json!({"cpus": 2})).expect("valid");
        assert_eq!(world.spec_of(Kind::System, "far")["devices"]["dongle"]["class"], "usb");
    }
}

#[test]
fn a_node_cannot_map_the_devices_of_another() {
    let mut world = World::of_two();
    let uid = world.create(Kind::Mapping, "own", json!({"devices": {"n2": ["usb-a"]}})).expect("valid").record.uid;
    for (node, remote) in [("n1", true), ("n1", false), ("n2", true)] {
        let spec = json!({"devices": {node: ["usb-b"]}, "remote": remote, "nodes": ["n2"]});
        let (kind, name) = (Kind::Mapping, "new".parse().expect("a name"));
        let update = Action::Update { kind, uid, patch: spec.clone(), runtime: None, if_version: None };
        for action in [update, Action::Create { kind, name, uid, spec }] {
            let verdict = world.state().may_propose(world.uid_of(Kind::Node, "n2"), &action);
            assert_eq!(verdict.is_ok(), node == "n2", "{action:?}");
        }
    }
}

#[test]
fn a_field_in_the_wrong_section_is_refused_with_its_path() {
    for (spec, reason) in [
        (json!({"firmware": "uefi"}), "firmware: the path of this field is vm.firmware"),
        (json!({"vm": {"env": {}}}), "vm.env: the path of this field is container.env"),
        (json!({"vm": {"cpus": 2}}), "vm.cpus: the path of this field is cpus"),
        (json!({"affinity": "a"}), "affinity: the path of this field is placement.affinity"),
        (
            json!({"container": {"check": "true"}}),
            "container.check: the path of this field is container.health_check.probe",
        ),
        (json!({"power": "on"}), "power: this is runtime state"),
        (json!({"vm": "uefi"}), "vm: give an object"),
    ] {
        let refusal = acp_core_cdb::check_spec_keys(Kind::System, &spec).expect_err(reason);
        assert!(refusal.code == acp_base::Code::InvalidArgument && refusal.message.starts_with(reason), "{refusal}");
    }
    let mut world = World::furnished();
    let system = world.create(Kind::System, "a", json!({"node": "n1"})).expect("valid").record;
    let refusal =
        world.update(Kind::System, system.uid, json!({"container": {"user": "a"}})).expect_err("it is a machine");
    assert_eq!(refusal.message, "container.user: only containers support this field");
    let unset = world.update(Kind::System, system.uid, json!({"placement": {"affinity": null}})).expect("valid").record;
    assert_eq!(unset.version, system.version, "an empty section is no change");
}
