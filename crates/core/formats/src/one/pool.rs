//! Pools of format 1. Only their owners and labels differ from format 2: both have a renamed field, and an owner says now whether
//! containers may mount its volume. The layout, the marker file, disks, images, shares, firmware state and saved memory are equal.
//!
//! **Invariant**: a conversion accepts files of both formats, so an interrupted one can be repeated.

use std::collections::BTreeMap;

use acp_base::{Name, Uid};
use acp_core_storage::PoolFile;
use acp_wire_model::{image::DiskFormat, snapshot::Label, system::VolumeOwner};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::MigrationError;

/// Directory in the state of a node with one empty file for each pool that it has prepared.
pub const PREPARED_DIRECTORY: &str = "storage/prepared";

/// Content that these files get when the state is migrated. See [`PoolFiles::content`].
pub const PREPARED_NOTE: &str = "format 1\n";

/// A kind of file next to a disk.
struct Sidecar {
    extension: &'static str,
    /// The renamed field, in formats 1 and 2.
    renamed: (&'static str, &'static str),
    /// The field that format 1 lacks.
    added: &'static str,
}

const OWNER: Sidecar = Sidecar { extension: "owner", renamed: ("made_from", "origin"), added: "has_files" };
const LABEL: Sidecar = Sidecar { extension: "label", renamed: ("begun_ms", "started_ms"), added: "image" };

/// The IDs of all containers, with those of their present images.
pub type Containers = BTreeMap<Uid, Option<Uid>>;

/// The files in the directory `volumes` of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolFiles {
    /// Formats of the volumes and their layers.
    pub disks: BTreeMap<PoolFile, DiskFormat>,
    /// Content of the owner of each volume, and of the label of each layer.
    pub sidecars: BTreeMap<PoolFile, Vec<u8>>,
}

/// Formats of the files in a pool without a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Format 1.
    One,
    /// A pool of format 1 that a cluster of format 2 has taken over. That has already decided which volumes containers may mount.
    Mixed,
    /// Format 2, or a new pool.
    Two,
}

/// The files that a migration writes, in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conversion {
    /// New labels of layers.
    pub labels: Vec<(PoolFile, Label)>,
    /// New owners of volumes.
    pub owners: Vec<(PoolFile, VolumeOwner)>,
    /// Volumes that containers may not mount although one has used them, because a virtual machine may have written a part.
    pub untrusted: Vec<Name>,
}

const fn sidecar_of(place: &PoolFile) -> &'static Sidecar {
    if matches!(place, PoolFile::Layer(..)) { &LABEL } else { &OWNER }
}

/// Returns the volume or the layer to which a file belongs, if it is an owner or a label.
pub fn place_of_sidecar(file_name: &str) -> Option<PoolFile> {
    let (stem, extension) = file_name.rsplit_once('.')?;
    PoolFile::of_volume(stem).filter(|place| sidecar_of(place).extension == extension)
}

impl PoolFiles {
    /// Tells the formats apart. The owner of a container's disk in format 1 looks like that of an uploaded disk in format 2. So if no
    /// file shows its format, `was_format_1` decides: whether a node of format 1 has used the pool.
    pub fn content(&self, was_format_1: bool) -> Content {
        let (mut has_old, mut has_new) = (false, false);
        for (place, text) in &self.sidecars {
            let Sidecar { renamed: (old, new), added, .. } = sidecar_of(place);
            let fields: Map<String, Value> = serde_json::from_slice(text).unwrap_or_default();
            has_old |= fields.contains_key(*old);
            has_new |= fields.contains_key(*new) || fields.contains_key(*added);
        }
        match (has_old, has_new) {
            (true, true) => Content::Mixed,
            (true, false) => Content::One,
            (false, false) if was_format_1 => Content::One,
            (false, _) => Content::Two,
        }
    }

    /// Converts all owners and labels.
    ///
    /// A snapshot of a container gets the container's present image, because a revert in format 1 kept that.
    ///
    /// Containers may mount a volume if a container has had it last, and containers have taken all its snapshots. The kernel has
    /// mounted these file systems before, so it gets none that an upload or a virtual machine has brought since.
    ///
    /// # Errors
    /// If a file is damaged, or has a field that neither format knows.
    pub fn convert(&self, containers: &Containers) -> Result<Conversion, MigrationError> {
        let mut conversion = Conversion::default();
        let mut volumes = BTreeMap::<&Name, VolumeHistory>::new();
        for (place, text) in &self.sidecars {
            let Some(name) = place.volume_name() else { continue };
            let history = volumes.entry(name).or_default();
            if matches!(place, PoolFile::Volume(_)) {
                history.owner = Some(read(place, text)?);
                continue;
            }
            let (label, is_renamed) = read::<Label>(place, text)?;
            let is_of_container = containers.contains_key(&label.system) || self.is_copy(place, name);
            history.has_container_layer |= is_of_container;
            history.has_other_layer |= !is_of_container;
            let present = containers.get(&label.system).copied().flatten().filter(|_image| label.snapshot.is_some());
            let image = label.image.or(present);
            if is_renamed || image != label.image {
                conversion.labels.push((place.clone(), Label { image, ..label }));
            }
        }
        for (name, history) in volumes {
            let volume = PoolFile::Volume(name.clone());
            let is_of_container = match &history.owner {
                Some((owner, _is_renamed)) => containers.contains_key(&owner.system),
                // A restore writes the layers before their volume exists.
                None => history.has_container_layer && !self.disks.contains_key(&volume),
            };
            let is_trusted = is_of_container && !history.has_other_layer;
            conversion.untrusted.extend((is_of_container && !is_trusted).then(|| name.clone()));
            let nobody = || (VolumeOwner::new(Uid::from_u128(0), None, None), false);
            let (owner, is_renamed) = history.owner.unwrap_or_else(nobody);
            if is_renamed || is_trusted && !owner.has_files {
                conversion.owners.push((volume, VolumeOwner { has_files: is_trusted || owner.has_files, ..owner }));
            }
        }
        Ok(conversion)
    }

    /// Returns whether a layer is a copy of its volume. Only containers get such layers, which shows the type of a deleted system.
    fn is_copy(&self, layer: &PoolFile, volume: &Name) -> bool {
        [layer, &PoolFile::Volume(volume.clone())].iter().all(|file| self.disks.get(file) == Some(&DiskFormat::Raw))
    }
}

/// The systems that have had a volume.
#[derive(Default)]
struct VolumeHistory {
    /// Its owner, and whether that had the old field.
    owner: Option<(VolumeOwner, bool)>,
    has_container_layer: bool,
    has_other_layer: bool,
}

/// Reads an owner or a label of either format. Also returns whether it had the old field.
fn read<T: DeserializeOwned>(place: &PoolFile, text: &[u8]) -> Result<(T, bool), MigrationError> {
    let Sidecar { extension, renamed: (old, new), .. } = sidecar_of(place);
    let refuse = |reason: String| MigrationError {
        what: format!("the file volumes/{}{extension}", place.file_name(DiskFormat::Raw).trim_end_matches("raw")),
        reason: format!("{reason}; repair the file, or delete it"),
    };
    let mut fields: Map<String, Value> = serde_json::from_slice(text).map_err(|error| refuse(error.to_string()))?;
    let value = fields.remove(*old);
    let is_renamed = value.is_some();
    if value.and_then(|value| fields.insert((*new).to_owned(), value)).is_some() {
        return Err(refuse(format!("it has both `{old}` and `{new}`")));
    }
    let converted = serde_json::from_value(fields.into()).map_err(|error| refuse(error.to_string()))?;
    Ok((converted, is_renamed))
}

#[cfg(test)]
mod tests;
