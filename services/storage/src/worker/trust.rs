//! Records which volumes the kernel of a node may mount for a container. A crafted file system can take over that kernel.
//!
//! **Invariant**: the owner of a volume has `has_files` only if the volume and all its labelled layers are file systems
//! that a worker has created and only the kernels of nodes have written to, or if an admin has vouched for them.

use acp_base::Uid;
use acp_core_storage::PoolFile;
use acp_wire_api::{Empty, worker::FileRef};
use acp_wire_model::system::VolumeOwner;

use super::{
    Worker, WorkerError, blocking,
    directory::Directory,
    inventory::{self, Inventory},
    volume::check_free,
};

impl Worker {
    /// Marks a volume as one that containers may use.
    pub(super) async fn trust(self, file: FileRef) -> Result<Empty, WorkerError> {
        let (volume, changing) = (inventory::place(&file)?, self.change().await?);
        let (_using, directory) = (self.use_files().await?, self.directory().await?);
        let inventory = self.inventory(&directory).await?;
        check_free(&directory, &inventory, &volume, inventory.info(&volume)?.format).await?;
        blocking(move || {
            let (_changing, owner) = (changing, directory.owner(&volume)?.unwrap_or_else(nobody));
            directory.set_owner(&volume, &VolumeOwner { has_files: true, ..owner }).map(|()| Empty {})
        })
        .await
    }
}

fn nobody() -> VolumeOwner {
    VolumeOwner::new(Uid::from_u128(0), None, None)
}

/// Returns the volume that a volume or a layer belongs to.
fn volume_of(file: &PoolFile) -> Option<PoolFile> {
    match file {
        PoolFile::Volume(name) | PoolFile::Layer(name, _) => Some(PoolFile::Volume(name.clone())),
        PoolFile::Image(_) => None,
    }
}

fn has_layers(inventory: &Inventory, file: &PoolFile) -> bool {
    inventory.labels.keys().chain(inventory.unclear.keys()).any(|layer| layer.volume_name() == file.volume_name())
}

/// Returns whether containers may use a volume or a layer. Blocks.
fn is_trusted(directory: &Directory, file: &PoolFile) -> Result<bool, WorkerError> {
    let owner = volume_of(file).map(|volume| directory.owner(&volume)).transpose()?;
    Ok(owner.flatten().is_some_and(|owner| owner.has_files))
}

fn refusal(file: &PoolFile) -> WorkerError {
    WorkerError::Invalid(format!(
        "{file} cannot be the disk of a container: its content was uploaded or copied, or a virtual machine has used it, \
         and the kernel of the node would mount it; to copy the files instead, see acpctl cp --help; \
         an admin can allow it: acpctl volume trust POOL/VOLUME"
    ))
}

/// Returns an error unless containers may use a volume or a layer.
pub(super) async fn check(directory: &Directory, file: &PoolFile) -> Result<(), WorkerError> {
    let (directory, file) = (directory.clone(), file.clone());
    blocking(move || if is_trusted(&directory, &file)? { Ok(()) } else { Err(refusal(&file)) }).await
}

/// Returns the owner for a copy of a volume, if containers may use the original.
pub(super) async fn of_copy(directory: &Directory, source: &PoolFile) -> Result<Option<VolumeOwner>, WorkerError> {
    let (directory, source) = (directory.clone(), source.clone());
    Ok(blocking(move || is_trusted(&directory, &source)).await?.then(|| VolumeOwner { has_files: true, ..nobody() }))
}

/// Refuses a new volume for a container if layers of other origin have its name. They would count as its snapshots.
pub(super) async fn check_new(
    directory: &Directory,
    inventory: &Inventory,
    volume: &PoolFile,
    owner: Option<&VolumeOwner>,
) -> Result<(), WorkerError> {
    if !owner.is_some_and(|owner| owner.has_files) || !has_layers(inventory, volume) {
        return Ok(());
    }
    check(directory, volume).await.map_err(|error| match error {
        WorkerError::Invalid(_) => WorkerError::Invalid(format!(
            "the pool has restore points of a virtual machine for {volume}: choose another name for the volume"
        )),
        other => other,
    })
}

/// Records the system that opens a volume. Refuses a container that must not use it.
pub(super) async fn hand_over(directory: &Directory, volume: PoolFile, owner: VolumeOwner) -> Result<(), WorkerError> {
    let directory = directory.clone();
    blocking(move || {
        let was_trusted = is_trusted(&directory, &volume)?;
        if owner.has_files && !was_trusted {
            return Err(refusal(&volume));
        }
        // The pool may be full, which must not prevent a guest from starting.
        let Err(error) = directory.set_owner(&volume, &owner) else { return Ok(()) };
        tracing::warn!(%error, "cannot record the owner of a volume");
        if was_trusted && !owner.has_files { directory.prepare_owner(&volume, None) } else { Ok(()) }
    })
    .await
}

/// Updates the mark of a volume before it gets a layer from a backup or from another node. `has_files`: the layer is
/// from the disk of a container.
pub(super) async fn add_layer(
    directory: &Directory,
    inventory: &Inventory,
    layer: &PoolFile,
    has_files: bool,
) -> Result<(), WorkerError> {
    let Some(volume) = volume_of(layer) else { return Ok(()) };
    let (directory, is_first) =
        (directory.clone(), inventory.files.get(&volume).is_none() && !has_layers(inventory, layer));
    blocking(move || match directory.owner(&volume)? {
        _ if has_files && is_first => directory.set_owner(&volume, &VolumeOwner { has_files, ..nobody() }),
        Some(owner) if !has_files => directory.set_owner(&volume, &VolumeOwner { has_files, ..owner }),
        Some(_) | None => Ok(()),
    })
    .await
}
