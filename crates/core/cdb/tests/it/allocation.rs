//! Allocation of MAC and IP addresses.

use std::collections::BTreeSet;

use acp_base::Code;
use acp_wire_model::{
    Kind,
    system::{NicSpec, SystemSpec},
};
use serde_json::json;

use crate::world::{World, system};

fn nics(world: &World, name: &str) -> Vec<NicSpec> {
    let spec: SystemSpec = serde_json::from_value(world.spec_of(Kind::System, name)).expect("applied specs read");
    spec.nics.0.into_values().collect()
}

#[test]
fn the_lowest_free_address_is_allocated_and_reused_after_release() {
    let mut world = World::furnished();
    world
        .create(
            Kind::System,
            "a",
            system(json!([]), json!([{"network": "lan"}, {"network": "lan", "address": "10.0.0.2"}])),
        )
        .expect("valid");
    let a = nics(&world, "a");
    assert_eq!(a[0].address.as_deref(), Some("10.0.0.3"), "given addresses come before allocated ones");
    world.create(Kind::System, "b", system(json!([]), json!([{"network": "lan"}]))).expect("valid");
    assert_eq!(nics(&world, "b")[0].address.as_deref(), Some("10.0.0.4"));
    world.delete(Kind::System, world.uid_of(Kind::System, "a")).expect("unused");
    world.create(Kind::System, "c", system(json!([]), json!([{"network": "lan"}]))).expect("valid");
    assert_eq!(nics(&world, "c")[0].address.as_deref(), Some("10.0.0.2"));
}

#[test]
fn deleting_a_system_releases_its_addresses_and_volumes() {
    let mut world = World::furnished();
    let nics = json!([{"network": "lan", "mac": "52:54:00:00:00:07", "address": "10.0.0.7"}]);
    let disks = json!([{"pool": "default", "volume": "v", "size_bytes": 512}]);
    world.create(Kind::System, "a", system(disks.clone(), nics.clone())).expect("valid");
    let taken = world.create(Kind::System, "b", system(disks.clone(), nics.clone())).expect_err("all of it is held");
    assert_eq!(taken.code, Code::AlreadyExists);
    world.delete(Kind::System, world.uid_of(Kind::System, "a")).expect("unused");
    world.create(Kind::System, "b", system(disks, nics)).expect("nobody holds it any more");
}

#[test]
fn allocation_fails_when_the_subnet_is_full() {
    let mut world = World::furnished();
    world.create(Kind::Network, "small", json!({"address": "10.0.0.2/30"})).expect("valid");
    world.create(Kind::System, "a", system(json!([]), json!([{"network": "small"}]))).expect("one guest fits");
    assert_eq!(nics(&world, "a")[0].address.as_deref(), Some("10.0.0.1"));
    let refusal = world.create(Kind::System, "b", system(json!([]), json!([{"network": "small"}]))).expect_err("full");
    assert_eq!(refusal.code, Code::ResourceExhausted);
    assert!(refusal.message.contains("all addresses of 10.0.0.2/30 in network small are in use"), "{refusal}");
}

#[test]
fn without_dhcp_no_address_is_filled_in() {
    let mut world = World::furnished();
    world.create(Kind::Network, "quiet", json!({"address": "10.0.0.1/24", "dhcp": false})).expect("valid");
    let two = json!([{"network": "quiet"}, {"network": "quiet", "address": "10.0.0.9"}]);
    world.create(Kind::System, "a", system(json!([]), two)).expect("valid");
    let nics = nics(&world, "a");
    assert_eq!((nics[0].address.as_deref(), nics[1].address.as_deref()), (None, Some("10.0.0.9")));
    assert!(nics[0].mac.is_some() && nics[0].mac != nics[1].mac);
}

#[test]
fn an_interface_keeps_its_addresses_when_others_change() {
    let mut world = World::furnished();
    for name in ["a", "b"] {
        world.create(Kind::System, name, system(json!([]), json!([{"network": "lan"}]))).expect("valid");
    }
    let before = nics(&world, "b")[0].clone();
    world.delete(Kind::System, world.uid_of(Kind::System, "a")).expect("unused");
    let b = world.uid_of(Kind::System, "b");
    world.update(Kind::System, b, json!({"nics": {"n01": {"network": "lan"}}})).expect("valid");
    let after = nics(&world, "b");
    assert_eq!(after[0], before, "not the lower address that is free by now");
    assert_eq!(after[1].address.as_deref(), Some("10.0.0.2"));
    let swapped =
        json!({"nics": {"n00": {"mac": null, "address": null}, "n01": {"mac": before.mac, "address": before.address}}});
    world.update(Kind::System, b, swapped).expect("addresses move within the system");
    let swapped = nics(&world, "b");
    assert_eq!((&swapped[1].mac, &swapped[1].address), (&before.mac, &before.address));
    assert_ne!(swapped[0].mac, before.mac);
}

#[test]
fn two_interfaces_of_one_system_cannot_share_an_address() {
    let mut world = World::furnished();
    let mac = json!([{"network": "lan", "mac": "52:54:00:00:00:01"}, {"network": "lan", "mac": "52:54:00:00:00:01"}]);
    let refusal = world.create(Kind::System, "a", system(json!([]), mac)).expect_err("twice");
    assert!(
        refusal.message.contains("the MAC address 52:54:00:00:00:01 belongs to another part of this system"),
        "{refusal}"
    );
    let address = json!([{"network": "lan", "address": "10.0.0.9"}, {"network": "lan", "address": "10.0.0.9"}]);
    assert_eq!(
        world.create(Kind::System, "a", system(json!([]), address)).expect_err("twice").code,
        Code::AlreadyExists
    );
}

#[test]
fn a_thousand_systems_share_nothing() {
    let mut world = World::furnished();
    world.create(Kind::Network, "wide", json!({"address": "10.0.0.1/16"})).expect("valid");
    let (mut macs, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for number in 0..1_000 {
        let name = format!("s{number}");
        world.create(Kind::System, &name, system(json!([]), json!([{"network": "wide"}]))).expect("room");
        let nic = nics(&world, &name).remove(0);
        assert!(macs.insert(nic.mac) && addresses.insert(nic.address));
    }
    assert!(addresses.contains(&Some("10.0.3.233".into())) && !addresses.contains(&Some("10.0.0.1".into())));
}

#[test]
fn space_is_reserved_only_in_pools_that_can_allocate_it() {
    let mut world = World::furnished();
    world.create(Kind::Pool, "tank", json!({"driver": "zfs", "source": "tank/acp"})).expect("valid");
    world.create(Kind::Pool, "plain", json!({})).expect("valid");
    let reserved = |pool| json!({"node": "n1", "disks": {"a": {"pool": pool, "size_bytes": 512, "reserve": true}}});
    assert!(world.create(Kind::System, "thick", reserved("tank")).expect_err("ZFS").message.contains("reserve=no"));
    world.create(Kind::System, "thick", reserved("plain")).expect("a directory");
}

#[test]
fn shared_block_storage_needs_a_safe_name() {
    for (driver, source, advice) in
        [("lvm", "/dev/sdb", "same on all nodes"), ("lvm", "wwn-0x6", "--nodes"), ("rbd", "vms/a,noshare", "vms/acp")]
    {
        let refused = World::furnished().create(Kind::Pool, "san", json!({"driver": driver, "source": source}));
        assert!(refused.expect_err(source).message.contains(advice));
    }
}

#[test]
fn a_node_keeps_its_host_id_on_a_san() {
    let mut world = World::of_two();
    let spec = json!({"driver": "lvm", "source": "wwn-0x6", "nodes": ["n2"], "host_ids": {"n2": 7}});
    world.create(Kind::Pool, "san", spec).expect("a pool");
    world.update(Kind::Pool, world.uid_of(Kind::Pool, "san"), json!({"nodes": ["n1", "n2"]})).expect("a second node");
    assert_eq!(world.spec_of(Kind::Pool, "san")["host_ids"], json!({"n1": 2, "n2": 1}));
}
