//! Installs the virtio drivers in a guest, with `virt-v2v-in-place`.
//!
//! **Invariant**: the program only writes to overlays. The converted disks change only if the guest then has the drivers.

use std::{
    fmt::Write as _,
    fs::{self, File},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::Failure;
use acp_core_import::reader::Drivers;
use acp_io_command::{Command, ProcessError};

use crate::{files::Scratch, guest::is_installed};

/// Name of this step for users.
pub(crate) const STEP: &str = "installing the virtio drivers in the guest";

const PROGRAM: &str = "virt-v2v-in-place";

/// Where virt-v2v looks for the drivers of Windows by itself.
const WINDOWS_DRIVERS: &str = "/usr/share/virtio-win";

/// Time limit for each program. Without KVM, a new initramfs takes minutes, and new SELinux labels an hour.
const LIMIT: Duration = Duration::from_secs(3 * 3600);

/// The only report of the result that all versions have.
const SUCCESS: &str = "This guest has virtio drivers installed";

/// Returns the guests that can get drivers on this host.
pub(crate) fn available() -> Drivers {
    match (is_installed(PROGRAM), Path::new(WINDOWS_DRIVERS).exists()) {
        (false, _) => Drivers::None,
        (true, false) => Drivers::Linux,
        (true, true) => Drivers::All,
    }
}

/// Installs the drivers in the guest on these qcow2 files. The inner error is the reason why the guest stays unchanged.
pub(crate) async fn install(
    files: &[File],
    windows_drivers: Option<&Path>,
    has_kvm: bool,
    scratch: &Scratch,
) -> Result<Result<(), String>, Failure> {
    scratch.progress.say(STEP);
    let (directory, mut disks) = (scratch.directory()?, String::new());
    let qemu_img = || Command::new("qemu-img").directory(directory.path()).time_limit(LIMIT);
    let overlays: Vec<String> = (0..files.len()).map(|index| format!("{index}.qcow2")).collect();
    for ((file, overlay), letter) in files.iter().zip(&overlays).zip('a'..='z') {
        // The programs that virt-v2v starts inherit no descriptors.
        let base = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        let created = qemu_img().args(["create", "-f", "qcow2", "-F", "qcow2", "-b", &base, overlay]).run_ok().await;
        created.map_err(|error| scratch.failure(&error))?;
        let source = format!("<driver type='qcow2'/><source file='{overlay}'/><target dev='sd{letter}' bus='scsi'/>");
        write!(disks, "<disk type='file' device='disk'>{source}</disk>").expect("a string can be written");
    }
    let description = format!("<domain type='kvm'><name>guest</name><devices>{disks}</devices></domain>");
    fs::write(directory.path().join("guest.xml"), description).map_err(|error| scratch.failure(&error))?;

    let mut command =
        Command::new(PROGRAM).directory(directory.path()).time_limit(LIMIT).env("LIBGUESTFS_BACKEND", "direct");
    let inherited =
        ["HOME", "TMPDIR", "XDG_RUNTIME_DIR", "LIBGUESTFS_CACHEDIR"].map(|name| (name, std::env::var_os(name)));
    let own = [
        ("VIRTIO_WIN", windows_drivers.map(|path| PathBuf::from(path).into())),
        ("LIBGUESTFS_BACKEND_SETTINGS", (!has_kvm).then(|| "force_tcg".into())),
        // Two processors that QEMU 7.2 emulates hang now and then.
        ("LIBGUESTFS_APPEND", (!has_kvm).then(|| "nr_cpus=1".into())),
    ];
    for (name, value) in inherited.into_iter().chain(own).filter_map(|(name, value)| Some((name, value?))) {
        command = command.env(name, value);
    }
    match command.args(["--root", "single", "-i", "libvirtxml", "guest.xml"]).run_ok().await {
        Ok(output) if output.text().contains(SUCCESS) => {}
        Ok(_output) => return Ok(Err("virt-v2v has found no drivers for it".to_owned())),
        Err(error) => return Ok(Err(reason(&error))),
    }
    for overlay in &overlays {
        qemu_img()
            .args(["commit", "-d", "-f", "qcow2", overlay])
            .run_ok()
            .await
            .map_err(|error| scratch.failure(&error))?;
    }
    Ok(Ok(()))
}

/// Returns the first line of the error of virt-v2v.
fn reason(error: &ProcessError) -> String {
    let line = error.stderr().lines().find_map(|line| line.split_once(": error: "));
    let text = line.map_or_else(|| error.to_string(), |(_program, text)| format!("virt-v2v says: {text}"));
    text.chars().filter(|letter| !letter.is_control()).take(200).collect()
}
