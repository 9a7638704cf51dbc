//! The file `pct.conf` in Proxmox VE's backup of an LXC container. The rest of the backup is the image of a system container.

use acp_base::{ByteSize, Name};
use acp_wire_api::orchestrator::import::{ImportDifference, ImportOptions};
use acp_wire_model::{merge, notes::NOTES};
use serde_json::{Value, json};

use crate::{
    ImportError,
    machine::FIREWALL,
    proxmox,
    text::{mebibytes, numbered, unescape},
    to_name,
    tree::Key,
};

/// Path of the file in the backup.
pub const CONTAINER_SETTINGS: &str = "./etc/vzdump/pct.conf";

/// A container of Proxmox VE.
#[derive(Clone, Debug, PartialEq)]
pub struct ImportedContainer {
    /// Its name; absent: it had no host name.
    pub name: Option<Name>,
    /// The spec of the system, without its image.
    pub spec: Value,
    /// Settings that change or are unknown.
    pub differences: Vec<ImportDifference>,
}

/// Reads the settings of a container.
///
/// # Errors
/// If its programs are not for x86.
pub fn read_container(text: &str, options: &ImportOptions) -> Result<ImportedContainer, ImportError> {
    let (comments, root) = proxmox::parse(text);
    if !matches!(root.take("arch"), "" | "amd64" | "i386") {
        return Err(ImportError::not_x86());
    }
    let description = unescape(&comments.iter().map(|line| &line[1..]).collect::<Vec<_>>().join(" "), '%');
    let words =
        |key: &str| Some(root.take(key).split_whitespace().collect::<Vec<_>>()).filter(|words| !words.is_empty());
    let (name, memory) = (root.take("hostname"), root.read("memory", mebibytes).unwrap_or(512 << 20));
    let cpus = options.cpus.or(root.parse("cores"));
    let mut spec = json!({
        "cpus": cpus,
        "memory_bytes": options.memory_bytes.unwrap_or(ByteSize(memory)),
        "autostart": root.flag("onboot").filter(|is_on| *is_on),
        "start_order": root.parse::<u32>("startup/order"),
        "stop_timeout_s": root.parse::<u32>("startup/down"),
        "disks": { "own": { "mount": "/", "pool": options.pool, "size_bytes": disk_bytes(&root) } },
        "container": {
            "system_container": true,
            "burst_cpus": cpus.is_none().then_some(true),
            "hostname": Some(name).filter(|name| !name.is_empty() && options.r#as.is_none()),
            "dns": words("nameserver"),
            "dns_search": words("searchdomain"),
        },
        NOTES: { "description": Some(description.replace(char::is_control, " ")).filter(|text| !text.is_empty()) },
    });
    for tag in root.take("tags").split([';', ',', ' ']).filter_map(to_name) {
        spec[NOTES]["tags"][tag.as_str()] = json!("");
    }
    for card in root.children.iter().filter(|key| numbered(&key.name).is_some_and(|(kind, _index)| kind == "net")) {
        spec["nics"][&card.name] = nic(card, options).unwrap_or_default();
    }
    // Each system container has these features, and swap is a matter of the node.
    for key in ["ostype", "swap", "features/nesting", "features/keyctl", "lock", "parent", "tty", "console", "cmode"] {
        root.take(key);
    }
    root.flag("unprivileged");
    root.change("protection", "it is not protected against deletion; see: acpctl protect --help");
    root.children.iter().filter(|key| key.name.starts_with("unused")).for_each(Key::skip);
    // A merge leaves out the fields that are null.
    let mut complete = json!({});
    merge(&mut complete, &spec);
    let name = options.r#as.clone().or_else(|| to_name(name.split('.').next()?));
    Ok(ImportedContainer { name, spec: complete, differences: root.differences("proxmox") })
}

/// Returns the size of all disks whose files are in the backup. They become one disk.
fn disk_bytes(root: &Key) -> u64 {
    let size = |text: &str| format!("{text}iB").parse::<ByteSize>().ok().map(ByteSize::bytes);
    let mut sum = 0_u64;
    for disk in root
        .children
        .iter()
        .filter(|key| key.is("rootfs") || numbered(&key.name).is_some_and(|(kind, _index)| kind == "mp"))
    {
        if disk.is("rootfs") || (disk.flag("backup") == Some(true) && !disk.value.starts_with('/')) {
            for key in ["", "volume", "mp", "acl", "replicate", "mountoptions"] {
                disk.take(key);
            }
            sum = sum.saturating_add(disk.read("size", size).unwrap_or_default());
        } else {
            disk.change(
                "",
                &format!("the backup lacks the files of {}; see: acpctl share create --help", disk.peek("mp")),
            );
        }
    }
    // On ZFS, the size 0 means no limit.
    if sum == 0 { ByteSize::gib(10).bytes() } else { sum }
}

/// Returns the spec of an interface, unless it is left out.
fn nic(card: &Key, options: &ImportOptions) -> Option<Value> {
    let old = match (card.take("bridge"), card.take("tag")) {
        (bridge, "") => bridge.to_owned(),
        (bridge, tag) => format!("{bridge}.{tag}"),
    };
    let choice = |from: Option<&String>| options.networks.iter().find(|choice| choice.from.as_ref() == from);
    let Some(network) = choice(Some(&old)).or(choice(None)).map_or_else(|| to_name(&old), |choice| choice.to.clone())
    else {
        card.skip();
        return None;
    };
    card.one_of("type", &[("veth", ())]);
    card.read("name", |name| name.strip_prefix("eth"));
    card.one_of("ip6", &[("auto|manual", ())]);
    if card.flag("firewall") == Some(true) {
        card.change("firewall", FIREWALL);
    }
    card.change("gw", "it gets the gateway of its network");
    let address = match card.take("ip") {
        "dhcp" => None,
        "" | "manual" => Some("none"),
        fixed => fixed.split('/').next(),
    };
    let mac = Some(card.take("hwaddr").to_lowercase()).filter(|mac| !mac.is_empty() && !options.new_macs);
    Some(json!({ "network": network, "mac": mac, "address": address }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_keeps_its_settings_and_each_lost_one_is_named() {
        let text = "#Blocks%3A ads\narch: amd64\ncores: 2\nfeatures: nesting=1,fuse=1\nhostname: pihole.lan\nmemory: 768\nonboot: 1\n\
            net0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:01,ip=dhcp,type=veth\nostype: debian\nswap: 512\nunprivileged: 1\n\
            rootfs: local-lvm:vm-101-disk-0,size=8G\nmp0: local-lvm:vm-101-disk-1,mp=/srv,backup=1,size=2G\nmp1: /tank/films,mp=/films\n\
            lxc.apparmor.profile: unconfined\n[old]\ncores: 9\n";
        let ImportedContainer { name, spec, differences } =
            read_container(text, &ImportOptions::default()).expect("it is for x86");
        assert_eq!(name, to_name("pihole"));
        assert_eq!(
            [&spec["cpus"], &spec["memory_bytes"], &spec["disks"]["own"]["size_bytes"]],
            [2, 768 << 20, 10_u64 << 30]
        );
        assert_eq!(spec["nics"], json!({ "net0": { "network": "vmbr0", "mac": "bc:24:11:00:00:01" } }));
        assert_eq!(spec[NOTES]["description"], "Blocks: ads");
        let keys: Vec<&str> = differences.iter().map(|one| one.key.as_str()).collect();
        assert_eq!(keys, ["features.fuse", "lxc.apparmor.profile", "mp1"]);
        let of_arm = read_container(&text.replace("amd64", "arm64"), &ImportOptions::default());
        assert_eq!(of_arm, Err(ImportError::not_x86()));
    }
}
