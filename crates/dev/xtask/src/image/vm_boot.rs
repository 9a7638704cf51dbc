//! Boot files for the virtual machines of a lab: a Debian kernel with all modules, an initramfs that mounts the
//! host's files as the root file system, and an SSH server, which the host does not have.

use std::{
    fs,
    path::{Path, PathBuf},
};

use acp_dev_testkit::cpio::Archive;
use anyhow::{Context as _, Result};

use super::{BUSYBOX, Kernel, Sources, hash, modules, only_match, stored_key, unpack};
use crate::{
    command::{command, output},
    packages,
};

/// Modules of the initramfs, which mount the host's files and a writable overlay. All other modules are loaded from
/// there.
const MODULES: [&str; 3] = ["virtio_pci", "virtiofs", "overlay"];
/// The SSH server, and the only library that a host without the server may lack.
const SERVER: [(&str, &str, &str); 2] =
    [("openssh-server", "./usr/sbin/sshd", "sshd"), ("libwrap0", "*/libwrap.so.0*", "libwrap.so.0")];
const INIT: &str = include_str!("../../machine/init");
const NODE: &str = include_str!("../../machine/node");

/// Returns the directory of the files, even if it does not exist.
pub(crate) fn path(kernel: Kernel) -> PathBuf {
    kernel.directory().join("machine")
}

/// Builds the files if they do not exist. Returns their directory, and notes what was done.
pub(crate) fn ensure(kernel: Kernel, note: &mut String) -> Result<PathBuf> {
    let dir = path(kernel);
    let sources = Sources::find(kernel)?;
    let key = hash(&[&sources.kernel, &sources.busybox, INIT, NODE, include_str!("vm_boot.rs")]);
    if stored_key(&dir, 0).as_ref() == Some(&key) {
        note.push_str("there");
        return Ok(dir);
    }
    let work = kernel.directory().join(format!("machine-{}", std::process::id()));
    fs::create_dir_all(&work).with_context(|| format!("cannot make {}", work.display()))?;
    build(&work, &sources)?;
    fs::write(work.join("key"), format!("{key}\n"))?;
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    fs::rename(&work, &dir).with_context(|| format!("cannot make {}", dir.display()))?;
    note.push_str(&sources.kernel);
    Ok(dir)
}

fn build(work: &Path, sources: &Sources) -> Result<()> {
    let packages = work.join("packages");
    let tree = work.join("modules");
    fs::create_dir_all(&packages)?;
    fs::create_dir_all(&tree)?;
    let servers = SERVER.iter().map(|(package, _, _)| *package);
    let wanted: Vec<&str> = [sources.kernel_package.as_str(), BUSYBOX].into_iter().chain(servers).collect();
    packages::download(&packages, &wanted)?;
    unpack(&packages, &sources.kernel_package, &tree, &["./boot/vmlinuz-*", "./lib/modules/*"])?;
    unpack(&packages, BUSYBOX, &packages, &["./bin/busybox"])?;
    for (package, pattern, name) in SERVER {
        let unpacked = packages.join(name);
        fs::create_dir(&unpacked)?;
        unpack(&packages, package, &unpacked, &[pattern])?;
        fs::copy(file_below(&unpacked)?, work.join(name))?;
    }
    let release = only_match(&tree.join("lib/modules"), "")?;
    let release = release.file_name().context("a kernel has a release")?.to_string_lossy().into_owned();
    output(command("depmod", &["--basedir"]).arg(&tree).arg(&release))?;
    fs::rename(only_match(&tree.join("boot"), "vmlinuz-")?, work.join("vmlinuz"))?;
    fs::write(work.join("initrd"), first_files(&packages.join("bin/busybox"), &tree.join("lib/modules"))?)?;
    fs::write(work.join("node"), NODE)?;
    fs::remove_dir_all(&packages).context("cannot remove the packages")
}

/// Finds the regular file below a directory that contains only one.
fn file_below(dir: &Path) -> Result<PathBuf> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_file() {
            return Ok(entry.path());
        }
        if kind.is_dir() {
            return file_below(&entry.path());
        }
    }
    anyhow::bail!("{} contains no file", dir.display())
}

fn first_files(busybox: &Path, tree: &Path) -> Result<Vec<u8>> {
    let mut archive = Archive::new();
    for dir in ["bin", "dev", "lib", "lib/modules"] {
        archive.directory(dir);
    }
    archive.character_device("dev/console", 5, 1);
    archive.file("bin/busybox", 0o755, &fs::read(busybox)?);
    archive.file("init", 0o755, INIT.as_bytes());
    let mut order = String::new();
    for module in modules::in_load_order(tree, &MODULES)? {
        let name = format!("{}.ko", module.name);
        archive.file(&format!("lib/modules/{name}"), 0o644, &module.bytes);
        order.push_str(&format!("{name}\n"));
    }
    archive.file("lib/modules/order", 0o644, order.as_bytes());
    Ok(archive.finish())
}
