//! Rules of format 1 for pools, shares, images, repositories and mappings.

use std::{
    net::Ipv6Addr,
    path::{Component, Path},
};

use acp_wire_model::{host_name::HostName, pool::split_thin_pool, repository::Location};
use serde_json::{Value, json};

use super::{DISK_BYTES_MAX, MIB, Subject, are_lines, has_duplicates, is_memory, is_short_line};
use crate::one::log::{
    json::{ensure, fill, has, items, number, parts, set, text, texts, without},
    references::Nodes,
};

const PATH_BYTES_MAX: usize = 4_095;

/// Returns the class of the devices of a mapping.
pub(super) fn device_class(mapping: &Value) -> Option<&str> {
    let first = parts(&mapping["devices"]).flat_map(|(_node, devices)| texts(devices)).next();
    first.and_then(class_in_name).or(has(&mapping["remote"]).then_some("usb"))
}

fn class_in_name(device: &str) -> Option<&str> {
    device.split_once('-').map(|(class, _rest)| class).filter(|class| matches!(*class, "pci" | "usb"))
}

impl Subject<'_> {
    pub(super) fn admit_pool(self, spec: &mut Value) -> Option<()> {
        if matches!(text(&spec["driver"]), "nfs" | "cephfs" | "lvm" | "rbd") {
            set(spec, "shared", true);
        }
        let (nodes, is_shared) = (Nodes::of(self.kind, spec), has(&spec["shared"]));
        ensure(match spec["source"].as_str() {
            Some(source) => is_source(spec, source),
            None => spec["driver"] == "directory" && !is_shared,
        })?;
        for (node, settings) in parts(&spec["at"]) {
            ensure(
                !is_shared && nodes.is_on(node) && settings["source"].as_str().is_none_or(|one| is_source(spec, one)),
            )?;
        }
        let Some(old) = self.old else { return Some(()) };
        ensure(["driver", "source", "shared"].iter().all(|field| old[field] == spec[field]))?;
        let source = |spec: &Value, node: &str| spec["at"][node].get("source").unwrap_or(&spec["source"]).clone();
        let named = parts(&old["at"]).chain(parts(&spec["at"])).map(|(node, _settings)| node);
        let mut staying = named.filter(|node| nodes.is_on(node) && Nodes::of(self.kind, old).is_on(node));
        ensure(staying.all(|node| source(old, node) == source(spec, node)))
    }

    /// Puts a share without nodes on those of its pool.
    pub(super) fn complete_share(self, spec: &mut Value) {
        let nodes = self.objects().named("pool", text(&spec["pool"])).and_then(|pool| pool.nodes().0);
        fill(spec, "nodes", json!(nodes));
    }

    pub(super) fn check_share(self, spec: &Value) -> Option<()> {
        let (pool, size) = (self.objects().spec("pool", &spec["pool"])?, spec["size_bytes"].as_u64());
        ensure(self.name.len() <= 36 && pool["driver"] == "directory")?;
        let is_size = |size: u64| (16 * MIB..=DISK_BYTES_MAX).contains(&size) && size.is_multiple_of(MIB);
        ensure(size.is_none_or(|size| is_size(size) && !has(&pool["shared"])))?;
        let Some(old) = self.old else { return Some(()) };
        let before = old["size_bytes"].as_u64();
        ensure(old["pool"] == spec["pool"] && before.is_some() == size.is_some() && before <= size)
    }

    pub(super) fn check_image(self, spec: &Value) -> Option<()> {
        let digest = text(&spec["sha256"]);
        ensure(digest.len() == 64 && digest.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')))?;
        ensure(
            ["size_bytes", "virtual_size_bytes"].iter().all(|size| (1..=DISK_BYTES_MAX).contains(&number(&spec[size]))),
        )?;
        ensure(spec["template"]["memory_bytes"].as_u64().is_none_or(is_memory) && are_lines(spec, &["source"]))?;
        let content = |spec| without(spec, &["nodes", "source", "template"]);
        ensure(self.old.is_none_or(|old| content(old) == content(spec)))
    }

    pub(super) fn check_repository(self, spec: &Value) -> Option<()> {
        let location = text(&spec["location"]);
        location.parse::<Location>().ok()?.check_login(spec["login"].as_str()).ok()?;
        ensure(location.len() <= PATH_BYTES_MAX && text(&spec["key"]).len() >= 12)?;
        ensure(self.old.is_none_or(|old| ["location", "key"].iter().all(|field| old[field] == spec[field])))
    }

    /// Checks the devices of a mapping, and puts it on their nodes.
    pub(super) fn complete_mapping(self, spec: &mut Value) -> Option<()> {
        let class = device_class(self.old.unwrap_or(spec));
        for (_node, devices) in parts(&spec["devices"]) {
            ensure((1..=256).contains(&items(devices).len()) && !has_duplicates(devices) && class.is_some())?;
            ensure(texts(devices).all(|device| is_short_line(device, 128) && class_in_name(device) == class))?;
        }
        if has(&spec["remote"]) {
            ensure(class == Some("usb"))?;
            set(spec, "nodes", Value::Null);
            return Some(());
        }
        let nodes: Vec<Value> = parts(&spec["devices"]).map(|(node, _devices)| node.into()).collect();
        let given = items(&spec["nodes"]);
        let is_same = given.len() == nodes.len() && nodes.iter().all(|node| given.contains(node));
        ensure(!nodes.is_empty() && (is_same || !has(&spec["nodes"]) || spec["nodes"] == *self.before("nodes")))?;
        set(spec, "nodes", nodes);
        Some(())
    }
}

fn is_source(pool: &Value, source: &str) -> bool {
    let is_uuid = |uuid: &str| uuid.len() == 36 && uuid.chars().all(|c| c.is_ascii_hexdigit() || c == '-');
    let is_device = source.starts_with("/dev/") && is_path(source) && has(&pool["nodes"]);
    let is_local = !has(&pool["shared"]);
    match text(&pool["driver"]) {
        "directory" => source.starts_with("UUID=") || is_path(source),
        "btrfs" => {
            is_local && (is_device || (source.strip_prefix("UUID=").is_some_and(is_uuid) && has(&pool["nodes"])))
        }
        "lvm_thin" => is_local && (is_device || split_thin_pool(source).is_some()),
        "zfs" => is_local && source.len() <= 255 && source.contains('/') && is_relative_path(source),
        "nfs" => source
            .split_once(":/")
            .is_some_and(|(server, path)| is_server(server) && (path.is_empty() || is_path(&format!("/{path}")))),
        "cephfs" => source.len() <= 110 && is_relative_path(source),
        "rbd" => source.len() <= 110 && source.matches('/').count() <= 1 && is_relative_path(source),
        _lvm => source.len() <= 255 && is_lun(source) && has(&pool["nodes"]),
    }
}

fn is_path(path: &str) -> bool {
    let mut parts = Path::new(path).components();
    is_short_line(path, PATH_BYTES_MAX)
        && path.starts_with('/')
        && parts.clone().count() > 1
        && parts.all(|part| part != Component::ParentDir)
}

fn is_relative_path(path: &str) -> bool {
    let is_name = |name: &str| {
        !matches!(name, "" | "." | "..") && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:".contains(c))
    };
    path.starts_with(|c: char| c.is_ascii_alphabetic()) && path.split('/').all(is_name)
}

fn is_lun(source: &str) -> bool {
    let name = ["/dev/disk/by-id/", "/dev/mapper/", "wwn-"].iter().find_map(|start| source.strip_prefix(start));
    name.is_some_and(|name| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-:".contains(c)))
}

fn is_server(server: &str) -> bool {
    match server.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => server.parse::<HostName>().is_ok(),
    }
}
