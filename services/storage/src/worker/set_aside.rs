//! Renames a volume that a takeover has superseded.
//!
//! **Invariant**: the new name has all snapshots before the volume loses its old one. Their layers are empty files above the
//! original ones, which a replica may still need under the old name.

use acp_base::Name;
use acp_core_storage::{CHAIN_LAYERS_MAX, PoolFile};
use acp_wire_api::{Empty, worker::SetAsideRequest};
use acp_wire_model::{
    image::DiskFormat,
    replica::ReplicaPart,
    snapshot::{Consistency, Label},
};

use super::{
    Worker, WorkerError, blocking,
    directory::Directory,
    inventory::Inventory,
    layers::{firmware, new_top},
    trust,
    volume::{check_free, name},
};
use crate::superseded::{left_behind, suffix_of};

impl Worker {
    /// Renames an unused volume with its snapshots, if it was last a disk of this system.
    pub(super) async fn set_aside(self, request: SetAsideRequest) -> Result<Empty, WorkerError> {
        let (old, new) = (name(&request.name)?, name(&request.to)?);
        let (place, to) = (PoolFile::Volume(old.clone()), PoolFile::Volume(new.clone()));
        let _changing = self.change().await?;
        let _using = self.use_files().await?;
        let directory = self.directory().await?;
        let inventory = self.inventory(&directory).await?;
        let Some(format) = inventory.files.get(&place).map(|facts| facts.format) else { return Ok(Empty {}) };
        if inventory.files.get(&to).is_some() {
            return Err(WorkerError::Exists { place: to, difference: "and is not overwritten".into() });
        }
        inventory.files.check_remove(&place)?;
        check_free(&directory, &inventory, &place, format).await?;
        let (pool, volume) = (directory.clone(), place.clone());
        if blocking(move || pool.owner(&volume)).await?.is_none_or(|owner| owner.system != request.system) {
            return Ok(Empty {});
        }
        tracing::warn!(%place, %to, "a system continues on another node; keeping its superseded volume under another name");
        for (layer, label) in inventory.labels.iter().filter(|(layer, _label)| layer.volume_name() == Some(&old)) {
            let is_its = label.system == request.system && label.replica != Some(ReplicaPart::Incomplete);
            if let Some(label) = left_behind(label, suffix_of(&request.to)).filter(|_label| is_its) {
                keep_snapshot(&directory, &inventory, layer, &new, label).await?;
            }
        }
        let owner = trust::of_copy(&directory, &place).await?;
        blocking(move || {
            directory.prepare_owner(&to, owner.as_ref())?;
            directory.set_firmware(&to, &directory.firmware(&place)?)?;
            directory.replace(&place, &to, format)?;
            directory.remove(&place).map(|()| Empty {})
        })
        .await
    }
}

/// Gives the volume `to` a layer with the content of `layer`.
async fn keep_snapshot(
    directory: &Directory,
    inventory: &Inventory,
    layer: &PoolFile,
    to: &Name,
    mut label: Label,
) -> Result<(), WorkerError> {
    let (PoolFile::Layer(_volume, id), Some(facts)) = (layer, inventory.files.get(layer)) else { return Ok(()) };
    let (directory, layer, new) = (directory.clone(), layer.clone(), PoolFile::Layer(to.clone(), *id));
    // Only the system itself could continue from its memory.
    if label.consistency == Consistency::Memory {
        label.consistency = Consistency::Crash;
    }
    if inventory.files.get(&new).is_some() {
        // An earlier attempt was interrupted.
        return blocking(move || directory.write_label(&new, &label)).await;
    }
    let (firmware, format) = (firmware::read(&directory, &layer).await?, facts.format);
    if inventory.files.chain(&layer).is_ok_and(|chain| chain.0.len() >= CHAIN_LAYERS_MAX) {
        // No file can be above this layer, so none refers to its name.
        return blocking(move || {
            directory.set_firmware(&new, &firmware)?;
            directory.write_label(&new, &label)?;
            directory.replace(&layer, &new, format)?;
            directory.remove_label(&layer)
        })
        .await;
    }
    let mut staged = new_top(&directory, ((layer, format), facts.virtual_size)).await?;
    staged.set_firmware(firmware);
    blocking(move || staged.put(&new, DiskFormat::Qcow2).and_then(|()| directory.write_label(&new, &label))).await
}
