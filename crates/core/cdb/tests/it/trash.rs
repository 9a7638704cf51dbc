//! Protection against deletion, and the recycle bin.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Uid, WallTime};
use acp_core_cdb::{EntryEffects, Refusal, State, next_purge};
use acp_dev_seeded_rng::{Tier, tiers};
use acp_wire_model::{
    Kind,
    deletion::{DeletionChange, KEEP_DEFAULT_MS, VolumeKey},
    entry::Action,
};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::{
    rules::with,
    world::{World, decided, image, name, uid},
};

const UNTRASH: DeletionChange = DeletionChange::Untrash { name: None, reassign: false };
const PURGE: DeletionChange = DeletionChange::Purge { full_pool: None, is_from_bin: true };

fn guest(nic: &Value) -> Value {
    json!({"node": "n1", "disks": {"root": {"image": "base"}}, "nics": {"lan": nic}})
}

impl World {
    fn guest(&mut self, name: &str) -> Uid {
        self.create(Kind::System, name, guest(&json!({}))).expect("the name is free").record.uid
    }

    fn change(&mut self, uid: Uid, change: DeletionChange) -> Result<EntryEffects, Refusal> {
        decided(self.order(Action::Deletion { kind: Kind::System, uid, volume: None, change }))
    }
}

fn assert_says<T: std::fmt::Debug>(result: Result<T, Refusal>, part: &str) {
    let text = result.expect_err(part).to_string();
    assert!(text.contains(part), "{text}");
}

#[test]
fn a_stored_container_whose_backups_omit_a_disk_returns_without_that_option() {
    let mut world = World::furnished();
    world.create(Kind::Image, "nginx", with(image("default"), "format", json!("oci"))).expect("an image");
    let cache = json!({"size_bytes": 1_u64 << 30, "mount": "/cache", "backup": false});
    let spec = json!({"node": "n1", "disks": {"root": {"image": "nginx"}, "cache": cache}});
    let web = world.create(Kind::System, "web", spec).expect("the rules of format 2 accept it").record.uid;
    world.change(web, DeletionChange::Trash).expect("it is not protected");
    assert_says(world.change(web, UNTRASH), "backups omit a disk");
    decided(world.order(Action::FeatureLevel { level: 3 })).expect("it is higher");
    world.change(web, UNTRASH).expect("no node has the rules of format 2");
    assert_eq!(world.spec_of(Kind::System, "web").pointer("/disks/cache/backup"), None);
}

#[test]
fn a_successor_gets_the_name_but_neither_data_nor_addresses() {
    let mut world = World::furnished();
    let first = world.guest("web");
    let before = world.spec_of(Kind::System, "web");
    world.change(first, DeletionChange::Trash).expect("it is not protected");
    world.guest("web");
    let successor = world.spec_of(Kind::System, "web");
    for field in ["/disks/root/volume", "/nics/lan/address", "/nics/lan/mac"] {
        assert_ne!(successor.pointer(field), before.pointer(field), "{field}");
    }
    let thief = json!({"node": "n1", "disks": {"root": {"pool": "default", "volume": "web-root"}}});
    assert_says(world.create(Kind::System, "thief", thief), "recycle bin");
    assert_says(world.change(first, UNTRASH), "--as NEW");
    world
        .change(first, DeletionChange::Untrash { name: Some(name("old")), reassign: false })
        .expect("the name is free");
    assert_eq!((world.uid_of(Kind::System, "old"), world.spec_of(Kind::System, "old")), (first, before));
}

#[test]
fn an_imported_system_never_gets_another_network_by_itself() {
    let mut world = World::furnished();
    world.create(Kind::Network, "default", json!({"address": "10.99.0.1/24"})).expect("the subnet is free");
    let resolve = |nic: Value| world.state().resolve_conflicts(&name("web"), &mut guest(&nic));
    assert_says(resolve(json!({"network": "inner"})), "--network inner=OTHER");
    assert_eq!(resolve(json!({})).expect("its network exists"), [""; 0]);
}

#[test]
fn an_address_that_was_taken_meanwhile_is_named_and_can_be_reassigned() {
    let mut world = World::furnished();
    let web = world.guest("web");
    world.change(web, DeletionChange::Trash).expect("it is not protected");
    world.create(Kind::System, "other", guest(&json!({"address": "10.0.0.2"}))).expect("it may take the address");
    assert_says(world.change(web, UNTRASH), "10.0.0.2");
    world.change(web, DeletionChange::Untrash { name: None, reassign: true }).expect("others are free");
    assert_eq!(world.spec_of(Kind::System, "web")["nics"]["lan"]["address"], "10.0.0.3");
}

#[test]
fn a_deleted_system_keeps_its_image_but_not_its_network() {
    let mut world = World::furnished();
    let web = world.guest("web");
    world.change(web, DeletionChange::Trash).expect("it is not protected");
    assert_says(world.delete(Kind::Image, world.uid_of(Kind::Image, "base")), "trash purge");
    world.delete(Kind::Network, world.uid_of(Kind::Network, "lan")).expect("nothing uses it");
    assert_says(world.change(web, UNTRASH), "lan");
}

#[test]
fn no_entry_deletes_a_protected_system_or_detaches_its_disk() {
    let mut world = World::furnished();
    let web = world.guest("web");
    world.change(web, DeletionChange::Protect).expect("it exists");
    world.update(Kind::System, web, json!({"cpus": 2})).expect("other changes are allowed");
    assert_says(world.delete(Kind::System, web), "acpctl unprotect web");
    assert_says(world.change(web, DeletionChange::Trash), "is protected");
    assert_says(world.change(web, DeletionChange::Purge { full_pool: None, is_from_bin: false }), "is protected");
    assert_says(world.update(Kind::System, web, json!({"disks": {"root": null}})), "is protected");
}

#[test]
fn a_deleted_volume_cannot_be_attached_and_a_protected_one_cannot_be_deleted() {
    let mut world = World::furnished();
    let (pool, volume) =
        (world.uid_of(Kind::Pool, "default"), Some(VolumeKey { node: Some(uid(1)), name: name("data") }));
    let action = |change| Action::Deletion { kind: Kind::Pool, uid: pool, volume: volume.clone(), change };
    decided(world.order(action(DeletionChange::Protect))).expect("it is detached");
    assert_says(decided(world.order(action(DeletionChange::Trash))), "acpctl unprotect volume/default/data");
    for change in [DeletionChange::Unprotect, DeletionChange::Trash] {
        decided(world.order(action(change))).expect("it is allowed");
    }
    let user = json!({"node": "n1", "disks": {"data": {"pool": "default", "volume": "data"}}});
    assert_says(world.create(Kind::System, "user", user.clone()), "acpctl undelete default/data");
    decided(world.order(action(UNTRASH))).expect("it is in the bin");
    world.create(Kind::System, "user", user).expect("it is back");
}

#[test]
fn an_entry_is_purged_only_when_its_time_is_over() {
    let mut world = World::furnished();
    for system in ["older", "newer"].map(|name| world.guest(name)) {
        world.change(system, DeletionChange::Trash).expect("it is not protected");
    }
    let entries = world.state().trash();
    let (early, late) = (WallTime(entries[0].deletion.until_ms - 1), WallTime(2_000 + KEEP_DEFAULT_MS));
    assert_eq!(next_purge(&entries, early, true), None);
    assert_eq!(next_purge(&entries, late, false), None, "the clock has jumped");
    let first = next_purge(&entries, late, true).expect("its time is over");
    assert_eq!((entries[0].name.as_str(), &first), ("older", &entries[0].purge()));
    decided(world.order(first)).expect("it is in the bin");
    assert_eq!(next_purge(&world.state().trash(), late, true), Some(entries[1].purge()));
    assert_says(world.change(entries[0].uid, UNTRASH), "being purged");
}

/// Checks that no volume has two owners, also in the bin, and that no address has two users.
fn assert_nothing_is_shared(state: &State, volumes: &BTreeMap<Uid, Value>) {
    let (mut owned, mut used) = (BTreeSet::new(), BTreeSet::new());
    for system in volumes.keys().filter_map(|uid| state.get(*uid)) {
        let volume = &system.value["disks"]["root"]["volume"];
        assert!(*volume == volumes[&system.uid] && owned.insert(volume.to_string()), "{system:?}");
        assert!(system.is_deleted() || used.insert(system.value["nics"]["lan"]["address"].to_string()), "{system:?}");
        assert!(!(system.is_deleted() && system.runtime.protected), "{system:?}");
    }
}

fn random_deletions_share_nothing_and_survive_a_snapshot(tier: Tier) {
    let config = ProptestConfig { cases: tier.cases(32, 512), failure_persistence: None, ..ProptestConfig::default() };
    proptest!(config, |(steps in prop::collection::vec((0..10_u8, 0..3_u8, any::<prop::sample::Index>()), 1..60))| {
        let (mut world, mut volumes) = (World::furnished(), BTreeMap::from([(uid(99), Value::Null)]));
        for (step, number, which) in steps {
            let (system, label) = (*volumes.keys().nth(which.index(volumes.len())).expect("in range"), format!("s{number}"));
            let before = world.state().get(system).cloned();
            match step {
                0..=2 => {
                    let nic = if step == 0 { json!({"address": format!("10.0.0.{}", number + 2)}) } else { json!({}) };
                    let made = world.create(Kind::System, &label, guest(&nic)).ok();
                    volumes.extend(made.map(|made| (made.record.uid, made.record.value["disks"]["root"]["volume"].clone())));
                }
                3 | 4 => drop(world.change(system, DeletionChange::Trash)),
                5 | 6 => drop(world.change(system, DeletionChange::Untrash { name: Some(name(&label)), reassign: step == 5 })),
                7 => drop(world.change(system, if number == 0 { DeletionChange::Protect } else { DeletionChange::Unprotect })),
                8 => drop(world.change(system, PURGE)),
                _ => drop(world.delete(Kind::System, system)),
            }
            let (state, after) = (world.state(), world.state().get(system));
            assert_nothing_is_shared(state, &volumes);
            if let Some(before) = before {
                prop_assert!(!before.runtime.protected || after.is_some_and(|after| !after.is_deleted()));
                let was_purging = before.runtime.deleted.as_ref().is_some_and(|deleted| deleted.is_purging);
                prop_assert!(!was_purging || after.is_none_or(|after| after.is_deleted()));
            }
            prop_assert_eq!(&State::restore(&state.image().expect("founded").encode()).expect("its own snapshot"), state);
        }
    });
}

tiers!(random_deletions_share_nothing_and_survive_a_snapshot);
