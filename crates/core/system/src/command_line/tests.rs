use acp_wire_model::system::{CloudSpec, SharedSpec};

use super::*;

fn line(layers: &[Vec<DiskLayer>], nics: u32, accelerator: Accelerator) -> Vec<String> {
    let name = |text: &str| -> Name { text.parse().expect("a name") };
    let disk = |(slot, layers): (u32, &Vec<DiskLayer>)| Disk {
        backup: None,
        placeholder: None,
        name: name("a-name-that-is-longer-than-a-serial"),
        slot,
        volume: format!("default/demo-{slot}"),
        layers: layers.clone(),
    };
    let nic = |slot| Nic { has_vhost: false, queues: 1, slot, mac: format!("52:54:00:00:00:{slot:02x}") };
    let machine = Machine {
        block_devices: &[],
        qemu: QEMU,
        name: &name("demo"),
        uid: Uid::from_u128(7),
        spec: &SystemSpec::on(name("n1")),
        accelerator,
        local_time: None,
        additions: &Additions::default(),
        disks: &(1..).zip(layers).map(disk).collect::<Vec<_>>(),
        nics: &(1..=nics).map(nic).collect::<Vec<_>>(),
    };
    arguments(&machine)
}

fn emulated(name: &Name, spec: &SystemSpec, disks: &[Disk], nics: &[Nic]) -> Vec<String> {
    let (uid, accelerator, additions) = (Uid::from_u128(7), Accelerator::Tcg, &Additions::default());
    arguments(&Machine {
        name,
        uid,
        spec,
        accelerator,
        local_time: None,
        additions,
        disks,
        nics,
        block_devices: &[],
        qemu: QEMU,
    })
}

fn values<'a>(line: &'a [String], option: &str) -> Vec<&'a str> {
    line.windows(2).filter(|pair| pair[0] == option).map(|pair| pair[1].as_str()).collect()
}

#[test]
fn the_disc_boots_after_the_disks_and_the_cloud_init_disk_comes_last() {
    let name = |text: &str| -> Name { text.parse().expect("a name") };
    let mut spec = SystemSpec::on(name("n1"));
    spec.vm.cd = vec![name("netinst")];
    let line = |spec: &SystemSpec| emulated(&name("demo"), spec, &[], &[]);
    let installs = line(&spec);
    assert_eq!(values(&installs, "-add-fd")[1], "fd={fd:cd.0},set=2,opaque=cd.0=netinst");
    assert_eq!(values(&installs, "-device").last(), Some(&"ide-cd,id=cd,bus=ide.0,bootindex=17,drive=cd.0"));
    let node: Value = serde_json::from_str(values(&installs, "-blockdev")[1]).expect("json");
    assert_eq!((&node["node-name"], &node["read-only"]), (&json!("cd.0"), &json!(true)));
    (spec.vm.cd, spec.vm.cloud_init) = (Vec::new(), Some(CloudSpec::default()));
    let seeded = line(&spec);
    let devices = values(&seeded, "-device");
    assert_eq!(
        devices[devices.len() - 2..],
        ["virtio-blk-pci,id=seed,drive=seed.0,bus=disks,addr=0x1f", "ide-cd,id=cd,bus=ide.0,bootindex=17"]
    );
}

const QEMU: &str = "10.0.13";
const TOP: DiskLayer = DiskLayer { format: DiskFormat::Qcow2, writable: true, io: LayerIo::Cached };
const RAW_BASE: DiskLayer = DiskLayer { format: DiskFormat::Raw, writable: false, io: LayerIo::Cached };

#[test]
fn a_linked_clone_is_based_on_its_image() {
    let base = DiskLayer { format: DiskFormat::Qcow2, writable: false, io: LayerIo::Cached };
    let line = line(&[vec![TOP, base]], 1, Accelerator::Tcg);
    let nodes: Vec<Value> =
        values(&line, "-blockdev").iter().map(|text| serde_json::from_str(text).expect("json")).collect();
    assert_eq!(nodes.len(), 4);
    assert_eq!(nodes[0]["filename"], "/dev/fdset/2");
    assert_eq!(nodes[0]["read-only"], true);
    assert_eq!((&nodes[1]["node-name"], &nodes[1]["backing"]), (&json!("disk1.1"), &json!(null)));
    assert_eq!((&nodes[3]["node-name"], &nodes[3]["backing"]), (&json!("disk1.0"), &json!("disk1.1")));
    assert_eq!(nodes[3]["read-only"], false);
    assert!(values(&line, "-add-fd").contains(&"fd={fd:disk1.0},set=3,opaque=disk1.0=default/demo-1"));
    assert_eq!(values(&line, "-netdev"), ["tap,id=net1,fd={fd:tap1}"]);
}

#[test]
fn disk_only_qemu_has_no_machine_or_devices() {
    let name: Name = "demo".parse().expect("a name");
    let disk = Disk {
        backup: None,
        placeholder: None,
        name: name.clone(),
        slot: 3,
        volume: "default/demo".to_owned(),
        layers: vec![TOP],
    };
    let spec = SystemSpec::on(name.clone());
    let (uid, accelerator) = (Uid::from_u128(7), Accelerator::Kvm);
    let line = disks_alone(&Machine {
        block_devices: &[],
        qemu: QEMU,
        name: &name,
        uid,
        spec: &spec,
        accelerator,
        local_time: None,
        additions: &Additions::default(),
        disks: &[disk],
        nics: &[],
    });
    assert_eq!((values(&line, "-machine"), values(&line, "-device").len()), (vec!["none"], 0));
    assert!(values(&line, "-blockdev")[1].contains("disk3.0"), "{line:?}");
}

#[test]
fn a_raw_base_gets_no_backing_key() {
    let line = line(&[vec![TOP, RAW_BASE]], 0, Accelerator::Kvm);
    let raw: Value = serde_json::from_str(values(&line, "-blockdev")[1]).expect("json");
    assert_eq!(raw["driver"], "raw");
    assert_eq!(raw.get("backing"), None);
    assert_eq!(values(&line, "-cpu"), ["host"]);
    assert_eq!(values(&line, "-name"), ["demo"]);
}

#[test]
fn the_maximum_number_of_devices_has_unique_addresses() {
    let layers = vec![vec![TOP, RAW_BASE]; 16];
    let line = line(&layers, 16, Accelerator::Tcg);
    let place = |device: &str| {
        let parts = device.split(',').filter(|part| part.starts_with("addr=") || part.starts_with("bus="));
        parts.collect::<Vec<_>>().join(",")
    };
    let has_bus = |device: &&str| !["pvpanic", "vmgenid"].iter().any(|name| device.starts_with(name));
    let mut places: Vec<String> = values(&line, "-device").into_iter().filter(has_bus).map(place).collect();
    assert_eq!(places.len(), 43);
    places.sort_unstable();
    places.dedup();
    assert_eq!(places.len(), 43);
    let mut sets: Vec<&str> =
        values(&line, "-add-fd").into_iter().filter_map(|value| value.split(',').nth(1)).collect();
    sets.sort_unstable();
    sets.dedup();
    assert_eq!(sets.len(), 33);
}

#[test]
fn a_machine_with_shares_uses_shared_memory() {
    let name: Name = "docs".parse().expect("a name");
    let share = SharedSpec { slot: SlotNumber::new(2), ..SharedSpec::default() };
    let spec = SystemSpec { shares: [(name.clone(), share)].into_iter().collect(), ..SystemSpec::on(name.clone()) };
    let line = emulated(&name, &spec, &[], &[]);
    assert!(values(&line, "-machine")[0].ends_with(",memory-backend=ram"), "{line:?}");
    let memory = json!({"qom-type": "memory-backend-memfd", "id": "ram", "size": 256 << 20, "share": true});
    assert!(values(&line, "-object").contains(&memory.to_string().as_str()));
    assert!(values(&line, "-chardev").contains(&"socket,id=share2,fd={fd:share2}"));
    let device = "vhost-user-fs-pci,id=share2.0,chardev=share2,tag=docs,bus=shares,addr=0x02";
    assert_eq!(values(&line, "-device").last(), Some(&device));
}

#[test]
fn a_guest_without_virtio_drivers_gets_emulated_hardware() {
    let spec = json!({
        "node": "n1", "vm": {"clock": "local"},
        "disks": {"root": {"slot": 1, "bus": "sata"}, "fast": {"slot": 2}, "last": {"slot": 16, "bus": "sata"}},
        "nics": {"lan": {"slot": 1, "model": "e1000e"}},
    });
    let spec: SystemSpec = serde_json::from_value(spec).expect("a spec");
    let name: Name = "old".parse().expect("a name");
    let disks = [1, 2, 16].map(|slot| Disk {
        backup: None,
        placeholder: None,
        name: name.clone(),
        slot,
        volume: String::new(),
        layers: vec![TOP],
    });
    let nics = [Nic { has_vhost: false, queues: 1, slot: 1, mac: "00:50:56:00:00:01".to_owned() }];
    let line = emulated(&name, &spec, &disks, &nics);
    assert_eq!(values(&line, "-rtc"), ["base=localtime"]);
    let devices = values(&line, "-device");
    for start in [
        "ich9-ahci,id=sata0,addr=0x13",
        "ich9-ahci,id=sata2,addr=0x15",
        "ide-hd,id=disk1,drive=disk1.0,serial=old,bootindex=1,bus=sata0.0,",
        "virtio-blk-pci,id=disk2,",
        "ide-hd,id=disk16,drive=disk16.0,serial=old,bootindex=3,bus=sata2.3,",
        "e1000e,id=nic1,",
    ] {
        assert!(devices.iter().any(|device| device.starts_with(start)), "{start} in {devices:?}");
    }
}

/// Windows asks for a new activation, and for the recovery key of its disks, if its hardware changes.
#[test]
fn windows_guest_hardware_is_stable() {
    let spec = json!({
        "node": "n1",
        "vm": {"os": "windows", "firmware": "uefi", "secure_boot": true, "tpm": true, "clock": "local",
            "cpu_model": "x86-64-v2", "machine": "pc-q35-7.2"},
        "disks": {"root": {"slot": 1, "bus": "sata"}}, "nics": {"lan": {"slot": 1, "model": "e1000e"}},
    });
    let name: Name = "root".parse().expect("a name");
    let line = arguments(&Machine {
        block_devices: &[],
        qemu: QEMU,
        name: &name,
        uid: Uid::from_u128(7),
        spec: &serde_json::from_value(spec).expect("a spec"),
        accelerator: Accelerator::Kvm,
        local_time: None,
        additions: &Additions::default(),
        disks: &[Disk {
            name: name.clone(),
            slot: 1,
            volume: String::new(),
            layers: vec![TOP],
            backup: None,
            placeholder: None,
        }],
        nics: &[Nic { has_vhost: false, queues: 1, slot: 1, mac: "52:54:00:00:00:01".into() }],
    });
    let visible =
        ["-uuid", "-machine", "-cpu", "-smp", "-m", "-rtc", "-global", "-device"].map(|option| values(&line, option));
    let visible = visible.concat().join("\n");
    assert!(visible == include_str!("windows.txt").trim_end(), "the hardware is now:\n{visible}");
}

#[test]
fn no_new_top_layer_takes_discards_in_a_qemu_that_they_can_damage() {
    let (name, volume) = ("root".parse::<Name>().expect("a name"), "default/demo".to_owned());
    let disk = Disk { backup: None, placeholder: None, name: name.clone(), slot: 1, volume, layers: vec![TOP] };
    let spec = SystemSpec::on(name.clone());
    for (qemu, discard) in [("7.2.22", "ignore"), ("10.0.2", "ignore"), (QEMU, "unmap")] {
        let (uid, accelerator, additions) = (Uid::from_u128(7), Accelerator::Kvm, &Additions::default());
        let (name, spec, disks) = (&name, &spec, std::slice::from_ref(&disk));
        let machine = Machine {
            name,
            uid,
            spec,
            accelerator,
            qemu,
            additions,
            local_time: None,
            disks,
            nics: &[],
            block_devices: &[],
        };
        let line = arguments(&machine);
        let started = values(&line, "-blockdev").into_iter().map(|node| serde_json::from_str(node).expect("JSON"));
        let has = acp_wire_api::vmm::Hardware {
            qemu: qemu.to_owned(),
            nodes: vec![acp_wire_api::vmm::BlockNode { name: "disk1.0".into(), size_bytes: 1 }],
            files: vec![acp_wire_api::vmm::GivenFile { set: 3, fd: 0, name: disk.file_name(0) }],
            ..Default::default()
        };
        let frozen = crate::freeze::steps(&[(1, disk.volume.clone(), TOP.io)], &has).expect("the disk is there");
        let steps = [crate::change::plug_disk(&disk, spec, &has), frozen].concat();
        let nodes: Vec<Value> = started.chain(steps.into_iter().map(|step| step.command.arguments)).collect();
        let layers: Vec<_> =
            nodes.iter().filter(|node| node["driver"] == "qcow2").map(|node| &node["discard"]).collect();
        assert_eq!(layers, [discard; 3], "{qemu}");
    }
}
