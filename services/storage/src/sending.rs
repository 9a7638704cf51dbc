//! Transfers of images and volumes over upgraded connections.

use std::{io, pin::Pin, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::Call;
use acp_io_rpc::UpgradedStream;
use acp_io_sparse_transfer::PIECE_BYTES;
use acp_wire_api::{
    Access, Empty, Scope,
    storage::{
        ExportImage, ExportReply, ExportVolume, ExportVolumeRequest, FirmwareContent, PACK_MAX, ReadFirmwareRequest,
        ReadImage, ReadImageRequest, ReadVolume, VolumeRequest, WriteVolume,
    },
    worker::{FileRef, Read, ReadReply, ReadRequest},
};
use acp_wire_model::{Kind, image::ImageSpec, snapshot::FrozenVolume};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{
    api::{Api, image_file, volume_file},
    jobs::receive_volume,
};

/// Maximum number of nodes that receive an image from this node at the same time. A third node is rejected and asks another source. Each
/// node that has received the image becomes a source itself.
const SERVED_MAX: usize = 2;

/// Additional transfers for nodes whose previous source failed. They do not have to queue, because they already have a part of the image.
const RESUMED_MAX: usize = 4;

/// Maximum time that a receiver may read nothing.
const TAKEN_WITHIN: Duration = Duration::from_secs(60);

/// Work that remains after a connection was switched to raw bytes.
pub(crate) type TransferFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Limits the number of nodes that receive images from this node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct TransferLimits {
    new: Arc<Semaphore>,
    resumed: Arc<Semaphore>,
}

impl Default for TransferLimits {
    fn default() -> Self {
        Self { new: Arc::new(Semaphore::new(SERVED_MAX)), resumed: Arc::new(Semaphore::new(RESUMED_MAX)) }
    }
}

impl TransferLimits {
    fn admit(&self, offset: u64) -> Result<OwnedSemaphorePermit, Failure> {
        let places = if offset == 0 { &self.new } else { &self.resumed };
        Arc::clone(places).try_acquire_owned().map_err(|_full| {
            Failure::new(Code::ResourceExhausted, "it is already sending images to other nodes: ask another node")
        })
    }
}

/// Sends an image to another node, beginning at the offset that the node has reached.
pub(crate) async fn image(
    api: Api,
    call: Call<ReadImage>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let ReadImageRequest { uid, offset } = call.request;
    let place = api.served.admit(offset)?;
    let image = api.find_uid(Kind::Image, uid).await?.ok_or_else(|| Failure::not_found("the image was deleted"))?;
    let unreadable = |error| Failure::internal(format!("the spec of image {} cannot be read: {error}", image.name));
    let spec: ImageSpec = image.spec_as().map_err(unreadable)?;
    let request = ReadRequest { file: image_file(uid), offset };
    let worker = api.worker(&spec.pool);
    let (_reply, file) = api.await_reply(&spec.pool, worker.upgrade::<Read>(request)).await?;
    let send = move |stream| -> TransferFuture {
        Box::pin(async move {
            if let Err(error) = pass(file, stream).await {
                tracing::info!(image = %image.name, %error, "the transfer of an image broke off");
            }
            drop(place);
        })
    };
    Ok((Empty {}, send))
}

/// Sends the content of a volume that is not in use.
pub(crate) async fn volume(
    api: Api,
    call: Call<ReadVolume>,
) -> Result<(ReadReply, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let VolumeRequest { pool, volume } = call.request;
    api.ready_pool(&pool).await?;
    crate::volumes::check_restored(&api, &pool, &volume)?;
    let request = ReadRequest { file: volume_file(&volume), offset: 0 };
    let worker = api.worker(&pool).deadline(PACK_MAX);
    let (reply, file) = api.await_reply(&pool, worker.upgrade::<Read>(request)).await?;
    let send = move |stream| -> TransferFuture {
        Box::pin(async move {
            if let Err(error) = pass(file, stream).await {
                tracing::info!(%pool, %volume, %error, "the transfer of a volume broke off");
            }
        })
    };
    Ok((reply, send))
}

/// Sends a disk of a snapshot, with the firmware state of that moment.
pub(crate) async fn export_volume(
    api: Api,
    call: Call<ExportVolume>,
) -> Result<(ExportReply, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let ExportVolumeRequest { pool, volume, snapshot } = call.request;
    if let Some(system) = crate::volumes::user_of(&api, &pool, &volume).await? {
        crate::shares::check_archive(&api, &system).await?;
    }
    let file = crate::snapshots::file(&api, &pool, &FrozenVolume { volume: volume.clone(), snapshot }).await?;
    crate::volumes::check_restored(&api, &pool, &volume)?;
    let label =
        api.look(|view| view.pools.get(&pool)?.status.files().iter().find(|info| info.file == file)?.label.clone());
    let restore_point = Some(label.ok_or_else(|| Failure::not_found("the snapshot was deleted"))?.restore_point);
    let firmware =
        crate::firmware::read(api.clone(), ReadFirmwareRequest { pool: pool.clone(), volume, restore_point }).await?;
    export(api, pool, file, firmware.firmware).await
}

/// Sends the file of an image to a user.
pub(crate) async fn export_image(
    api: Api,
    call: Call<ExportImage>,
) -> Result<(ExportReply, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let image = api.image(&call.request.name).await?;
    api.ready_pool(&image.spec.pool).await?;
    export(api, image.spec.pool, image_file(image.uid), Vec::new()).await
}

async fn export(
    api: Api,
    pool: Name,
    file: FileRef,
    firmware: Vec<FirmwareContent>,
) -> Result<(ExportReply, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let worker = api.worker(&pool).deadline(PACK_MAX);
    let (reply, file) = api.await_reply(&pool, worker.upgrade::<Read>(ReadRequest { file, offset: 0 })).await?;
    let send = move |stream| -> TransferFuture {
        Box::pin(async move {
            if let Err(error) = pass(file, stream).await {
                tracing::info!(%pool, %error, "an export broke off");
            }
        })
    };
    Ok((ExportReply { file_bytes: reply.file_bytes, firmware }, send))
}

/// Receives a volume from a caller.
pub(crate) async fn taken(
    api: Api,
    call: Call<WriteVolume>,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> TransferFuture + Send), Failure> {
    let request = call.request;
    if request.has_files {
        call.caller.check("for the disk of a container", Access { scope: Scope::Admin, callers: &[] })?;
    }
    api.check_not_mirror(&request.pool)?;
    api.ready_pool(&request.pool).await?;
    Ok((Empty {}, move |stream| -> TransferFuture { Box::pin(receive_volume(api, request, stream)) }))
}

/// Copies all bytes from one connection to the other.
async fn pass(mut from: UpgradedStream, mut to: UpgradedStream) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let count = from.read(&mut piece).await?;
        if count == 0 {
            return to.shutdown().await;
        }
        timeout(TAKEN_WITHIN, to.write_all(&piece[..count])).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_limits_new_transfers_but_not_resumed_ones() {
        let served = TransferLimits::default();
        let first = served.admit(0).expect("the first");
        let _second = served.admit(0).expect("the second");
        assert_eq!(served.admit(0).expect_err("the third").code, Code::ResourceExhausted);
        let _resumed = served.admit(1).expect("it has a part already");
        drop(first);
        let _third = served.admit(0).expect("its turn");
    }
}
