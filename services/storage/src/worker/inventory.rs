//! Inventory of the files in a pool.

use std::{collections::BTreeMap, fs::File, io, os::unix::fs::FileExt, time::SystemTime};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_core_storage::{FileProperties, HEAD_BYTES, HeaderError, PoolFile, Qcow2, SECTOR_BYTES};
use acp_wire_api::worker::{FileInfo, FileRef};
use acp_wire_model::{
    Kind,
    image::DiskFormat,
    snapshot::{Consistency, Label},
};
use rustix::io::Errno;

use super::{
    WorkerError,
    directory::Directory,
    store::{Folder, Properties},
};

/// Number of bytes that are read first from a qcow2 file. The header and the name of the backing file almost always fit.
const FIRST_BYTES: usize = 4 << 10;

/// Unit in which the kernel counts the allocated space of files, independent of the file system.
pub(super) const BLOCK_BYTES: u64 = 512;

/// Files of a pool at the time of a scan.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub(super) files: acp_core_storage::Inventory,
    sizes: BTreeMap<PoolFile, Properties>,
    /// Labels of frozen layers.
    pub(super) labels: BTreeMap<PoolFile, Label>,
    /// Layers with unreadable labels, and the reasons. They are kept, because a newer version may understand the labels.
    pub(super) unclear: BTreeMap<PoolFile, Failure>,
    /// Volumes with another file in a different format, and the identities of those files.
    twins: Vec<(PoolFile, String)>,
    /// Volumes whose raw file was frozen and still has its old name, because the worker ended at that moment.
    pub(super) half_frozen: Vec<PoolFile>,
    /// Files that were deleted or renamed during the scan. They count as unreadable, but cause no warning.
    pub(super) vanished: Vec<PoolFile>,
    /// Size of the copies of mirrors.
    mirror_bytes: u64,
    /// See [`Directory::left_copy`].
    pub(super) left_copy: String,
}

impl Inventory {
    /// Reads the headers and labels of all files in the pool. Blocks.
    pub(super) fn read(directory: &Directory) -> Result<Self, WorkerError> {
        let mut inventory =
            Self { mirror_bytes: directory.mirror_bytes(), left_copy: directory.left_copy(), ..Self::default() };
        directory.store().refresh().map_err(WorkerError::io("list the files of the pool"))?;
        let images = directory.names(Folder::Images)?.into_iter().filter_map(|name| PoolFile::image(&name));
        let volumes = directory.names(Folder::Volumes)?.into_iter().filter_map(|name| PoolFile::volume(&name));
        for (place, format) in images.chain(volumes) {
            let label = if matches!(place, PoolFile::Layer(..)) { directory.label(&place) } else { Ok(None) };
            inventory.add(directory, place.clone(), format);
            let label = label.unwrap_or_else(|error| {
                inventory.unclear.insert(place.clone(), error.into());
                None
            });
            let Some(label) = label else { continue };
            if label.consistency == Consistency::Memory
                && let Some(sizes) = inventory.sizes.get_mut(&place)
            {
                sizes.allocated_bytes += directory.memory_bytes(&place);
            }
            inventory.labels.insert(place, label);
        }
        inventory.check_duplicates();
        Ok(inventory)
    }

    /// Returns the frozen layer of a volume that contains a restore point.
    pub(super) fn restore_point(&self, volume: &Name, restore_point: Uid) -> Result<&PoolFile, WorkerError> {
        let is_it = |(place, label): &(&PoolFile, &Label)| {
            place.volume_name() == Some(volume) && label.restore_point == restore_point
        };
        let missing = || WorkerError::NoRestorePoint { volume: volume.clone(), restore_point };
        self.labels.iter().find(is_it).map(|(place, _label)| place).ok_or_else(missing)
    }

    /// Returns whether a layer has a label, including unreadable ones.
    pub(super) fn is_kept(&self, layer: &PoolFile) -> bool {
        self.labels.contains_key(layer) || self.unclear.contains_key(layer)
    }

    /// Returns whether only the next backup or replica needs a layer.
    pub(super) fn is_only_base(&self, layer: &PoolFile) -> bool {
        self.labels.get(layer).is_some_and(Label::is_only_base)
    }

    /// Rejects a layer whose snapshot was deleted. Some of its data may have been freed, and it may be merged at any time.
    pub(super) fn check_kept(&self, place: &PoolFile) -> Result<(), WorkerError> {
        let is_nobodys = matches!(place, PoolFile::Layer(..)) && !self.is_kept(place);
        if is_nobodys { Err(WorkerError::Deleted(place.clone())) } else { Ok(()) }
    }

    /// Counts the volumes and the images.
    pub(super) fn counts(&self) -> (u32, u32) {
        let count = |is: fn(&PoolFile) -> bool| {
            u32::try_from(self.files.iter().filter(|(place, _)| is(place)).count()).unwrap_or(u32::MAX)
        };
        (count(|place| matches!(place, PoolFile::Volume(_))), count(|place| matches!(place, PoolFile::Image(_))))
    }

    /// Returns the sum of the sizes of all volumes and mirrors, in bytes.
    pub(super) fn promised(&self) -> u64 {
        let volumes = self.files.iter().filter(|(place, _)| matches!(place, PoolFile::Volume(_)));
        volumes.map(|(_, facts)| facts.virtual_size.bytes()).fold(self.mirror_bytes, u64::saturating_add)
    }

    /// Returns the allocated space of all files that match the condition, in bytes.
    pub(super) fn taken(&self, is: impl Fn(&PoolFile) -> bool) -> u64 {
        let sizes = self.sizes.iter().filter(|(place, _)| is(place));
        sizes.map(|(_, sizes)| sizes.allocated_bytes).fold(0, u64::saturating_add)
    }

    /// Lists all files, sorted.
    pub(super) fn infos(&self) -> Vec<FileInfo> {
        let mut infos: Vec<_> = self.files.iter().map(|(place, facts)| self.info_of(place, facts)).collect();
        infos.sort_by(|one, other| one.file.cmp(&other.file));
        infos
    }

    /// Returns a file that must exist.
    pub(super) fn info(&self, place: &PoolFile) -> Result<FileInfo, WorkerError> {
        let facts = self.files.get(place).ok_or_else(|| acp_core_storage::ChainError::Missing(place.clone()))?;
        Ok(self.info_of(place, facts))
    }

    /// Returns the allocated space of a file, in bytes.
    pub(super) fn allocated_of(&self, place: &PoolFile) -> u64 {
        self.sizes.get(place).map_or(0, |sizes| sizes.allocated_bytes)
    }

    /// Lists the frozen layers that still have the reserved space of their volumes.
    pub(super) fn reserved_layers(&self) -> impl Iterator<Item = &PoolFile> {
        let reserved = self.sizes.iter().filter(|(_, sizes)| sizes.is_reserved);
        reserved.map(|(place, _)| place).filter(|place| matches!(place, PoolFile::Layer(..)))
    }

    /// Returns the time of the last write to a file.
    pub(super) fn modified_of(&self, place: &PoolFile) -> Option<SystemTime> {
        self.sizes.get(place)?.modified
    }

    /// Returns the length of a file, including holes.
    pub(super) fn length_of(&self, place: &PoolFile) -> ByteSize {
        ByteSize(self.sizes.get(place).map_or(0, |sizes| sizes.file_bytes))
    }

    /// Returns the allocated space of all files in a chain.
    pub(super) fn allocated(&self, chain: &acp_core_storage::Chain) -> ByteSize {
        let sizes = chain.0.iter().filter_map(|(place, _)| self.sizes.get(place));
        ByteSize(sizes.map(|sizes| sizes.allocated_bytes).sum())
    }

    fn info_of(&self, place: &PoolFile, facts: &FileProperties) -> FileInfo {
        let sizes = self.sizes.get(place).cloned().unwrap_or_default();
        let reason = match self.files.chain(place) {
            Ok(_) => String::new(),
            Err(acp_core_storage::ChainError::Unusable { place: at, problem }) if at == *place => problem,
            Err(error) => error.to_string(),
        };
        FileInfo {
            file: reference(place),
            format: facts.format,
            virtual_size_bytes: facts.virtual_size,
            allocated_bytes: ByteSize(sizes.allocated_bytes),
            file_bytes: ByteSize(sizes.file_bytes),
            backing: facts.backing.as_ref().map(|(below, _)| reference(below)),
            identity: sizes.identity,
            label: self.labels.get(place).cloned(),
            reason,
        }
    }

    fn add(&mut self, directory: &Directory, place: PoolFile, format: DiskFormat) {
        let mut found = look(directory, &place, format).unwrap_or_else(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                self.vanished.push(place.clone());
            }
            (unusable(format, cannot_open(&error)), Properties::default())
        });
        if let Some(mut other) = self.files.get(&place).cloned().zip(self.sizes.remove(&place)) {
            if other.0.format == DiskFormat::Qcow2 {
                // Keep the reference to the backing file, which is still needed.
                std::mem::swap(&mut found, &mut other);
            }
            self.twins.push((place.clone(), other.1.identity));
        }
        let (facts, sizes) = found;
        self.sizes.insert(place.clone(), sizes);
        self.files.insert(place, facts);
    }

    /// Finds out why volumes have two files. If one of them is also a frozen layer of the volume, it was to lose its old name.
    fn check_duplicates(&mut self) {
        for (place, identity) in std::mem::take(&mut self.twins) {
            let is_its_layer = |(layer, sizes): (&PoolFile, &Properties)| {
                matches!(layer, PoolFile::Layer(volume, _) if place.volume_name() == Some(volume))
                    && sizes.identity == identity
            };
            if !identity.is_empty() && self.sizes.iter().any(is_its_layer) {
                self.half_frozen.push(place);
            } else if let Some(facts) = self.files.get(&place).cloned() {
                let problem = "two files have this name with different extensions: remove one of them".to_owned();
                self.files.insert(place, FileProperties { problem, ..facts });
            }
        }
    }
}

/// Parses a reference to a file.
pub(super) fn place(file: &FileRef) -> Result<PoolFile, WorkerError> {
    match file.kind {
        Kind::Image => file.name.parse::<Uid>().map(PoolFile::Image).map_err(|error| invalid(file, &error)),
        Kind::Volume => match file.name.parse() {
            Ok(name) => Ok(PoolFile::Volume(name)),
            Err(error) => PoolFile::of_volume(&file.name).ok_or_else(|| invalid(file, &error)),
        },
        other => Err(WorkerError::Invalid(format!("a pool contains files of the kinds image and volume, not {other}"))),
    }
}

fn invalid(file: &FileRef, error: &dyn std::error::Error) -> WorkerError {
    WorkerError::Invalid(format!("{:?} is not a valid name for {}: {error}", file.name, file.kind))
}

pub(super) fn reference(place: &PoolFile) -> FileRef {
    match place {
        PoolFile::Image(uid) => FileRef { kind: Kind::Image, name: uid.to_string() },
        PoolFile::Volume(name) => FileRef { kind: Kind::Volume, name: name.to_string() },
        PoolFile::Layer(name, id) => FileRef { kind: Kind::Volume, name: format!("{name}@{id}") },
    }
}

fn unusable(format: DiskFormat, problem: String) -> FileProperties {
    FileProperties { format, virtual_size: ByteSize(0), backing: None, problem }
}

fn cannot_open(error: &io::Error) -> String {
    match Errno::from_io_error(error) {
        Some(Errno::LOOP) => "it is a symbolic link, and these are not followed".to_owned(),
        Some(Errno::ACCESS | Errno::PERM) => "the storage service may not open it: change its owner".to_owned(),
        Some(other) => format!("it cannot be read: {other}"),
        None => error.to_string(),
    }
}

fn look(directory: &Directory, place: &PoolFile, format: DiskFormat) -> io::Result<(FileProperties, Properties)> {
    let name = place.file_name(format);
    let inspect = |head_bytes| directory.store().inspect((Folder::of(place), &name), head_bytes);
    if format != DiskFormat::Qcow2 {
        return inspect(0).map(|(sizes, _head)| (plain_facts(format, sizes.file_bytes), sizes));
    }
    let (sizes, head) = inspect(FIRST_BYTES)?;
    let mut header = Qcow2::parse(&head);
    if header == Err(HeaderError::CutOff) {
        header = Qcow2::parse(&inspect(HEAD_BYTES)?.1);
    }
    Ok((qcow2_facts(header).unwrap_or_else(|problem| unusable(format, problem)), sizes))
}

fn plain_facts(format: DiskFormat, length: u64) -> FileProperties {
    let cut_off = !length.is_multiple_of(SECTOR_BYTES);
    let problem = if cut_off {
        format!("its length is not a multiple of {SECTOR_BYTES}: it is incomplete")
    } else {
        String::new()
    };
    FileProperties { format, virtual_size: ByteSize(length), backing: None, problem }
}

fn qcow2_facts(header: Result<Qcow2, HeaderError>) -> Result<FileProperties, String> {
    let header = header.map_err(|error| error.to_string())?;
    let below = header.backing.as_deref().map(|name| PoolFile::of_backing(name, header.backing_format.as_deref()));
    let backing = below.transpose().map_err(|error| error.to_string())?;
    Ok(FileProperties { format: DiskFormat::Qcow2, virtual_size: header.virtual_size, backing, problem: String::new() })
}

/// Reads the first bytes of a file, or all of it if it is shorter. Blocks.
pub(super) fn head(file: &File, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut head = vec![0; bytes_max];
    let mut filled = 0;
    while filled < head.len() {
        match file.read_at(&mut head[filled..], u64::try_from(filled).unwrap_or(u64::MAX))? {
            0 => break,
            count => filled += count,
        }
    }
    head.truncate(filled);
    Ok(head)
}
