//! The messages of the log's rules lead to the field of the request that has caused them.

use acp_core_cdb::check_spec_keys;
use acp_wire_model::{Kind, field_pointer::field_pointer, merge};
use serde_json::{Value, json};

use crate::world::{World, guest};

fn pointer(world: &mut World, kind: Kind, name: &str, spec: &Value) -> (Option<String>, String) {
    let refusal = check_spec_keys(kind, spec)
        .and_then(|()| world.create(kind, name, spec.clone()).map(drop))
        .expect_err("it is invalid");
    (field_pointer(Some(kind), &json!({ "name": name, "spec": spec }), &refusal.message), refusal.message)
}

#[test]
fn a_refused_system_points_to_its_field() {
    let mut world = World::furnished();
    let mut first = guest("n1", "first");
    let claims = json!({"mac": "52:54:00:00:00:09", "address": "10.0.0.9", "forwards": {"ssh": "2222:22"}});
    merge(&mut first["nics"]["n00"], &claims);
    world.create(Kind::System, "first", first).expect("valid");
    let nic = |fields: Value| json!({"nics": {"n00": fields}});
    for (patch, expected) in [
        (json!({"vm": {"firmware": "efi"}}), "/spec/vm/firmware"),
        (json!({"firmware": "uefi"}), "/spec/firmware"),
        (json!({"vm": {"cloud_init": {"keys": ["no key"]}}}), "/spec/vm/cloud_init/keys/0"),
        (json!({"memory_bytes": 1}), "/spec/memory_bytes"),
        (json!({"node": "n7"}), "/spec/node"),
        (json!({"disks": {"d00": {"colour": "red"}}}), "/spec/disks/d00/colour"),
        (json!({"disks": {"d00": {"pool": "lan"}}}), "/spec/disks/d00/pool"),
        (json!({"disks": {"d00": {"image": "default"}}}), "/spec/disks/d00/image"),
        (json!({"disks": {"d00": {"volume": "first"}}}), "/spec/disks/d00/volume"),
        (nic(json!({"network": "base"})), "/spec/nics/n00/network"),
        (nic(json!({"address": "10.9.9.9"})), "/spec/nics/n00/address"),
        (nic(json!({"address": "10.0.0.9"})), "/spec/nics/n00/address"),
        (nic(json!({"mac": "52:54:00:00:00:09"})), "/spec/nics/n00/mac"),
        (nic(json!({"forwards": {"web": "80:80", "x": "2222:23"}})), "/spec/nics/n00/forwards/x"),
    ] {
        let mut spec = guest("n1", "second");
        merge(&mut spec, &patch);
        let (found, message) = pointer(&mut world, Kind::System, "second", &spec);
        assert_eq!(found.as_deref(), Some(expected), "{message}");
    }
    assert_eq!(pointer(&mut world, Kind::System, "first", &guest("n1", "second")).0.as_deref(), Some("/name"));
}

#[test]
fn other_kinds_point_to_their_fields() {
    let mut world = World::furnished();
    for (kind, spec, expected) in [
        (Kind::Network, json!({"address": "ten"}), "/spec/address"),
        (Kind::Schedule, json!({"systems": "*", "at": "noon"}), "/spec/at"),
        (Kind::Schedule, json!({"systems": "*", "backup": "nas"}), "/spec/backup"),
        (Kind::Rule, json!({"object_kind": "system"}), "/spec/condition"),
    ] {
        let (found, message) = pointer(&mut world, kind, "new", &spec);
        assert_eq!(found.as_deref(), Some(expected), "{message}");
    }
    assert_eq!(field_pointer(Some(Kind::Pool), &json!({"name": "a", "spec": {}}), "no quorum: try again"), None);
}
