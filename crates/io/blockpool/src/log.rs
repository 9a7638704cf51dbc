//! Format of the catalog's volume.
//!
//! | position | content |
//! |---|---|
//! | 0 | the [`Position`] of the log's end |
//! | 4 KiB | the slots of the nodes |
//! | 2 MiB, 17 MiB | the log of even and of odd generations: a snapshot, then changes |
//!
//! Each record is [`MAGIC`], its length, its CRC-32 and JSON, padded to whole blocks.
//!
//! **Invariant**: a change counts when the position includes it. The position is one sector, which is written atomically.

use std::io;

use acp_base::Mutex;
use acp_io_failpoint::point;
use rustix::io::Errno;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    catalog::{Catalog, Change},
    device::{BLOCK, Device, index},
};

/// Beginning of each record, with the version of the format.
const MAGIC: &[u8] = b"acppool1";
const HEADER_BYTES: usize = 16;

const LOG_START: u64 = 2 << 20;
const HALF_BYTES: u64 = 15 << 20;

/// Size of the changes after which a snapshot replaces them.
const CHANGES_BYTES_MAX: u64 = 2 << 20;

/// Number of attempts to read blocks that another node may be writing.
const READS_MAX: usize = 5;

/// End of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    generation: u64,
    snapshot_bytes: u64,
    end: u64,
}

impl Position {
    const fn start(&self) -> u64 {
        LOG_START + self.generation % 2 * HALF_BYTES
    }

    /// Applies the changes since this position, and advances it.
    pub(crate) fn follow(&mut self, device: &Device, catalog: &Mutex<Catalog>) -> io::Result<()> {
        let (latest, changes) = retry(|| self.read(device))?;
        let mut catalog = catalog.lock();
        if latest.generation != self.generation {
            *catalog = Catalog::default();
        }
        changes.into_iter().for_each(|change| catalog.apply(change));
        *self = latest;
        Ok(())
    }

    fn read(&self, device: &Device) -> io::Result<(Self, Vec<Change>)> {
        let latest: Self = decode(&device.read(0, BLOCK)?)?.unwrap_or_default();
        // A used pool must never look new, because new files would get the volumes of old ones.
        let is_erased = latest.generation == 0 && !is_zero(&device.read(LOG_START + HALF_BYTES + BLOCK, BLOCK)?);
        if is_erased || latest.end > HALF_BYTES || (latest.generation, latest.end) < (self.generation, self.end) {
            return Err(damaged());
        }
        let known = if latest.generation == self.generation { self.end } else { 0 };
        let (records, mut changes) = (device.read(latest.start() + known, latest.end - known)?, Vec::new());
        let mut rest = records.as_slice();
        while !rest.is_empty() {
            let record = decode::<(u64, Vec<Change>)>(rest)?.filter(|(generation, _)| *generation == latest.generation);
            changes.extend(record.ok_or_else(damaged)?.1);
            rest = &rest[(HEADER_BYTES + field(rest, 8) as usize).next_multiple_of(index(BLOCK))..];
        }
        Ok((latest, changes))
    }

    /// Writes and applies changes. The caller has the pool's lock, and has followed the log to its end.
    pub(crate) fn append(&mut self, device: &Device, catalog: &Mutex<Catalog>, changes: Vec<Change>) -> io::Result<()> {
        let (mut next, mut record) = (*self, encode(&(self.generation, &changes))?);
        if self.generation == 0
            || self.end + record.len() as u64 > HALF_BYTES.min(self.snapshot_bytes + CHANGES_BYTES_MAX)
        {
            let all = [catalog.lock().snapshot(), changes.clone()].concat();
            record = encode(&(self.generation + 1, all))?;
            next = Self { generation: self.generation + 1, snapshot_bytes: record.len() as u64, end: 0 };
        }
        if next.snapshot_bytes > HALF_BYTES {
            return Err(Errno::NOSPC.into());
        }
        device.write(next.start() + next.end, &record)?;
        point("block-pool.log.written")?;
        next.end += record.len() as u64;
        device.write(0, &encode(&next)?)?;
        let mut catalog = catalog.lock();
        changes.into_iter().for_each(|change| catalog.apply(change));
        *self = next;
        Ok(())
    }
}

/// Repeats a read whose result was damaged.
pub(crate) fn retry<T>(read: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let again = |error: io::Error| if error.kind() == io::ErrorKind::InvalidData { read() } else { Err(error) };
    (1..READS_MAX).fold(read(), |result, _attempt| result.or_else(again))
}

pub(crate) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let text = serde_json::to_vec(value)?;
    let length = u32::try_from(text.len()).map_err(io::Error::other)?;
    let mut record = [MAGIC, &length.to_le_bytes(), &crc32fast::hash(&text).to_le_bytes(), &text].concat();
    record.resize(record.len().next_multiple_of(index(BLOCK)), 0);
    Ok(record)
}

/// Parses the record at the beginning of these blocks. Returns `None` if none was written there.
pub(crate) fn decode<T: DeserializeOwned>(blocks: &[u8]) -> io::Result<Option<T>> {
    if is_zero(&blocks[..HEADER_BYTES]) {
        return Ok(None);
    }
    let text = blocks[HEADER_BYTES..].get(..field(blocks, 8) as usize);
    let text = text.filter(|text| blocks.starts_with(MAGIC) && crc32fast::hash(text) == field(blocks, 12));
    text.and_then(|text| serde_json::from_slice(text).ok()).map(Some).ok_or_else(damaged)
}

fn field(header: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

fn damaged() -> io::Error {
    let text =
        "the catalog of the pool is damaged, or from a newer version; to rescue its disks, see docs/how-to/san.md";
    io::Error::new(io::ErrorKind::InvalidData, text)
}
