//! Configuration files of Proxmox VE: lines like `scsi0: local-lvm:vm-100-disk-0,size=8G`.

use acp_base::ByteSize;
use acp_wire_api::{orchestrator::import::DiskLimits, storage::FirmwareFile};
use acp_wire_model::{
    cpu_model::CpuModel,
    resource::BoundedU32,
    system::{Clock, CloudSpec, DiskBus, Firmware},
};
use serde_json::json;

use crate::{
    Disk, DiskSource, FileReference, ImportError, Machine, Nic,
    machine::{CD, DEVICE, FIREWALL, SHARE, SUSPENDED, TPM},
    text::{bounded, first_of, has_extension, mebibytes, numbered, unescape},
    tree::Key,
};

/// Types of disk controllers, in the order in which a machine without a boot order tries them.
const BUSES: [&str; 4] = ["ide", "scsi", "virtio", "sata"];

/// Settings whose value is no list of options.
const TEXTS: [&str; 9] =
    ["args", "cipassword", "description", "hotplug", "meta", "name", "sshkeys", "tags", "affinity"];

/// Maximum number of snapshots that a plan names.
const SNAPSHOTS_NAMED_MAX: usize = 10;

/// Returns the comments and the settings of a configuration.
pub(crate) fn parse(text: &str) -> (Vec<&str>, Key) {
    // Sections describe snapshots and pending changes, not the present machine.
    let (comments, lines): (Vec<&str>, Vec<&str>) =
        text.lines().take_while(|line| !line.starts_with('[')).partition(|line| line.starts_with('#'));
    let settings: std::collections::BTreeMap<&str, &str> =
        lines.iter().filter_map(|line| line.split_once(':')).collect();
    (comments, Key::default().with(settings.into_iter().map(|(name, value)| to_key(name, value)).collect()))
}

/// Reads a configuration. Returns `None` if the text is not one.
pub(crate) fn read(text: &str) -> Option<Result<Machine, ImportError>> {
    let (comments, root) = parse(text);
    if root.find("rootfs").is_some() {
        let text = "it describes an LXC container; import a backup of it instead: acpctl system import vzdump-lxc-NAME.tar.zst";
        return Some(Err(ImportError::Unsupported(text.to_owned())));
    }
    let is_drive = |key: &Key| numbered(&key.name).is_some_and(|(bus, _index)| BUSES.contains(&bus));
    // A backup adds comments with the places of the disks.
    let comments = comments.iter().filter(|line| !line.starts_with("#qmdump#")).map(|line| &line[1..]);
    let description = comments.collect::<Vec<_>>().join("\n") + root.take("description");
    root.children.iter().any(is_drive).then(|| {
        let mut machine = machine(&root, &unescape(&description, '%'))?;
        let snapshots = snapshots(text);
        if !snapshots.is_empty() {
            let names = acp_base::listed(&snapshots, SNAPSHOTS_NAMED_MAX);
            machine.omit(format!("the snapshots {names}, which stay in Proxmox VE"));
        }
        Ok(machine)
    })
}

/// Lists the names of the snapshots. `PENDING` and `special:...` are the only other sections.
fn snapshots(text: &str) -> Vec<&str> {
    let sections = text.lines().filter_map(|line| line.trim_end().strip_prefix('[')?.strip_suffix(']'));
    sections.filter(|name| !name.eq_ignore_ascii_case("pending") && !name.starts_with("special:")).collect()
}

/// Splits a value like `a,b=1` into the value `a` and the child `b`.
fn to_key(name: &str, value: &str) -> Key {
    if TEXTS.contains(&name) {
        return Key::new(name, value);
    }
    let (options, plain): (Vec<&str>, Vec<&str>) = value.split(',').partition(|part| part.contains('='));
    let options = options.into_iter().filter_map(|option| option.split_once('='));
    Key::new(name, &plain.join(",")).with(options.map(|(name, value)| Key::new(name, value)).collect())
}

fn machine(root: &Key, description: &str) -> Result<Machine, ImportError> {
    if !matches!(root.peek("arch"), "" | "x86_64") {
        return Err(ImportError::not_x86());
    } else if root.children.len() > crate::DEVICES_MAX {
        return Err(ImportError::Unsupported(format!("it has more than {} settings", crate::DEVICES_MAX)));
    }
    let [cores, sockets] = ["cores", "sockets"].map(|key| root.parse::<u32>(key).unwrap_or(1));
    let memory = root.read("memory/current", mebibytes).or(root.read("memory", mebibytes));
    let mut machine = Machine {
        name: root.take("name").to_owned(),
        cpus: root.parse("vcpus").or(Some(cores.saturating_mul(sockets))),
        memory_bytes: memory.or(Some(512 << 20)),
        firmware: root
            .one_of("bios", &[("ovmf", Firmware::Uefi), ("seabios", Firmware::Bios)])
            .or(Some(Firmware::Bios)),
        ..Machine::default()
    };
    // The names of all Windows versions begin with `w`.
    if root.take("ostype").starts_with('w') {
        machine.set_windows();
    }
    machine.clock =
        root.flag("localtime").map_or(machine.clock, |is_local| if is_local { Clock::Local } else { Clock::Utc });
    machine.describe(description);
    read_settings(root, sockets, &mut machine);
    let mut devices: Vec<_> = root.children.iter().filter_map(|key| Some((numbered(&key.name)?, key))).collect();
    devices.sort_by_key(|((kind, index), _key)| (BUSES.iter().position(|bus| bus == kind), *kind, *index));
    for ((kind, _index), device) in devices {
        match kind {
            _ if BUSES.contains(&kind) => add_drive(&mut machine, device, root),
            "net" => add_nic(&mut machine, device),
            "efidisk" | "tpmstate" => add_firmware(&mut machine, device),
            "hostpci" | "usb" => drop(device.change("", DEVICE)),
            "virtiofs" => drop(device.change("", SHARE)),
            "unused" => {
                device.skip();
                machine.omit(format!("disk {}, which is not attached to the machine", device.name));
            }
            _ => {}
        }
    }
    if machine.settings.vm.cloud_init.is_none() {
        // Without a cloud-init drive, they have no effect.
        let is_unused = |key: &&Key| {
            ["ipconfig", "sshkeys", "nameserver", "searchdomain"].iter().any(|name| key.name.starts_with(name))
        };
        root.children.iter().filter(is_unused).for_each(Key::skip);
    }
    let order = first_of([root.take("boot/order"), root.take("boot/legacy"), root.take("boot")]);
    machine.boot_from(order.split(';').chain([root.take("bootdisk")]));
    if order.starts_with('n') {
        root.change("boot", "it boots from its disk; to boot from the network: system set --boot");
    }
    root.change("vmstate", SUSPENDED);
    root.change("args", "QEMU gets no additional arguments");
    machine.account(root.differences("proxmox"), |_key| false)?;
    Ok(machine)
}

fn read_settings(root: &Key, sockets: u32, machine: &mut Machine) {
    let settings = &mut machine.settings;
    settings.identity = root.parse("smbios1/uuid");
    root.flag("smbios1/base64");
    settings.autostart = root.flag("onboot") == Some(true);
    settings.start_order = root.read("startup/order", bounded);
    settings.stop_timeout_s = root.read("startup/down", bounded);
    let percent = |text: &str| format!("{:.0}", text.parse::<f64>().ok()? * 100.0).parse::<u32>().ok();
    let limit = |text: &str| {
        percent(text).and_then(|limit| if limit == 0 { Some(None) } else { BoundedU32::new(limit).map(Some) })
    };
    settings.cpu_max_percent = root.read("cpulimit", limit).flatten();
    let tags = root.take("tags").split([';', ',', ' ']).filter_map(crate::to_name);
    settings.notes.tags.0.extend(tags.map(|tag| (tag, String::new())));
    let vm = &mut settings.vm;
    vm.hotplug = root.take("hotplug").split(',').any(|part| matches!(part, "cpu" | "memory"));
    vm.numa_nodes = BoundedU32::new(sockets).filter(|_| root.flag("numa") == Some(true) && sockets > 1);
    root.flag("numa");
    vm.hugepages = root.one_of("hugepages", &[("2|any", true)]).is_some();
    vm.watchdog = root.find("watchdog").is_some();
    root.one_of("watchdog", &[("i6300esb", ())]);
    root.one_of("watchdog/model", &[("i6300esb", ())]);
    root.one_of("watchdog/action", &[("reset", ())]);
    // The default model has all features of the oldest ones.
    let models = [
        ("host|max", Some(CpuModel::Host)),
        ("x86-64-v2|x86-64-v2-AES|kvm64|qemu64", None),
        ("x86-64-v3", Some(CpuModel::V3)),
        ("x86-64-v4", Some(CpuModel::V4)),
    ];
    let key = if root.find("cpu/cputype").is_some() { "cpu/cputype" } else { "cpu" };
    match root.one_of(key, &models) {
        Some(model) => vm.cpu_model = model,
        None => drop(root.change(
            "cpu",
            "it gets the best CPU model that all its nodes support; to choose one: system set --cpu-model",
        )),
    }
    let features = |text: &str| text.split(';').map(|flag| flag.strip_prefix('+')?.parse().ok()).collect();
    vm.cpu_features = root.read("cpu/flags", features).unwrap_or_default();
}

fn source(drive: &Key) -> DiskSource {
    let volume = first_of([drive.take("file"), drive.take("volume"), drive.take("")]);
    // The name of the storage comes before the colon.
    let path = volume.split_once(':').filter(|_| !volume.starts_with('/')).map_or(volume, |(_storage, path)| path);
    let is_image = drive.one_of("format", &[("qcow2|vmdk", true), ("raw", false)]) == Some(true);
    let is_raw = !has_extension(path, &["qcow2", "vmdk"]) && !is_image;
    DiskSource::File(FileReference { path: path.to_owned(), is_raw, ..FileReference::default() })
}

fn add_drive(machine: &mut Machine, drive: &Key, root: &Key) {
    let volume = first_of([drive.peek("file"), drive.peek("volume"), drive.peek("")]);
    let stem = volume.rsplit_once('.').map_or(volume, |(stem, _extension)| stem);
    if stem.ends_with("cloudinit") && drive.peek("media") == "cdrom" {
        drive.change("", "cloud-init sees a new instance: it creates new SSH host keys, and gives the keys to the default user of the image");
        machine.settings.vm.cloud_init = Some(cloud_init(root));
        return;
    } else if matches!(volume, "none" | "cdrom") {
        return drive.skip();
    } else if drive.peek("media") == "cdrom" {
        drive.change("", CD);
        return;
    }
    let skips_backups = drive.flag("backup") == Some(false);
    let has_virtio_scsi = drive.name.starts_with("scsi") && root.peek("scsihw").starts_with("virtio-scsi");
    let bus = drive.name.starts_with("virtio").then_some(DiskBus::Virtio).or(has_virtio_scsi.then_some(DiskBus::Scsi));
    let limits =
        DiskLimits { iops: drive.read("iops", bounded), rate_bytes: drive.read("mbps", mebibytes).map(ByteSize) };
    machine.disks.push(Disk { bus, limits, skips_backups, ..Disk::new(&drive.name, source(drive)) });
}

/// Adds the UEFI variables or the TPM, with their content if ACP uses the same format.
fn add_firmware(machine: &mut Machine, device: &Key) {
    let vm = &mut machine.settings.vm;
    let file = if device.name.starts_with("tpm") {
        vm.tpm = Some(true);
        device.one_of("version", &[("v2.0", FirmwareFile::Tpm)]).ok_or(TPM)
    } else if machine.firmware == Some(Firmware::Uefi) {
        vm.secure_boot = device.flag("pre-enrolled-keys").filter(|has_keys| *has_keys);
        let file = if vm.secure_boot.is_some() { FirmwareFile::SecureBoot } else { FirmwareFile::Uefi };
        device
            .one_of("efitype", &[("4m", file)])
            .ok_or("the UEFI variables have an older format, so the guest gets new ones")
    } else {
        return device.skip();
    };
    match file {
        Ok(file) => machine.disks.push(Disk { firmware: Some(file), ..Disk::new(&device.name, source(device)) }),
        Err(change) => drop(device.change("", change)),
    }
}

/// Returns the option of an interface with its MAC address. The usual form is `MODEL=MAC`.
fn mac_option(card: &Key) -> Option<&Key> {
    card.children.iter().find(|option| option.value.contains(':'))
}

fn add_nic(machine: &mut Machine, card: &Key) {
    let models = [mac_option(card).map_or("", |option| &option.name), card.take("model"), card.take("")];
    let network = match (card.take("bridge"), card.take("tag")) {
        (bridge, "") => bridge.to_owned(),
        (bridge, tag) => format!("{bridge}.{tag}"),
    };
    // This is the default of a new machine. The rules are in another file, if there are any.
    if card.flag("firewall") == Some(true) {
        card.change("firewall", FIREWALL);
    }
    let queues = &mut machine.settings.vm.nic_queues;
    *queues = card.read("queues", bounded).or(*queues);
    // The unit is MiB per second.
    let rate = |text: &str| format!("{:.0}kbit", text.parse::<f64>().ok()? * 8_388.608).parse().ok();
    machine.nics.push(Nic {
        network,
        mac: mac_option(card).and_then(|option| option.read("", Nic::mac)),
        is_virtio: models.contains(&"virtio"),
        is_disconnected: card.flag("link_down") == Some(true),
        guest_name: None,
        rate: card.read("rate", rate),
    });
}

/// Returns the settings for cloud-init. With static addresses, the guest gets exactly its old network configuration.
fn cloud_init(root: &Key) -> CloudSpec {
    let words = |key: &str| root.take(key).split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let (mut cards, servers) =
        (serde_json::Map::new(), json!({ "addresses": words("nameserver"), "search": words("searchdomain") }));
    for (index, settings) in root.children.iter().filter_map(|key| Some((key.name.strip_prefix("ipconfig")?, key))) {
        let Some(mac) = root.find(&format!("net{index}")).and_then(mac_option) else {
            settings.skip();
            continue;
        };
        let [ip, ip6] = ["ip", "ip6"].map(|key| settings.take(key));
        let addresses: Vec<&str> = [ip, ip6].into_iter().filter(|address| address.contains('/')).collect();
        let gateways = [("0.0.0.0/0", settings.take("gw")), ("::/0", settings.take("gw6"))];
        let routes =
            gateways.iter().filter(|(_to, via)| !via.is_empty()).map(|(to, via)| json!({ "to": to, "via": via }));
        if !addresses.is_empty() && servers["addresses"] == json!([]) {
            settings.change("", "the guest has no DNS server, because it got that of the old host; add `nameserver:` to the description");
        }
        let card = json!({
            "match": { "macaddress": mac.value.to_lowercase() }, "set-name": format!("eth{index}"), "dhcp4": ip == "dhcp",
            "dhcp6": ip6 == "dhcp", "addresses": addresses, "routes": routes.collect::<Vec<_>>(), "nameservers": servers,
        });
        cards.insert(format!("eth{index}"), card);
    }
    let has_servers = servers["addresses"] != json!([]) || servers["search"] != json!([]);
    let is_static = cards.values().any(|card| has_servers || card["addresses"] != json!([]));
    CloudSpec {
        keys: unescape(root.take("sshkeys"), '%')
            .lines()
            .filter(|line| !line.trim().is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect(),
        network_config: is_static.then(|| json!({ "version": 2, "ethernets": cards }).to_string()),
        ..CloudSpec::default()
    }
}
