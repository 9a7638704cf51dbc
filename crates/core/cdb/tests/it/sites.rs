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
    refused(&mut world, json!({"address6": "fd00::9"}), "static IPv6 address");
    refused(&mut world, json!({"network": "wire", "address6": "fd00::9"}), "static IPv6 address");
    refused(&mut world, json!({"forwards": {"ssh": "2222:22"}}), "leave out the port forwarding");

    for (patch, reason) in [
        (json!({"gateway": "10.5.0.1"}), "need a subnet"),
        (json!({"subnet": "10.5.0.1/24"}), "is not an IPv4 subnet"),
        (json!({"subnet": "fd00::/16"}), "is not an IPv4 subnet"),
        (json!({"subnet": "10.5.0.0/24", "gateway": "10.6.0.1"}), "is not the address of a host"),
        (json!({"subnet": "10.5.0.0/24", "dns": ["ns1"]}), "is not an IPv4 address"),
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
