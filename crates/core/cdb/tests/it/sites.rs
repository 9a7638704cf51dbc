//! Static addresses on physical networks.

use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::world::World;

fn guest(nic: Value) -> Value {
    json!({"node": "n1", "disks": {"root": {"image": "base"}}, "nics": {"dmz": nic}, "stop_timeout_s": 600})
}

#[test]
fn unusable_guest_addresses_are_rejected() {
    let mut world = World::furnished();
    world.create(Kind::Network, "wire", json!({"uplink": "eth1"})).expect("valid");
    world.create(Kind::Network, "dmz", json!({"trunk": "wire", "vlan": 40})).expect("valid");
    let dmz = world.uid_of(Kind::Network, "dmz");
    let refused = |world: &mut World, nic: Value, reason: &str| {
        let refusal = world.create(Kind::System, "x", guest(nic)).expect_err(reason);
        assert!(refusal.message.contains(reason), "{refusal:?}");
    };
    refused(&mut world, json!({"address": "10.5.0.9"}), "acpctl network set dmz --subnet");
    refused(&mut world, json!({"address6": "fd00::9"}), "--subnet6");
    refused(&mut world, json!({"network": "wire", "address6": "fd00::9"}), "--subnet6");
    refused(&mut world, json!({"forwards": {"ssh": "2222:22"}}), "leave out the port forwarding");

    for (patch, reason) in [
        (json!({"gateway": "10.5.0.1"}), "needs a subnet"),
        (json!({"subnet": "10.5.0.1/24"}), "is not an IPv4 subnet"),
        (json!({"subnet": "fd00::/16"}), "is not an IPv4 subnet"),
        (json!({"subnet": "10.5.0.0/24", "gateway": "10.6.0.1"}), "is not the address of a host"),
        (json!({"subnet": "10.5.0.0/24", "dns": ["ns1"]}), "is not an IP address"),
        (json!({"search": ["example.org"]}), "need a subnet"),
        (json!({"subnet": "10.5.0.0/24", "range": "10.5.0.9-10.5.1.9"}), "is not FIRST-LAST"),
        (json!({"subnet": "10.5.0.0/24", "range": "10.5.0.9-10.5.0.8"}), "is not FIRST-LAST"),
        (json!({"subnet6": "fd00::/64", "gateway6": "fd01::1"}), "is not the address of a host"),
    ] {
        let refusal = world.update(Kind::Network, dmz, patch).expect_err(reason);
        assert!(refusal.message.contains(reason), "{refusal:?}");
    }
    world.update(Kind::Network, dmz, json!({"subnet": "10.5.0.0/24", "gateway": "10.5.0.1"})).expect("valid");
    for address in ["10.5.0.0", "10.5.0.1", "10.5.0.255", "10.6.0.9"] {
        refused(&mut world, json!({"address": address}), "guests cannot use");
    }
    world.create(Kind::System, "db", guest(json!({"address": "10.5.0.9"}))).expect("cloud-init gets it");
    for patch in [json!({"subnet": null, "gateway": null}), json!({"subnet": "10.5.0.0/29"})] {
        let refusal = world.update(Kind::Network, dmz, patch).expect_err("db needs it");
        assert!(refusal.message.contains("has 10.5.0.9"), "{refusal:?}");
    }
    let own = json!({"node": "n1", "nics": {"wire": {"address": "10.9.0.9", "address6": "fd00::9"}}});
    world.create(Kind::System, "installed", own).expect("its administrator configures it");
}

#[test]
fn a_plain_switch_assigns_addresses_only_from_its_range() {
    let mut world = World::furnished();
    world.create(Kind::Network, "dmz", json!({"address": "none"})).expect("a plain switch");
    let dmz = world.uid_of(Kind::Network, "dmz");
    let create = |world: &mut World, name: &str, address: &str| {
        world.create(Kind::System, name, guest(json!({"address": address}))).map_err(|refusal| refusal.message)?;
        let record = world.state().find(Kind::System, name).expect("it is created");
        Ok::<_, String>(record.value["nics"]["dmz"]["address"].clone())
    };
    assert!(create(&mut world, "a", "auto").is_err_and(|reason| reason.contains("--range")));
    let site = json!({"subnet": "10.5.0.0/24", "gateway": "10.5.0.2", "range": "10.5.0.1-10.5.0.3"});
    world.update(Kind::Network, dmz, site).expect("valid");
    for (name, asked, given) in [
        ("a", "auto", json!("10.5.0.1")),
        ("b", "auto", json!("10.5.0.3")),
        ("c", "dhcp", json!(null)),
        ("d", "none", json!("none")),
    ] {
        assert_eq!(create(&mut world, name, asked), Ok(given));
    }
    assert!(create(&mut world, "e", "auto").is_err_and(|reason| reason.contains("are in use")));
    let b = world.uid_of(Kind::System, "b");
    world.update(Kind::System, b, json!({"nics": {"dmz": {"address": "auto"}}})).expect("it keeps its address");
    // Without an address, the guest could use those of the others.
    let refusal =
        world.update(Kind::System, b, json!({"nics": {"lan": {"address": "none"}}})).expect_err("a private network");
    assert!(refusal.message.contains("none needs a physical network"), "{refusal:?}");
}

#[test]
fn the_boot_order_names_only_devices_of_the_system() {
    let mut world = World::furnished();
    let booting = |boot: Value| json!({"node": "n1", "nics": {"lan": {}}, "vm": {"boot": boot}});
    for (boot, reason) in [(json!(["nic.wan"]), "its devices are nic.lan, cd"), (json!(["cd", "cd"]), "listed twice")] {
        let refusal = world.create(Kind::System, "x", booting(boot)).expect_err(reason);
        assert!(refusal.message.contains(reason), "{refusal:?}");
    }
    world.create(Kind::System, "x", booting(json!(["nic.lan", "cd"]))).expect("valid");
    world.update(Kind::System, world.uid_of(Kind::System, "x"), json!({"nics": {"lan": null}})).expect("valid");
    assert_eq!(world.state().find(Kind::System, "x").expect("it exists").value["vm"]["boot"], json!(["cd"]));
}

#[test]
fn a_network_can_have_only_ipv6() {
    let mut world = World::furnished();
    world.create(Kind::Network, "dmz", json!({"address6": "fd00:6::1/64"})).expect("valid");
    let refusal = world.create(Kind::System, "a", guest(json!({"address": "10.0.0.5"}))).expect_err("no IPv4");
    assert!(refusal.message.contains("has only IPv6"), "{}", refusal.message);
    world.create(Kind::System, "a", guest(json!({"mac": "52:54:00:00:00:07"}))).expect("valid");
    let refusal =
        world.create(Kind::System, "b", guest(json!({"address6": "fd00:6::5054:ff:fe00:7"}))).expect_err("that of a");
    assert!(refusal.message.contains("whose MAC address it contains"), "{}", refusal.message);
    let dmz = world.uid_of(Kind::Network, "dmz");
    let network = &world.state().get(dmz).expect("it is created").value;
    assert_eq!((&network["address"], &network["dhcp"], &network["nat"]), (&json!(null), &json!(true), &json!(true)));
    for patch in [json!({"address6": "fd00:7::1/64"}), json!({"address": "10.6.0.1/24"})] {
        assert!(
            world.update(Kind::Network, dmz, patch).is_err_and(|refusal| refusal.message.contains("its only address"))
        );
    }
}
