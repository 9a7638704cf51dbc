//! The file that is imported: its description, and the content of each disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read as _,
    path::Path,
};

use acp_base::{Failure, to_hex};
use acp_core_import::{
    Algorithm, Disk, DiskSource, FileReference, ImportError, Machine, ManifestEntry, base_name, has_extension,
    is_description, read_description, read_manifest, recognise_disk, to_name, vma,
};
use sha2::Digest;

use crate::{
    convert::Image,
    files::{Decompressor, Location, Part, Scratch, invalid, unreadable},
    vzdump::Backup,
};

/// Identifier of a disk file that is imported without a description.
const BARE_DISK: &str = "root";

/// Content of a disk.
#[derive(Debug)]
pub(crate) enum Content {
    /// No content; contains the size.
    Empty(u64),
    Image(Image),
    Packed(PackedImage),
    /// A device in a backup of Proxmox VE.
    Device {
        number: u8,
        size_bytes: u64,
    },
}

/// A disk file that is compressed or split into chunks. It is only checked when it is unpacked.
#[derive(Debug)]
pub(crate) struct PackedImage {
    name: String,
    parts: Vec<Part>,
    is_raw: bool,
}

impl PackedImage {
    pub(crate) async fn unpack(self, scratch: &Scratch) -> Result<Image, Failure> {
        let mut part = scratch.join(&self.name, &self.parts)?;
        if let Some(program) = part.compression(self.is_raw)? {
            part = scratch.decompress(program, &part)?;
        }
        Image::open(part, self.is_raw, &Location::Archive(Vec::new()), scratch).await
    }
}

impl Content {
    pub(crate) const fn size_bytes(&self) -> Option<u64> {
        match self {
            Self::Empty(size_bytes) | Self::Device { size_bytes, .. } | Self::Image(Image { size_bytes, .. }) => {
                Some(*size_bytes)
            }
            Self::Packed(_) => None,
        }
    }

    /// Lists the names of its files.
    pub(crate) fn files(&self) -> Vec<&str> {
        match self {
            Self::Empty(_) | Self::Device { .. } => Vec::new(),
            Self::Image(image) => image.files().collect(),
            Self::Packed(packed) => packed.parts.iter().map(|part| part.name.as_str()).collect(),
        }
    }

    /// Returns the beginning of its disk file; nothing for a raw disk.
    pub(crate) fn header(&self) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Image(image) => image.header(),
            Self::Packed(PackedImage { parts, is_raw: false, .. }) => parts.first().map_or(Ok(Vec::new()), header_of),
            Self::Empty(_) | Self::Device { .. } | Self::Packed(_) => Ok(Vec::new()),
        }
    }

    /// Opens a file that the user has named. Its extension takes precedence over the format in the description.
    pub(crate) async fn of_file(path: &Path, is_raw: bool, scratch: &Scratch) -> Result<Self, Failure> {
        let part = Part::open(path)?;
        let has_format = |name: &str| has_extension(name, &["qcow2", "vmdk", "vhd", "vhdx", "vdi"]);
        let is_raw =
            is_raw && !has_format(&part.name) && !part.name.rsplit_once('.').is_some_and(|(stem, _)| has_format(stem));
        Self::of_part(part, is_raw, &Location::next_to(path), scratch).await
    }

    async fn of_part(part: Part, is_raw: bool, location: &Location, scratch: &Scratch) -> Result<Self, Failure> {
        if part.compression(is_raw)?.is_some() {
            return Ok(Self::Packed(PackedImage { name: part.name.clone(), parts: vec![part], is_raw }));
        }
        Image::open(part, is_raw, location, scratch).await.map(Self::Image)
    }
}

/// An open file that is imported.
pub(crate) struct Source {
    pub(crate) machine: Machine,
    /// All machines, if the file describes several.
    pub(crate) machines: Vec<Machine>,
    location: Location,
    /// The file itself, if it is a disk without a description.
    pub(crate) bare_disk: Option<Part>,
    backup: Option<Backup>,
    /// The machine on a server, which has the disks.
    remote: Option<crate::RemoteMachine>,
    manifest: Vec<ManifestEntry>,
    /// Files that were looked up for disks, by their names, with the disks.
    used: BTreeMap<String, String>,
}

impl Source {
    /// Reads the description of a file, whose type is detected from its content. `location` has the files next to it.
    pub(crate) fn open(part: Part, location: Location, scratch: &Scratch) -> Result<Self, Failure> {
        let stem = part.name.rsplit_once('.').map_or(part.name.as_str(), |(stem, _extension)| stem).to_owned();
        let mut source = match part.compression(false)? {
            None => Self::open_plain(part, location, scratch)?,
            Some(program) => match unpacked_head(program, &part)? {
                (head, stream) if head.starts_with(vma::MAGIC) => {
                    Self::of_backup(Backup::open(Box::new(std::io::Cursor::new(head).chain(stream)))?)?
                }
                (head, stream) if is_tar(&head) => {
                    drop(stream);
                    Self::open_plain(scratch.decompress(program, &part)?, location, scratch)?
                }
                _ => Self::of_disk(part, location),
            },
        };
        if to_name(&source.machine.name).is_none() {
            source.machine.name = stem;
        }
        Ok(source)
    }

    /// Does the same for an uploaded file, which has no files next to it. If it is not complete, only its first MiB has data.
    pub(crate) fn open_upload(part: Part, is_complete: bool, scratch: &Scratch) -> Result<Self, Failure> {
        let refuse = |reason: &str| {
            Err(Failure::invalid(format!("{reason}, or copy it to a node and use `acpctl system import FILE`")))
        };
        let head = part.head()?;
        if let Some(program) = part.compression(false)? {
            // Unpacking takes too long for a plan.
            if is_tar(&unpacked_head(program, &part)?.0) {
                return refuse("the archive is compressed as a whole; decompress it first");
            }
        } else if is_description(&head) {
            read_description(&part.text()?).map_err(invalid)?;
            return refuse("the file only describes the machine, and has no disks; export an OVA or a backup");
        } else if !is_complete && is_tar(&head) && find_description(&Location::list_archive(&part)?).is_none() {
            return refuse("the archive does not begin with an .ovf file; pack it again with that file first");
        }
        let source = Self::open(part, Location::Archive(Vec::new()), scratch)?;
        // The beginning of a disk shows these problems. All others may be due to the missing end.
        if let Some(disk) = &source.bare_disk
            && disk.compression(false)?.is_none()
            && let Err(error @ (ImportError::Unsupported(_) | ImportError::HasParent)) =
                recognise_disk(&disk.name, &head, &disk.tail()?, disk.length, false)
        {
            return Err(invalid(error));
        }
        Ok(source)
    }

    fn open_plain(part: Part, location: Location, scratch: &Scratch) -> Result<Self, Failure> {
        let head = if has_extension(&part.name, &["raw"]) { Vec::new() } else { part.head()? };
        if head.starts_with(vma::MAGIC) {
            Self::of_backup(Backup::open(Box::new(part))?)
        } else if is_tar(&head) {
            let parts = Location::list_archive(&part)?;
            let missing = "the archive contains no .ovf or .vmx file; unpack it, and import its disk file";
            let description = find_description(&parts).ok_or_else(|| Failure::invalid(missing))?;
            Self::of_description(&description, find(&parts, "mf"), Location::Archive(parts), scratch)
        } else if is_description(&head) {
            let stem = part.name.rsplit_once('.').filter(|_| has_extension(&part.name, &["ovf"]));
            let manifest = stem.map(|(stem, _extension)| location.find(&format!("{stem}.mf"))).transpose()?;
            Self::of_description(&part, manifest.flatten(), location, scratch)
        } else {
            Ok(Self::of_disk(part, location))
        }
    }

    /// Selects one of several machines. Without a name, the first one stays selected.
    pub(crate) fn select(mut self, only: Option<&str>) -> Result<Self, Failure> {
        let Some(only) = only else { return Ok(self) };
        let all = if self.machines.is_empty() { std::slice::from_ref(&self.machine) } else { &self.machines };
        let found = all.iter().find(|machine| to_name(&machine.name) == to_name(only)).cloned();
        let names = all.iter().map(|machine| machine.name.as_str()).collect::<Vec<_>>().join(", ");
        self.machine = found
            .ok_or_else(|| Failure::invalid(format!("--only: there is no machine {only:?}; the file has {names}")))?;
        Ok(self)
    }

    fn new(machines: Vec<Machine>, location: Location) -> Self {
        let machine = machines.first().cloned().unwrap_or_default();
        let machines = if machines.len() > 1 { machines } else { Vec::new() };
        Self {
            machine,
            machines,
            location,
            bare_disk: None,
            backup: None,
            remote: None,
            manifest: Vec::new(),
            used: BTreeMap::new(),
        }
    }

    pub(crate) fn of_server(machine: &crate::RemoteMachine, scratch: &Scratch) -> Result<Self, Failure> {
        let mut source =
            Self::of_description(&machine.description(scratch)?, None, Location::Archive(Vec::new()), scratch)?;
        // The file may still have an earlier name.
        (source.machine.name, source.remote) = (machine.name.clone(), Some(machine.clone()));
        Ok(source)
    }

    fn of_disk(part: Part, location: Location) -> Self {
        let disk = Disk::new(BARE_DISK, DiskSource::File(FileReference::default()));
        let name = part.name.split('.').next().unwrap_or_default().to_owned();
        let machine = Machine { name, disks: vec![disk], ..Machine::default() };
        Self { bare_disk: Some(part), ..Self::new(vec![machine], location) }
    }

    fn of_backup(backup: Backup) -> Result<Self, Failure> {
        let machine = read_description(&backup.archive.configuration).map_err(invalid)?;
        Ok(Self { backup: Some(backup), ..Self::new(machine, Location::Archive(Vec::new())) })
    }

    fn of_description(
        description: &Part,
        manifest: Option<Part>,
        location: Location,
        scratch: &Scratch,
    ) -> Result<Self, Failure> {
        let manifest = manifest.map_or_else(|| Ok(Vec::new()), |part| read_manifest(&part.text()?).map_err(invalid))?;
        let source = Self { manifest, ..Self::new(read_description(&description.text()?).map_err(invalid)?, location) };
        source.verify(&description.name, std::slice::from_ref(description), scratch)?;
        Ok(source)
    }

    /// Returns the size of a disk if it is known without its file.
    pub(crate) fn described_size(&self, disk: &Disk) -> Option<u64> {
        match (&disk.source, &self.backup) {
            (DiskSource::Empty(size_bytes), _) => Some(*size_bytes),
            (DiskSource::File(_), backup) => backup.as_ref()?.device(&disk.id).map(|(_number, size_bytes)| size_bytes),
        }
    }

    /// Finds and checks the content of a disk.
    pub(crate) async fn content(&mut self, disk: &Disk, scratch: &Scratch) -> Result<Content, Failure> {
        let (id, reference) = match &disk.source {
            DiskSource::Empty(size_bytes) => return Ok(Content::Empty(*size_bytes)),
            DiskSource::File(reference) => (&disk.id, reference),
        };
        let missing = |reason: String| {
            Failure::not_found(format!(
                "{reason}; give its file with --disk {id}=FILE, or leave it out with --disk {id}=none"
            ))
        };
        if let Some(part) = &self.bare_disk {
            return Content::of_part(part.clone(), false, &self.location, scratch).await;
        }
        if let Some(machine) = &self.remote {
            return Image::remote(machine, &reference.path, scratch).map(Content::Image);
        }
        if let Some(backup) = &self.backup {
            let (number, size_bytes) =
                backup.device(id).ok_or_else(|| missing("it was excluded from the backup".to_owned()))?;
            return Ok(Content::Device { number, size_bytes });
        }
        let (path, whole) = (&reference.path, self.location.find(&reference.path)?);
        let is_chunked = whole.is_none();
        let parts = whole.map_or_else(|| self.chunks(path), |part| Ok(vec![part]))?;
        let not_found = || missing(format!("there is no regular file {:?} next to the description", base_name(path)));
        let first = parts.first().cloned().ok_or_else(not_found)?;
        // Files of the same name in different directories would otherwise become copies of one disk.
        if let Some(other) = self.used.insert(first.name.clone(), id.clone()) {
            return Err(missing(format!("{path:?} has the same name as the file of disk {other}")));
        }
        let length: u64 = parts.iter().map(|part| part.length).sum();
        // Some exporters write wrong sizes, so a checksum takes precedence.
        let is_verified = !is_chunked && self.checksums(&first.name).next().is_some();
        if let Some(stated) = reference.file_bytes.filter(|stated| *stated > length && !is_verified) {
            let error =
                ImportError::Truncated(format!("it has {length} of the {stated} bytes that the description states"));
            return Err(invalid(error).context(path));
        }
        if is_chunked {
            return Ok(Content::Packed(PackedImage { name: path.clone(), parts, is_raw: reference.is_raw }));
        }
        Content::of_part(first, reference.is_raw, &self.location, scratch).await
    }

    /// Lists the chunks into which OVF splits a large file.
    fn chunks(&self, path: &str) -> Result<Vec<Part>, Failure> {
        let name = |index: usize| format!("{path}.{index:09}");
        let found = (0..).map_while(|index| self.location.find(&name(index)).transpose());
        let parts: Vec<Part> = found.collect::<Result<_, _>>()?;
        let next = name(parts.len());
        if self.checksums(&next).next().is_some() || self.location.find(&name(parts.len() + 1))?.is_some() {
            return Err(invalid(ImportError::Truncated(format!("the chunk {next} is missing"))));
        }
        Ok(parts)
    }

    /// Verifies the checksums of the files of these disks, and extracts those that are in a backup.
    pub(crate) fn read_all(self, disks: &[&Content], scratch: &Scratch) -> Result<BTreeMap<u8, Image>, Failure> {
        // A file from `--disk` may have the name of the one that it replaces.
        let is_described = |disk: &&&Content| disk.files().first().is_some_and(|first| self.used.contains_key(*first));
        for disk in disks.iter().filter(is_described) {
            let parts = disk.files().into_iter().filter_map(|name| self.location.find(name).transpose());
            let parts: Vec<Part> = parts.collect::<Result<_, _>>()?;
            parts.iter().try_for_each(|part| self.verify(&part.name, std::slice::from_ref(part), scratch))?;
            if let Content::Packed(PackedImage { name, .. }) = disk
                && parts.iter().all(|part| self.checksums(&part.name).next().is_none())
            {
                self.verify(name, &parts, scratch)?;
            }
        }
        let number = |disk: &&Content| if let Content::Device { number, .. } = disk { Some(*number) } else { None };
        let wanted: BTreeSet<u8> = disks.iter().filter_map(number).collect();
        self.backup.map_or_else(|| Ok(BTreeMap::new()), |backup| backup.extract(&wanted, scratch))
    }

    fn checksums(&self, name: &str) -> impl Iterator<Item = &ManifestEntry> {
        self.manifest.iter().filter(move |entry| base_name(&entry.file) == base_name(name))
    }

    /// Compares a file, which may consist of several parts, with the manifest.
    fn verify(&self, name: &str, parts: &[Part], scratch: &Scratch) -> Result<(), Failure> {
        for entry in self.checksums(name) {
            let found = match entry.algorithm {
                Algorithm::Sha1 => checksum::<sha1::Sha1>(parts, scratch),
                Algorithm::Sha256 => checksum::<sha2::Sha256>(parts, scratch),
                Algorithm::Sha512 => checksum::<sha2::Sha512>(parts, scratch),
            };
            if found.map_err(|error| unreadable(name, &error))? != entry.digits {
                return Err(Failure::invalid(format!(
                    "the checksum of {name} differs from the manifest; copy or export it again, or, if it was changed on \
                     purpose, remove its line from the .mf file"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the beginning of a disk file that may be compressed; nothing if its name says that it is raw.
pub(crate) fn header_of(part: &Part) -> Result<Vec<u8>, Failure> {
    match part.compression(false)? {
        Some(program) => Ok(unpacked_head(program, part)?.0),
        None if has_extension(&part.name, &["raw"]) => Ok(Vec::new()),
        None => part.head(),
    }
}

/// Returns the first sector of a compressed file, and the stream with the rest.
fn unpacked_head(program: &'static str, part: &Part) -> Result<(Vec<u8>, Decompressor), Failure> {
    let (mut head, mut stream) = (Vec::new(), Decompressor::start(program, part)?);
    stream.by_ref().take(512).read_to_end(&mut head).map_err(|error| unreadable(&part.name, &error))?;
    Ok((head, stream))
}

fn find(parts: &[Part], extension: &str) -> Option<Part> {
    parts.iter().find(|part| has_extension(&part.name, &[extension])).cloned()
}

fn find_description(parts: &[Part]) -> Option<Part> {
    find(parts, "ovf").or_else(|| find(parts, "vmx"))
}

fn is_tar(head: &[u8]) -> bool {
    head.get(257..).is_some_and(|rest| rest.starts_with(b"ustar"))
}

fn checksum<D: Digest>(parts: &[Part], scratch: &Scratch) -> std::io::Result<String> {
    let (mut digest, mut buffer, progress) = (D::new(), vec![0; 1 << 20], &scratch.progress);
    for part in parts {
        let (mut rest, what) = (part.clone(), format!("verify {}", part.name));
        while rest.length > 0 {
            let count = rest.read(&mut buffer)?;
            digest.update(&buffer[..count]);
            progress.count(&what, part.length - rest.length, part.length);
        }
    }
    Ok(to_hex(&digest.finalize()))
}
