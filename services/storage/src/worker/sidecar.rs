//! Small files next to the file of a volume or layer: the label of a layer, the owner of a volume, and the UEFI variables of the owner's
//! virtual machine.
//!
//! **Invariant**: the owner file names the last system that had the volume open. This system can use the volume again, and no other system
//! mistakes it for a new disk.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::fd::OwnedFd,
};

use acp_core_storeplan::PoolFile;
use acp_wire_model::{image::DiskFormat, snapshot::Label, system::VolumeOwner};
use rustix::{
    fs::{AtFlags, OFlags},
    io::Errno,
};

use super::{WorkerError, directory::Directory, staged::StagedFile};

/// Extension of the file that names the snapshot for which a layer is kept.
const LABEL: &str = "label";
/// Extension of the file that names the system to which a volume belongs, or belonged last.
const OWNER: &str = "owner";
/// Extension of the file with the UEFI variables of that system.
const VARIABLES: &str = "uefi";

/// Extensions of the files that belong to a volume.
const OF_VOLUMES: [&str; 2] = [OWNER, VARIABLES];

/// Maximum size of a label or owner file: three names, a few numbers, and the ids of repositories and nodes.
const TEXT_BYTES_MAX: u64 = 16 << 10;

/// Maximum size of the initial UEFI variables. They usually take half a MiB.
const VARIABLES_BYTES_MAX: u64 = 16 << 20;

/// Returns the name of a file next to the file of a place.
pub(super) fn beside(place: &PoolFile, ending: &str) -> String {
    let name = place.file_name(DiskFormat::Qcow2);
    format!("{}.{ending}", name.strip_suffix(".qcow2").unwrap_or(&name))
}

impl Directory {
    /// Reads the label of a layer. If this fails, the caller has to keep the layer. Blocks.
    pub(super) fn label(&self, layer: &PoolFile) -> Result<Option<Label>, WorkerError> {
        let unreadable = |error: serde_json::Error| WorkerError::io(format!("read the label of {layer}"))(error.into());
        let text = self.read_beside(layer, LABEL)?;
        text.map(|text| serde_json::from_slice(&text)).transpose().map_err(unreadable)
    }

    /// Writes the label of a layer, durably. Blocks.
    pub(super) fn write_label(&self, layer: &PoolFile, label: &Label) -> Result<(), WorkerError> {
        let text = serde_json::to_vec(label).map_err(|error| WorkerError::Defect(error.to_string()))?;
        self.write_beside(layer, LABEL, &mut &*text)
    }

    /// Removes the label of a layer, durably, if it has one. Blocks.
    pub(super) fn remove_label(&self, layer: &PoolFile) -> Result<(), WorkerError> {
        self.remove_beside(layer, LABEL)
    }

    /// Reads the owner of a volume. An owner file that cannot be parsed is ignored. Blocks.
    pub(super) fn owner(&self, volume: &PoolFile) -> Result<Option<VolumeOwner>, WorkerError> {
        let text = self.read_beside(volume, OWNER)?;
        Ok(text.and_then(|text| serde_json::from_slice(&text).ok()))
    }

    /// Sets the owner of a volume that is about to be created, durably, and removes files of an earlier volume with the same name. Blocks.
    pub(super) fn prepare_owner(&self, volume: &PoolFile, owner: Option<&VolumeOwner>) -> Result<(), WorkerError> {
        if !matches!(volume, PoolFile::Volume(_)) {
            return Ok(());
        }
        OF_VOLUMES.iter().try_for_each(|ending| self.remove_beside(volume, ending))?;
        owner.map_or(Ok(()), |owner| self.write_owner(volume, owner))
    }

    /// Changes the owner of a volume. Blocks.
    pub(super) fn set_owner(&self, volume: &PoolFile, owner: &VolumeOwner) -> Result<(), WorkerError> {
        if self.owner(volume)?.as_ref() == Some(owner) { Ok(()) } else { self.write_owner(volume, owner) }
    }

    fn write_owner(&self, volume: &PoolFile, owner: &VolumeOwner) -> Result<(), WorkerError> {
        let text = serde_json::to_vec(owner).map_err(|error| WorkerError::Defect(error.to_string()))?;
        self.write_beside(volume, OWNER, &mut &*text)
    }

    /// Returns the names of all files that belong to a volume.
    pub(super) fn names_beside(&self, place: &PoolFile) -> Vec<String> {
        let has_some = matches!(place, PoolFile::Volume(_));
        OF_VOLUMES.iter().filter(|_| has_some).map(|ending| beside(place, ending)).collect()
    }

    /// Opens the UEFI variables of a volume. If they do not exist yet, they are copied from `fresh`. Blocks.
    pub(super) fn variables(&self, volume: &PoolFile, fresh: OwnedFd) -> Result<File, WorkerError> {
        let open = || self.open_named(volume, &beside(volume, VARIABLES), OFlags::RDWR);
        let failed = || WorkerError::errno(format!("open the firmware's settings beside {volume}"));
        match open() {
            Err(Errno::NOENT) => {
                self.write_beside(volume, VARIABLES, &mut File::from(fresh).take(VARIABLES_BYTES_MAX))?;
                open().map_err(failed())
            }
            opened => opened.map_err(failed()),
        }
    }

    fn read_beside(&self, place: &PoolFile, ending: &str) -> Result<Option<Vec<u8>>, WorkerError> {
        let unreadable = |error: io::Error| WorkerError::io(format!("read the {ending} of {place}"))(error);
        let file = match self.open_named(place, &beside(place, ending), OFlags::RDONLY) {
            Ok(file) => file,
            Err(Errno::NOENT) => return Ok(None),
            Err(errno) => return Err(unreadable(errno.into())),
        };
        let mut text = Vec::new();
        file.take(TEXT_BYTES_MAX).read_to_end(&mut text).map_err(unreadable)?;
        Ok(Some(text))
    }

    fn write_beside(&self, place: &PoolFile, ending: &str, text: &mut dyn io::Read) -> Result<(), WorkerError> {
        let staged = StagedFile::new(self)?;
        let mut file = staged.file();
        io::copy(text, &mut file)
            .and_then(|_bytes| file.flush())
            .map_err(WorkerError::io(format!("write the {ending} of {place}")))?;
        staged.put_over(place, &beside(place, ending))
    }

    fn remove_beside(&self, place: &PoolFile, ending: &str) -> Result<(), WorkerError> {
        let failed = || WorkerError::errno(format!("remove the {ending} of {place}"));
        match rustix::fs::unlinkat(self.of(place), beside(place, ending), AtFlags::empty()) {
            Ok(()) => rustix::fs::fsync(self.of(place)).map_err(failed()),
            Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(failed()(errno)),
        }
    }
}
