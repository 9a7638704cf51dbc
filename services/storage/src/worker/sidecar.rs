//! Small files next to the file of a volume or layer: the label of a layer, and the owner of a volume.
//!
//! **Invariant**: the owner file names the last system that had the volume open. This system can use the volume again, and no other system
//! mistakes it for a new disk.
//!
//! **Invariant**: a file that cannot be read is an error. It never counts as absent, and is neither replaced nor removed.

use super::{
    WorkerError, blocking,
    directory::{Directory, if_exists},
    inventory::Inventory,
    layers::firmware,
    staged::StagedFile,
    store::Folder,
};
use acp_base::{Code, Failure, Uid};
use acp_core_storage::PoolFile;
use acp_wire_api::storage::FirmwareFile;
use acp_wire_model::{image::DiskFormat, snapshot::Label, system::VolumeOwner};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Extension of the file that names the snapshot for which a layer is kept.
const LABEL: &str = "label";
/// Extension of the file with [`Label::image`] and its restore point. Format 2 refuses a label with that field.
const IMAGE: &str = "image";
/// Extension of the file that names the system to which a volume belongs, or belonged last.
const OWNER: &str = "owner";

/// Maximum size of a label or owner file: three names, a few numbers, and the ids of repositories and nodes.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// Returns the name of a file next to the file of a place.
pub(super) fn beside(place: &PoolFile, ending: &str) -> String {
    let name = place.file_name(DiskFormat::Qcow2);
    format!("{}.{ending}", name.strip_suffix(".qcow2").unwrap_or(&name))
}

fn unreadable(place: &PoolFile, ending: &str, reason: &dyn std::fmt::Display) -> WorkerError {
    let loss = match ending {
        OWNER => "the record of the volume's system",
        LABEL => "the snapshot in this layer",
        _ => "the record of the snapshot's image",
    };
    let file = format!("{}/{}", place.directory(), beside(place, ending));
    WorkerError::Sidecar { file, reason: reason.to_string(), loss }
}

/// Describes the first label or owner that cannot be read; empty if there is none. Blocks.
pub(super) fn problem(directory: &Directory, inventory: &Inventory) -> String {
    let volumes = inventory.files.iter().filter(|(place, _facts)| matches!(place, PoolFile::Volume(_)));
    let owners = volumes.filter_map(|(volume, _facts)| directory.owner(volume).err().map(Failure::from));
    let mut failures = inventory.unclear.values().cloned().chain(owners);
    failures.find(|failure| failure.code == Code::DataLoss).map(|failure| failure.message).unwrap_or_default()
}

/// Returns an error unless the owner of a volume and the labels of its layers can be read.
pub(super) async fn check(directory: &Directory, inventory: &Inventory, place: &PoolFile) -> Result<(), WorkerError> {
    let PoolFile::Volume(name) = place else { return Ok(()) };
    let layers = Vec::from_iter(inventory.unclear.keys().filter(|layer| layer.volume_name() == Some(name)).cloned());
    let (directory, volume) = (directory.clone(), place.clone());
    blocking(move || {
        directory.owner(&volume)?;
        layers.iter().try_for_each(|layer| directory.label(layer).map(drop))
    })
    .await
}

impl Directory {
    /// Reads the label of a layer. If this fails, the caller has to keep the layer. Blocks.
    pub(super) fn label(&self, layer: &PoolFile) -> Result<Option<Label>, WorkerError> {
        let Some(mut label) = self.parse_beside::<Label>(layer, LABEL)? else { return Ok(None) };
        if let Some((restore_point, image)) = self.parse_beside::<(Uid, Uid)>(layer, IMAGE)? {
            // Format 2 leaves the file behind when it replaces a label.
            label.image = (restore_point == label.restore_point).then_some(image);
        }
        Ok(Some(label))
    }

    /// Writes the label of a layer, durably. Blocks.
    pub(super) fn write_label(&self, layer: &PoolFile, label: &Label) -> Result<(), WorkerError> {
        if let Some(image) = label.image {
            self.write_beside(layer, IMAGE, json!([label.restore_point, image]).to_string().as_bytes())?;
        }
        self.write_beside(layer, LABEL, json!(Label { image: None, ..label.clone() }).to_string().as_bytes())
    }

    /// Removes the label of a layer, durably, if it has one. Blocks.
    pub(super) fn remove_label(&self, layer: &PoolFile) -> Result<(), WorkerError> {
        self.remove_beside(layer, LABEL)?;
        match self.read_beside(layer, IMAGE, TEXT_BYTES_MAX)? {
            Some(_text) => self.remove_beside(layer, IMAGE),
            None => Ok(()),
        }
    }

    /// Reads the owner of a volume. Blocks.
    pub(super) fn owner(&self, volume: &PoolFile) -> Result<Option<VolumeOwner>, WorkerError> {
        self.parse_beside(volume, OWNER)
    }

    /// Reads the owner of a volume or the label of a layer, without parsing it. Blocks.
    pub(super) fn sidecar_text(&self, place: &PoolFile) -> Result<Option<Vec<u8>>, WorkerError> {
        self.text_beside(place, if matches!(place, PoolFile::Layer(..)) { LABEL } else { OWNER })
    }

    fn parse_beside<T: DeserializeOwned>(&self, place: &PoolFile, ending: &str) -> Result<Option<T>, WorkerError> {
        let parsed = self.text_beside(place, ending)?.map(|text| serde_json::from_slice(&text));
        parsed.transpose().map_err(|error| unreadable(place, ending, &error))
    }

    fn text_beside(&self, place: &PoolFile, ending: &str) -> Result<Option<Vec<u8>>, WorkerError> {
        let name = beside(place, ending);
        if_exists(self.store().read((Folder::of(place), &name), TEXT_BYTES_MAX)).map_err(|error| {
            // Other errors come from the storage, and may pass.
            match Errno::from_io_error(&error) {
                Some(Errno::ACCESS | Errno::PERM | Errno::ISDIR | Errno::LOOP) => unreadable(place, ending, &error),
                _ => WorkerError::io(format!("read {}/{name}", place.directory()))(error),
            }
        })
    }

    /// Sets the owner of a volume that is about to be created, durably, and removes that of an earlier volume with the same name. Blocks.
    pub(super) fn prepare_owner(&self, volume: &PoolFile, owner: Option<&VolumeOwner>) -> Result<(), WorkerError> {
        if !matches!(volume, PoolFile::Volume(_)) {
            return Ok(());
        }
        self.owner(volume)?;
        self.remove_beside(volume, OWNER)?;
        owner.map_or(Ok(()), |owner| self.write_owner(volume, owner))
    }

    /// Changes the owner of a volume. Blocks.
    pub(super) fn set_owner(&self, volume: &PoolFile, owner: &VolumeOwner) -> Result<(), WorkerError> {
        if self.owner(volume)?.as_ref() == Some(owner) { Ok(()) } else { self.write_owner(volume, owner) }
    }

    /// Replaces the owner of a volume, durably, without reading it. Blocks.
    pub(super) fn write_owner(&self, volume: &PoolFile, owner: &VolumeOwner) -> Result<(), WorkerError> {
        let text = serde_json::to_vec(owner).map_err(|error| WorkerError::Defect(error.to_string()))?;
        self.write_beside(volume, OWNER, &text)
    }

    /// Returns the names of all files that belong to a volume or layer, except its label.
    pub(super) fn names_beside(&self, place: &PoolFile) -> Vec<String> {
        let endings = match place {
            PoolFile::Volume(_) => [&[OWNER][..], &FirmwareFile::ALL.map(firmware::ending)].concat(),
            PoolFile::Layer(..) => vec![firmware::OF_LAYER],
            PoolFile::Image(_) => Vec::new(),
        };
        endings.into_iter().map(|ending| beside(place, ending)).collect()
    }

    pub(super) fn read_beside(
        &self,
        place: &PoolFile,
        ending: &str,
        bytes_max: usize,
    ) -> Result<Option<Vec<u8>>, WorkerError> {
        let read = self.store().read((Folder::of(place), &beside(place, ending)), bytes_max);
        if_exists(read).map_err(WorkerError::io(format!("read the {ending} of {place}")))
    }

    pub(super) fn write_beside(&self, place: &PoolFile, ending: &str, text: &[u8]) -> Result<(), WorkerError> {
        let name = beside(place, ending);
        match self.block().filter(|_block| [LABEL, IMAGE, OWNER].contains(&ending)) {
            Some(block) => {
                block.write_text((Folder::of(place), &name), text).map_err(WorkerError::io(format!("write {name}")))
            }
            None => StagedFile::with_content(self, text, 0)?.put_over(place, &name),
        }
    }

    pub(super) fn remove_beside(&self, place: &PoolFile, ending: &str) -> Result<(), WorkerError> {
        let (store, folder) = (self.store(), Folder::of(place));
        let removed = store.remove((folder, &beside(place, ending))).and_then(|()| store.sync(folder));
        if_exists(removed).map(drop).map_err(WorkerError::io(format!("remove the {ending} of {place}")))
    }
}
