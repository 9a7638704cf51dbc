//! Repairs a damaged file of the repository, for example on a disk that has lost single sectors.
//!
//! A file contains the data of many chunks. Its intact parts are copied to a new file, and the index forgets the damaged ones.
//! The next backup notices that they are missing, and stores them again if the disk still has them. Otherwise, all later backups
//! would rely on the damaged data.

use std::io;

use acp_base::ByteSize;
use bytes::Bytes;
use rustic_core::repofile::{BlobType, IndexBlob, IndexPack};

use crate::{
    error::WorkerError,
    lock::{decrypt, encrypt},
    repository::Access,
    store::{Kind, id_of},
};

/// Copies the intact data of a file to a new one. The caller replaces the file in the index.
pub(crate) fn salvage(access: &Access, pack: &IndexPack) -> Result<(), WorkerError> {
    let name = pack.id.to_hex().as_str().to_owned();
    let (mut blobs, mut content, mut header, mut lost) = (pack.blobs.clone(), Vec::new(), Vec::new(), 0);
    blobs.sort_by_key(|blob| blob.location.offset);
    let mut reader = PackReader::new(access, pack);
    for blob in &blobs {
        let location = blob.location;
        match reader.intact(blob)? {
            Some(part) => {
                content.extend(part);
                header.extend(entry(blob)?);
            }
            None => lost += u64::from(location.length),
        }
    }
    if !header.is_empty() {
        let header = encrypt(&access.key, &header).map_err(WorkerError::io("encrypt a file of the repository"))?;
        let length = u32::try_from(header.len()).map_err(|error| WorkerError::Defect(error.to_string()))?;
        content.extend(header);
        content.extend(length.to_le_bytes());
        let new = id_of(&content);
        let written = access.store.write(Kind::Pack, &new, &[Bytes::from(content)]);
        written.map_err(WorkerError::io("write to the repository"))?;
    }
    tracing::warn!(file = name, lost = %ByteSize(lost), "repaired a damaged file; the next backups store the lost data again");
    Ok(())
}

/// Returns the offsets of the damaged data of a file.
pub(crate) fn lost_offsets(access: &Access, pack: &IndexPack) -> Result<Vec<u32>, WorkerError> {
    let (mut reader, mut lost) = (PackReader::new(access, pack), Vec::new());
    for blob in &pack.blobs {
        lost.extend(reader.intact(blob)?.is_none().then_some(blob.location.offset));
    }
    Ok(lost)
}

/// Reader of the parts of a damaged file.
struct PackReader<'a> {
    access: &'a Access,
    name: String,
    /// Whether the file is missing. A server proves this by a list of all files, which is too slow to repeat for each part.
    is_missing: bool,
}

impl<'a> PackReader<'a> {
    fn new(access: &'a Access, pack: &IndexPack) -> Self {
        Self { access, name: pack.id.to_hex().as_str().to_owned(), is_missing: false }
    }

    /// Reads a part, unless it is damaged. All data is authenticated.
    fn intact(&mut self, blob: &IndexBlob) -> Result<Option<Vec<u8>>, WorkerError> {
        if self.is_missing {
            return Ok(None);
        }
        match self.access.store.read_part(Kind::Pack, &self.name, blob.location.offset, blob.location.length) {
            Ok(part) => Ok(decrypt(&self.access.key, &part).is_some().then_some(part)),
            Err(error) if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound) => {
                self.is_missing = error.kind() == io::ErrorKind::NotFound;
                Ok(None)
            }
            Err(error) => Err(WorkerError::io(format!("read file {}", self.name))(error)),
        }
    }
}

/// Describes a part of a file, in restic's format.
fn entry(blob: &IndexBlob) -> Result<Vec<u8>, WorkerError> {
    let (tpe, location) = (u8::from(blob.tpe == BlobType::Tree), blob.location);
    let mut entry = vec![tpe | u8::from(location.uncompressed_length.is_some()) << 1];
    entry.extend(location.length.to_le_bytes());
    entry.extend(location.uncompressed_length.iter().flat_map(|length| length.get().to_le_bytes()));
    let id = blob.id.to_hex();
    for digits in id.as_str().as_bytes().chunks(2) {
        let byte = str::from_utf8(digits).ok().and_then(|digits| u8::from_str_radix(digits, 16).ok());
        entry.push(byte.ok_or_else(|| WorkerError::Defect(format!("{} is no hash", id.as_str())))?);
    }
    Ok(entry)
}
