//! Creates a Debian cloud image, with cloud-init, an SSH server and a boot loader, but without host keys, machine id or
//! users with a password. Also creates the disk of a Debian server to import, and a disc with Debian's installer.
//!
//! **Invariant**: each image is complete or absent.

use std::{
    fs::{self, File, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use super::debian::mirror;
use crate::{
    command::{command, output, workspace},
    packages,
};

/// Packages that create the disk.
const TOOLS: [&str; 7] = ["mmdebstrap", "e2fsprogs", "dosfstools", "mtools", "syslinux", "syslinux-common", "fdisk"];

/// Content of a disk.
pub(super) struct Recipe {
    /// Name of the file.
    name: &'static str,
    packages: &'static str,
    /// Script that adjusts the installed system in `$1`.
    script: &'static str,
    /// Parameters of the kernel.
    parameters: &'static str,
    root_sectors: u64,
}

/// The cloud image. Each guest must create its own identity.
pub(super) const CLOUD: Recipe = Recipe {
    name: "systems",
    packages: "linux-image-cloud-amd64,initramfs-tools,zstd,systemd-sysv,systemd-resolved,dbus,udev,iproute2,sudo,cloud-init,netplan.io,openssh-server,qemu-guest-agent",
    script: "rm -f $1/etc/ssh/ssh_host_* $1/etc/hostname; : >$1/etc/machine-id; systemctl enable systemd-networkd.service --root $1",
    parameters: "root=/dev/vda2 net.ifnames=0 no_timer_check systemd.default_timeout_start_sec=600",
    root_sectors: 6 << 21,
};

/// A server as it comes from VMware: its initramfs supports only SATA, and `ens192` has a static address. It serves `/etc`.
pub(super) const FOREIGN: Recipe = Recipe {
    name: "foreign",
    packages: "linux-image-amd64,initramfs-tools,systemd-sysv,udev,ifupdown,busybox",
    script: r"cd $1
        printf 'allow-hotplug ens192\niface ens192 inet static\n\taddress 10.55.0.17/24\n' >etc/network/interfaces
        echo '/dev/sda2 / ext4 defaults 0 1' >etc/fstab; echo foreign >etc/index.html
        printf '#!/bin/sh\nbusybox httpd -h /etc\n' >etc/rc.local; chmod +x etc/rc.local
        echo MODULES=list >etc/initramfs-tools/conf.d/sata; printf 'ahci\nsd_mod\next4\n' >etc/initramfs-tools/modules
        rm -r lib/modules/*/kernel/sound lib/modules/*/kernel/drivers/gpu lib/modules/*/kernel/drivers/media
        chroot . update-initramfs -u",
    parameters: "root=/dev/sda2 no_timer_check",
    root_sectors: 1 << 21,
};

/// The netboot installer, and the script that creates a disc from it with its console on the serial port.
const INSTALLER: &str = "debian-installer-12-netboot-amd64";
const DISC: &str = "mkdir -p disc/isolinux; dpkg-deb --extract debian-installer-*.deb tree
    for file in linux initrd.gz; do cp $(find tree -path '*/text/*' -type f -name $file) disc/isolinux; done
    cp /usr/lib/ISOLINUX/isolinux.bin /usr/lib/syslinux/modules/bios/ldlinux.c32 disc/isolinux
    echo 'DEFAULT linux initrd=initrd.gz console=ttyS0 no_timer_check' >disc/isolinux/isolinux.cfg
    xorriso -as mkisofs -quiet -o iso -b isolinux/isolinux.bin -c isolinux/boot.cat -no-emul-boot -boot-load-size 4 -boot-info-table disc";

const SECTOR: u64 = 512;
/// Boot partition with the kernel and initramfs: first sector and number of sectors.
const BOOT: (u64, u64) = (2_048, 262_144);
const ROOT_START: u64 = BOOT.0 + BOOT.1;

/// Creates the disk if it does not exist. Returns its path.
pub(super) fn disk(recipe: &Recipe, note: &mut String) -> Result<PathBuf> {
    let disk = workspace().join(format!("target/debian/{}.qcow2", recipe.name));
    if disk.exists() {
        "there".clone_into(note);
        return Ok(disk);
    }
    *note = packages::ensure(&TOOLS)?;
    let work = disk.with_extension(std::process::id().to_string());
    fs::create_dir_all(&work).with_context(|| format!("cannot make {}", work.display()))?;
    let tree = work.join("tree");
    let mut filled = command("mmdebstrap", &["--mode=root", "--variant=minbase", "--include", recipe.packages]);
    filled.arg(format!("--customize-hook={}", recipe.script)).arg("bookworm").arg(&tree).arg(mirror()?);
    output(&mut filled)?;
    assemble(recipe, &work, &tree)?;
    output(command("qemu-img", &["convert", "-f", "raw", "-O", "qcow2", "raw", "qcow2"]).current_dir(&work))?;
    fs::rename(work.join("qcow2"), &disk)?;
    fs::remove_dir_all(&work).context("cannot remove the work directory of the disk")?;
    Ok(disk)
}

/// Creates the disc if it does not exist. Returns its path.
pub(super) fn installer(note: &mut String) -> Result<PathBuf> {
    let disc = workspace().join("target/debian/installer.iso");
    if disc.exists() {
        "there".clone_into(note);
        return Ok(disc);
    }
    *note = packages::ensure(&["xorriso", "isolinux", "syslinux-common"])?;
    let work = disc.with_extension(std::process::id().to_string());
    fs::create_dir_all(&work).with_context(|| format!("cannot make {}", work.display()))?;
    packages::download(&work, &[INSTALLER])?;
    output(command("sh", &["-e", "-c", DISC]).current_dir(&work))?;
    fs::rename(work.join("iso"), &disc)?;
    fs::remove_dir_all(&work).context("cannot remove the work directory of the disc")?;
    Ok(disc)
}

/// Writes the boot loader, partitions and file systems without mounting them.
fn assemble(recipe: &Recipe, work: &Path, tree: &Path) -> Result<()> {
    let here = |program: &str, arguments: &[&str]| output(command(program, arguments).current_dir(work)).map(drop);
    for (from, to) in [("vmlinuz", "vmlinuz"), ("initrd.img", "initrd")] {
        fs::copy(tree.join(from), work.join(to)).with_context(|| format!("the disk has no {from}"))?;
    }
    let Recipe { parameters, root_sectors, .. } = recipe;
    let menu = format!(
        "DEFAULT debian\nLABEL debian\n  KERNEL vmlinuz\n  INITRD initrd\n  APPEND {parameters} rw console=ttyS0\n"
    );
    fs::write(work.join("syslinux.cfg"), menu)?;
    let table = format!("label: dos\n{},{},c,*\n{ROOT_START},{root_sectors},83\n", BOOT.0, BOOT.1);
    fs::write(work.join("table"), table)?;
    File::create(work.join("raw"))?.set_len((ROOT_START + root_sectors) * SECTOR)?;
    here("sh", &["-c", "sfdisk --quiet raw <table"])?;
    let loader = fs::read("/usr/lib/SYSLINUX/mbr.bin").or_else(|_moved| fs::read("/usr/lib/syslinux/mbr/mbr.bin"))?;
    OpenOptions::new().write(true).open(work.join("raw"))?.write_all_at(&loader, 0)?;
    let (start, kib) = (BOOT.0.to_string(), (BOOT.1 / 2).to_string());
    // Otherwise mkfs.vfat would choose the FAT type by the size of the whole disk.
    here("mkfs.vfat", &["-F", "16", "-s", "8", "-n", "BOOT", "-h", &start, "--offset", &start, "raw", &kib])?;
    let bytes = (BOOT.0 * SECTOR).to_string();
    here("syslinux", &["--install", "--offset", &bytes, "raw"])?;
    here("mcopy", &["-i", &format!("raw@@{bytes}"), "vmlinuz", "initrd", "syslinux.cfg", "::"])?;
    let (offset, blocks) = (format!("offset={}", ROOT_START * SECTOR), format!("{}k", root_sectors / 2));
    here("mke2fs", &["-q", "-F", "-t", "ext4", "-E", &offset, "-d", "tree", "raw", &blocks])
}
