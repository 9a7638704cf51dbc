//! Replacing whole specs, and plans.

use acp_core_cdb::Refusal;
use acp_wire_api::cluster::{PlanAction, PlanStep};
use acp_wire_model::{
    Kind,
    entry::Action,
    merge,
    resource::{ABOUT, conceal},
};
use serde_json::{Value, json};

use crate::world::{World, image, name};

const PASSWORD: &str = "$6$salt$hash";

/// Creates a cluster with everything that the examples refer to.
fn world() -> World {
    let mut world = World::of_two();
    let mut templated = image("default");
    templated["template"] = json!({"cpus": 2, "memory_bytes": 128 << 20, "firmware": "uefi", "cpu_model": "x86-64-v2"});
    let others = [
        (Kind::Firewall, "open", json!({})),
        (Kind::Network, "wire", json!({"uplink": "eth1"})),
        (Kind::Share, "files", json!({})),
        (Kind::Mapping, "gpu", json!({"devices": {"n1": ["pci-a"], "n2": ["pci-a"]}})),
        (Kind::Pool, "local", json!({})),
        (Kind::Image, "sized", templated),
        (Kind::System, "db", json!({"node": "n1"})),
        (Kind::Repository, "nas", json!({"location": "/srv/nas", "key": "the key of a test"})),
    ];
    for (kind, name, spec) in others {
        world.create(kind, name, spec).expect(name);
    }
    world
}

fn fullest_system() -> Value {
    json!({
        "node": "n2", "cpus": 4, "memory_bytes": 64 << 20, "vm": {"firmware": "uefi", "clock": "local",
        "cpu_model": "x86-64-v3", "cpu_features": ["svm"], "cloud_init": {"keys": ["ssh-ed25519 AAAA me"],
        "password": PASSWORD, "user_data": "#!/bin/sh"}}, "autostart": true, "start_order": 3, "floating": true,
        "placement": {"anti_affinity": "web", "affinity": "shop", "node_selector": "ssd zone=a",
        "balance": false}, "shares": {"files": {"read_only": true}}, "cpu_max_percent": 150,
        "cpu_reserve_percent": 50, "priority": "high", "devices": {"gpu": {}}, "disks": {"root": {"image": "base",
        "bus": "sata"}, "data": {"size_bytes": 1 << 20, "volume": "v", "slot": 7}}, "nics": {
        "lan": {"mac": "52:54:00:AA:BB:CC", "firewall": "open", "trusted": false,
        "forwards": {"ssh": "2222:22/tcp"}},             "out": {"network": "wire", "model": "e1000e",
        "default_route": true},         },
    })
}

/// Returns the smallest and the fullest specs of a kind, also with values that the cluster writes differently. A new
/// kind needs a row here, unless the empty spec is valid.
fn examples(kind: Kind) -> Vec<Value> {
    let examples = match kind {
        Kind::Firewall => json!([{}, {"nodes": ["n1"], "rules": {
            "all": {}, "web": {"direction": "in", "action": "drop", "protocol": "tcp", "port": "80", "peer": "10.0.0.0/8"}}}]),
        Kind::Network => json!([{"address": "10.1.0.1/24"}, {"trunk": "wire", "vlan": 4, "nat": true},
            {"uplink": "eth2+eth3", "bond": "lacp", "at": {"n2": {"uplink": "eth4"}}}, {"uplink": "vpp:10"},
            {"uplink": "eth5", "subnet": "10.2.0.0/24", "gateway": "10.2.0.1", "dns": ["10.2.0.2"]},
            {"nodes": ["n2", "n1"], "address": "10.1.0.1/24", "address6": "FD00:0:0::1/64", "vni": 7, "encrypt": false,
             "dhcp": false, "nat": false, "mtu": 1400, "firewall": "open"}]),
        Kind::Pool => json!([{}, {"driver": "nfs", "source": "nas:/vms", "provision_max_percent": 200},
            {"nodes": ["n1"], "source": "/srv/a", "at": {"n1": {"source": "/srv/b"}}, "shared": false, "reserve_bytes": 0}]),
        Kind::Share => json!([{}, {"nodes": ["n1"], "pool": "local", "size_bytes": 16 << 20}]),
        Kind::Mapping => {
            json!([{"devices": {"n1": ["usb-a"]}}, {"devices": {"n2": ["usb-b", "usb-a"], "n1": ["usb-a"]}}])
        }
        Kind::Image => {
            let mut fullest = image("default");
            merge(
                &mut fullest,
                &json!({"nodes": ["n1"], "source": "a file", "firmware": "uefi", "template": {"cpus": 2}}),
            );
            json!([image("default"), fullest])
        }
        Kind::System => {
            json!([{"node": "n1"}, {"node": "n1", "disks": {"root": {"image": "sized"}}}, fullest_system()])
        }
        Kind::Pipeline => {
            json!([{"run": "true"}, {"nodes": ["n1"], "run": "cat", "output_type": "copy", "changed_only": true,
            "inputs": ["alarm"], "filter": "severity=error", "to": "https://example.org/a", "as": "text", "on": false,
            "start": "manual", "restart": "never", "restarts_max": 3, "stale_after_s": 60, "heartbeat_s": 60,
            "environment": {"TOKEN": "secret"}, "memory_bytes": 64 << 20, "cpu_percent": 50}])
        }
        Kind::Zone => json!([{}, {"nodes": ["n1"], "domain": "example.org", "public": true,
            "records": {"www": {"to": "db"}, "six": {"to": "FD00:0::9"}}}]),
        Kind::Ingress => json!([{"host": "example.org", "systems": ["db"]},
            {"nodes": ["n1"], "host": "example.org", "path": "/shop", "systems": ["db"], "port": 81}]),
        Kind::Provider => json!([{"issuer": "https://id.example.org", "client_id": "acp"},
            {"issuer": "https://id.example.org/", "client_id": "acp", "client_secret": "secret", "groups_claim": "roles",
             "scopes": ["email"], "recheck_s": 60, "grace_s": 600}]),
        Kind::TemplateList => json!([{"url": "https://a/b"}, {"url": "http://c/d"}]),
        Kind::Registry => json!([{"host": "a"}, {"host": "a:1", "user": "b", "password": "c", "insecure": true}]),
        Kind::Element => json!([{"type": "ups"}, {"type": "switch", "model": "a", "serial": "b", "location": "c",
            "url": "https://10.0.0.2/", "support_until": "2028-02-29", "dependent_nodes": ["n1"], "source": "d@n1"}]),
        Kind::Window => json!([{"at": "02:00", "tasks": ["balance"]},
            {"at": "23:00", "for_s": 7200, "days": ["sun", "sat"], "tasks": ["reboots", "updates"], "paused": true}]),
        Kind::Issuer => json!([{}, {"url": "https://ca.example.org/directory", "key": "a"}]),
        Kind::Certificate => {
            json!([{"host": "example.org", "issued_by": "a", "chain": "b", "key": "c", "renew_ms": 1, "expires_ms": 2}])
        }
        Kind::User => json!([{}, {"display": "Tom", "may": "read", "groups": ["b", "a"], "disabled": false}]),
        Kind::Grant => {
            json!([{"groups": ["a"], "may": "read"}, {"users": [], "groups": ["a"], "may": "admin", "until_ms": 5}])
        }
        Kind::Proposal => json!([{"key": "bot", "summary": "", "changes": "{}", "until_ms": 1}]),
        Kind::Primary => json!([{"node": "n1"}]),
        Kind::Mute => json!([{}, {"filter": "severity=warning", "until_ms": 5, "note": "disks"}]),
        Kind::Rule => json!([{"object_kind": "system", "condition": "cpu>=90"},
            {"object_kind": "pool", "condition": "used>=90", "for_s": 0, "severity": "error", "text": "full", "remedy": "delete"}]),
        Kind::Repository => json!([{"location": "/srv/b", "key": "the key of a test"},
            {"location": "/srv/b", "key": "the key of a test", "nodes": ["n1"], "append_only": true}]),
        Kind::Schedule => json!([{"systems": "*"}, {"systems": "db", "replicate": ["n2"], "keep": 3},
            {"systems": "web-*", "backup": "nas", "every_s": 3600, "at": "02:30", "time_zone": "UTC", "keep": "daily=7,last=3"}]),
        Kind::Stack => json!([{}, {"directory": "/srv/shop"}]),
        Kind::Manifest => json!([{}, {"objects": {"1": {"kind": "system", "name": "db"}}}]),
        _ => json!([{}]),
    };
    examples.as_array().cloned().expect("a list")
}

fn replace(world: &mut World, kind: Kind, name: &str, spec: &Value) -> Result<Value, Refusal> {
    let uid = world.uid_of(kind, name);
    let patch = world.state().replacement(kind, uid, spec)?;
    world.update(kind, uid, patch).map(|done| Value::clone(&done.record.value))
}

#[test]
fn writing_the_same_spec_again_needs_no_entry() {
    // Nodes join, and only the monitor writes alarms.
    for kind in Kind::DECLARED.iter().copied().filter(|kind| !matches!(kind, Kind::Node | Kind::Alarm | Kind::Upgrade))
    {
        for (at, mut written) in examples(kind).into_iter().enumerate() {
            let mut world = world();
            if at > 0 {
                written["notes"] = json!({"description": "", "tags": {"prod": ""}});
            }
            let create =
                Action::Create { kind, name: name("it"), uid: crate::world::uid(0x7000), spec: written.clone() };
            let created = crate::world::decided(world.order(create));
            let (_effect, record) =
                created.unwrap_or_else(|refusal| panic!("{kind} {written}: {refusal}")).changes.remove(0);
            let (uid, read) = (record.uid, Value::clone(&record.value));
            let mut concealed = read.clone();
            conceal(kind, &mut concealed);
            for mut spec in [written, read, concealed] {
                assert_eq!(world.state().replacement(kind, uid, &spec), Ok(json!({})), "PUT {kind} {spec}");
                world.state().reveal(kind, uid, &mut spec);
                let action = Action::Update { kind, uid, patch: spec, runtime: None, if_version: None };
                assert!(world.state().unchanged_by(&action).is_some(), "PATCH {action:?}");
            }
        }
    }
}

#[test]
fn omitted_fields_return_to_their_defaults_unless_the_cluster_has_set_them() {
    let mut world = world();
    let mut fullest = fullest_system();
    fullest["notes"] = json!({"description": "old"});
    fullest["newer"] = json!(true);
    let old = Value::clone(&world.create(Kind::System, "web", fullest).expect("valid").record.value);
    let smaller = json!({"floating": true, "disks": {"root": {"image": "base"}}, "nics": {"lan": {}}});
    let new = replace(&mut world, Kind::System, "web", &smaller).expect("valid");
    assert_eq!((&new["cpus"], &new["autostart"]), (&json!(1), &json!(false)));
    for gone in ["/vm/cloud_init", "/notes", "/disks/data", "/disks/root/bus", "/nics/out", "/nics/lan/firewall"] {
        assert_eq!(new.pointer(gone), None, "{gone}");
    }
    for kept in ["/node", "/vm/firmware", "/newer", "/disks/root/size_bytes", "/nics/lan/mac", "/nics/lan/address"] {
        assert!(new.pointer(kept).is_some() && new.pointer(kept) == old.pointer(kept), "{kept}");
    }
    world.create(Kind::Network, "dmz", json!({"address": "10.2.0.1/24"})).expect("valid");
    let mut elsewhere = smaller;
    elsewhere["nics"]["lan"] = json!({"network": "dmz"});
    let nic = &replace(&mut world, Kind::System, "web", &elsewhere).expect("valid")["nics"]["lan"];
    assert_eq!((&nic["mac"], &nic["address"]), (&old["nics"]["lan"]["mac"], &json!("10.2.0.2")));
    let repository = replace(&mut world, Kind::Repository, "nas", &json!({"location": "/srv/nas"})).expect("valid");
    assert_eq!(repository["key"], "the key of a test");
    let refused = replace(&mut world, Kind::System, "db", &json!({"vm": {"cloud_init": {"password": "***"}}}));
    assert!(refused.expect_err("it has no password to keep").message.contains("not a password hash"));
}

#[test]
fn a_restored_disk_keeps_its_source_if_the_new_spec_has_none() {
    let mut world = world();
    let spec = |disk| json!({"node": "n1", "disks": {"data": disk}});
    let restored = spec(json!({"size_bytes": 1 << 20, "snapshot": "web-data@backup"}));
    world.create(Kind::System, "web", restored).expect("valid");
    let new = replace(&mut world, Kind::System, "web", &spec(json!({"size_bytes": 1 << 20})));
    assert_eq!(new.expect("it is the same disk")["disks"]["data"]["snapshot"], "web-data@backup");
    assert!(replace(&mut world, Kind::System, "web", &spec(json!({"snapshot": "web-data@other"}))).is_err());
}

#[test]
fn every_field_that_the_cluster_sets_exists() {
    for about in ABOUT {
        for path in about.server_set {
            let found = path.split('.').try_fold(about.spec, |ty, key| {
                let ty = ty.as_optional().map_or(ty, |inner| inner.inner());
                match ty.as_map() {
                    Some(part) => (key == "*").then(|| part.inner()),
                    None => Some(ty.as_object()?.iter().find(|field| *field.name() == *key)?.ty()),
                }
            });
            assert!(found.is_some(), "{}: {path}", about.kind);
        }
    }
}

#[test]
fn each_step_of_a_plan_sees_the_earlier_ones() {
    let world = world();
    let step = |action, kind, called, spec| PlanStep { spec, ..PlanStep::new(action, kind, name(called)) };
    let steps = [
        step(PlanAction::Create, Kind::Network, "dmz", Some(json!({"address": "10.2.0.1/24", "nodes": ["n2"]}))),
        step(PlanAction::Create, Kind::System, "web", Some(json!({"nics": {"dmz": {}}}))),
        PlanStep { to: Some(name("shop")), ..step(PlanAction::Rename, Kind::System, "web", None) },
        step(PlanAction::Delete, Kind::System, "shop", None),
        step(PlanAction::Delete, Kind::Network, "dmz", None),
    ];
    let previews = world.state().plan(&steps).expect("valid in this order");
    let web = &previews[1].after.as_ref().expect("it is created").value;
    assert_eq!((&web["node"], &web["nics"]["dmz"]["address"]), (&json!("n2"), &json!("10.2.0.2")));
    let (at, refusal) = world.state().plan(&[&steps[..3], &steps[4..]].concat()).expect_err("it is in use");
    assert_eq!((at, refusal.message.as_str()), (3, "network \"dmz\" is used by system \"shop\""));
}
