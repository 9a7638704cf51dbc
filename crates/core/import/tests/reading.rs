//! Golden tests of descriptions, checks of disk headers, and arbitrary input. `ACP_BLESS=1` rewrites `expected.txt`.

use std::fmt::Write as _;

use acp_core_import::{
    Algorithm, DiskFile, ImportError, Machine, VmdkExtent, check_extent_file, firmware_of, plan, read_description,
    read_manifest, recognise_disk, to_name, vma,
};
use acp_wire_model::system::{DiskSpec, Firmware, NicSpec, SystemSpec, VmSpec};
use md5::{Digest as _, Md5};
use proptest::{collection::vec, prelude::*};
use serde_json::{Value, json};
use zlink::introspect::Type as _;

const DESCRIPTIONS: [&str; 5] = [
    include_str!("descriptions/vsphere.ovf"),
    include_str!("descriptions/virtualbox.ovf"),
    include_str!("descriptions/esxi.vmx"),
    include_str!("descriptions/proxmox.conf"),
    include_str!("descriptions/libvirt.xml"),
];

#[test]
fn descriptions_are_read_as_recorded() -> Result<(), Box<dyn std::error::Error>> {
    let mut text = String::new();
    for description in DESCRIPTIONS {
        for machine in read_description(description.as_bytes())? {
            let Machine { name, cpus, memory_bytes, firmware, clock, disks, nics, settings, differences, omitted } =
                machine;
            let name = to_name(&name).ok_or("no name")?;
            writeln!(text, "{name}: cpus {cpus:?}, memory {memory_bytes:?}, firmware {firmware:?}, clock {clock:?}")?;
            writeln!(text, "  {}", serde_json::json!(settings))?;
            for disk in disks {
                writeln!(text, "  disk {}, bus {:?}, state {:?}: {:?}", disk.id, disk.bus, disk.firmware, disk.source)?;
            }
            for nic in nics {
                let mac = nic.mac.map(|mac| mac.to_string());
                writeln!(
                    text,
                    "  nic {}, virtio {}, disconnected {}: {mac:?}",
                    nic.network, nic.is_virtio, nic.is_disconnected
                )?;
            }
            differences.iter().try_for_each(|one| writeln!(text, "  {}: {}", one.key, one.text))?;
            omitted.iter().try_for_each(|feature| writeln!(text, "  omitted: {feature}"))?;
        }
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/descriptions/expected.txt");
    if std::env::var_os("ACP_BLESS").is_some() {
        std::fs::write(path, &text)?;
    }
    assert_eq!(text, std::fs::read_to_string(path)?);
    Ok(())
}

#[test]
fn files_from_windows_are_read_like_others() {
    for description in DESCRIPTIONS {
        let windows = format!("\u{feff}{}", description.replace('\n', "\r\n"));
        let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read_description(windows.as_bytes()), read_description(description.as_bytes()));
        assert_eq!(read_description(&wide), read_description(description.as_bytes()));
    }
}

#[test]
fn hostile_and_unsupported_descriptions_are_rejected() {
    for (text, reason) in [
        ("<a b='/>'><!-- </a> -->".repeat(100_000).as_str(), "levels"),
        ("<!DOCTYPE d [<!ENTITY e SYSTEM 'file:///etc/passwd'>]><domain>&e;</domain>", "DTD"),
        ("<Envelope/>", "no virtual machine"),
        ("rootfs: local:subvol\n", "LXC"),
        ("scsi0: a:b\narch: aarch64\n", "x86"),
        ("dear reader", "not the description"),
    ] {
        let error = read_description(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn machines_for_other_processors_are_rejected_in_every_format() {
    let ovf = |part: &str| format!("<Envelope><VirtualSystem id='a'>{part}</VirtualSystem></Envelope>");
    for text in [
        "config.version = 8\nguestOS = \"arm-debian12-64\"".to_owned(),
        ovf("<OperatingSystemSection osType='armUbuntu64Guest'/>"),
        ovf("<OperatingSystemSection><OSType>Debian_arm64</OSType></OperatingSystemSection>"),
        ovf("<OperatingSystemSection><Description>rhel_8_ppc64</Description></OperatingSystemSection>"),
        ovf("<Machine OSType='Other'><Platform architecture='ARM'/></Machine>"),
        "<domain><os><type arch='aarch64'>hvm</type></os></domain>".to_owned(),
    ] {
        let error = read_description(text.as_bytes()).expect_err(&text).to_string();
        assert!(error.contains("x86"), "{error}");
    }
    let of_x86 = "<OperatingSystemSection><Description>Armbian</Description></OperatingSystemSection>\
                  <Machine OSType='Debian_64'><Platform architecture='x86'/></Machine>";
    read_description(ovf(of_x86).as_bytes()).expect("it is for x86");
}

#[test]
fn a_machine_behind_a_firewall_is_only_imported_once_that_is_accepted() {
    let text = "name: db\nscsi0: local:vm-1-disk-0\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0,firewall=1\n";
    let problems = |options: Value| planned(text, &options).remove(0).0;
    let open = problems(json!({}));
    assert!(open.len() == 1 && open[0].ends_with("--accept net0.firewall"), "{open:?}");
    assert_eq!(problems(json!({ "accept": ["net0.firewall"] })), [""; 0]);
}

/// Returns the problems and the spec of each machine in a description.
fn planned(description: &str, options: &Value) -> Vec<(Vec<String>, Value)> {
    let options = serde_json::from_value(options.clone()).expect("options");
    let of_machine = |machine: &Machine| {
        let plan = plan::plan(&machine.into(), &options, "n1".parse().expect("a name")).expect("a plan");
        (plan.problems.clone(), json!(plan::spec(&plan, &Default::default())))
    };
    read_description(description.as_bytes()).expect("a description").iter().map(of_machine).collect()
}

#[test]
fn a_changed_or_unknown_key_of_a_device_blocks_the_import_until_it_is_accepted() {
    let vmx = "config.version = 8\ndisplayName = lab\nsched.x = 1\nscsi0:0.present = TRUE\nscsi0:0.fileName = a.vmdk\n\
               scsi0:0.mode = independent-nonpersistent\nethernet0.present = TRUE\nethernet0.startConnected = FALSE\nethernet0.new = 1";
    let (problems, spec) = planned(vmx, &json!({ "memory_bytes": 1 << 30 })).remove(0);
    assert!(
        problems.len() == 2
            && problems[0].ends_with("--accept ethernet0.new")
            && problems[1].contains("keeps its changes")
    );
    assert_eq!((&spec["nics"]["bridged"]["connected"], &spec["memory_bytes"]), (&json!(false), &json!(1 << 30)));
    assert_eq!(planned(vmx, &json!({ "accept": ["scsi0:0.mode", "ethernet0"] }))[0].0, [""; 0]);
    for (description, key) in [
        ("name: a\nscsi0: a:b,ro=1", "scsi0.ro"),
        (
            "<domain><name>a</name><devices><disk><target dev='vda'/></disk><serial type='dev'/></devices></domain>",
            "devices.serial",
        ),
        ("name: a\nscsi0: a:b\nmemory: 99999999999999999", "memory"),
        ("name: a\nscsi0: a:b\nnet0: virtio=01:00:00:00:00:01,bridge=b", "net0.virtio"),
        (
            "<domain><name>a</name><devices><disk><readonly/><target dev='vda'/></disk></devices></domain>",
            "devices.disk.readonly",
        ),
    ] {
        let problems = planned(description, &json!({})).remove(0).0;
        assert!(problems.len() == 1 && problems[0].ends_with(&format!("--accept {key}")), "{problems:?}");
    }
}

#[test]
fn each_machine_of_a_collection_is_read_with_its_own_disks_and_processors() {
    let machine = |name: &str, cpus: &str| {
        let disk = format!("<Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/{name}</HostResource></Item>");
        format!("<VirtualSystem id='{name}'>{disk}<Item><ResourceType>3</ResourceType>{cpus}</Item></VirtualSystem>")
    };
    let ovf = format!(
        "<Envelope><DiskSection><Disk diskId='web' capacity='512'/><Disk diskId='db' capacity='1024'/></DiskSection>\
         <VirtualSystemCollection>{}{}</VirtualSystemCollection></Envelope>",
        machine("web", "<VirtualQuantity>1</VirtualQuantity>"),
        machine("db", "<num_of_sockets>2</num_of_sockets><cpu_per_socket>2</cpu_per_socket>"),
    );
    let found = planned(&ovf, &json!({}))
        .into_iter()
        .map(|(problems, spec)| json!([problems, spec["cpus"], spec["disks"]["root"]["size_bytes"]]));
    assert_eq!(found.collect::<Value>(), json!([[[], 1, 512], [[], 4, 1024]]));
}

/// Fields that no description fills, by their reasons.
const UNMAPPED: [&str; 4] = [
    // They name objects or processors of this cluster.
    "shares devices placement floating copies partner cpu_set cd boot firewall forwards aliases image snapshot",
    // They need the scope admin, or the guest decides.
    "trusted management default_route address address6",
    // ACP chooses them, or they are only for containers and jobs.
    "type container mount restoring moving_to hardware machine cache ssd reserve",
    // Other platforms give them in units that depend on the old host, or do not have them.
    "cpu_reserve_percent priority pause_max_ms",
];

#[test]
fn each_field_of_a_spec_is_mapped_or_has_a_reason() {
    let proxmox = "name: a\nostype: win11\nbios: ovmf\nsmbios1: uuid=11111111-2222-3333-4444-555555555555\nonboot: 1\n\
        startup: order=3,down=60\ncpulimit: 1.5\ncpu: host,flags=+aes\nsockets: 2\nnuma: 1\nhugepages: 2\nwatchdog: i6300esb\n\
        ide2: a:cloudinit,media=cdrom\nscsi0: a:b,iops=100,mbps=10,backup=0\nnet0: virtio=02:00:00:00:00:01,bridge=b,rate=1,link_down=1,queues=2";
    let libvirt = "<domain><name>a</name><clock offset='timezone' timezone='Europe/Oslo'/></domain>";
    let ovf = "<Envelope><DiskSection><Disk diskId='d' capacity='512'/></DiskSection><VirtualSystem id='a'>\
        <Item><ResourceType>17</ResourceType><HostResource>d</HostResource></Item><Config key='cpuHotAddEnabled' value='true'/></VirtualSystem></Envelope>";
    let specs =
        [proxmox, libvirt, ovf].map(|description| planned(description, &json!({})).remove(0).1.to_string()).concat();
    for shape in [SystemSpec::TYPE, VmSpec::TYPE, DiskSpec::TYPE, NicSpec::TYPE] {
        for field in shape.as_object().expect("a struct").iter().map(|field| field.name().trim_start_matches("r#")) {
            let has_reason = UNMAPPED.iter().any(|fields| fields.split(' ').any(|name| name == field));
            assert!(has_reason || specs.contains(&format!("\"{field}\":")), "map {field}, or give a reason");
        }
    }
}

#[test]
fn manifests_may_spell_algorithms_in_any_way() {
    let text = format!("SHA1(a (1).ovf)= {}\r\n\nSHA2-256 (b=.vmdk) = {}\n", "A".repeat(40), "b".repeat(64));
    let entries = read_manifest(text.as_bytes()).unwrap();
    let found: Vec<_> = entries.iter().map(|entry| (entry.file.as_str(), entry.algorithm)).collect();
    assert_eq!(found, [("a (1).ovf", Algorithm::Sha1), ("b=.vmdk", Algorithm::Sha256)]);
    assert!(read_manifest(b"SHA256(a.vmdk)= 12").is_err());
}

/// Returns 2 KiB with the given bytes at the given positions.
fn bytes(parts: &[(usize, &[u8])]) -> Vec<u8> {
    let mut all = vec![0; 2048];
    parts.iter().for_each(|(at, part)| all[*at..*at + part.len()].copy_from_slice(part));
    all
}

fn disk(name: &str, file: &[u8], is_raw: bool) -> Result<DiskFile, ImportError> {
    recognise_disk(name, file, &file[file.len().saturating_sub(512)..], file.len() as u64, is_raw)
}

#[test]
fn disks_cannot_refer_to_files_of_the_host() {
    let descriptor = |extent: &str| format!("createType=\"vmfs\"\nparentCID=ffffffff\nRW 4 {extent}\n").into_bytes();
    let flat = VmdkExtent { file: "a b.vmdk".to_owned(), sectors: 4, flat_offset: Some(0) };
    let good = descriptor("VMFS \"a b.vmdk\"");
    assert_eq!(disk("a.vmdk", &good, false), Ok(DiskFile::Extents(vec![flat.clone()])));
    assert!(disk("a.img", &good, false).is_err(), "a guest may have written it");
    assert!(check_extent_file(&flat, &[], 2047).is_err());
    for extent in ["FLAT \"/etc/a.vmdk\" 0", "FLAT \"../a.vmdk\" 0", "FLAT \"key\" 0", "VMFSRDM \"a.vmdk\"", "ZERO"] {
        assert!(disk("a.vmdk", &descriptor(extent), false).is_err(), "{extent}");
    }
    let without_capacity = bytes(&[(0, b"KDMV"), (512, &good)]);
    assert!(disk("a.vmdk", &without_capacity, false).is_err());
    assert!(check_extent_file(&VmdkExtent { flat_offset: None, ..flat }, &without_capacity, 2048).is_err());
    let sparse = bytes(&[(0, b"KDMV"), (12, &[1])]);
    assert_eq!(disk("a", &sparse, false), Ok(DiskFile::Image("vmdk")));
    assert_eq!(disk("a.raw", &sparse, false), Ok(DiskFile::Raw(2048)));
    assert!(disk("a", &sparse, true).is_err());
}

#[test]
fn disks_with_a_parent_are_rejected() {
    let vmdk = bytes(&[(0, b"KDMV"), (12, &[1]), (512, b"parentCID=12345678\n")]);
    let vhd = bytes(&[(0, b"conectix"), (1536, b"conectix"), (1536 + 63, &[4])]);
    let vdi = bytes(&[(64, &[0x7f, 0x10, 0xda, 0xbe]), (76, &[4])]);
    for file in [vmdk, vhd, vdi] {
        assert_eq!(disk("a", &file, false), Err(ImportError::HasParent));
    }
}

#[test]
fn boot_code_on_a_gpt_disk_counts_only_with_its_partition() {
    let efi = [0x28, 0x73, 0x2a, 0xc1, 0x1f, 0xf8, 0xd2, 0x11, 0xba, 0x4b, 0x00, 0xa0, 0xc9, 0x3e, 0xc9, 0x3b];
    let mut table = bytes(&[(0, b"code"), (512, b"EFI PART"), (1024, &efi)]);
    assert_eq!(firmware_of(&table), Firmware::Uefi);
    table[1152..1168].copy_from_slice(b"Hah!IdontNeedEFI");
    assert_eq!(firmware_of(&table), Firmware::Bios);
}

/// Returns the header of an archive with one disk of two clusters, with these bytes changed before the checksum.
fn vma_header(changes: &[(usize, u8)]) -> Vec<u8> {
    let mut header = vec![0; vma::FIXED_BYTES];
    header.extend(b"\0\x11\0qemu-server.conf\0\x01\0c\x02\0d\0");
    header[..8].copy_from_slice(b"VMA\0\0\0\0\x01");
    let length = u32::try_from(header.len()).expect("short");
    for (at, value) in [(48, 12_288), (56, length), (2044, 1), (3068, 20), (4128, 23), (4140, 66_048)] {
        header[at..at + 4].copy_from_slice(&u32::to_be_bytes(value));
    }
    changes.iter().for_each(|(at, byte)| header[*at] = *byte);
    let sum = Md5::digest(&header);
    header[32..48].copy_from_slice(&sum);
    header
}

fn vma_extent(entry: [u8; 8]) -> [u8; 512] {
    let mut extent = [0; 512];
    extent[..4].copy_from_slice(b"VMAE");
    extent[7] = u8::try_from(entry[0].count_ones() + entry[1].count_ones()).expect("at most 16");
    extent[40..48].copy_from_slice(&entry);
    let sum = Md5::digest(extent);
    extent[24..40].copy_from_slice(&sum);
    extent
}

#[test]
fn an_archive_must_list_each_cluster_once() {
    let mut archive = vma::Archive::new(&vma_header(&[])).unwrap();
    assert_eq!((archive.configuration.as_slice(), archive.devices[&1].name.as_str()), (&b"c"[..], "d"));
    let second = vma_extent([0, 1, 0, 1, 0, 0, 0, 1]);
    assert_eq!(archive.extent(&second), Ok(vec![vma::Block { device: 1, offset: 65_536 }]));
    assert!(matches!(archive.finish(), Err(ImportError::Truncated(_))));
    assert!(archive.extent(&second).is_err(), "twice");
    assert!(archive.extent(&vma_extent([0, 0, 0, 1, 0, 0, 0, 2])).is_err(), "beyond the end");
    assert_eq!(archive.extent(&vma_extent([0, 0, 0, 1, 0, 0, 0, 0])), Ok(Vec::new()));
    assert_eq!(archive.finish(), Ok(()));
}

proptest! {
    #[test]
    fn changed_descriptions_cause_no_panic(changes in vec(any::<(usize, u8)>(), 1..6), cut in any::<usize>()) {
        for description in DESCRIPTIONS {
            let mut text = description.as_bytes().to_vec();
            changes.iter().for_each(|(at, byte)| text[at % description.len()] = *byte);
            drop((read_description(&text), read_description(&text[..cut % text.len()]), read_manifest(&text)));
        }
    }

    #[test]
    fn arbitrary_disk_files_cause_no_panic(mut file in vec(any::<u8>(), 0..1500)) {
        let signatures: [(usize, &[u8]); 6] = [
            (64, &[0x7f, 0x10, 0xda, 0xbe]), (0, b"KDMV"), (0, b"conectix"), (0, b"QFI\xfb"), (0, b"createType\nRW "),
            (512, b"EFI PART"),
        ];
        for (at, signature) in signatures {
            drop((disk("a.vmdk", &file, false), firmware_of(&file), vma::Archive::new(&file)));
            if let Some(place) = file.get_mut(at..at + signature.len()) {
                place.copy_from_slice(signature);
            }
        }
        firmware_of(&file);
    }

    #[test]
    fn changed_archives_cause_no_panic(changes in vec((prop_oneof![48..60_usize, 4128..4176_usize], any::<u8>()), 0..4), entry in any::<[u8; 8]>()) {
        if let Ok(mut archive) = vma::Archive::new(&vma_header(&changes)) {
            drop((archive.extent(&vma_extent(entry)), archive.finish()));
        }
    }
}

#[test]
fn a_guest_with_only_sata_disks_gets_the_drivers_that_the_reader_has() {
    use acp_core_import::reader::{Conversion, Drivers, Survey};
    let plan = |description: &str, drivers, options: Value| {
        let machine = read_description(description.as_bytes()).expect("valid").remove(0);
        let (survey, options) = (Survey { drivers, ..Survey::from(&machine) }, serde_json::from_value(options));
        plan::plan(&survey, &options.expect("options"), "n1".parse().expect("a name")).expect("a plan")
    };
    let (linux, windows) = ("name: a\nsata0: a:b\nnet0: e1000,bridge=b", "name: a\nostype: win10\nsata0: a:b");
    for (description, drivers, options, installs, advice) in [
        (linux, Drivers::Linux, json!({}), true, ""),
        (linux, Drivers::None, json!({}), false, "apt install virt-v2v"),
        (linux, Drivers::All, json!({ "keep_guest_unchanged": true }), false, ""),
        ("name: a\nvirtio0: a:b\nsata0: a:c", Drivers::All, json!({}), false, ""),
        (windows, Drivers::Linux, json!({}), false, "--drivers virtio-win.iso"),
        (windows, Drivers::All, json!({}), true, ""),
    ] {
        let plan = plan(description, drivers, options);
        let said = plan.omitted.iter().find(|line| line.starts_with("virtio")).map_or("", String::as_str);
        assert!(
            plan.installs_drivers == installs && said.ends_with(advice) && said.is_empty() == advice.is_empty(),
            "{plan:?}"
        );
    }
    for (has_virtio, expected) in [(false, json!(["sata", "e1000e"])), (true, json!([null, null]))] {
        let conversion = Conversion { has_virtio, ..Conversion::default() };
        let spec = json!(plan::spec(&plan(linux, Drivers::Linux, json!({})), &conversion));
        assert_eq!(json!([spec["disks"]["root"]["bus"], spec["nics"]["b"]["model"]]), expected);
    }
}

#[test]
fn the_plan_names_the_snapshots_inside_of_a_disk() {
    let omitted = |magic: &[u8], count: u8| {
        let mut head = [magic, &[0; 100]].concat();
        head[63] = count;
        let mut survey = acp_core_import::reader::Survey { name: "box".to_owned(), ..Default::default() };
        survey.omit_snapshots("vda", &head);
        plan::plan(&survey, &Default::default(), "n1".parse().expect("a name")).expect("a plan").omitted
    };
    assert_eq!(
        omitted(b"QFI\xfb", 2),
        ["the 2 snapshots inside of disk vda; keep its file to return to an earlier state"]
    );
    assert!(omitted(b"QFI\xfb", 0).is_empty() && omitted(b"KDMV", 2).is_empty());
}

#[test]
fn pending_changes_of_proxmox_are_no_snapshots() {
    let text = "scsi0: local:1/a.qcow2\n[PENDING]\ncores: 2\n[special:cloudinit]\nname: a\n[monday]\ncores: 1\n";
    let machines = read_description(text.as_bytes()).expect("a machine");
    assert_eq!(machines[0].omitted, ["the snapshots monday, which stay in Proxmox VE"]);
}
