//! Tests of the conversion of pools.

use serde_json::json;

use super::*;

const CONTAINER: Uid = Uid::from_u128(1);
const MACHINE: Uid = Uid::from_u128(2);
const IMAGE: Uid = Uid::from_u128(4);
const DELETED: Uid = Uid::from_u128(3);

/// Builds a pool from the names of its files, and the content of owners and labels.
fn pool(files: &[(&str, Value)]) -> PoolFiles {
    let disks = files.iter().filter_map(|(name, _content)| PoolFile::volume(name)).collect();
    let sidecar = |(name, content): &(&str, Value)| Some((place_of_sidecar(name)?, content.to_string().into_bytes()));
    PoolFiles { disks, sidecars: files.iter().filter_map(sidecar).collect() }
}

fn owner(system: Uid) -> Value {
    json!({ "system": system })
}

fn label(system: Uid) -> Value {
    json!({ "restore_point": Uid::from_u128(9), "snapshot": "one", "system": system, "system_name": "web", "taken_ms": 5 })
}

fn convert(files: &PoolFiles) -> Conversion {
    files.convert(&Containers::from([(CONTAINER, Some(IMAGE))])).expect("converts")
}

#[test]
fn the_format_of_a_pool_follows_from_its_fields_or_its_node() {
    let content = |files: &[(&str, Value)]| [false, true].map(|was_format_1| pool(files).content(was_format_1));
    let (old, new) = (("a.owner", json!({ "made_from": "debian" })), ("b.owner", json!({ "origin": "debian" })));
    assert_eq!(content(&[]), [Content::Two, Content::One]);
    assert_eq!(content(&[("a.owner", owner(CONTAINER)), ("b.owner", json!("?"))]), [Content::Two, Content::One]);
    assert_eq!(content(std::slice::from_ref(&old)), [Content::One; 2]);
    assert_eq!(content(&[("a@00000001.label", json!({ "begun_ms": 1 }))]), [Content::One; 2]);
    assert_eq!(content(std::slice::from_ref(&new)), [Content::Two; 2]);
    assert_eq!(content(&[("a.owner", json!({ "has_files": true }))]), [Content::Two; 2]);
    assert_eq!(content(&[("a@00000001.label", json!({ "started_ms": 1 }))]), [Content::Two; 2]);
    assert_eq!(content(&[old, new]), [Content::Mixed; 2]);
}

#[test]
fn every_field_of_an_owner_and_a_label_is_kept() {
    let mut full = json!({
        "restore_point": Uid::from_u128(9), "snapshot": "one", "base_for": [Uid::from_u128(8)], "system": MACHINE,
        "system_name": "web", "taken_ms": 5, "until_ms": 6, "consistency": "memory", "schedule": Uid::from_u128(7),
        "begun_ms": 4, "replica": "newest",
    });
    let old_owner = json!({ "system": MACHINE, "made_from": "db-root@one" });
    let conversion = convert(&pool(&[("a.owner", old_owner), ("a@00000001.label", full.clone())]));
    full["started_ms"] = full.as_object_mut().and_then(|fields| fields.remove("begun_ms")).expect("there");
    assert_eq!(json!(conversion.labels[0].1), full);
    assert_eq!(json!(conversion.owners[0].1), json!({ "system": MACHINE, "origin": "db-root@one" }));
}

#[test]
fn a_snapshot_of_a_container_gets_its_present_image() {
    let mut base = label(CONTAINER);
    base["snapshot"] = Value::Null;
    let files =
        [("a@00000001.label", label(CONTAINER)), ("a@00000002.label", base), ("b@00000001.label", label(MACHINE))];
    let images =
        convert(&pool(&files)).labels.into_iter().map(|(layer, label)| (layer.file_name(DiskFormat::Raw), label.image));
    assert_eq!(Vec::from_iter(images), [("a@00000001.raw".to_owned(), Some(IMAGE))]);
}

#[test]
fn containers_may_mount_only_volumes_that_no_virtual_machine_has_had() {
    let disk = || Value::Null;
    let files = pool(&[
        ("own.raw", disk()),
        ("own.owner", owner(CONTAINER)),
        ("layered.qcow2", disk()),
        ("layered.owner", owner(CONTAINER)),
        ("layered@00000001.raw", disk()),
        ("layered@00000001.label", label(CONTAINER)),
        ("inherited.raw", disk()),
        ("inherited.owner", owner(CONTAINER)),
        ("inherited@00000001.raw", disk()),
        ("inherited@00000001.label", label(DELETED)),
        ("restored@00000001.qcow2", disk()),
        ("restored@00000001.label", label(CONTAINER)),
        ("lent.raw", disk()),
        ("lent.owner", owner(MACHINE)),
        ("lent@00000001.raw", disk()),
        ("lent@00000001.label", label(CONTAINER)),
        ("taken.qcow2", disk()),
        ("taken.owner", owner(CONTAINER)),
        ("taken@00000001.raw", disk()),
        ("taken@00000001.label", label(MACHINE)),
        ("left.raw", disk()),
        ("left.owner", owner(DELETED)),
        ("uploaded.raw", disk()),
        ("uploaded@00000001.qcow2", disk()),
        ("uploaded@00000001.label", label(CONTAINER)),
        ("replica@00000001.qcow2", disk()),
        ("replica@00000001.label", label(MACHINE)),
    ]);
    let conversion = convert(&files);
    let written = conversion.owners.iter().map(|(volume, owner)| (volume.file_name(DiskFormat::Raw), owner.has_files));
    let trusted = ["inherited.raw", "layered.raw", "own.raw", "restored.raw"].map(|name| (name.to_owned(), true));
    assert_eq!(Vec::from_iter(written), trusted);
    assert_eq!(Vec::from_iter(conversion.untrusted.iter().map(Name::as_str)), ["taken"]);
}

#[test]
fn a_conversion_continues_after_any_file() {
    let mut begun = label(CONTAINER);
    begun["begun_ms"] = json!(4);
    let mut files = pool(&[
        ("a.owner", json!({ "system": CONTAINER, "made_from": "b@one" })),
        ("a@00000001.label", begun),
        ("b.owner", owner(CONTAINER)),
        ("c.owner", json!({ "system": MACHINE, "made_from": "debian" })),
        ("d@00000001.label", label(CONTAINER)),
    ]);
    let writes = |files: &PoolFiles| {
        let Conversion { labels, owners, .. } = convert(files);
        let labels = labels.into_iter().map(|(place, label)| (place, json!(label)));
        Vec::from_iter(labels.chain(owners.into_iter().map(|(place, owner)| (place, json!(owner)))))
    };
    let all = writes(&files);
    assert_eq!(all.len(), 6);
    for (number, (place, content)) in all.iter().enumerate() {
        files.sidecars.insert(place.clone(), content.to_string().into_bytes());
        assert_eq!(writes(&files), all[number + 1..]);
    }
}

#[test]
fn a_damaged_file_or_an_unknown_field_is_named() {
    let mut newer = label(MACHINE);
    newer["colour"] = json!("red");
    for (name, content, reason) in [
        ("a.raw.owner", json!("text"), "invalid type"),
        ("a.owner", json!({ "system": MACHINE, "colour": "red" }), "unknown field `colour`"),
        ("a.owner", json!({ "system": MACHINE, "made_from": "a", "origin": "b" }), "it has both"),
        ("a@00000001.label", newer, "unknown field `colour`"),
    ] {
        let error = pool(&[(name, content)]).convert(&Containers::new()).expect_err(name);
        assert_eq!(error.what, format!("the file volumes/{name}"));
        assert!(error.reason.contains(reason), "{error}");
    }
}
