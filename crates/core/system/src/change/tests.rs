use acp_base::ByteSize;
use acp_wire_api::vmm::{BlockNode, Device, GivenFile};
use acp_wire_model::{
    image::DiskFormat,
    system::{DiskBus, DiskSpec, NicModel, NicSpec, SlotNumber},
};

use super::*;
use crate::command_line::{DiskLayer, LayerIo};

const MAC: &str = "52:54:00:00:00:01";

fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

/// Returns a system with these disks, each of 4 KiB, and one network interface.
fn spec(disks: &[(&str, u32)]) -> SystemSpec {
    let disk = |(volume, slot): &(&str, u32)| {
        let disk = DiskSpec {
            slot: SlotNumber::new(*slot),
            pool: Some(name("default")),
            volume: Some(name(volume)),
            size_bytes: Some(ByteSize(4096)),
            ..DiskSpec::default()
        };
        (name(volume), disk)
    };
    let nic = NicSpec { slot: SlotNumber::new(1), mac: Some(MAC.to_owned()), ..NicSpec::default() };
    SystemSpec {
        disks: disks.iter().map(disk).collect(),
        nics: [(name("lan"), nic)].into_iter().collect(),
        ..SystemSpec::on(name("n1"))
    }
}

fn has(disks: &[(&str, u32)]) -> Hardware {
    let mut has = Hardware {
        devices: vec![Device { id: "nic1".into(), mac: Some(MAC.into()), driver: String::new() }],
        ..Hardware::default()
    };
    for (volume, slot) in disks {
        has.devices.push(Device { id: format!("disk{slot}"), mac: None, driver: "virtio-blk-pci".into() });
        for node in [format!("disk{slot}.0"), format!("disk{slot}.0.file")] {
            has.nodes.push(BlockNode { name: node, size_bytes: 4096 });
        }
        has.files.push(GivenFile { set: 2 + slot, fd: 0, name: format!("disk{slot}.0=default/{volume}") });
    }
    has
}

fn commands(steps: &[Step]) -> Vec<String> {
    let target = |arguments: &Value| {
        let keys = ["id", "node-name", "fdname", "fdset-id"];
        keys.iter().map(|key| &arguments[*key]).find(|value| !value.is_null()).cloned().unwrap_or_default()
    };
    steps.iter().map(|step| format!("{} {}", step.command.execute, target(&step.command.arguments))).collect()
}

#[test]
fn unneeded_devices_are_removed_before_new_ones_are_added() {
    let root = ("root", 1);
    assert_eq!(changes(&spec(&[root]), &has(&[root])), []);
    let swapped = changes(&spec(&[root, ("new", 2)]), &has(&[root, ("old", 2)]));
    assert_eq!(swapped, [Change::TakeDisk(2), Change::PlugDisk(name("new"))], "another volume at the same place");
    let mut left = has(&[root, ("half", 3)]);
    left.devices.retain(|device| device.id != "disk3");
    assert_eq!(changes(&spec(&[root]), &left), [Change::TakeDisk(3)], "what a change that was interrupted has left");
    let mut other = spec(&[root]);
    other.nics.0.values_mut().for_each(|nic| nic.mac = Some("52:54:00:00:00:02".into()));
    assert_eq!(changes(&other, &has(&[root])), [Change::TakeNic(1), Change::PlugNic(name("lan"))]);
    let mut larger = spec(&[root]);
    larger.disks.0.values_mut().for_each(|disk| disk.size_bytes = Some(ByteSize(8192)));
    assert_eq!(changes(&larger, &has(&[root])), [Change::GrowDisk(name("root"))]);
}

#[test]
fn disks_are_detached_from_the_top_and_attached_from_the_bottom() {
    let mut full = has(&[("data", 2)]);
    for node in ["disk2.1", "disk2.1.file", "disk21.0"] {
        full.nodes.insert(0, BlockNode { name: node.into(), size_bytes: 1 });
    }
    assert_eq!(
        commands(&take_disk(2, &full)),
        [
            "device_del \"disk2\"",
            "blockdev-del \"disk2.0\"",
            "blockdev-del \"disk2.0.file\"",
            "blockdev-del \"disk2.1\"",
            "blockdev-del \"disk2.1.file\"",
            "remove-fd 4",
        ]
    );
    let layer = |writable| DiskLayer { format: DiskFormat::Qcow2, writable, io: LayerIo::Cached };
    let disk = Disk {
        backup: None,
        placeholder: None,
        name: name("data"),
        slot: 2,
        volume: "default/data".into(),
        layers: vec![layer(true), layer(false)],
    };
    let steps = plug_disk(&disk, &spec(&[]), &Hardware::default());
    assert_eq!(
        commands(&steps),
        [
            "add-fd 1201",
            "blockdev-add \"disk2.1.file\"",
            "blockdev-add \"disk2.1\"",
            "add-fd 1200",
            "blockdev-add \"disk2.0.file\"",
            "blockdev-add \"disk2.0\"",
            "device_add \"disk2\"",
        ]
    );
    assert_eq!(steps[3].command.arguments["opaque"], "disk2.0=default/data", "by which it is known again");
    assert_eq!(steps[5].command.arguments["backing"], "disk2.1");
    assert!(steps[..6].iter().all(|step| step.undo.is_some()));
}

#[test]
fn a_disc_is_changed_by_opening_the_drive() {
    let wanted = name("netinst");
    let mut with = spec(&[]);
    with.vm.cd = vec![wanted.clone()];
    let empty = has(&[]);
    assert_eq!(changes(&with, &empty), [Change::ChangeDisc(0)]);
    let steps = change_disc(0, Some((&wanted, LayerIo::Cached)), &empty);
    let insert = [
        "blockdev-open-tray \"cd\"",
        "blockdev-remove-medium \"cd\"",
        "add-fd 1000",
        "blockdev-add \"cd.0.file\"",
        "blockdev-add \"cd.0\"",
        "blockdev-insert-medium \"cd\"",
        "blockdev-close-tray \"cd\"",
    ];
    assert_eq!(commands(&steps), insert);
    let mut full = empty;
    for node in ["cd.0.file", "cd.0"] {
        full.nodes.push(BlockNode { name: node.into(), size_bytes: 4096 });
    }
    full.files.push(GivenFile { set: 7, fd: 0, name: "cd.0=netinst".into() });
    assert_eq!(changes(&with, &full), []);
    assert_eq!(changes(&spec(&[]), &full), [Change::ChangeDisc(0)]);
    let take = ["blockdev-del \"cd.0\"", "blockdev-del \"cd.0.file\"", "remove-fd 7"];
    let out = [&insert[..2], &take, &insert[6..]].concat();
    assert_eq!(commands(&change_disc(0, None, &full)), out);
}

#[test]
fn plugging_and_unplugging_an_interface_leaks_no_tap() {
    let plugged = plug_nic(&Nic { has_vhost: false, queues: 1, slot: 3, mac: MAC.into() }, &spec(&[]));
    assert_eq!(commands(&plugged), ["getfd \"tap3\"", "netdev_add \"net3\"", "device_add \"nic3\""]);
    assert!(plugged[0].takes_fd && forget_tap(3).iter().all(|step| step.may_fail));
    let taken = ["device_del \"nic1\"", "netdev_del \"net1\"", "closefd \"tap1\""];
    assert_eq!(commands(&take_nic(1, &has(&[]))), taken);
}

#[test]
fn sata_disks_wait_for_a_restart_and_network_cards_are_replaced() {
    let virtio = spec(&[("data", 2)]);
    let mut sata = virtio.clone();
    sata.disks.0.values_mut().for_each(|disk| disk.bus = Some(DiskBus::Sata));
    let has_virtio = has(&[("data", 2)]);
    let mut has_sata = has_virtio.clone();
    has_sata.devices[1].driver = SATA_DISK.into();
    assert_eq!(changes(&sata, &has_sata), []);
    for (spec, has) in [(&sata, &has_virtio), (&virtio, &has_sata), (&sata, &has(&[])), (&spec(&[]), &has_sata)] {
        let changes = changes(spec, has);
        assert!(!changes.is_empty() && changes.iter().all(|change| concerns_sata(change, spec, has)), "{changes:?}");
    }
    assert!(!concerns_sata(&Change::PlugDisk(name("data")), &virtio, &has(&[])));
    assert!(!concerns_sata(&Change::GrowDisk(name("data")), &sata, &has_sata));
    let mut intel = virtio;
    intel.nics.0.values_mut().for_each(|nic| nic.model = Some(NicModel::E1000e));
    assert_eq!(changes(&intel, &has_virtio), [Change::TakeNic(1), Change::PlugNic(name("lan"))]);
    assert_eq!(
        plug_nic(&Nic { has_vhost: false, queues: 1, slot: 1, mac: MAC.into() }, &intel)[2].command.arguments["driver"],
        "e1000e"
    );
}
