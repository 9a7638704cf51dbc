//! Builds the demo image: Debian's cloud kernel and busybox on a bootable disk. Needs no root, loop devices or mounts.
//!
//! The files of the guest are in `guest/`.
//!
//! **Invariant**: the image in `target/acp-image` is complete or absent. It is rebuilt if the version of the kernel or
//! busybox, or a file of the guest, changes.

mod modules;
pub(crate) mod vm_boot;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use acp_dev_testkit::cpio::Archive;
use anyhow::{Context as _, Result, bail};
use sha2::{Digest as _, Sha256};

use crate::{
    command::{command, output, run, workspace},
    out, packages,
};

/// One of Debian's kernels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kernel {
    /// Small, with drivers for virtual hardware only.
    Cloud,
    /// With all drivers, for tests of passthrough.
    Full,
}

impl Kernel {
    /// Returns the package that depends on its current version.
    const fn meta_package(self) -> &'static str {
        match self {
            Self::Cloud => "linux-image-cloud-amd64",
            Self::Full => "linux-image-amd64",
        }
    }

    fn directory(self) -> PathBuf {
        workspace().join(if self == Self::Cloud { "target/acp-image" } else { "target/acp-image/full" })
    }

    /// Returns the additional modules that the guest loads.
    const fn modules(self) -> &'static [&'static str] {
        match self {
            Self::Cloud => &[],
            Self::Full => &["nvme", "xhci-pci", "sd_mod", "usb-storage"],
        }
    }
}

/// File name of the image.
const IMAGE: &str = "demo.qcow2";
/// Provides the guest's shell, DHCP client, web server and init.
const BUSYBOX: &str = "busybox-static";
/// Size of the disk. The kernel takes 14 MB; guests can use the rest. Zeroes take no space in a qcow2.
const DISK_BYTES: u64 = 64 << 20;
/// Kernel modules for the guest's disk, network, power button, entropy, cloud-init disk and shared directories.
const MODULES: [&str; 10] = [
    "virtio_pci",
    "virtio_blk",
    "virtio_net",
    "virtio-rng",
    "button",
    "evdev",
    "vfat",
    "nls_cp437",
    "nls_ascii",
    "virtiofs",
];
/// Kernel modules that the guest has, but does not load by itself.
const OPTIONAL_MODULES: [&str; 2] = ["virtio_balloon", "efivarfs"];
/// Script with which the UEFI shell boots the kernel.
const STARTUP: &str = "fs0:\\vmlinuz.efi initrd=initrd console=ttyS0 quiet no_timer_check\r\n";
/// Boots immediately, with the console on the serial port. On a busy host with an emulated timer, the kernel would
/// otherwise consider the timer broken and stop.
const SYSLINUX: &str = "DEFAULT acp\nPROMPT 0\nLABEL acp\n  LINUX vmlinuz.efi\n  INITRD initrd\n  APPEND console=ttyS0 quiet no_timer_check\n";

/// Files of the guest: path, mode, content.
const GUEST: [(&str, u32, &str); 6] = [
    ("etc/inittab", 0o644, include_str!("../guest/inittab")),
    ("etc/rc", 0o755, include_str!("../guest/rc")),
    ("etc/udhcpc", 0o755, include_str!("../guest/udhcpc")),
    ("etc/acpi/PWRF/00000080", 0o755, include_str!("../guest/power")),
    ("etc/profile", 0o644, include_str!("../guest/profile")),
    ("etc/passwd", 0o644, "root::0:0:root:/root:/bin/sh\n"),
];

/// Returns the path of the image, even if it does not exist.
pub(crate) fn path() -> PathBuf {
    Kernel::Cloud.directory().join(IMAGE)
}

/// Returns the release of the kernel in the image and in the machines of a lab, as `uname -r` prints it.
pub(crate) fn kernel_release() -> Result<String> {
    Ok(Sources::find(Kernel::Cloud)?.kernel_package.trim_start_matches("linux-image-").to_owned())
}

/// Builds the image if it does not exist, as a step with a progress line. Returns its path.
pub(crate) fn step() -> Result<PathBuf> {
    step_with(Kernel::Cloud)
}

/// The same with the given kernel.
pub(crate) fn step_with(kernel: Kernel) -> Result<PathBuf> {
    out::quiet_step("demo image", |note| ensure(kernel, note))
}

/// Builds the image if it does not exist. Returns its path, and notes what was done.
fn ensure(kernel: Kernel, note: &mut String) -> Result<PathBuf> {
    let dir = kernel.directory();
    let path = || dir.join(IMAGE);
    fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    let sources = match Sources::find(kernel) {
        Ok(sources) => sources,
        Err(_no_lists) if path().exists() && stored_key(&dir, 1) == Some(recipe()) => {
            note.push_str("exists; Debian's package lists are missing, so its kernel may be outdated");
            return Ok(path());
        }
        Err(no_lists) => return Err(no_lists),
    };
    if path().exists() && stored_key(&dir, 0) == Some(sources.key()) {
        note.push_str("there");
        return Ok(path());
    }
    let packages = packages::ensure(packages::IMAGE)?;
    build(&dir, &sources, kernel.modules())?;
    let size = fs::metadata(path())?.len();
    note.push_str(&format!("{} and {}, {} MB; packages {packages}", sources.kernel, sources.busybox, size >> 20));
    Ok(path())
}

/// Returns a line of the file that describes the existing image: first its key, then its recipe.
fn stored_key(dir: &Path, line: usize) -> Option<String> {
    fs::read_to_string(dir.join("key")).ok()?.lines().nth(line).map(str::to_owned)
}

/// Packages for the image, with their versions.
struct Sources {
    kernel_package: String,
    kernel: String,
    busybox: String,
}

impl Sources {
    /// Reads the package lists, and downloads them first if there are none.
    fn find(kernel: Kernel) -> Result<Self> {
        if !cfg!(target_arch = "x86_64") {
            bail!("cannot build the demo image: it needs an amd64 machine; use `--no-demo`");
        }
        if packages::candidate(kernel.meta_package()).is_none() {
            packages::update()?;
        }
        let kernel_package =
            packages::dependency(kernel.meta_package(), "linux-image-").context("Debian's lists have no kernel")?;
        let version = packages::candidate(&kernel_package).context("Debian's lists have no version of the kernel")?;
        let busybox = packages::candidate(BUSYBOX).context("Debian's lists have no busybox-static")?;
        Ok(Self {
            kernel: format!("{kernel_package} {version}"),
            busybox: format!("{BUSYBOX} {busybox}"),
            kernel_package,
        })
    }

    fn key(&self) -> String {
        hash(&[&self.kernel, &self.busybox, &recipe()])
    }
}

/// Returns a hash of all our files that affect the image.
fn recipe() -> String {
    let mut parts = vec![
        SYSLINUX,
        include_str!("image.rs"),
        include_str!("../../testkit/src/cpio.rs"),
        include_str!("image/modules.rs"),
    ];
    parts.extend(GUEST.iter().map(|(_, _, content)| *content));
    hash(&parts)
}

fn hash(parts: &[&str]) -> String {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part.len().to_le_bytes());
        hasher.update(part.as_bytes());
    }
    hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn build(dir: &Path, sources: &Sources, more_modules: &[&str]) -> Result<()> {
    // Two builds can run at the same time. Each renames a complete image into place.
    let work = dir.join(format!("work-{}", std::process::id()));
    fs::create_dir_all(&work)?;
    packages::download(&work, &[&sources.kernel_package, BUSYBOX])?;
    let tree = work.join("tree");
    fs::create_dir(&tree)?;
    unpack(&work, &sources.kernel_package, &tree, &["./boot/vmlinuz-*", "./lib/modules/*/kernel/*.ko"])?;
    unpack(&work, BUSYBOX, &tree, &["./bin/busybox"])?;
    initramfs(&tree, more_modules, &work.join("initrd"))?;
    let kernel = only_match(&tree.join("boot"), "vmlinuz-")?;
    disk(&work, &kernel)?;
    fs::rename(work.join(IMAGE), dir.join(IMAGE))?;
    fs::write(dir.join("key"), format!("{}\n{}\n", sources.key(), recipe()))?;
    fs::remove_dir_all(&work).context("cannot remove the work directory of the image")
}

/// Unpacks some files of a downloaded package.
fn unpack(dir: &Path, package: &str, into: &Path, patterns: &[&str]) -> Result<()> {
    let archive = only_match(dir, &format!("{package}_"))?;
    let mut reader = Command::new("dpkg-deb").arg("--fsys-tarfile").arg(archive).stdout(Stdio::piped()).spawn()?;
    let stdout = reader.stdout.take().expect("standard output is piped");
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--wildcards", "--directory"]).arg(into).args(patterns).stdin(stdout);
    run(&mut tar)?;
    if !reader.wait()?.success() {
        bail!("cannot read the package {package}");
    }
    Ok(())
}

fn only_match(dir: &Path, prefix: &str) -> Result<PathBuf> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut found = entries
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)));
    found.next().with_context(|| format!("{} contains nothing that begins with {prefix}", dir.display()))
}

/// Writes the guest's initramfs: busybox, the modules in load order, the guest's files.
fn initramfs(tree: &Path, more_modules: &[&str], into: &Path) -> Result<()> {
    let modules =
        modules::in_load_order(&tree.join("lib/modules"), &[&MODULES[..], more_modules, &OPTIONAL_MODULES].concat())?;
    let mut archive = Archive::new();
    for dir in [
        "bin",
        "dev",
        "etc",
        "etc/acpi",
        "etc/acpi/PWRF",
        "lib",
        "lib/modules",
        "proc",
        "root",
        "sbin",
        "sys",
        "tmp",
        "usr",
    ] {
        archive.directory(dir);
    }
    archive.directory("usr/bin");
    archive.directory("usr/sbin");
    archive.character_device("dev/console", 5, 1);
    archive.file("bin/busybox", 0o755, &fs::read(tree.join("bin/busybox"))?);
    archive.symlink("init", "bin/busybox");
    archive.symlink("bin/sh", "busybox");
    for (path, mode, content) in GUEST {
        archive.file(path, mode, content.as_bytes());
    }
    let mut order = String::new();
    for module in &modules {
        let name = format!("{}.ko", module.name);
        archive.file(&format!("lib/modules/{name}"), 0o644, &module.bytes);
        if !OPTIONAL_MODULES.contains(&module.name.as_str()) {
            order.push_str(&format!("{name}\n"));
        }
    }
    archive.file("lib/modules/order", 0o644, order.as_bytes());
    let plain = into.with_extension("cpio");
    fs::write(&plain, archive.finish())?;
    let compressed = fs::File::create(into)?;
    run(command("gzip", &["-9", "--no-name", "--stdout"]).arg(plain).stdout(compressed))
}

/// Writes the boot loader, kernel and initramfs to a FAT disk without partitions, and compresses it.
fn disk(work: &Path, kernel: &Path) -> Result<()> {
    fs::write(work.join("syslinux.cfg"), SYSLINUX)?;
    fs::write(work.join("startup.nsh"), STARTUP)?;
    let raw = work.join("demo.raw");
    fs::File::create(&raw)?.set_len(DISK_BYTES)?;
    let here = |program: &str, arguments: &[&str]| output(command(program, arguments).current_dir(work));
    here("mkfs.vfat", &["-n", "ACP", "demo.raw"])?;
    here("syslinux", &["--install", "demo.raw"])?;
    output(command("mcopy", &["-i", "demo.raw"]).arg(kernel).arg("::vmlinuz.efi").current_dir(work))?;
    here("mcopy", &["-i", "demo.raw", "initrd", "syslinux.cfg", "startup.nsh", "::"])?;
    here("qemu-img", &["convert", "-c", "-f", "raw", "-O", "qcow2", "demo.raw", "demo.qcow2"])?;
    Ok(())
}
