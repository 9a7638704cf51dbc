//! Rules of format 1 for the disks of systems.

use serde_json::Value;

use super::{DISK_BYTES_MAX, Subject};
use crate::one::log::json::{ensure, fill, has, number, parts, parts_mut, set, text, without};

const SECTOR_BYTES: u64 = 512;

/// Fields that a disk has only during a restore or a move.
const PROGRESS: [&str; 3] = ["restoring", "moving_to", "leftover_in"];

pub(super) fn boot_order(name: &str, disk: &Value) -> (bool, bool, Option<u64>) {
    (!has(&disk["image"]), name != "root", disk["slot"].as_u64())
}

pub(super) fn first_disk(spec: &Value) -> Option<&Value> {
    parts(&spec["disks"]).min_by_key(|(name, disk)| boot_order(name, disk)).map(|(_name, disk)| disk)
}

/// Returns the name of the image from which a system starts, or null.
pub(in crate::one::log) fn boot_image(spec: &Value) -> &Value {
    first_disk(spec).map_or(&Value::Null, |disk| &disk["image"])
}

/// Returns the pool and the volume of a disk. The image of a container has no volume.
fn place(disk: &Value) -> Option<(&str, &str)> {
    disk["pool"].as_str().zip(disk["volume"].as_str())
}

/// Whether a change completes the move of a disk.
fn is_moved(before: &Value, after: &Value) -> bool {
    let mut moved = without(before, &PROGRESS);
    set(&mut moved, "pool", before["moving_to"].clone());
    set(&mut moved, "leftover_in", before["pool"].clone());
    has(&before["moving_to"]) && *after == moved
}

impl Subject<'_> {
    pub(super) fn is_shared(self, pool: &Value) -> bool {
        self.objects().spec("pool", pool).is_some_and(|pool| has(&pool["shared"]))
    }

    pub(super) fn check_restoring(self, spec: &Value) -> Option<()> {
        for (name, _disk) in parts(&spec["disks"]).filter(|(_name, disk)| has(&disk["restoring"])) {
            ensure(!has(&spec["floating"]) && spec["type"] != "container")?;
            ensure(self.old.is_none() || has(&self.before("disks")[name]["restoring"]))?;
        }
        ensure(parts(self.before("disks")).all(|(name, disk)| !has(&disk["restoring"]) || has(&spec["disks"][name])))
    }

    /// Fills in pools, volumes and sizes.
    pub(super) fn complete_disks(self, spec: &mut Value) -> Option<()> {
        let is_container = spec["type"] == "container";
        ensure(!is_container || has(&spec["disks"]["root"]))?;
        for (name, disk) in parts_mut(spec, "disks") {
            let image = self.objects().spec("image", &disk["image"]);
            ensure(image.is_some() || !has(&disk["image"]))?;
            if is_container && name == "root" {
                ensure(
                    image?["format"] == "oci"
                        && !["size_bytes", "volume", "mount"].iter().any(|field| has(&disk[field])),
                )?;
                set(disk, "pool", image?["pool"].clone());
            } else {
                self.complete_disk(name, disk, image)?;
            }
        }
        Some(())
    }

    fn complete_disk(self, name: &str, disk: &mut Value, image: Option<&Value>) -> Option<()> {
        let old = &self.before("disks")[name];
        fill(disk, "pool", old["pool"].clone());
        fill(disk, "pool", image.map_or("default", |image| text(&image["pool"])));
        fill(disk, "volume", old["volume"].clone());
        ensure(["volume", "image", "snapshot", "size_bytes"].iter().any(|field| has(&disk[field])))?;
        fill(disk, "volume", format!("{}-{name}", self.name));
        if place(old) == place(disk) {
            fill(disk, "size_bytes", old["size_bytes"].clone());
        }
        fill(
            disk,
            "size_bytes",
            image.map(|image| number(&image["virtual_size_bytes"]).next_multiple_of(SECTOR_BYTES)),
        );
        Some(())
    }

    /// Checks that disks change their pools only through the steps of a move.
    pub(super) fn admit_disk_moves(self, spec: &mut Value) -> Option<()> {
        let is_floating = has(&spec["floating"]);
        for (name, disk) in parts_mut(spec, "disks") {
            if !has(&self.before("disks")[name]) {
                *disk = without(disk, &["moving_to", "leftover_in"]);
            }
            ensure(!is_floating || !has(&disk["moving_to"]) || self.is_shared(&disk["moving_to"]))?;
        }
        for (name, before) in parts(self.before("disks")) {
            let after = &spec["disks"][name];
            if has(&before["volume"]) && (has(&before["moving_to"]) || has(&before["leftover_in"])) {
                let mut ended = without(before, &PROGRESS);
                set(&mut ended, "leftover_in", before["moving_to"].clone());
                ensure(has(self.before("floating")) == is_floating)?;
                ensure(after == before || *after == ended || is_moved(before, after))?;
            } else {
                ensure(
                    !has(&after["leftover_in"]) && (!has(&after["moving_to"]) || after["moving_to"] != after["pool"]),
                )?;
                ensure(place(before).zip(place(after)).is_none_or(|(old, new)| old.0 == new.0 || old.1 != new.1))?;
            }
            if let Some((pool, volume)) = place(before).filter(|_| is_moved(before, after)) {
                let (from, to) = (format!("{pool}/{volume}"), format!("{}/{volume}", text(&after["pool"])));
                let made = spec.get_mut("made").and_then(Value::as_array_mut).into_iter().flatten();
                made.filter(|made| **made == *from).for_each(|made| *made = to.as_str().into());
            }
        }
        Some(())
    }

    pub(super) fn check_disks(self, spec: &Value) -> Option<()> {
        for (name, disk) in parts(&spec["disks"]) {
            for pool in ["pool", "moving_to"].iter().filter_map(|field| self.objects().spec("pool", &disk[field])) {
                let is_lvm = pool["driver"] == "lvm";
                let can_reserve =
                    is_lvm || (!has(&pool["shared"]) && matches!(text(&pool["driver"]), "directory" | "btrfs"));
                ensure(!has(&disk["reserve"]) || can_reserve)?;
                ensure(!(has(&spec["layered_disks"]) && has(&disk["volume"]) && is_lvm))?;
            }
            let old = self.before("disks").get(name).filter(|old| place(old) == place(disk) || is_moved(old, disk));
            self.check_disk(old, disk)?;
        }
        Some(())
    }

    /// Checks the source and the size of a disk. `old` is its previous spec if it had the same volume.
    fn check_disk(self, old: Option<&Value>, disk: &Value) -> Option<()> {
        let image = self.objects().spec("image", &disk["image"]);
        match old {
            Some(old) => {
                ensure(place(old).is_none() || ["image", "snapshot"].iter().all(|field| old[field] == disk[field]))?
            }
            None => ensure(image.is_none_or(|image| image["format"] != "iso"))?,
        }
        let Some(size) = disk["size_bytes"].as_u64() else { return Some(()) };
        ensure((SECTOR_BYTES..=DISK_BYTES_MAX).contains(&size) && size.is_multiple_of(SECTOR_BYTES))?;
        ensure(old.is_none_or(|old| size >= number(&old["size_bytes"])))?;
        ensure(image.is_none_or(|image| image["format"] != "oci" && size >= number(&image["virtual_size_bytes"])))
    }
}
