//! Backups of images. The content of an image never changes, so one intact backup is enough. It is stored like a disk.

use std::{
    fs::File,
    os::unix::{fs::FileExt as _, net::UnixStream},
    time::Duration,
};

use acp_base::{Failure, Name, Uid};
use acp_io_nbd::{ReadError, ServedDisk};
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::{
    CHANGE_BYTES_MAX, PIECE_BYTES, PieceHeader, TransferError, deliver, next_data, read_change,
};
use acp_wire_api::{
    backup::{
        BackedUpState,
        worker::{BackupDisk, BackupRequest, StoredBackup},
    },
    storage::{ImageRequest, OpenImage, UploadImage, UploadImageRequest, WriteVolumeEnd},
};
use acp_wire_model::{Kind, Object, repository::BackupKind, volume::Extent};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

use crate::{
    api::{Api, to_name},
    create::conclude,
    destination::Destination,
    files::{from_file, to_file},
    new_system,
    repository::Repository,
    restore,
};

/// Names of the disk with the content, and of the file with the object.
pub(crate) const CONTENT: &str = "content";
const OBJECT_FILE: &str = "image.json";
/// Maximum time without progress of a transfer, and for the checks of the storage service after it.
const SILENCE: Duration = Duration::from_secs(300);
pub(crate) const CHECK_LIMIT: Duration = Duration::from_secs(3_600);

/// The file of an image, with its size.
struct ImageFile(File, u64);

impl ServedDisk for ImageFile {
    fn size_bytes(&self) -> u64 {
        self.1
    }

    fn extent(&self, _offset: u64) -> (bool, u64) {
        (true, self.1)
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), ReadError> {
        self.0.read_exact_at(buffer, offset).map_err(|_error| ReadError::Damaged)
    }
}

pub(crate) fn is_stored(to: &Destination<'_>, image: Uid) -> bool {
    to.stored(image).iter().any(crate::maintenance::is_intact)
}

/// Stores an image, unless the repository has it.
pub(crate) async fn store(to: &Destination<'_>, image: Uid) -> Result<(), Failure> {
    if is_stored(to, image) {
        return Ok(());
    }
    let found = to.api.list(Kind::Image).await?.into_iter().find(|object| object.uid == image);
    let object = Object { slots: Vec::new(), ..found.ok_or_else(|| Failure::not_found("the image was deleted"))? };
    let name = to_name(&object.name)?;
    to.job.step(&format!("storing image {name}"), None);
    let failed = |error: std::io::Error| Failure::unavailable(format!("image {name} cannot be read: {error}"));
    let (_reply, mut fds) =
        to.api.service("storage").call_fds::<OpenImage>(ImageRequest { name: name.clone() }, Vec::new()).await?;
    let file = File::from(fds.pop().ok_or_else(|| Failure::internal("storage has sent no file"))?);
    let found = file.metadata().map_err(failed)?;
    // A volume of block storage ends with a whole sector.
    let size = if found.is_file() { found.len() } else { object.spec["size_bytes"].as_u64().unwrap_or_default() };
    let step = CHANGE_BYTES_MAX as u64;
    let used =
        (0..size).step_by(CHANGE_BYTES_MAX).filter(|offset| next_data(&file, *offset, size) < size.min(offset + step));
    let extents: Vec<Extent> =
        used.map(|offset| Extent { offset, bytes: step.min(size - offset), is_zero: false }).collect();
    let (near, far) = UnixStream::pair().map_err(failed)?;
    acp_io_nbd::request_default_disk(&far).map_err(failed)?;
    // It ends when the worker disconnects.
    std::thread::Builder::new()
        .spawn(move || drop(acp_io_nbd::serve(&near, &mut ImageFile(file, size))))
        .map_err(failed)?;
    let fds = vec![far.into(), to_file("changes", &extents)?, to_file(OBJECT_FILE, &object)?];
    let state =
        BackedUpState { schedule: None, until_ms: None, ..to.state(BackupKind::Image, (image, image), name.clone()) };
    let disks = vec![BackupDisk { name: to_name(CONTENT)?, parent: None }];
    conclude(
        to,
        image,
        to.send(BackupRequest { state, disks, files: vec![to_name(OBJECT_FILE)?], parent: None }, fds).await,
    )
    .await
}

/// Returns whether this node has the file of an image.
pub(crate) async fn is_here(api: &Api, name: &Name) -> Result<bool, Failure> {
    let found = api.find(Kind::Image, name.as_str()).await?;
    Ok(found.is_some_and(|image| image.status().is_some_and(|status| status.data["present"] == true)))
}

/// Imports an image from a backup, unless this node has it. If the cluster knows the image, its content must be the same.
pub(crate) async fn restore(
    api: &Api,
    repository: &Repository,
    backup: &StoredBackup,
    name: &Name,
    pool: Option<Name>,
) -> Result<(), Failure> {
    if is_here(api, name).await? {
        return Ok(());
    }
    let object: Object = from_file(OBJECT_FILE, new_system::read(repository, &backup.id, OBJECT_FILE).await?)?;
    let source = object.spec["source"].as_str().unwrap_or_default().to_owned();
    let content = to_name(CONTENT)?;
    let (reply, changes) = restore::read(repository, backup, false, &content, None).await?;
    let request = UploadImageRequest { name: name.clone(), pool, source, checksum: None, file_bytes: reply.size_bytes };
    let (_empty, upload) = api.service("storage").upgrade::<UploadImage>(request).await?;
    match deliver(upload, CHECK_LIMIT, |to| send_pieces(changes, to, reply.size_bytes.0)).await {
        Ok(end) => WriteVolumeEnd::read(&end),
        Err(error) => {
            // The worker knows by now whether the backup is damaged.
            restore::read(repository, backup, false, &content, None).await?;
            Err(Failure::unavailable(format!("image {name} was not fetched: {error}")))
        }
    }
}

/// Converts the changes of an empty disk to the pieces of a file.
pub(crate) async fn send_pieces(
    mut from: UpgradedStream,
    mut to: impl AsyncWrite + Unpin,
    size: u64,
) -> Result<(), TransferError> {
    let (mut data, mut position, piece_bytes) = (Vec::new(), 0, PIECE_BYTES as u64);
    loop {
        let change = read_change(&mut from, &mut data, SILENCE).await.map_err(TransferError::Sender)?;
        let offset = if change.is_end() { position.max(size - size % piece_bytes) } else { change.offset };
        if change.is_end() {
            data.resize(usize::try_from(size.saturating_sub(offset)).unwrap_or_default(), 0);
        }
        let mut holes = u32::try_from(offset.saturating_sub(position) / piece_bytes).unwrap_or(u32::MAX);
        position = offset + data.len() as u64;
        for piece in data.chunks(PIECE_BYTES).chain(change.is_end().then_some(&[][..])) {
            let header = PieceHeader {
                holes: std::mem::take(&mut holes),
                bytes: u32::try_from(piece.len()).unwrap_or_default(),
            };
            to.write_all(&[&header.to_bytes()[..], piece].concat()).await.map_err(TransferError::Taker)?;
        }
        if change.is_end() {
            return to.flush().await.map_err(TransferError::Taker);
        }
    }
}
