//! Recognises the type of a file by its beginning and its length.

use acp_base::ByteSize;
use acp_wire_model::image::DiskFormat;

use crate::{
    Archive, HeaderError, Qcow2, RawKind, SizeError, check_size, foreign,
    header::MAGIC,
    raw,
    size::{SECTOR_BYTES, check_length},
};

/// Number of bytes that [`inspect`] needs from the beginning of a file. The Btrfs superblock is the last signature.
pub const HEAD_BYTES: usize = 68 << 10;

/// Padding that an ISO image may lack at its end: 150 empty blocks that some programs count but do not write.
const PADDING_BYTES: u64 = 150 * 2048;

/// Contents of a file that can be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A qcow2 image.
    Qcow2(Qcow2),
    /// A raw disk.
    Raw {
        /// Recognised contents of the disk.
        kind: RawKind,
        /// Length in bytes.
        size: ByteSize,
    },
    /// An archive with a container image, and its length in bytes.
    Container(Archive, ByteSize),
}

impl Content {
    /// Returns the format.
    pub const fn format(&self) -> DiskFormat {
        match self {
            Self::Qcow2(_) => DiskFormat::Qcow2,
            Self::Raw { .. } => DiskFormat::Raw,
            Self::Container(..) => DiskFormat::Oci,
        }
    }

    /// Returns the size of the disk in bytes.
    pub const fn virtual_size(&self) -> ByteSize {
        match self {
            Self::Qcow2(header) => header.virtual_size,
            Self::Raw { size, .. } | Self::Container(_, size) => *size,
        }
    }
}

/// Reason why a file is not accepted as an image. The file is the cause, so a retry does not help. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InspectError {
    /// The file is empty.
    #[error("the file is no disk image: it is empty")]
    Empty,
    /// The file is of another known type.
    #[error("the file is no disk image that can be used: it is {what}; {cure}")]
    Foreign {
        /// Name of the type, with its article.
        what: &'static str,
        /// Advice for the user.
        cure: &'static str,
    },
    /// The file is a qcow2 image that is not supported.
    #[error("the qcow2 image is refused: {0}")]
    Header(HeaderError),
    /// The image has a backing file, which could be any file of the host.
    #[error(
        "the qcow2 image is refused: it names a backing file, {0:?}; an imported image must stand alone \
         (make one with qemu-img convert -O qcow2)"
    )]
    Backing(String),
    /// The file does not look like a disk.
    #[error(
        "the file is no disk image: it is not qcow2, and a raw disk begins with a boot sector, a partition table \
         or a file system, which this file does not"
    )]
    Unknown,
    /// The end of the disk is missing, for example because the download broke off.
    #[error("the image is cut off: {kind} in it is made for {said}, and it has only {has}; download it again")]
    CutOff {
        /// Partition table or file system that tells the length.
        kind: RawKind,
        /// Expected length.
        said: ByteSize,
        /// Actual length.
        has: ByteSize,
    },
    /// The partition table is for sectors of another size.
    #[error(
        "the image is made for disks with sectors of 4,096 bytes, and those of systems have 512: no system would start from it; take the one \
         for 512 bytes"
    )]
    Sectors,
    /// The size is not allowed for a disk.
    #[error("the image is refused: {0}")]
    Size(SizeError),
}

/// Recognises a file that a user wants to import, from its first [`HEAD_BYTES`] (or all of it, if it is shorter) and its length. Any input
/// returns a content or a precise error.
pub fn inspect(head: &[u8], file_bytes: u64) -> Result<Content, InspectError> {
    if head.is_empty() {
        return Err(InspectError::Empty);
    }
    if head.starts_with(&MAGIC) {
        return inspect_qcow2(head);
    }
    if let Some(archive) = Archive::recognise(head) {
        return Ok(Content::Container(archive, ByteSize(file_bytes)));
    }
    if let Some((what, cure)) = foreign::recognise(head) {
        return Err(InspectError::Foreign { what, cure });
    }
    inspect_raw(head, file_bytes)
}

fn inspect_qcow2(head: &[u8]) -> Result<Content, InspectError> {
    let header = Qcow2::parse(head).map_err(InspectError::Header)?;
    if let Some(name) = header.backing {
        return Err(InspectError::Backing(name));
    }
    check_size(header.virtual_size).map_err(InspectError::Size)?;
    Ok(Content::Qcow2(header))
}

fn inspect_raw(head: &[u8], file_bytes: u64) -> Result<Content, InspectError> {
    let Some(kind) = raw::recognise(head) else { return Err(InspectError::Unknown) };
    let size = ByteSize(file_bytes);
    if !file_bytes.is_multiple_of(SECTOR_BYTES) {
        check_length(file_bytes).map_err(InspectError::Size)?;
    }
    check_size(size).map_err(InspectError::Size)?;
    let said = ByteSize(if kind == RawKind::Iso9660 { raw::disc_bytes(head) } else { 0 });
    if said.bytes() > file_bytes.saturating_add(PADDING_BYTES) {
        return Err(InspectError::CutOff { kind, said, has: size });
    }
    Ok(Content::Raw { kind, size })
}
