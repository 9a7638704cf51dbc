//! Debian in a virtual machine, with systemd as its first process. QEMU boots a disk that mmdebstrap has filled from
//! the mirror that this machine's apt uses.
//!
//! The disk contains the packages that a node needs, so that the virtual machine needs no network, but nothing of ACP.
//!
//! **Invariants**: the disk is complete or absent. Virtual machines never write to it. QEMU ends with the process that
//! started it.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result};

use crate::{
    command::{command, output, workspace},
    packages,
};

/// Packages of the virtual machine besides those of a node.
const SYSTEM: [&str; 11] = [
    "linux-image-cloud-amd64",
    "systemd-sysv",
    "systemd-timesyncd",
    "bash-completion",
    "dbus",
    "kmod",
    "lvm2-lockd",
    "openssh-server",
    "procps",
    "sanlock",
    "udev",
];
/// Configuration files: name, network connection to this host, and KVM with the processor extensions that QEMU
/// emulates. Nested guests under emulation would take minutes.
const FILES: [(&str, &str); 4] = [
    ("etc/hostname", "n1\n"),
    ("etc/systemd/network/host.network", "[Match]\nType=ether\nName=en* eth*\n[Network]\nDHCP=yes\n"),
    ("etc/modules-load.d/node.conf", "kvm_amd\n"),
    // Without KVM, a guest would run under two levels of emulation and miss every time limit.
    ("etc/acp/hypervisor.toml", "accelerator = \"kvm\"\n"),
];
/// Size of the sparse disk
const DISK_BYTES: u64 = 8 << 30;
/// World wide names of empty SCSI disks of the same size.
pub(super) const LUNS: [&str; 3] = ["0x5000000000000001", "0x5000000000000002", "0x5000000000000003"];
/// The node takes 100 MB, its guest 400. The rest caches the packages. With 3 GiB and without `la57`, a nested guest has
/// crashed the kernel under QEMU 7.2.
const MEMORY_MIB: u32 = 2_048;
/// Processor without the features that QEMU emulates slowly. With `erms`, for example, Linux copies memory byte by byte.
const CPU: &str = "max,-erms,-fsrm";
/// Kernel parameters: a panic ends the machine, and slow features and short timeouts are off, because the processor is
/// emulated.
const KERNEL: &str = "root=/dev/nvme0n1 rw console=ttyS0 panic=-1 nokaslr mitigations=off tsc=reliable clocksource=tsc \
                      norandmaps init_on_alloc=0 systemd.getty_auto=no systemd.default_timeout_start_sec=600";
/// Mounts the disk with the additional files at the path that scripts expect.
const MOUNT: &str = "mountpoint -q /mnt || mount -o ro /dev/vda /mnt";
/// Start of each script: the first command that fails ends it. `not` fails if its command succeeds.
const SHELL: &str = "set -e; not() { if \"$@\"; then return 1; fi; };";
/// Time limit for the machine to reach a state. Its first command takes 30 s on an idle host, and far longer during
/// builds.
const WAIT_LIMIT: Duration = Duration::from_secs(1_800);
/// Pause after a failed check. Without it, the checks take one of the two processors.
const RETRY_PAUSE_S: u32 = 8;
/// Time limit of a command. The longest installs ACP and starts a node: a minute on an idle host.
const COMMAND_LIMIT_S: &str = "1800";

/// Creates the disk of a release, with its kernel and SSH key, if it does not exist. Returns their directory.
pub(super) fn disk(release: &str, note: &mut String) -> Result<PathBuf> {
    let dir = workspace().join("target/debian").join(release);
    if dir.exists() {
        "there".clone_into(note);
        return Ok(dir);
    }
    *note = packages::ensure(&["mmdebstrap", "openssh-client", "e2fsprogs"])?;
    let work = dir.with_extension(std::process::id().to_string());
    fs::create_dir_all(&work).with_context(|| format!("cannot make {}", work.display()))?;
    let tree = work.join("tree");
    let wanted = [&SYSTEM, packages::NODE].concat().join(",");
    let mut filled = command("mmdebstrap", &["--mode=root", "--variant=minbase", "--include", &wanted, release]);
    output(filled.arg(&tree).arg(acp_dev_fixtures::qemu::mirror()?))?;
    fs::create_dir(tree.join("etc/acp"))?;
    for (path, text) in FILES {
        fs::write(tree.join(path), text).with_context(|| format!("cannot write the machine's {path}"))?;
    }
    output(command("systemctl", &["enable", "systemd-networkd.service", "--root"]).arg(&tree))?;
    output(command("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-f"]).arg(work.join("key")))?;
    fs::create_dir_all(tree.join("root/.ssh"))?;
    fs::copy(work.join("key.pub"), tree.join("root/.ssh/authorized_keys"))?;
    fs::copy(tree.join("vmlinuz"), work.join("vmlinuz")).context("the machine has no kernel")?;
    filled_disk(&work.join("disk"), DISK_BYTES, &tree)?;
    fs::remove_dir_all(&tree)?;
    fs::rename(&work, &dir).with_context(|| format!("cannot make {}", dir.display()))?;
    Ok(dir)
}

/// Creates an ext4 disk with the content of a directory.
fn filled_disk(path: &Path, bytes: u64, content: &Path) -> Result<()> {
    File::create(path)?.set_len(bytes)?;
    output(command("mke2fs", &["-q", "-F", "-t", "ext4", "-d"]).arg(content).arg(path)).map(drop)
}

/// A running virtual machine. Dropping it kills QEMU.
#[derive(Debug)]
pub(super) struct Machine {
    dir: PathBuf,
    port: String,
    qemu: Child,
}

impl Machine {
    /// Starts a virtual machine with its own copy of the disk and these files in `/mnt`. Waits until it accepts
    /// commands.
    pub(super) fn boot(dir: &Path, files: &[&Path]) -> Result<Self> {
        let (own, brought) = (dir.join("own"), dir.join("files"));
        drop(fs::remove_dir_all(&brought));
        fs::create_dir(&brought)?;
        let mut bytes = 64 << 20;
        for file in files {
            bytes += fs::copy(file, brought.join(file.file_name().context("a file has a name")?))? * 2;
        }
        filled_disk(&dir.join("brought"), bytes, &brought)?;
        fs::remove_dir_all(&brought)?;
        output(
            command("qemu-img", &["create", "-q", "-f", "qcow2", "-F", "raw", "-b", "disk"]).arg(&own).current_dir(dir),
        )?;
        // If another process takes the port meanwhile, QEMU exits immediately and reports it.
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port().to_string();
        let mut qemu =
            command("setpriv", &["--pdeathsig", "KILL", "qemu-system-x86_64", "-nodefaults", "-no-user-config"]);
        qemu.args(["-display", "none", "-machine", "q35", "-cpu", CPU, "-accel", "tcg", "-smp", "2", "-m"]);
        qemu.arg(MEMORY_MIB.to_string()).args(["-kernel", "vmlinuz", "-append", KERNEL, "-serial", "file:console"]);
        // The disks have different types, because two disks of the same type may swap their device names.
        for (file, format, device) in [("own", "qcow2", "nvme,serial=own"), ("brought", "raw", "virtio-blk-pci")] {
            qemu.arg("-drive").arg(format!("file={file},format={format},if=none,id={file},cache=unsafe"));
            qemu.arg("-device").arg(format!("{device},drive={file}"));
        }
        qemu.args(["-device", "virtio-scsi-pci"]);
        for (number, name) in LUNS.iter().enumerate() {
            File::create(dir.join(name))?.set_len(DISK_BYTES)?;
            qemu.arg("-drive").arg(format!("file={name},format=raw,if=none,id=lun{number},cache=unsafe,discard=unmap"));
            let sector_bytes = if number == 0 { 4_096 } else { 512 };
            qemu.arg("-device").arg(format!("scsi-hd,drive=lun{number},physical_block_size={sector_bytes},wwn={name}"));
        }
        qemu.args(["-device", "virtio-rng-pci", "-device", "virtio-net-pci,netdev=line", "-netdev"]);
        qemu.arg(format!("user,id=line,restrict=on,hostfwd=tcp:127.0.0.1:{port}-10.0.2.15:22"));
        qemu.current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null());
        let machine = Self { dir: dir.to_owned(), port, qemu: qemu.spawn().context("cannot start QEMU")? };
        machine.wait_until("the machine to boot", MOUNT)?;
        Ok(machine)
    }

    /// Runs a script, which must succeed. Returns its output.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        let mut ssh = command("timeout", &[COMMAND_LIMIT_S, "ssh", "-F", "/dev/null", "-p", &self.port, "-i", "key"]);
        // The connection uses a local port of QEMU, so host keys need no check.
        ssh.args(["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR"]);
        // A machine that loses power does not close its connections.
        ssh.args(["-o", "ServerAliveInterval=10", "-o", "ServerAliveCountMax=12"]);
        ssh.args(["-o", "ConnectTimeout=30", "root@127.0.0.1", SHELL, script]);
        output(ssh.current_dir(&self.dir))
    }

    /// Waits until a script succeeds. Returns its output.
    pub(super) fn wait_until(&self, what: &str, script: &str) -> Result<String> {
        let script = format!("trap 'test $? = 0 || sleep {RETRY_PAUSE_S}' EXIT; {script}");
        wait_for(what, WAIT_LIMIT, || self.run(&script).map_err(|error| format!("{error:#}")))
            .with_context(|| format!("see {}", self.dir.join("console").display()))
    }

    /// Reboots the machine with this script, and waits until it accepts commands again.
    pub(super) fn reboot(&self, script: &str) -> Result<()> {
        let boot = self.run("cat /proc/sys/kernel/random/boot_id")?;
        self.run(script)?;
        let script = format!("not grep -q {} /proc/sys/kernel/random/boot_id; {MOUNT}", boot.trim());
        self.wait_until("the machine to boot again", &script).map(drop)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.qemu.kill().and_then(|()| self.qemu.wait().map(drop)) {
            crate::out::line(format_args!("QEMU {} may still run: {error}", self.qemu.id()));
        }
    }
}
