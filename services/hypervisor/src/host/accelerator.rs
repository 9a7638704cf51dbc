//! Probe for a working KVM: it boots a small disk.
//!
//! `/dev/kvm` can exist, create a machine and even run a few instructions, and still boot nothing. So the probe is a
//! boot: the firmware reads a sector from a disk, and the code in the sector writes a marker to the serial port. A
//! success is stored and stays valid until the host reboots or QEMU is upgraded. After a failure, the probe is repeated.

use std::os::unix::fs::MetadataExt as _;
use std::{
    fs::OpenOptions,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::Failure;
use acp_core_system::command_line::Accelerator;
use acp_io_command::{Command, ProcessError};
use acp_io_rpc::Backoff;
use acp_wire_api::hypervisor::MachineHost;
use acp_wire_model::{
    machine_type::MachineType,
    node::NodeStatus,
    system::{HARDWARE_NEWEST, SystemSpec},
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    config::{AcceleratorChoice, Config},
    host::{
        self,
        cpu_models::{self, BestModel},
    },
    persist,
};

/// Time limit for the first start of QEMU. After a boot it reads all its libraries from a busy disk, and giving up early
/// would leave every guest of the node with emulation.
const FIRST_START_LIMIT: Duration = Duration::from_secs(300);

const DEVICE: &str = "/dev/kvm";

/// Pause before a failed probe is repeated.
const PROBE_PAUSE: Duration = Duration::from_secs(60);

/// Interval of looking for the device of KVM, whose appearance ends that pause.
const DEVICE_PAUSE: Duration = Duration::from_secs(1);

/// Result of the probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Accelerator that QEMU uses.
    pub(crate) accelerator: Accelerator,
    /// Reason for the choice, as a sentence.
    pub(crate) reason: String,
    /// Whether the processor supports virtualization, but KVM does not work. Virtual machines wait for it.
    pub(crate) is_kvm_broken: bool,
    /// QEMU version; empty if QEMU is not installed.
    pub(crate) qemu: String,
    /// Oldest and newest machine type that this QEMU supports; `None` if QEMU does not list them.
    pub(crate) machines: Option<[MachineType; 2]>,
    /// Best supported CPU model; `None` if it could not be tested.
    pub(crate) cpu: Option<BestModel>,
}

impl Verdict {
    /// Refuses to emulate a guest on a host that should have KVM. The text follows the name of the node.
    pub(crate) fn check_kvm(&self) -> Result<(), String> {
        match self.is_kvm_broken {
            true => Err(format!(
                "has no working KVM ({}); load its module, or allow slow emulation with accelerator = \"tcg\" in hypervisor.toml",
                self.reason
            )),
            false => Ok(()),
        }
    }
    /// Returns the status of this node with the results of the probe. The other fields are those of `status`.
    pub(crate) fn describe(&self, status: NodeStatus) -> NodeStatus {
        NodeStatus {
            accelerator: self.accelerator.name().to_owned(),
            accelerator_reason: self.reason.clone(),
            is_kvm_broken: self.is_kvm_broken,
            cpu_vendor: host::vendor_id().to_owned(),
            cpu_name: host::cpu_name().to_owned(),
            hardware_newest: Some(HARDWARE_NEWEST),
            qemu: self.qemu.clone(),
            machine_oldest: self.machines.map(|[oldest, _newest]| oldest),
            machine_newest: self.machines.map(|[_oldest, newest]| newest),
            cpu_model: self.cpu.as_ref().map(|best| best.model),
            cpu_model_reason: self.cpu.as_ref().map(|best| best.reason.clone()).unwrap_or_default(),
            cpu_features: self.cpu.as_ref().map(|best| best.features.clone()).unwrap_or_default(),
            ..status
        }
    }
}

/// Contents of `accelerator.json`.
#[derive(Debug, Serialize, Deserialize)]
struct CachedProbe {
    boot_id: String,
    qemu: String,
    reason: String,
}

/// Waits for the verdict, and returns the status of this node as far as it follows from that.
pub(crate) async fn status(verdict: &watch::Receiver<Option<Verdict>>) -> Result<NodeStatus, Failure> {
    let mut verdict = verdict.clone();
    let decided = verdict
        .wait_for(Option::is_some)
        .await
        .ok()
        .and_then(|decided| Some(decided.as_ref()?.describe(NodeStatus::default())));
    decided.ok_or_else(|| Failure::unavailable("the hypervisor is ending"))
}

/// Returns the properties of this host on which a live migration of a system depends.
pub(crate) async fn machine_host(
    verdict: &watch::Receiver<Option<Verdict>>,
    spec: &SystemSpec,
) -> Result<MachineHost, Failure> {
    Ok(MachineHost::of(&status(verdict).await?, spec))
}

/// Text that the boot sector writes to the serial port.
const MARKER: &str = "ACP-BOOTED";

/// Address at which the BIOS loads a boot sector.
const LOADED_AT: u16 = 0x7c00;

/// Writes [`MARKER`] to COM1 (port 0x3f8) and halts.
const CODE: [u8; 22] = [
    0xfc, // cld
    0x31, 0xc0, // xor ax, ax
    0x8e, 0xd8, // mov ds, ax
    0xbe, 0x16, 0x7c, // mov si, LOADED_AT + 22
    0xba, 0xf8, 0x03, // mov dx, 0x3f8
    0xac, // next: lodsb
    0x84, 0xc0, // test al, al
    0x74, 0x03, // jz halt
    0xee, // out dx, al
    0xeb, 0xf8, // jmp next
    0xf4, // halt: hlt
    0xeb, 0xfd, // jmp halt
];

/// Size of the disk. The firmware computes it in cylinders, and does not boot a disk smaller than one cylinder.
const DISK_BYTES: usize = 1 << 20;

/// Builds a disk whose boot sector writes the marker.
fn boot_disk() -> Vec<u8> {
    let mut disk = vec![0; DISK_BYTES];
    disk[..CODE.len()].copy_from_slice(&CODE);
    disk[CODE.len()..CODE.len() + MARKER.len()].copy_from_slice(MARKER.as_bytes());
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    debug_assert_eq!(u16::from_le_bytes([CODE[6], CODE[7]]), LOADED_AT + 22);
    disk
}

/// Chooses the accelerator, from the stored verdict or with a test boot, and finds the machine types and CPU
/// models that QEMU supports with it.
pub(crate) async fn decide(config: &Config, state: &Path) -> Verdict {
    let decided = decide_accelerator(config, state).await;
    let (machines, cpu) = tokio::join!(machines(&config.qemu), cpu_models::probe(&config.qemu, decided.accelerator));
    Verdict { machines, cpu, ..decided }
}

async fn decide_accelerator(config: &Config, state: &Path) -> Verdict {
    let qemu = match version(&config.qemu).await {
        Ok(qemu) => qemu,
        Err(error) => {
            tracing::warn!(%error, "cannot read the version of QEMU");
            let verdict = if config.accelerator == AcceleratorChoice::Kvm { kvm } else { tcg };
            return verdict(format!("QEMU does not answer ({error}); nothing was probed"), String::new());
        }
    };
    match config.accelerator {
        AcceleratorChoice::Tcg => tcg("the configuration selects tcg".to_owned(), qemu),
        AcceleratorChoice::Kvm => kvm("the configuration selects kvm".to_owned(), qemu),
        AcceleratorChoice::Probe if host::has_virtualization() => kept_or_probed(config, state, qemu).await,
        AcceleratorChoice::Probe => {
            tcg("the processor has no virtualization (vmx or svm), or the firmware has disabled it".to_owned(), qemu)
        }
    }
}

async fn kept_or_probed(config: &Config, state: &Path, qemu: String) -> Verdict {
    let boot_id = host::boot_id().unwrap_or_default();
    let file = state.join("accelerator.json");
    match persist::read::<CachedProbe>(&file) {
        Ok(Some(kept)) if !boot_id.is_empty() && kept.boot_id == boot_id && kept.qemu == qemu => {
            return kvm(kept.reason, qemu);
        }
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, "cannot read the stored accelerator verdict; probing again"),
    }
    let verdict = probe(config, state, qemu).await;
    tracing::info!(accelerator = %verdict.accelerator, reason = verdict.reason, "KVM was tested");
    if verdict.accelerator != Accelerator::Kvm {
        return Verdict { is_kvm_broken: true, ..verdict };
    }
    let kept = CachedProbe { boot_id, qemu: verdict.qemu.clone(), reason: verdict.reason.clone() };
    if let Err(error) = persist::write(&file, &kept) {
        tracing::warn!(%error, "cannot store the accelerator verdict; the next start probes again");
    }
    verdict
}

fn open_device() -> io::Result<std::fs::File> {
    OpenOptions::new().read(true).write(true).open(DEVICE)
}

/// Returns the group and the mode of KVM's device, if it exists.
pub(crate) fn device_permissions() -> Option<(u32, u32)> {
    std::fs::metadata(DEVICE).ok().map(|device| (device.gid(), device.mode()))
}

/// Waits until a failed probe should be repeated. Returns false if this process has to be restarted for that: it gets the group of
/// the device only at its start, when the permissions were `at_start`.
pub(crate) async fn until_next_probe(at_start: Option<(u32, u32)>) -> bool {
    let (deadline, mut pause) = (tokio::time::Instant::now() + PROBE_PAUSE, Backoff::new(DEVICE_PAUSE, DEVICE_PAUSE));
    let before = device_permissions();
    while device_permissions() == before && pause.until(deadline).await {}
    device_permissions() == at_start
        || !open_device().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

async fn probe(config: &Config, state: &Path, qemu: String) -> Verdict {
    if let Err(error) = open_device() {
        return tcg(format!("/dev/kvm cannot be opened: {error}"), qemu);
    }
    let limit = config.probe_timeout();
    let started = tokio::time::Instant::now();
    match boot(&config.qemu, Accelerator::Kvm, state, limit).await {
        Ok(true) => kvm(format!("a boot sector ran under KVM after {} ms", started.elapsed().as_millis()), qemu),
        Ok(false) => tcg("QEMU ended under KVM before a boot sector ran".to_owned(), qemu),
        Err(BootError::Process(ProcessError::TimedOut { .. })) => {
            tcg(format!("/dev/kvm opens, but a boot sector did not run within {} ms", limit.as_millis()), qemu)
        }
        Err(error) => tcg(format!("the KVM test could not be run: {error}"), qemu),
    }
}

/// Reason why the test boot could not run.
#[derive(Debug, thiserror::Error)]
enum BootError {
    /// The disk could not be written.
    #[error("cannot write the disk {} ({kind})", path.display())]
    Disk { path: PathBuf, kind: io::ErrorKind },
    /// QEMU could not be run.
    #[error(transparent)]
    Process(#[from] ProcessError),
}

/// Boots the test disk. Returns whether the marker was seen.
async fn boot(qemu: &str, accelerator: Accelerator, state: &Path, limit: Duration) -> Result<bool, BootError> {
    let path = state.join("probe.img");
    std::fs::write(&path, boot_disk()).map_err(|error| BootError::Disk { path: path.clone(), kind: error.kind() })?;
    let cpu = if accelerator == Accelerator::Kvm { "host" } else { "max" };
    let disk = format!("if=virtio,format=raw,read-only=on,file={}", path.display());
    let mut process = Command::new(qemu)
        .args(["-name", "acp-probe", "-machine", "q35", "-accel", accelerator.name(), "-cpu", cpu, "-m", "32M"])
        .args(["-nodefaults", "-no-user-config", "-display", "none", "-monitor", "none", "-serial", "stdio"])
        .args(["-drive", &disk])
        .time_limit(limit)
        .start()?;
    let mut seen = Vec::new();
    let mut chunk = [0; 256];
    loop {
        let count = process.read(&mut chunk).await?;
        seen.extend_from_slice(&chunk[..count]);
        if seen.windows(MARKER.len()).any(|window| window == MARKER.as_bytes()) {
            return Ok(true);
        }
        if count == 0 || seen.len() > SEEN_BYTES_MAX {
            return Ok(false);
        }
    }
}

/// Limit for the output that is searched for the marker; the firmware itself writes one screen at most.
const SEEN_BYTES_MAX: usize = 64 << 10;

/// Returns the oldest and the newest machine type that this QEMU supports.
async fn machines(qemu: &str) -> Option<[MachineType; 2]> {
    let output = Command::new(qemu).args(["-machine", "help"]).run_ok().await.ok()?;
    let text = output.text();
    let known = || text.lines().filter_map(|line| line.split_whitespace().next()?.parse::<MachineType>().ok());
    Some([known().min()?, known().max()?])
}

async fn version(qemu: &str) -> Result<String, ProcessError> {
    let output = Command::new(qemu).arg("--version").time_limit(FIRST_START_LIMIT).run_ok().await?;
    let text = output.text();
    let line = text.lines().next().unwrap_or_default();
    Ok(line.strip_prefix("QEMU emulator version ").unwrap_or(line).to_owned())
}

fn kvm(reason: String, qemu: String) -> Verdict {
    Verdict { accelerator: Accelerator::Kvm, reason, is_kvm_broken: false, qemu, machines: None, cpu: None }
}

fn tcg(reason: String, qemu: String) -> Verdict {
    Verdict { accelerator: Accelerator::Tcg, reason, is_kvm_broken: false, qemu, machines: None, cpu: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit is generous: only a broken boot reaches it.
    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test]
    #[ignore = "needs QEMU; run `cargo xtask test`"]
    async fn the_boot_sector_boots() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let booted = boot("qemu-system-x86_64", Accelerator::Tcg, directory.path(), LIMIT).await;
        assert!(matches!(booted, Ok(true)), "{booted:?}");
    }

    #[tokio::test]
    async fn configured_kvm_is_kept_when_qemu_does_not_answer() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = Config { accelerator: AcceleratorChoice::Kvm, qemu: "false".to_owned(), ..Config::default() };
        let verdict = decide_accelerator(&config, directory.path()).await;
        assert_eq!(verdict.accelerator, Accelerator::Kvm, "{verdict:?}");
        assert!(verdict.reason.contains("QEMU does not answer"), "{verdict:?}");
    }

    #[tokio::test]
    async fn a_kvm_verdict_is_valid_for_one_boot_and_qemu_version() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kept = CachedProbe {
            boot_id: host::boot_id().expect("a boot id"),
            qemu: "1.0".to_owned(),
            reason: "kept".to_owned(),
        };
        persist::write(&directory.path().join("accelerator.json"), &kept).expect("written");
        let config = Config { probe_timeout_ms: 1, ..Config::default() };
        let verdict = kept_or_probed(&config, directory.path(), "1.0".to_owned()).await;
        assert_eq!(verdict, kvm("kept".to_owned(), "1.0".to_owned()));
        let other = kept_or_probed(&config, directory.path(), "2.0".to_owned()).await;
        assert_eq!(other.accelerator, Accelerator::Tcg, "nothing boots within a millisecond: {other:?}");
        assert!(other.check_kvm().is_err_and(|reason| reason.contains("accelerator = \"tcg\"")), "{other:?}");
        let stored = persist::read::<CachedProbe>(&directory.path().join("accelerator.json")).expect("readable");
        assert_eq!(stored.expect("the success").qemu, "1.0", "a failure is not stored");
    }

    #[tokio::test]
    #[ignore = "needs QEMU; run `cargo xtask test`"]
    async fn the_machine_types_of_qemu_are_read() {
        let [oldest, newest] = machines("qemu-system-x86_64").await.expect("it knows some");
        assert!(oldest < newest, "{oldest} to {newest}");
    }

    #[tokio::test]
    async fn a_missing_qemu_is_reported() {
        let config = Config { qemu: "acp-no-such-qemu".to_owned(), ..Config::default() };
        let verdict = decide(&config, Path::new("/nonexistent")).await;
        assert!(verdict.reason.contains("not installed"), "{verdict:?}");
        assert_eq!(verdict.qemu, "");
    }
}
