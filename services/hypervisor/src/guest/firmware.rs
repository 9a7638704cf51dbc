//! UEFI firmware from Debian's package `ovmf`, and the TPM from `swtpm`. The storage service keeps the state of both next to
//! the boot disk, and copies it with that disk.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    path::{Path, PathBuf},
};

use acp_base::{Failure, Uid};
use acp_core_system::command_line::{FD_TPM, FDS_FIRMWARE};
use acp_io_rpc::{Client, Unit};
use acp_wire_api::{
    framework::SpawnUnitRequest,
    storage::{FirmwareContent, FirmwareFile, OpenFirmware, OpenFirmwareRequest, ReadFirmware, ReadFirmwareRequest},
};
use acp_wire_model::system::{Firmware, SystemSpec};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::io::AsyncWriteExt as _;

use super::{
    opening::for_qemu,
    tpm::{SWTPM, use_file},
};
use crate::names::TPM;

/// Directory of the package `ovmf`.
const OVMF: &str = "/usr/share/OVMF";

/// Debian's initial variables for Secure Boot with Microsoft's certificates of 2023 added. ACP's package contains them.
const NEWER_CERTIFICATES: &str = "/usr/share/acp/secure-boot.fd";

/// Returns the firmware's code, its initial variables, and the file in which the system keeps its own.
fn uefi_files(spec: &SystemSpec) -> (PathBuf, PathBuf, FirmwareFile) {
    let debians = |name| Path::new(OVMF).join(name);
    if !spec.has_secure_boot() {
        return (debians("OVMF_CODE_4M.fd"), debians("OVMF_VARS_4M.fd"), FirmwareFile::Uefi);
    }
    let newer = Some(PathBuf::from(NEWER_CERTIFICATES)).filter(|path| path.exists());
    (
        debians("OVMF_CODE_4M.secboot.fd"),
        newer.unwrap_or_else(|| debians("OVMF_VARS_4M.ms.fd")),
        FirmwareFile::SecureBoot,
    )
}

/// Names a package that the system needs and this node lacks. The text follows the name of the node.
pub(crate) fn missing_package(spec: &SystemSpec) -> Option<String> {
    if spec.is_container() {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let dirs: Vec<PathBuf> = std::env::split_paths(&path).chain(["/usr/libexec/podman".into()]).collect();
        let is_missing = |program: &&str| !dirs.iter().any(|dir| dir.join(program).exists());
        let missing: Vec<&str> = ["podman", "runc", "conmon", "catatonit"].into_iter().filter(is_missing).collect();
        return (!missing.is_empty()).then(|| format!("cannot run containers: apt install {}", missing.join(" ")));
    }
    if spec.firmware() == Firmware::Uefi && !uefi_files(spec).0.exists() {
        return Some("has no UEFI firmware: apt install ovmf".to_owned());
    }
    (spec.has_tpm() && !Path::new(SWTPM).exists()).then(|| "cannot emulate a TPM: apt install swtpm".to_owned())
}

/// Opens the firmware, and starts the TPM. Returns the descriptors for QEMU with their names.
pub(crate) async fn open(
    client: &Client,
    system: Uid,
    spec: &SystemSpec,
) -> Result<Vec<(&'static str, OwnedFd)>, Failure> {
    let mut fds = Vec::new();
    if spec.firmware() == Firmware::Uefi {
        let code = File::open(uefi_files(spec).0).map_err(failed)?;
        fds.extend(FDS_FIRMWARE.into_iter().zip([code.into(), open_variables(client, spec).await?]));
    }
    if spec.has_tpm() {
        let (near, far) = UnixStream::pair().map_err(failed)?;
        let parameters = SpawnUnitRequest { fds: vec!["guest".into()], ..SpawnUnitRequest::default() };
        // An interrupted start may have left one.
        tpm(client, system).remove().await?;
        tpm(client, system).spawn_fds(parameters, vec![far.into()]).await?;
        switch_tpm(client, system, spec).await?;
        acp_io_failpoint::point("hypervisor.start.tpm-spawned")?;
        fds.push((FD_TPM, near.into()));
    }
    Ok(fds)
}

/// Makes the running TPM of a system, if it has one, use the file beside the boot disk in this spec. The guest must not run.
pub(crate) async fn switch_tpm(client: &Client, system: Uid, spec: &SystemSpec) -> Result<(), Failure> {
    if !spec.has_tpm() {
        return Ok(());
    }
    // swtpm manufactures a new TPM in an empty file.
    let state = open_state(client, spec, FirmwareFile::Tpm, &[]).await?;
    use_file(&client.run_dir().join(TPM).join(format!("{}.sock", system.simple())), state).await
}

/// Copies the TPM of a paused guest to the boot disk in another spec, and flushes it.
pub(crate) async fn copy_tpm(client: &Client, from: &SystemSpec, to: &SystemSpec) -> Result<(), Failure> {
    let Some((pool, volume)) = from.first_disk().and_then(|(_name, disk)| disk.place()).filter(|_| from.has_tpm())
    else {
        return Ok(());
    };
    let request = ReadFirmwareRequest { pool: pool.clone(), volume: volume.clone(), restore_point: None };
    let files = client.service("storage").call::<ReadFirmware>(request).await?.firmware;
    let bytes = files.iter().find(|content| content.file == FirmwareFile::Tpm).and_then(FirmwareContent::bytes);
    let bytes = bytes.ok_or_else(|| Failure::internal("storage returned no state for the TPM"))?;
    let mut file = tokio::fs::File::from_std(open_state(client, to, FirmwareFile::Tpm, &[]).await?.into());
    async {
        if file.metadata().await?.is_file() {
            file.set_len(0).await?;
        }
        file.write_all(&bytes).await?;
        file.flush().await?;
        file.sync_all().await
    }
    .await
    .map_err(failed)
}

/// Opens the UEFI variables of a system for writing.
pub(crate) async fn open_variables(client: &Client, spec: &SystemSpec) -> Result<OwnedFd, Failure> {
    let (_code, initial, file) = uefi_files(spec);
    for_qemu(open_state(client, spec, file, &fs::read(initial).map_err(failed)?).await?)
}

/// Returns the unit of a system's TPM.
pub(crate) fn tpm(client: &Client, system: Uid) -> Unit {
    Unit::new(client, TPM, system.simple())
}

/// Opens a file next to the boot disk. A system without disks gets one in memory.
async fn open_state(
    client: &Client,
    spec: &SystemSpec,
    file: FirmwareFile,
    initial: &[u8],
) -> Result<OwnedFd, Failure> {
    let Some((pool, volume)) = spec.first_disk().and_then(|(_name, disk)| disk.place()) else {
        let mut file = File::from(memfd_create("variables", MemfdFlags::CLOEXEC).map_err(failed)?);
        return file.write_all(initial).map(|()| file.into()).map_err(failed);
    };
    let request = OpenFirmwareRequest {
        pool: pool.clone(),
        volume: volume.clone(),
        initial: FirmwareContent::new(file, initial),
    };
    let (_empty, mut opened) = client.service("storage").call_fds::<OpenFirmware>(request, Vec::new()).await?;
    opened.pop().ok_or_else(|| Failure::internal("storage returned no descriptor for the firmware state"))
}

fn failed(error: impl Into<io::Error>) -> Failure {
    Failure::unavailable(format!("cannot open its firmware: {}", error.into()))
}
