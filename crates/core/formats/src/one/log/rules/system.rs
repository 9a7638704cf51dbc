//! Rules of format 1 for systems as a whole, and for virtual machines.

use std::collections::BTreeSet;

use acp_wire_model::node_filter;
use serde_json::{Value, json};

use super::{
    MIB, Subject, container,
    disks::{boot_image, boot_order, first_disk},
    is_memory, is_short_line,
    storage::device_class,
};
use crate::one::log::{
    json::{ensure, fill, has, items, number, parts, parts_mut, set, text, texts},
    kinds::CPU_FEATURES,
    references::sort_names,
};

const HUGE_PAGE_BYTES: u64 = 2 * MIB;

impl Subject<'_> {
    /// Fills in the type, the firmware, and the objects that the parts use.
    pub(super) fn complete_system(self, spec: &mut Value) -> Option<()> {
        self.check_restoring(spec)?;
        let image = self.objects().spec("image", &spec["disks"]["root"]["image"]);
        if self.old.is_none() && image.is_some_and(|image| image["format"] == "oci") {
            set(spec, "type", "container");
        }
        self.complete_disks(spec)?;
        if spec["type"] == "container" {
            set(spec, "machine", Value::Null);
        } else {
            let firmware = self.objects().spec("image", boot_image(spec)).map(|image| image["firmware"].clone());
            fill(spec, "firmware", firmware);
            self.complete_machine(spec);
        }
        parts_mut(spec, "nics").for_each(|(name, nic)| fill(nic, "network", name));
        for (name, device) in parts_mut(spec, "devices") {
            fill(device, "mapping", name);
            set(device, "class", device_class(self.objects().spec("mapping", &device["mapping"])?));
        }
        ensure(parts(&spec["devices"]).filter(|(_name, device)| device["class"] == "usb").count() <= 3)
    }

    fn complete_machine(self, spec: &mut Value) {
        sort_names(spec, "cpu_features");
        if spec["secure_boot"] == true {
            fill(spec, "firmware", "uefi");
        }
        if has(&spec["time_zone"]) {
            fill(spec, "clock", "local");
        }
        if spec["os"] == "windows" {
            self.complete_windows(spec);
        }
    }

    /// Fills in the hardware of Windows. An existing system keeps what it has, and a new part is like the others.
    fn complete_windows(self, spec: &mut Value) {
        let or = |value: &Value, default: &str| value.as_str().unwrap_or(default).to_owned();
        fill(spec, "firmware", self.old.map_or("uefi".to_owned(), |old| or(&old["firmware"], "bios")));
        let is_uefi = spec["firmware"] == "uefi";
        fill(spec, "secure_boot", is_uefi && self.old.is_none_or(|old| old["secure_boot"] == true));
        fill(spec, "tpm", self.old.map_or(is_uefi, |old| old["tpm"] == true));
        fill(spec, "clock", self.old.map_or("local".to_owned(), |old| or(&old["clock"], "utc")));
        for (name, disk) in parts_mut(spec, "disks") {
            let like = self.before("disks").get(name).or_else(|| first_disk(self.old?));
            fill(disk, "bus", like.map_or("sata".to_owned(), |like| or(&like["bus"], "virtio")));
        }
        for (name, nic) in parts_mut(spec, "nics") {
            let like = self.before("nics").get(name).or_else(|| Some(parts(self.before("nics")).next()?.1));
            fill(nic, "model", if like.is_none_or(|like| like["model"] == "e1000e") { "e1000e" } else { "virtio" });
        }
    }

    pub(super) fn admit_system(self, spec: &mut Value) -> Option<()> {
        ensure(is_memory(number(&spec["memory_bytes"])))?;
        self.check_cd(spec)?;
        check_cloud(&spec["cloud"])?;
        check_placement(spec)?;
        if let Some(old) = self.old {
            let stays = old["node"] == spec["node"];
            ensure(old["type"] == spec["type"] && (stays || has(&old["floating"])))?;
            ensure((stays && old["floating"] == spec["floating"]) || self.state.lease_holder(self.uid).is_none())?;
        }
        container::check(spec)?;
        check_machine(spec)?;
        self.admit_disk_moves(spec)?;
        if has(&spec["floating"]) { self.admit_floating(spec) } else { self.admit_pinned(spec) }?;
        self.check_disks(spec)?;
        for field in ["disks", "nics", "shares", "devices"] {
            self.assign_slots(spec, field)?;
        }
        self.assign_addresses(spec)
    }

    fn check_cd(self, spec: &Value) -> Option<()> {
        let Some(image) = self.objects().spec("image", &spec["cd"]) else { return Some(()) };
        let pool = self.objects().named("pool", text(&image["pool"]))?;
        ensure(image["format"] == "iso" && pool.nodes().is_on(text(&spec["node"])))
    }

    fn admit_floating(self, spec: &mut Value) -> Option<()> {
        fill(spec, "power", "off");
        let disks = parts(&spec["disks"]).map(|(_name, disk)| disk);
        ensure(spec["type"] != "container" || disks.clone().any(|disk| disk["mount"] == "/"))?;
        let shares = parts(&spec["shares"]).filter_map(|(name, _share)| self.objects().named("share", name));
        ensure(disks.clone().chain(shares.map(|share| &share.spec)).all(|part| self.is_shared(&part["pool"])))?;
        let places = disks.filter(|disk| has(&disk["volume"]));
        let volumes: Vec<_> =
            places.map(|disk| json!(format!("{}/{}", text(&disk["pool"]), text(&disk["volume"])))).collect();
        if let Some(Value::Array(made)) = spec.get_mut("made") {
            made.retain(|volume| volumes.contains(volume));
        }
        Some(())
    }

    fn admit_pinned(self, spec: &mut Value) -> Option<()> {
        if has(&spec["made"]) {
            set(spec, "made", json!([]));
        }
        if spec["power"] == "on" {
            ensure(has(self.before("floating")))?;
            set(spec, "power", "off");
        }
        Some(())
    }

    /// Gives each new part the lowest free slot, disks in their boot order. Existing parts keep theirs.
    fn assign_slots(self, spec: &mut Value, field: &str) -> Option<()> {
        let (mut taken, mut new) = (BTreeSet::new(), Vec::new());
        for (name, part) in parts_mut(spec, field) {
            match self.before(field)[name]["slot"].as_u64().or(part["slot"].as_u64()) {
                Some(slot) => {
                    ensure(taken.insert(slot))?;
                    set(part, "slot", slot);
                }
                None => new.push((name, part)),
            }
        }
        if field == "disks" {
            new.sort_by_key(|(name, disk)| boot_order(name, disk));
        }
        for (_name, part) in new {
            set(part, "slot", (1..=16).find(|slot| taken.insert(*slot))?);
        }
        Some(())
    }
}

fn check_cloud(cloud: &Value) -> Option<()> {
    let is_hash = |hash: &str| {
        let is_plain = hash.len() <= 384 && hash.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':');
        is_plain && hash.starts_with('$') && hash.matches('$').count() >= 3
    };
    let is_key =
        |key: &str| is_short_line(key, 4_096) && key.split_whitespace().skip(1).any(|word| word.starts_with("AAAA"));
    ensure(text(&cloud["user_data"]).len() <= 32 << 10 && cloud["password"].as_str().is_none_or(is_hash))?;
    ensure(items(&cloud["keys"]).len() <= 64 && texts(&cloud["keys"]).all(is_key))
}

fn check_placement(spec: &Value) -> Option<()> {
    ensure(!has(&spec["together"]) || spec["together"] != spec["apart"])?;
    let limit = spec["cpu_max_percent"].as_u64().unwrap_or(u64::MAX).min(number(&spec["cpus"]) * 100);
    let reserve = number(&spec["cpu_reserve_percent"]);
    ensure(reserve <= limit && (reserve == 0 || spec["priority"] != "low"))?;
    ensure(spec["only"].as_str().is_none_or(|only| node_filter::check(only).is_ok()))
}

fn check_machine(spec: &Value) -> Option<()> {
    let memory = number(&spec["memory_bytes"]);
    ensure(spec["secure_boot"] != true || spec["firmware"] == "uefi")?;
    ensure(!has(&spec["time_zone"]) || spec["clock"] != "utc")?;
    ensure(!has(&spec["hugepages"]) || memory.is_multiple_of(HUGE_PAGE_BYTES))?;
    ensure(spec["tpm"] != true || parts(&spec["disks"]).any(|(_name, disk)| has(&disk["volume"])))?;
    if let Some(queues) = spec["nic_queues"].as_u64() {
        let each = parts(&spec["nics"]).map(|(_name, nic)| if nic["model"] == "e1000e" { 1 } else { queues });
        ensure(each.sum::<u64>() <= 16)?;
    }
    if let Some(model) = spec["cpu_model"].as_str().filter(|model| *model != "host") {
        let mut lacking =
            CPU_FEATURES.iter().filter(|(oldest, _names)| model < *oldest).flat_map(|row| row.1.split(' '));
        ensure(lacking.all(|name| texts(&spec["cpu_features"]).all(|feature| feature != name)))?;
    }
    let Some(nodes) = spec["numa_nodes"].as_u64().filter(|nodes| *nodes > 1) else { return Some(()) };
    let is_even = number(&spec["cpus"]).is_multiple_of(nodes) && memory.is_multiple_of(HUGE_PAGE_BYTES * nodes);
    ensure(is_even && !has(&spec["hotplug"]))
}
