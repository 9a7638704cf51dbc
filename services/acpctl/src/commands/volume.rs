//! `acpctl volume`: copies, uploads and downloads volumes.

use std::{fs::File, io, path::Path, sync::Arc, time::Duration};

use acp_base::{ByteSize, Failure, Name};
use acp_io_platform::OpenOptionsExt as _;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::{TransferError, deliver, send, take};
use acp_wire_api::storage::{
    CloneVolume, CloneVolumeRequest, CopyVolume, CopyVolumeRequest, PACK_MAX, ReadVolume, VolumeRequest, WriteVolume,
    WriteVolumeEnd, WriteVolumeRequest,
};
use acp_wire_model::image::DiskFormat;
use serde_json::json;

use crate::{
    args::{VolumeName, VolumeVerb, Wait},
    progress::Progress,
    session::Session,
    wait,
};

pub(super) async fn run(session: &mut Session, verb: VolumeVerb) -> Result<u8, Failure> {
    match verb {
        VolumeVerb::Clone { source, target, linked, wait } => {
            if source.pool != target.pool {
                return Err(Failure::invalid(format!(
                    "a clone must be in the pool of its source: name it {}/{}",
                    source.pool, target.volume
                )));
            }
            let VolumeName { pool, volume } = source;
            let done = format!("volume {target} is created");
            let request = CloneVolumeRequest { pool, volume, target: target.volume, linked };
            let started = session.call::<CloneVolume>("storage", request).await?;
            wait::conclude(session, "storage", started, wait, &done).await
        }
        VolumeVerb::Copy { source, target, to, wait } => copy(session, source, target, to, false, &wait).await,
        VolumeVerb::Move { source, target, to, wait } => {
            let target = target.unwrap_or_else(|| source.clone());
            copy(session, source, target, to, true, &wait).await
        }
        VolumeVerb::Upload { file, name, format } => upload(session, &file, &name, format.map(Into::into)).await,
        VolumeVerb::Download { name, file } => download(session, &name, &file).await,
    }
}

async fn copy(
    session: &mut Session,
    source: VolumeName,
    target: VolumeName,
    to: Option<Name>,
    is_moved: bool,
    wait: &Wait,
) -> Result<u8, Failure> {
    let place = to.as_ref().map(|to| format!(" on {to}")).unwrap_or_default();
    let done = format!("volume {source} is {} to {target}{place}", if is_moved { "moved" } else { "copied" });
    let VolumeName { pool, volume } = source;
    let (target_pool, target) = (target.pool, target.volume);
    let request = CopyVolumeRequest { pool, volume, to, target_pool, target, is_moved };
    let started = session.call::<CopyVolume>("storage", request).await?;
    wait::conclude(session, "storage", started, *wait, &done).await
}

/// Timeout for a service that neither sends nor accepts data.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Timeout for the verification of the transferred file.
const CHECK_MAX: Duration = Duration::from_secs(900);

async fn upload(
    session: &mut Session,
    path: &Path,
    name: &VolumeName,
    format: Option<DiskFormat>,
) -> Result<u8, Failure> {
    let unreadable = |error: io::Error| Failure::invalid(format!("{} cannot be read: {error}", path.display()));
    let file = Arc::new(File::open(path).map_err(unreadable)?);
    let file_bytes = ByteSize(file.metadata().map_err(unreadable)?.len());
    let VolumeName { pool, volume } = name.clone();
    let request = WriteVolumeRequest {
        has_files: false,
        pool,
        volume,
        file_bytes,
        format,
        job: None,
        system: None,
        firmware: Vec::new(),
    };
    let (_empty, stream) = session.service("storage")?.bulk().upgrade::<WriteVolume>(request).await?;
    deliver_file(&format!("upload {name}"), &file, file_bytes, stream).await?;
    session
        .out
        .done(&format!("volume {name} is created from {}", path.display()), &json!({ "name": name.to_string() }))?;
    Ok(crate::DONE)
}

/// Sends a file over a connection, shows the progress, and returns the result.
pub(super) async fn deliver_file(
    what: &str,
    file: &Arc<File>,
    ByteSize(total): ByteSize,
    stream: UpgradedStream,
) -> Result<(), Failure> {
    let progress = Progress::new();
    let say = |sent| {
        progress.count(what, sent, total);
        Ok(())
    };
    let sending = move |to| async move { send(file, 0, to, say).await.map_err(TransferError::Taker) };
    let said = deliver(stream, CHECK_MAX, sending).await;
    WriteVolumeEnd::read(&said.map_err(|error| Failure::unavailable(format!("the upload failed: {error}")))?)
}

async fn download(session: &mut Session, name: &VolumeName, path: &Path) -> Result<u8, Failure> {
    let unwritable = |error: io::Error| Failure::invalid(format!("{} cannot be written: {error}", path.display()));
    // The content of a disk is private to its owner.
    let made = File::options().write(true).create_new(true).mode(0o600).open(path);
    let file = Arc::new(made.map_err(unwritable)?);
    let taken = receive(session, name, &file).await;
    if taken.is_err() {
        // Remove an incomplete file.
        std::fs::remove_file(path).map_err(unwritable)?;
    }
    let format = taken?;
    let (file, name) = (path.display().to_string(), name.to_string());
    let fields = json!({ "name": name, "file": file, "format": format });
    session.out.done(&format!("volume {name} is saved to {file}"), &fields)?;
    Ok(crate::DONE)
}

async fn receive(session: &Session, name: &VolumeName, file: &Arc<File>) -> Result<DiskFormat, Failure> {
    let VolumeName { pool, volume } = name.clone();
    let storage = session.service("storage")?.bulk().deadline(session.timeout().unwrap_or(PACK_MAX));
    let (reply, stream) = storage.upgrade::<ReadVolume>(VolumeRequest { pool, volume }).await?;
    let progress = Progress::new();
    let say = |taken| progress.count(&format!("download {name}"), taken, reply.file_bytes.bytes());
    let taken = take(stream, file, SILENCE_MAX, say).await;
    taken.map_err(|error| Failure::unavailable(format!("the download of volume {name} was interrupted: {error}")))?;
    Ok(reply.format)
}
