//! A node in a virtual machine, for tests that the host's kernel does not support: QEMU with Debian's cloud kernel and
//! the file system of the host.
//!
//! The machine reads the files of the host and writes to its memory. So programs, libraries and paths are the same as
//! for a node without a machine. The data of the node are on a disk. A single `ssh` connection transmits commands, and
//! forwards the sockets of the node's daemons to their usual paths.
//!
//! **Invariants**: the guard of such a node is QEMU, so killing or freezing the guard does the same to the machine.
//! Nothing in a machine can write to the host's files.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use acp_dev_testkit::{Layout, line, process::Identity, record::Record, view, wait_for};
use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::{
    fabric::{TAP, run},
    member::{Member, gateway},
};

/// Memory of a machine. The node needs 100 MB, the rest is for its guests.
const MEMORY_MIB: u32 = 1_536;
/// Size of the disk for the node's data. The file is sparse.
const DISK_BYTES: u64 = 16 << 30;
/// Kernel parameters: the machine ends after a panic, and features that are slow on an emulated processor are off.
const KERNEL: &str = "console=ttyS0 quiet panic=-1 nokaslr norandmaps mitigations=off tsc=reliable clocksource=tsc \
    init_on_alloc=0 randomize_kstack_offset=off nowatchdog rcupdate.rcu_expedited=1 rcutree.jiffies_till_first_fqs=25 \
    rcutree.jiffies_till_next_fqs=25 intel_iommu=on iommu=pt possible_cpus=1";
/// Processor without the features that slow an emulator down. With `erms`, memory is copied byte by byte.
const PROCESSOR: &str = "max,erms=off,la57=off,smap=off,pku=off,mpx=off";
/// Devices for passthrough: two NVMe disks, a card with two network interfaces, two cards in one IOMMU group, and two USB devices.
const DEVICES: [&str; 13] = [
    "pcie-root-port,id=first,chassis=1,addr=0x10",
    "nvme,bus=first,drive=first,serial=first",
    "pcie-root-port,id=second,chassis=2,addr=0x11",
    "nvme,bus=second,drive=second,serial=second",
    "pcie-root-port,id=card,chassis=3,addr=0x12",
    "e1000e,bus=card,addr=0.0,multifunction=on,romfile=",
    "e1000e,bus=card,addr=0.1,romfile=",
    "pcie-pci-bridge,id=shared,addr=0x13",
    "rtl8139,bus=shared,addr=1,romfile=",
    "rtl8139,bus=shared,addr=2,romfile=",
    "qemu-xhci,addr=0x14",
    "usb-storage,drive=stick,serial=STICK,port=1",
    "usb-kbd,serial=KEYS,port=2",
];
/// Disks of these devices, and their size: enough for btrfs.
const SPARE_DISKS: [&str; 3] = ["first", "second", "stick"];
const SPARE_BYTES: u64 = 256 << 20;
/// Time limit for a machine to boot. This takes 10 s on an idle host, and much longer if several machines boot at once.
const BOOT_LIMIT: Duration = Duration::from_secs(120);
/// Path of virtiofsd in Debian's QEMU package.
const FILE_SERVER: &str = "/usr/lib/qemu/virtiofsd";
/// Text on the console when the SSH server is ready.
const IS_UP: &str = "Server listening";
/// Daemons whose sockets are accessible from outside.
const SOCKETS: &[&str] = &[
    "framework",
    "cluster",
    "storage",
    "network",
    "hypervisor",
    "agent",
    "hub",
    "api",
    "dns",
    "ingress",
    "backup",
    "webapi",
    "monitor",
    "auth",
    "telemetry",
    "orchestrator",
];

/// Configuration of the machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machines {
    /// Directory with `vmlinuz`, `initrd` and the files that they need.
    pub boot: PathBuf,
    /// Program that starts the node inside the machine: `KEEPER lab --dir DIR inside NODE up`.
    pub keeper: PathBuf,
    /// Whether each machine has an IOMMU, and PCI and USB devices for passthrough.
    #[serde(default)]
    pub has_devices: bool,
}

/// Creates the SSH key for the machines.
pub(crate) fn make_key(lab: &Path) -> Result<()> {
    let key = lab.join("key");
    if key.exists() {
        return Ok(());
    }
    run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f"]).arg(key), None)
}

/// Starts a machine, if it is not running, and waits until it accepts commands.
pub(crate) fn turn_on(machines: &Machines, member: &Member) -> Result<()> {
    let layout = &member.layout;
    let runs = Record::load(layout)?.is_some_and(|record| record.guard.is_alive());
    if !runs {
        boot(machines, member)?;
    }
    connect(layout)
}

fn boot(machines: &Machines, member: &Member) -> Result<()> {
    let layout = &member.layout;
    for path in [layout.dir(), &machines.boot] {
        let text = path.to_string_lossy();
        ensure!(
            !text.contains([' ', ',']),
            "machines take their paths from the kernel's command line, and {text:?} has a space or a comma"
        );
    }
    for dir in [layout.run(), layout.log(), layout.dir().join("host")] {
        fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    }
    let disk = layout.dir().join("disk");
    if !disk.exists() {
        File::create(&disk)?.set_len(DISK_BYTES)?;
        run(
            Command::new("mke2fs").args(["-q", "-F", "-t", "ext4", "-E", "lazy_itable_init=1,nodiscard"]).arg(disk),
            None,
        )?;
    }
    for spare in SPARE_DISKS.into_iter().filter(|_| machines.has_devices) {
        File::options().append(true).create(true).open(layout.dir().join(spare))?.set_len(SPARE_BYTES)?;
    }
    let files = layout.run().join("files");
    drop(fs::remove_file(&files));
    let serve = || {
        layout.namespace().run(|| {
            view::show_read_only(&layout.dir().join("host"))?;
            let mut server = Command::new(FILE_SERVER);
            server.arg(format!("--socket-path={}", files.display()));
            server.arg("-o").arg(format!("source={},cache=always,sandbox=chroot", layout.dir().join("host").display()));
            start(&server, layout, "files").context("QEMU's server of files (package qemu-system-common)")
        })
    };
    let mut server = serve()?;
    wait_for("the server of files", BOOT_LIMIT, || {
        // It ends if the server of a machine that was just killed still holds their lock.
        if !server.is_alive() {
            server = serve().map_err(|error| format!("{error:#}"))?;
        }
        if files.exists() { Ok(()) } else { Err("no socket".to_owned()) }
    })?;
    let guard = layout.namespace().run(|| start(&qemu(machines, member, &files), layout, "machine"))?;
    Record { guard, host_network: false }.save(layout)
}

/// Starts a program that outlives this process. Its output goes to a log of the node.
fn start(command: &Command, layout: &Layout, name: &str) -> Result<Identity> {
    let log = File::options().create(true).append(true).open(layout.log().join(name).with_extension("log"))?;
    let mut detached = Command::new("setsid");
    detached.arg(command.get_program()).args(command.get_args()).current_dir("/");
    let child = detached.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
    let child = child.context("cannot start it")?;
    Identity::of(i32::try_from(child.id())?).context("it ended at once")
}

fn qemu(machines: &Machines, member: &Member, files: &Path) -> Command {
    let layout = &member.layout;
    let of = |name: &str| machines.boot.join(name);
    let mut command = Command::new("qemu-system-x86_64");
    // Use one processor: with two, a KVM guest inside the machine can stop one of them permanently.
    command.args(["-nodefaults", "-no-user-config", "-no-reboot", "-display", "none", "-cpu", PROCESSOR]);
    // Without room for a second one, QEMU 7.2 leaves out memory barriers. The machine then misses an answer of virtiofsd, and hangs.
    command.args(["-smp", "1,maxcpus=2"]);
    // The default cache for translated code is full after half an hour, and the machine stalls while it is filled again.
    command
        .args(["-accel", "tcg,tb-size=2047", "-machine", "q35,memory-backend=memory", "-m"])
        .arg(MEMORY_MIB.to_string());
    command.arg("-object").arg(format!("memory-backend-memfd,id=memory,size={MEMORY_MIB}M,share=on"));
    command.arg("-kernel").arg(of("vmlinuz")).arg("-initrd").arg(of("initrd")).arg("-append").arg(format!(
        "{KERNEL} acp.boot={} acp.dir={} acp.name={} acp.address={} acp.gateway={}",
        machines.boot.display(),
        layout.dir().display(),
        member.name,
        member.address(),
        gateway(member.domain),
    ));
    if machines.has_devices {
        command.args(["-device", "intel-iommu,intremap=on"]);
        for spare in SPARE_DISKS {
            command
                .arg("-drive")
                .arg(format!("file={},format=raw,if=none,id={spare},cache=unsafe", layout.dir().join(spare).display()));
        }
        command.args(DEVICES.into_iter().flat_map(|device| ["-device", device]));
    }
    command.arg("-serial").arg(format!("file:{}", console(layout).display()));
    command.arg("-chardev").arg(format!("socket,id=files,path={}", files.display()));
    command.args(["-device", "vhost-user-fs-pci,chardev=files,tag=host", "-device", "virtio-rng-pci"]);
    // Ignore flushes, which would only take time, because the host itself does not lose power in the tests.
    let disk = layout.dir().join("disk");
    command.arg("-drive").arg(format!("file={},format=raw,if=none,id=disk,cache=unsafe", disk.display()));
    // Under load, the NVMe controller of QEMU 7.2 can lose requests, until the kernel gives the disk up.
    let model = if machines.has_devices { "nvme" } else { "virtio-blk-pci" };
    command.arg("-device").arg(format!("{model},drive=disk,serial=disk-of-{}", member.name));
    command.arg("-netdev").arg(format!("tap,id=lab,ifname={TAP},script=no,downscript=no"));
    let [_, _, domain, number] = member.address().octets();
    command.arg("-device").arg(format!("virtio-net-pci,netdev=lab,mac=52:54:00:c8:{domain:02x}:{number:02x}"));
    command.args(["-netdev", "user,id=manage,restrict=on,hostfwd=tcp:127.0.0.1:22-10.0.2.15:22"]);
    command.args(["-device", "virtio-net-pci,netdev=manage"]);
    command
}

/// Returns the path of the console log.
fn console(layout: &Layout) -> PathBuf {
    layout.log().join("console.log")
}

/// Opens the SSH connection to a machine, if there is none.
fn connect(layout: &Layout) -> Result<()> {
    if line::answers(layout) {
        return Ok(());
    }
    let line = line::socket(layout);
    let key = layout.dir().join("../key");
    let console = console(layout);
    // QEMU accepts connections before the SSH server is running, and lets them wait.
    wait_for("the machine to be up", BOOT_LIMIT, || {
        let said = fs::read(&console).unwrap_or_default();
        let said = String::from_utf8_lossy(&said);
        if said.contains(IS_UP) { Ok(()) } else { Err(said.lines().last().unwrap_or_default().to_owned()) }
    })?;
    wait_for("the machine to answer", BOOT_LIMIT, || {
        drop(fs::remove_file(&line));
        let mut command = Command::new("ssh");
        command.args(["-f", "-N", "-M", "-S"]).arg(&line).arg("-i").arg(&key);
        // The connection goes through a port of QEMU in the node's namespace, so no other server can answer.
        command.args(["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR"]);
        command.args(["-o", "StreamLocalBindUnlink=yes", "-o", "ConnectTimeout=30", "-F", "/dev/null"]);
        command.arg("-o").arg(format!("SendEnv={}", line::ENVIRONMENT));
        for noun in SOCKETS {
            let inside = layout.run().join(noun).with_extension("sock");
            command.arg("-L").arg(format!("{}:{}", layout.socket(noun).display(), inside.display()));
        }
        command.arg("root@127.0.0.1").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let status = layout.namespace().run(|| command.status().context("cannot run ssh"));
        match status {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(format!("ssh ended with {status}; see {}", console.display())),
            Err(error) => Err(format!("{error:#}")),
        }
    })
}

/// Runs a command of the keeper for the node inside its machine.
pub(crate) fn keep(machines: &Machines, member: &Member, step: &[&str]) -> Result<()> {
    let layout = &member.layout;
    let lab = layout.dir().parent().context("a node's directory is in that of its lab")?;
    let (keeper, lab) = (machines.keeper.display().to_string(), lab.display().to_string());
    let name = member.name.to_string();
    let words = [&[keeper.as_str(), "lab", "--dir", &lab, "inside", &name], step].concat();
    let out = line::command(layout, words).stdin(Stdio::null()).output().context("cannot run ssh")?;
    if out.status.success() {
        return Ok(());
    }
    bail!(
        "{}: {}{}",
        step.join(" "),
        String::from_utf8_lossy(&out.stdout),
        String::from_utf8_lossy(&out.stderr).trim_end()
    )
}

/// Kills the main process of a unit inside the machine.
pub(crate) fn kill_unit(layout: &Layout, unit: &str) -> Result<()> {
    let asked = serde_json::json!({ "name": unit });
    let reply = acp_dev_testkit::varlink::call(&layout.socket("framework"), "acp.framework.GetUnit", asked)?;
    let pid =
        reply["unit"]["status"]["pid"].as_i64().with_context(|| format!("unit {unit} has no process: {reply}"))?;
    let status = line::command(layout, ["kill", "-KILL", &pid.to_string()]).status()?;
    ensure!(status.success(), "cannot kill process {pid} of unit {unit}");
    Ok(())
}
