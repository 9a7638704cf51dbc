//! Copies a volume with its snapshots between two pools of a node. One worker opens the files, and the other one copies them.
//!
//! All files below the volume become new layers of the copy, also images and layers of other volumes.
//!
//! **Invariant**: layers get their labels only after the volume has appeared. So an interrupted copy leaves either unused
//! layers, which the worker removes, or a volume with an owner, which can be deleted.

use std::{
    collections::BTreeMap,
    fs::File,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    pin::pin,
};

use acp_base::{ByteSize, Failure, Name};
use acp_core_storage::{Chain, PoolFile};
use acp_io_daemon::Sink;
use acp_io_failpoint::point;
use acp_wire_api::worker::{
    CopyReply, ExportLayers, ExportLayersReply, ExportLayersRequest, ExportedLayer, FileInfo, ImportLayers,
    ImportLayersRequest,
};
use acp_wire_model::{image::DiskFormat, snapshot::Label};
use rustix::fs::OFlags;
use tokio::time::interval;

use super::{
    Worker, WorkerError, blocking,
    directory::{Directory, if_exists},
    inventory::{BLOCK_BYTES, Inventory},
    layers::{covered, firmware, memory, reading::check_unwritten},
    sidecar::beside,
    staged::StagedFile,
    store::{Room, content_bytes, is_device},
    tool,
    volume::{self, PROGRESS_PAUSE, open_file, open_for_writing, stage},
};
use crate::restore_points::new_layer_id;

/// Extensions of the sidecar files that are copied with a snapshot.
const SIDECARS: [&str; 2] = [firmware::OF_LAYER, memory::ENDING];

/// Maximum number of layers. With their sidecar files, they must not exceed the 253 descriptors of one message.
const LAYERS_MAX: usize = 80;

/// Largest cluster of a qcow2 file.
pub(super) const CLUSTER_BYTES_MAX: u64 = 2 << 20;

/// Copied file that is not in place yet.
struct CopiedLayer {
    place: PoolFile,
    format: DiskFormat,
    label: Option<Label>,
    staged: StagedFile,
    sidecars: Vec<(&'static str, StagedFile)>,
}

/// Copy in progress in the target pool.
struct Importer<'a> {
    worker: &'a Worker,
    directory: &'a Directory,
    sink: Sink<ImportLayers>,
    sources: std::vec::IntoIter<OwnedFd>,
    done_bytes: u64,
    total_bytes: u64,
}

impl Worker {
    /// Sends the files of a volume, and prevents merges until the caller ends the call.
    pub(super) async fn export_layers(
        self,
        request: ExportLayersRequest,
        sink: Sink<ExportLayers>,
    ) -> Result<ExportLayersReply, Failure> {
        let (name, changing) = (volume::name(&request.volume)?, self.change().await?);
        let (_using, directory) = (self.use_files().await?, self.directory().await?);
        let (top, inventory) = (PoolFile::Volume(name.clone()), self.inventory(&directory).await?);
        let frozen = frozen_layers(&inventory, &name)?;
        check_unwritten(&directory, std::iter::once(&frozen)).await?;
        let (mut layers, mut fds) = (Vec::new(), Vec::new());
        for (place, format) in &frozen.0 {
            let info = FileInfo { label: own_label(&inventory, &name, place).cloned(), ..inventory.info(place)? };
            fds.push(open_file(&directory, place, *format, OFlags::RDONLY).await?.into());
            let opened = if info.label.is_some() { open_sidecars(&directory, place).await? } else { Vec::new() };
            let (sidecars, files): (Vec<_>, Vec<_>) = opened.into_iter().unzip();
            fds.extend(files);
            layers.push(ExportedLayer { info, sidecars });
        }
        let mut info = inventory.info(&top)?;
        let _locked =
            if request.is_running { None } else { Some(open_for_writing(&directory, &top, info.format).await?) };
        let file = open_file(&directory, &top, info.format, OFlags::RDONLY).await?;
        info.allocated_bytes = info.allocated_bytes.min(ByteSize(length(&file, info.format).await?));
        fds.push(file.into());
        layers.push(ExportedLayer { info, sidecars: Vec::new() });
        let _reading = self.readers.begin(std::iter::once(&frozen));
        drop(changing);
        sink.send_fds(ExportLayersReply { layers }, fds).await?;
        std::future::pending().await
    }

    /// Creates a volume from exported files.
    pub(super) async fn import_layers(
        self,
        request: ImportLayersRequest,
        fds: Vec<OwnedFd>,
        sink: Sink<ImportLayers>,
    ) -> Result<CopyReply, Failure> {
        let ImportLayersRequest { mut layers, owner, firmware, is_running } = request;
        let needed: u64 = layers.iter().map(|layer| layer.info.allocated_bytes.0).sum();
        let (top, directory) = (layers.pop().ok_or_else(incomplete)?.info, self.directory().await?);
        let name = volume::name(&top.file.name)?;
        self.check_space(&directory, Some(ByteSize(needed))).await?;
        self.check_limit(&directory, &self.inventory(&directory).await?, top.virtual_size_bytes.0).await?;
        let total_bytes = if is_running { needed - top.allocated_bytes.0 } else { needed };
        let mut importer = Importer {
            worker: &self,
            directory: &directory,
            sink,
            sources: fds.into_iter(),
            done_bytes: 0,
            total_bytes,
        };
        let (mut copies, mut renamed) = (Vec::new(), BTreeMap::new());
        for layer in layers {
            let below = layer.info.backing.as_ref().map(|below| renamed.get(below).ok_or_else(incomplete));
            let copy = importer.copy_layer(&name, &layer, below.transpose()?).await?;
            renamed.insert(layer.info.file, (copy.place.clone(), copy.format));
            copies.push(copy);
        }
        let below = top.backing.as_ref().map(|below| renamed.get(below).ok_or_else(incomplete)).transpose()?;
        let mut staged = if is_running {
            empty_like(&directory, &top, below).await?
        } else {
            importer.copy_next(top.format, below).await?
        };
        staged.set_owner(Some(owner));
        staged.set_firmware(firmware);
        let place = PoolFile::Volume(name);
        copies.push(CopiedLayer {
            place: place.clone(),
            format: top.format,
            label: None,
            staged,
            sidecars: Vec::new(),
        });
        self.publish(&directory, copies).await?;
        Ok(CopyReply { percent: 100, done: Some(self.inventory(&directory).await?.info(&place)?) })
    }

    /// Moves all files into place. This continues if the caller is gone.
    async fn publish(&self, directory: &Directory, copies: Vec<CopiedLayer>) -> Result<(), WorkerError> {
        let changing = self.change().await?;
        let (inventory, directory) = (self.inventory(directory).await?, directory.clone());
        if let Some(taken) = copies.iter().find(|copy| inventory.files.get(&copy.place).is_some()) {
            return Err(WorkerError::Exists {
                place: taken.place.clone(),
                difference: "and is not overwritten".into(),
            });
        }
        blocking(move || {
            let (_changing, mut labels) = (changing, Vec::new());
            for CopiedLayer { place, format, label, staged, sidecars } in copies {
                staged.put(&place, format)?;
                sidecars.into_iter().try_for_each(|(ending, file)| file.put_over(&place, &beside(&place, ending)))?;
                labels.extend(label.map(|label| (place, label)));
                point("storage-worker.import-layers.put")?;
            }
            labels.iter().try_for_each(|(place, label)| directory.write_label(place, label))
        })
        .await
    }
}

impl Importer<'_> {
    async fn copy_layer(
        &mut self,
        volume: &Name,
        layer: &ExportedLayer,
        below: Option<&(PoolFile, DiskFormat)>,
    ) -> Result<CopiedLayer, Failure> {
        let (staged, mut sidecars) = (self.copy_next(layer.info.format, below).await?, Vec::new());
        for ending in &layer.sidecars {
            let ending = SIDECARS.into_iter().find(|known| known == ending).ok_or_else(incomplete)?;
            sidecars.push((ending, self.copy_next(DiskFormat::Raw, None).await?));
        }
        // The pool may still have a layer with the old ID, for a clone from before an earlier move.
        let (place, label) = (PoolFile::Layer(volume.clone(), new_layer_id()), layer.info.label.clone());
        Ok(CopiedLayer { place, format: layer.info.format, label, staged, sidecars })
    }

    /// Copies the next file, durably, and makes `below` its backing file.
    async fn copy_next(
        &mut self,
        format: DiskFormat,
        below: Option<&(PoolFile, DiskFormat)>,
    ) -> Result<StagedFile, Failure> {
        let source = File::from(self.sources.next().ok_or_else(incomplete)?);
        let bytes = length(&source, format).await?;
        let staged = stage(self.directory, Room::Exact(copy_room(bytes, format))).await?;
        self.copy_data(source.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?.into(), bytes, &staged)
            .await?;
        let staged = blocking(move || {
            covered::copy_marks(&source, staged.file()).map_err(WorkerError::io("mark a copied layer"))?;
            staged.sync().map(|()| staged)
        })
        .await?;
        if let Some(below) = below {
            tool::set_backing(&staged, below).await?;
        }
        self.done_bytes += if is_device(staged.file()) { bytes } else { allocated_bytes(&staged).await? };
        point("storage-worker.import-layers.copied")?;
        Ok(staged)
    }

    /// Copies the content of a file. Stops when only the reserve of the pool is left, which running guests need.
    async fn copy_data(&self, source: OwnedFd, bytes: u64, staged: &StagedFile) -> Result<(), Failure> {
        let limit = self.worker.config.copy_limit();
        let mut copy = pin!(async {
            match is_device(&source) || is_device(staged.file()) {
                true => tool::copy_part(source, bytes, staged, limit).await,
                false => tool::copy(source, staged, false, limit).await,
            }
        });
        let mut progress = interval(PROGRESS_PAUSE);
        loop {
            tokio::select! {
                copied = &mut copy => return Ok(copied?),
                _instant = progress.tick() => {}
            }
            self.worker.check_space(self.directory, None).await?;
            let percent = (self.done_bytes + allocated_bytes(staged).await?) * 100 / self.total_bytes.max(1);
            self.sink.send(CopyReply { percent: u32::try_from(percent.min(100)).unwrap_or(100), done: None }).await?;
        }
    }
}

/// Lists the files that a volume and its snapshots depend on, each after its backing file.
fn frozen_layers(inventory: &Inventory, volume: &Name) -> Result<Chain, Failure> {
    if let Some((_layer, unreadable)) = inventory.unclear.iter().find(|(layer, _)| layer.volume_name() == Some(volume))
    {
        return Err(unreadable.clone());
    }
    let current = inventory.files.check_write(&PoolFile::Volume(volume.clone())).map_err(WorkerError::from)?;
    let mut layers: Vec<_> = current.0.into_iter().skip(1).rev().collect();
    for snapshot in inventory.labels.keys().filter(|place| own_label(inventory, volume, place).is_some()) {
        let Chain(mut chain) = inventory.files.chain(snapshot).map_err(WorkerError::from)?;
        chain.retain(|layer| !layers.contains(layer));
        layers.extend(chain.into_iter().rev());
    }
    if layers.len() > LAYERS_MAX {
        let text = format!(
            "volume {volume} has {} layers, and at most {LAYERS_MAX} can be moved: delete snapshots",
            layers.len()
        );
        return Err(Failure::precondition(text));
    }
    Ok(Chain(layers))
}

/// Returns the label of a layer, unless it belongs to another volume or to a replica.
fn own_label<'a>(inventory: &'a Inventory, volume: &Name, layer: &PoolFile) -> Option<&'a Label> {
    inventory.labels.get(layer).filter(|label| layer.volume_name() == Some(volume) && label.replica.is_none())
}

async fn open_sidecars(directory: &Directory, layer: &PoolFile) -> Result<Vec<(String, OwnedFd)>, WorkerError> {
    let (directory, layer) = (directory.clone(), layer.clone());
    let open = move |ending: &str| {
        let opened = if_exists(directory.open_named(&layer, &beside(&layer, ending), OFlags::RDONLY));
        let opened = opened.map_err(WorkerError::io(format!("open the {ending} of {layer}"))).transpose()?;
        Some(opened.map(|file| (ending.to_owned(), file.into())))
    };
    blocking(move || SIDECARS.into_iter().filter_map(open).collect()).await
}

/// Creates an empty file with the format and the size of another one.
async fn empty_like(
    directory: &Directory,
    original: &FileInfo,
    below: Option<&(PoolFile, DiskFormat)>,
) -> Result<StagedFile, WorkerError> {
    let size = original.virtual_size_bytes;
    let staged = stage(directory, Room::disk(original.format, size)).await?;
    if original.format == DiskFormat::Qcow2 {
        return tool::create(&staged, size, below).await.map(|()| staged);
    }
    blocking(move || staged.grow(size.0)).await
}

/// Returns the length of the content of a file or a volume.
pub(super) async fn length(file: &File, format: DiskFormat) -> Result<u64, WorkerError> {
    let file = file.try_clone();
    blocking(move || {
        file.and_then(|file| content_bytes(&file, format)).map_err(WorkerError::io("read the size of a file"))
    })
    .await
}

/// Returns the size of a volume for a copy of this length. A qcow2 file can end within its last cluster, whose rest must be zeros.
pub(super) const fn copy_room(bytes: u64, format: DiskFormat) -> u64 {
    match format {
        DiskFormat::Qcow2 => bytes.next_multiple_of(CLUSTER_BYTES_MAX),
        DiskFormat::Raw | DiskFormat::Oci => bytes,
    }
}

async fn allocated_bytes(staged: &StagedFile) -> Result<u64, WorkerError> {
    let file = File::from(staged.descriptor()?);
    blocking(move || Ok(file.metadata().map_err(WorkerError::io("read the size of a copy"))?.blocks() * BLOCK_BYTES))
        .await
}

fn incomplete() -> Failure {
    Failure::internal("the exported layers do not match their descriptors")
}
