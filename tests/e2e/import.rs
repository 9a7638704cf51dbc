//! Import of virtual machines: an OVA and a backup of Proxmox VE, made from the test image and from a Debian server.

use std::{fs, path::Path, process::Command, time::Duration};

use acp_dev_fixtures::packages;
use acp_dev_testkit::{http, wait_for};
use anyhow::{Context as _, Result, ensure};
use md5::{Digest as _, Md5};
use serde_json::{Value, json};

use crate::{
    cli::API,
    fixtures::{recipe_file, world::World},
};

cases! {
    gate {
        an_interrupted_upload_continues_and_becomes_a_system: uploaded;
    }
    slow {
        an_ova_and_a_proxmox_backup_boot_and_keep_their_addresses: machines;
        settings_firmware_state_and_a_pulled_cable_are_carried_over: settings;
        debian_keeps_its_static_address: debian, needs packages::GUEST_FILES;
    }
}

/// Size of the parts of an upload.
const PART: usize = 1 << 20;

/// Time limit for Debian to boot under emulation.
const DEBIAN_LIMIT: Duration = Duration::from_secs(900);

const OVF: &str = r#"<Envelope>
  <References><File id="f" href="box.vmdk"/></References>
  <DiskSection><Disk diskId="d" fileRef="f"/></DiskSection>
  <VirtualSystem id="From VMware"><VirtualHardwareSection>
    <Item><ResourceType>4</ResourceType><VirtualQuantity>256</VirtualQuantity></Item>
    <Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/d</HostResource></Item>
    <Item><ResourceType>10</ResourceType><Connection>VM Network</Connection><Address>00:50:56:00:00:01</Address></Item>
    <Item><ResourceType>10</ResourceType><Connection>VM Network</Connection><Address>00:50:56:00:00:02</Address></Item>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>"#;

const CONFIGURATION: &str =
    "name: from-proxmox\nmemory: 256\nscsi0: lvm:vm-100-disk-0\nnet0: virtio=BC:24:11:00:00:01,bridge=default\n";

/// Creates the OVA, one with a changed disk, one that is truncated, and a disk that refers to a file of the host.
const SCRIPT: &str = r#"
qemu-img convert -O raw "$0" disk.raw
qemu-img convert -O vmdk "$0" box.vmdk
for file in box.ovf box.vmdk; do echo "SHA256($file)= $(sha256sum <$file | cut -c -64)"; done >box.mf
tar -cf box.ova box.ovf box.mf box.vmdk
head -c 3000000 box.ova >cut.ova
head -c -4096 box.vmdk >cut.vmdk
printf changed | dd of=box.vmdk bs=1M seek=2 conv=notrunc status=none
tar -cf changed.ova box.ovf box.mf box.vmdk
printf 'createType="monolithicFlat"\nRW 2048 FLAT "%s" 0\n' "$PWD/box.vmdk" >outside.vmdk
"#;

/// Both machines boot and keep their MAC addresses. Invalid files change nothing.
fn machines(world: &World) -> Result<()> {
    let dir = world.scratch("import")?;
    let path = |file: &str| dir.join(file).display().to_string();
    fs::write(path("box.ovf"), OVF)?;
    shell(&dir, SCRIPT, world.image_text()?)?;
    let (backup, last_extent) = vma(&fs::read(path("disk.raw"))?)?;
    fs::write(path("vzdump.vma"), &backup)?;
    fs::write(path("cut.vma"), &backup[..last_extent])?;
    shell(&dir, "gzip -1 vzdump.vma", "sh")?;

    let state =
        || Ok::<_, anyhow::Error>((world.specs()?, world.node.json(&["volume", "list"])?.as_array().map(Vec::len)));
    let before = state()?;
    let refused = |file: &str, options: &[&str], reason: &str| {
        let said = world.node.acpctl(
            &[&["system", "import", &path(file), "--network", "default", "--keep-guest-unchanged"], options].concat(),
        )?;
        ensure!(said.status != 0 && said.stderr.contains(reason), "{file}: {said:?}");
        Ok(())
    };
    refused("cut.ova", &[], "truncated")?;
    refused("cut.vma", &[], "truncated")?;
    refused("cut.vmdk", &[], "truncated")?;
    refused("changed.ova", &[], "checksum")?;
    refused("outside.vmdk", &[], "same directory")?;
    refused("disk.raw", &["--memory", "1MiB"], "memory_bytes")?;
    let plan = world.node.json(&["system", "import", &path("box.ova"), "--network", "VM Network=default", "--plan"])?;
    ensure!(plan["spec"]["disks"]["root"]["bus"] == "sata" && plan["spec"]["vm"]["firmware"] == "bios", "{plan}");
    ensure!(state()? == before, "a rejected import or a plan has changed something");

    world.node.run(&["system", "import", &path("box.ova"), "--network", "default", "--keep-guest-unchanged"])?;
    world.node.run(&["system", "import", &path("vzdump.vma.gz"), "--keep-guest-unchanged"])?;
    refused("box.ova", &["--as", "copy"], "has the MAC address 00:50:56:00:00:01")?;
    // The kernel of the test image has no driver for e1000e. The second interface stays such a card.
    world.node.run(&["system", "set", "from-vmware", "--nic", "default,model=virtio"])?;
    let systems = [("from-vmware", "00:50:56:00:00:01"), ("from-proxmox", "bc:24:11:00:00:01")];
    for (name, mac) in systems {
        world.start_system(name)?;
        // The DHCP server gives this address only to this MAC address.
        let (address, spec) = (world.wait_greeting(name, 1)?, world.show(name)?.spec);
        let nic = &spec["nics"]["default"];
        ensure!(nic["mac"] == mac && nic["address"] == address.to_string(), "{address}: {spec}");
    }
    world.node.run(&["system", "set", "from-vmware", "--disk", "more,size=1MiB,bus=sata", "--clock", "local"])?;
    let status = world.show("from-vmware")?.status;
    ensure!(status["pending"] == json!(["clock", "disk more"]) && status["reason"] == "", "{status}");
    for (name, _mac) in systems {
        world.stop_system(name)?;
        world.delete(name)?;
    }
    ensure!(state()? == before, "the volumes are not deleted with their systems");
    Ok(fs::remove_dir_all(dir)?)
}

/// Creates a Windows machine of Proxmox VE whose TPM is made by swtpm, a machine of VMware without a cable, and a collection.
const SETTINGS_SCRIPT: &str = r#"
truncate -s 1M disk.raw && cp /usr/share/OVMF/OVMF_VARS_4M.ms.fd vars.raw
swtpm socket --tpm2 --tpmstate "backend-uri=file://$PWD/tpm.raw" --server type=unixio,path=tpm.sock --flags not-need-init \
    --daemon --pid "file=$PWD/pid"
kill -KILL "$(cat pid)" && truncate -s 4M tpm.raw
printf '%s\n' 'name: win11' 'bios: ovmf' 'ostype: win11' 'memory: 256' 'onboot: 1' 'startup: order=10' 'tags: prod' \
    'efidisk0: local:vars.raw,efitype=4m,pre-enrolled-keys=1' 'tpmstate0: local:tpm.raw,version=v2.0' 'virtio0: local:disk.raw' \
    'smbios1: uuid=11111111-2222-3333-4444-555555555555' >win11.conf
qemu-img convert -O vmdk "$0" disk.vmdk
printf '%s\n' config.version=8 displayName=offline memsize=256 scsi0:0.present=TRUE scsi0:0.fileName=disk.vmdk \
    scsi0:0.mode=independent-nonpersistent ethernet0.present=TRUE ethernet0.networkName=default ethernet0.startConnected=FALSE >offline.vmx
machine() { echo "<VirtualSystem id='$1'><Item><ResourceType>17</ResourceType><HostResource>$1</HostResource></Item></VirtualSystem>"; }
echo "<Envelope><DiskSection><Disk diskId='front' capacity='1048576'/><Disk diskId='back' capacity='1048576'/></DiskSection>
    <VirtualSystemCollection>$(machine front)$(machine back)</VirtualSystemCollection></Envelope>" >shop.ovf
"#;

fn settings(world: &World) -> Result<()> {
    let dir = world.scratch("settings")?;
    shell(&dir, SETTINGS_SCRIPT, world.image_text()?)?;
    let import = |file: &str, options: &[&str]| {
        world.node.run(
            &[&["system", "import", &dir.join(file).display().to_string(), "--keep-guest-unchanged"], options].concat(),
        )
    };
    import("win11.conf", &[])?;
    let spec = world.show("win11")?.spec;
    let kept = json!([
        spec["vm"]["os"],
        spec["vm"]["secure_boot"],
        spec["start_order"],
        spec["notes"]["tags"],
        spec["disks"]["root"]["bus"]
    ]);
    ensure!(kept == json!(["windows", true, 10, { "prod": "" }, "virtio"]) && spec["autostart"] == true, "{spec}");
    let volumes = acp_dev_testkit::objects::pool_dir(world.node.layout(), "default")?.join("volumes");
    let stored = |ending: &str| fs::read(volumes.join(format!("win11-root.{ending}"))).context("the firmware state");
    ensure!(stored("secure-boot")? == fs::read(dir.join("vars.raw"))?, "the UEFI variables differ");
    ensure!(
        stored("tpm")?.len() > 1024 && fs::read(dir.join("tpm.raw"))?.starts_with(&stored("tpm")?),
        "the TPM differs"
    );
    // QEMU does not start if swtpm rejects the state.
    world.start_system("win11")?;
    let twice = import("win11.conf", &["--as", "again"]);
    ensure!(twice.is_err_and(|error| format!("{error:#}").contains("same UUID")), "two systems have one identity");

    let refused = import("offline.vmx", &["--virtio"]);
    ensure!(refused.is_err_and(|error| format!("{error:#}").contains("--accept scsi0:0.mode")), "a change was silent");
    import("offline.vmx", &["--virtio", "--accept", "scsi0:0.mode"])?;
    world.start_system("offline")?;
    wait_for("the guest to boot", crate::fixtures::world::BOOT_LIMIT, || {
        let console = world.console("offline").map_err(|error| format!("{error:#}"))?;
        if console.contains("guest is up") { Ok(()) } else { Err(console) }
    })?;
    let mut inside = world.terminal("offline")?;
    ensure!(world.console("offline")?.contains("without a network"), "the guest has reached the DHCP server");
    for (connected, carrier) in [("yes", 1), ("no", 0)] {
        let check = format!(
            "\runtil grep -q {carrier} /sys/class/net/eth0/carrier; do usleep 50000; done; echo carrier-$(({carrier}))\r"
        );
        world.node.run(&["system", "set", "offline", "--nic", &format!("default,connected={connected}")])?;
        inside.write(check.as_bytes())?;
        inside.wait_for_text(&format!("carrier-{carrier}"), crate::fixtures::world::LIMIT)?;
    }

    import("shop.ovf", &[])?;
    import("shop.ovf", &["--only", "back", "--as", "spare"])?;
    world
        .node
        .run(&["--yes", "system", "delete", "--purge", "--force", "win11", "offline", "front", "back", "spare"])?;
    Ok(fs::remove_dir_all(dir)?)
}

/// A client of the REST API for one upload.
pub(crate) struct Upload<'a> {
    world: &'a World,
    header: String,
    file: Vec<u8>,
}

impl<'a> Upload<'a> {
    pub(crate) fn new(world: &'a World, file: &Path) -> Result<Self> {
        let secret = world.node.run(&["key", "create", "importer", "--scope", "write"])?;
        let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
        Ok(Self { world, header, file: fs::read(file)? })
    }

    fn post(&self, path: &str, body: &[u8], status: u16) -> Result<Value> {
        let path = format!("/v1/imports/box/{path}");
        let said =
            self.world.node.layout().namespace().run(|| http::ask_bytes(API, "POST", &path, &self.header, body))?;
        ensure!(said.0 == status, "{path}: {said:?}");
        Ok(serde_json::from_str(&said.1)?)
    }

    fn send(&self, offset: usize, status: u16) -> Result<Value> {
        let path = format!("parts?offset={offset}&file_bytes={}", self.file.len());
        self.post(&path, &self.file[offset..self.file.len().min(offset + PART)], status)
    }

    pub(crate) fn send_all(&self) -> Result<()> {
        (0..self.file.len()).step_by(PART).try_for_each(|offset| self.send(offset, 200).map(drop))
    }

    pub(crate) fn ask(&self, verb: &str, options: &Value, status: u16) -> Result<Value> {
        let request = json!({ "file_name": "box.ova", "file_bytes": self.file.len(), "options": options });
        self.post(verb, request.to_string().as_bytes(), status)
    }

    /// Starts the import, and returns the error of its job.
    fn import(&self, options: &Value) -> Result<Value> {
        let started = self.ask("start?wait=false", options, 202)?;
        wait_for("the end of the import", DEBIAN_LIMIT, || {
            let job = self.world.node.json(&["job", "show", started["job"].as_str().unwrap_or_default()]);
            let status = job.map_err(|error| format!("{error:#}"))?["status"].take();
            if status["state"] == "running" { Err(status.to_string()) } else { Ok(status["error"].clone()) }
        })
    }

    pub(crate) fn discard(&self) -> Result<()> {
        let said = self
            .world
            .node
            .layout()
            .namespace()
            .run(|| http::ask(API, "DELETE", "/v1/imports/box", &self.header, ""))?;
        ensure!(said.0 == 204, "{said:?}");
        Ok(())
    }

    pub(crate) fn end(self) -> Result<()> {
        self.world.node.run(&["--yes", "key", "revoke", "importer"]).map(drop)
    }
}

/// An OVA is planned from its first part, survives a crash of the service, and is imported only if it is intact.
fn uploaded(world: &World) -> Result<()> {
    let dir = world.scratch("upload")?;
    fs::write(dir.join("box.ovf"), OVF)?;
    shell(&dir, SCRIPT, world.image_text()?)?;
    let mut upload = Upload::new(world, &dir.join("changed.ova"))?;
    let (options, before) =
        (json!({ "networks": [{ "to": "default" }], "keep_guest_unchanged": true }), world.specs()?);
    upload.ask("start?plan=true", &options, 404)?;
    upload.send(PART, 409)?;
    upload.send(0, 200)?;
    let plan = upload.ask("start?plan=true", &json!({}), 409)?["plan"]["details"].take();
    ensure!(
        plan["name"] == "from-vmware" && plan["nics"][1]["mac"] == "00:50:56:00:00:02" && plan["is_complete"] == false,
        "{plan}"
    );
    ensure!(plan["problems"].to_string().contains("no network vm-network"), "{plan}");
    ensure!(upload.ask("start", &options, 409)?.to_string().contains("other parts"), "an incomplete file was imported");
    upload.send(PART, 200)?;
    world.node.run(&["service", "restart", "orchestrator"])?;
    ensure!(upload.send(0, 200)?["received_bytes"] == 2 * PART, "confirmed parts are lost");
    upload.send_all()?;
    let error = upload.import(&options)?;
    ensure!(error.to_string().contains("checksum") && world.specs()? == before, "{error}");

    upload.file = fs::read(dir.join("box.ova"))?;
    ensure!(upload.send_all().is_err_and(|error| error.to_string().contains("another file")), "two files were mixed");
    upload.discard()?;
    upload.send_all()?;
    let error = upload.import(&options)?;
    ensure!(error.is_null(), "{error}");
    upload.ask("start?plan=true", &options, 404)?;
    upload.file = vec![0xaa; 2 * PART];
    upload.file[100] = 0;
    upload.send(0, 200)?;
    upload.ask("start?plan=true", &options, 400).context("a file that is no disk")?;
    upload.discard()?;
    world.node.run(&["volume", "download", "default/from-vmware-root", &dir.join("back").display().to_string()])?;
    shell(&dir, "qemu-img compare -q back disk.raw", "sh")?;
    world.delete("from-vmware")?;
    upload.end()?;
    Ok(fs::remove_dir_all(dir)?)
}

/// Creates an OVA as VMware does, and a disk on which the interface has the name that it has on Proxmox VE.
const DEBIAN_SCRIPT: &str = r#"
qemu-img convert -O vmdk -o subformat=streamOptimized "$0" box.vmdk
tar -cf box.ova box.ovf box.vmdk
qemu-img convert -O raw "$0" disk.raw
printf 'auto ens18\niface ens18 inet static\n\taddress 10.55.0.18/24\n' >interfaces
start=$(partx -go START -n 2 disk.raw | tr -d ' ')
printf 'cd /etc/network\nrm interfaces\nwrite interfaces interfaces\n' | debugfs -w -f - "disk.raw?offset=$((start * 512))"
"#;

/// Debian, whose initramfs supports only SATA, boots after both kinds of import and answers at its static address.
fn debian(world: &World) -> Result<()> {
    let dir = world.scratch("foreign")?;
    // VMware leaves the MAC addresses out by default.
    fs::write(dir.join("box.ovf"), OVF.replace("<Address>00:50:56:00:00:01</Address>", ""))?;
    shell(&dir, DEBIAN_SCRIPT, &recipe_file("foreign-disk", "disk.qcow2")?)?;
    fs::write(dir.join("vzdump.vma"), vma(&fs::read(dir.join("disk.raw"))?)?.0)?;
    world.node.run(&["network", "create", "old", "--address", "10.55.0.1/24"])?;
    let upload = Upload::new(world, &dir.join("box.ova"))?;
    upload.send_all()?;
    let error = upload.import(&json!({ "networks": [{ "to": "old" }], "memory_bytes": 512 << 20 }))?;
    ensure!(error.is_null(), "{error}");
    upload.end()?;
    world.start_system("from-vmware")?;
    let backup = dir.join("vzdump.vma").display().to_string();
    let mut command = Command::new(world.bin.join("acpctl"));
    command.arg("--run-dir").arg(world.node.layout().run());
    let said = command.args(["system", "import", &backup, "--network", "old", "--memory", "512MiB"]).output()?;
    ensure!(String::from_utf8_lossy(&said.stdout).contains("keeps the name ens18"), "{said:?}");
    world.start_system("from-proxmox")?;
    for (name, address) in [("from-vmware", "10.55.0.17"), ("from-proxmox", "10.55.0.18")] {
        let (spec, ip) = (world.show(name)?.spec, address.parse()?);
        ensure!(spec["nics"]["old"]["address"] == address, "{spec}");
        let page = wait_for(&format!("{name} at {address}"), DEBIAN_LIMIT, || {
            world.page(ip).map_err(|error| format!("{error:#}: {}", world.console(name).unwrap_or_default()))
        })?;
        ensure!(page.contains("foreign"), "{page}");
        world.stop_system(name)?;
        world.delete(name)?;
    }
    world.node.run(&["--yes", "network", "delete", "old"])?;
    Ok(fs::remove_dir_all(dir)?)
}

fn shell(dir: &Path, script: &str, argument: &str) -> Result<()> {
    let status = Command::new("sh").args(["-ec", script, argument]).current_dir(dir).status().context("sh")?;
    ensure!(status.success(), "the script has failed: {script}");
    Ok(())
}

/// Returns a VMA archive with one disk, and the position of its last extent.
fn vma(disk: &[u8]) -> Result<(Vec<u8>, usize)> {
    const FIXED: usize = 12_288;
    let put = |bytes: &mut [u8], at: usize, number: usize| {
        bytes[at..at + 4].copy_from_slice(&u32::try_from(number)?.to_be_bytes());
        Ok::<_, anyhow::Error>(())
    };
    let mut archive = vec![0; FIXED + 1];
    archive[..4].copy_from_slice(b"VMA\0");
    for (pointer, blob) in [(2044, "qemu-server.conf\0"), (3068, CONFIGURATION), (4128, "drive-scsi0\0")] {
        let position = archive.len() - FIXED;
        put(&mut archive, pointer, position)?;
        archive.extend(u16::try_from(blob.len())?.to_le_bytes().into_iter().chain(blob.bytes()));
    }
    let length = archive.len();
    for (at, number) in [(4, 1), (48, FIXED), (52, length - FIXED), (56, length), (4140, disk.len())] {
        put(&mut archive, at, number)?;
    }
    let sum = Md5::digest(&archive);
    archive[32..48].copy_from_slice(&sum);
    let (clusters, mut last_extent) = (disk.chunks(65_536).enumerate().collect::<Vec<_>>(), 0);
    for clusters in clusters.chunks(59) {
        let (mut header, mut data) = ([0; 512], Vec::new());
        for (index, (number, cluster)) in clusters.iter().enumerate() {
            let mut mask = 0;
            for (bit, block) in cluster.chunks(4096).enumerate().filter(|(_bit, block)| **block != [0; 4096]) {
                mask |= 1 << bit;
                data.extend_from_slice(block);
            }
            put(&mut header, 40 + 8 * index, (mask << 16) | 1)?;
            put(&mut header, 44 + 8 * index, *number)?;
        }
        header[..4].copy_from_slice(b"VMAE");
        put(&mut header, 4, data.len() / 4096)?;
        let sum = Md5::digest(header);
        header[24..40].copy_from_slice(&sum);
        last_extent = archive.len();
        archive.extend_from_slice(&header);
        archive.append(&mut data);
    }
    Ok((archive, last_extent))
}
