//! Detects corruption of SQLite's write-ahead log.
//!
//! SQLite reads the log up to the first frame with a wrong checksum, and considers the rest as an unfinished commit
//! after a crash. After a flipped bit, all later data is silently lost. But the two cases can be distinguished. The
//! store syncs each commit before the next one begins, so a crash leaves at most one unfinished transaction. If two
//! more complete commits follow a bad frame, the frame must have been synced before it changed.
//!
//! Some damage cannot be distinguished from a crash: damage within the last two commits, and a log that is missing or
//! truncated. The [witness](crate::witness) detects these cases.
//!
//! **Invariant**: the result of a crash is never reported as damage. For this, one generation of the log must not
//! contain frames of two failed commits. The writer therefore starts a new generation after a failure.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

use crate::error::StoreError;

/// Size of the file header, and of the header of each frame (SQLite file format, 4.1).
const HEADER: usize = 32;
const FRAME_HEADER: usize = 24;

/// First four bytes. The last bit is set if checksums use big-endian words.
const MAGIC: u32 = 0x377f_0682;

/// Page sizes that SQLite supports.
const PAGE_SIZES: std::ops::RangeInclusive<usize> = 512..=65_536;

/// Number of complete commits after a bad frame that prove that the frame was synced. One commit could belong to the
/// same, unfinished transaction.
const COMMITS_PROVING: usize = 2;

/// Intermediate value of a checksum.
type Sum = (u32, u32);

/// Checks whether synced data in the log has changed. Must be called before SQLite opens the database, because SQLite
/// would overwrite the data. A missing log is not an error here.
pub fn inspect(database: &Path, log: &Path) -> Result<(), StoreError> {
    let reading = || StoreError::io("read the write-ahead log");
    let file = match File::open(log) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(reading()(error)),
    };
    let mut reader = BufReader::new(file);
    let mut header = [0; HEADER];
    if !fill(&mut reader, &mut header).map_err(reading())? {
        return Ok(());
    }
    let frame = match Layout::of(&header) {
        Some(layout) => first_damaged(reader, &layout).map_err(reading())?,
        None => behind_bad_header(log, &header, page_size(database)).map_err(reading())?,
    };
    frame.map_or(Ok(()), |frame| Err(StoreError::LogDamaged { path: log.to_owned(), frame }))
}

/// Properties of the frames, from the file header.
#[derive(Debug)]
struct Layout {
    big_endian: bool,
    page_bytes: usize,
    /// Generation of the log. `None` accepts any generation.
    salts: Option<[u8; 8]>,
    sum: Sum,
}

impl Layout {
    /// Parses a valid header.
    fn of(header: &[u8; HEADER]) -> Option<Self> {
        let magic = word(header, 0);
        let big_endian = magic & 1 == 1;
        let page_bytes = usize::try_from(word(header, 8)).ok()?;
        let sum = checksum(big_endian, (0, 0), &header[..24]);
        let is_whole = magic & !1 == MAGIC && PAGE_SIZES.contains(&page_bytes) && sum == stored_sum(header, 24);
        let salts = header[16..24].try_into().ok();
        is_whole.then_some(Self { big_endian, page_bytes, salts, sum })
    }
}

/// Returns the number, starting at 1, of the first frame that was synced and has changed since.
fn first_damaged(mut frames: impl Read, layout: &Layout) -> io::Result<Option<u64>> {
    let mut frame = vec![0; FRAME_HEADER + layout.page_bytes];
    let (mut seed, mut bad, mut commits) = (layout.sum, None, 0);
    for number in 1.. {
        if !fill(&mut frames, &mut frame)? {
            break;
        }
        let is_whole = is_whole(layout, seed, &frame);
        // The checksum of a frame depends on the stored checksum of the previous frame. So frames after a bad one can
        // still be checked.
        seed = stored_sum(&frame, 16);
        match bad {
            None if !is_whole => bad = Some(number),
            Some(_) if is_whole && is_commit(&frame) => commits += 1,
            _ => {}
        }
        if commits == COMMITS_PROVING {
            return Ok(bad);
        }
    }
    Ok(None)
}

/// Checks a log with an invalid header. SQLite writes and syncs the header before any frame, and the disk writes a
/// sector completely. So if the header is invalid but a later commit is valid, the header has changed. This is reported
/// as frame 0.
fn behind_bad_header(log: &Path, header: &[u8; HEADER], page_bytes: usize) -> io::Result<Option<u64>> {
    for big_endian in [false, true] {
        for sum in [stored_sum(header, 24), checksum(big_endian, (0, 0), &header[..24])] {
            let layout = Layout { big_endian, page_bytes, salts: None, sum };
            let mut frames = BufReader::new(File::open(log)?);
            let mut skipped = [0; HEADER];
            fill(&mut frames, &mut skipped)?;
            if has_commit(frames, &layout)? {
                return Ok(Some(0));
            }
        }
    }
    Ok(None)
}

fn has_commit(mut frames: impl Read, layout: &Layout) -> io::Result<bool> {
    let mut frame = vec![0; FRAME_HEADER + layout.page_bytes];
    let mut seed = layout.sum;
    while fill(&mut frames, &mut frame)? {
        if is_commit(&frame) && is_whole(layout, seed, &frame) {
            return Ok(true);
        }
        seed = stored_sum(&frame, 16);
    }
    Ok(false)
}

fn is_whole(layout: &Layout, seed: Sum, frame: &[u8]) -> bool {
    if layout.salts.is_some_and(|salts| frame[8..16] != salts) {
        return false;
    }
    let sum = checksum(layout.big_endian, seed, &frame[..8]);
    checksum(layout.big_endian, sum, &frame[FRAME_HEADER..]) == stored_sum(frame, 16)
}

/// Returns whether the frame is the last one of a transaction. It then contains the number of pages in the database.
fn is_commit(frame: &[u8]) -> bool {
    word(frame, 4) != 0
}

/// Returns the page size from the header of the database, or SQLite's default if it is not available.
fn page_size(database: &Path) -> usize {
    let mut header = [0; 18];
    let is_read = File::open(database).and_then(|mut file| fill(&mut file, &mut header)).unwrap_or(false);
    match (is_read, usize::from(u16::from_be_bytes([header[16], header[17]]))) {
        (true, 1) => 65_536,
        (true, size) if PAGE_SIZES.contains(&size) => size,
        _ => 4_096,
    }
}

fn checksum(big_endian: bool, (mut first, mut second): Sum, bytes: &[u8]) -> Sum {
    let number = |bytes: &[u8]| {
        let word = word(bytes, 0);
        if big_endian { word } else { word.swap_bytes() }
    };
    for pair in bytes.as_chunks::<8>().0 {
        first = first.wrapping_add(number(&pair[..4])).wrapping_add(second);
        second = second.wrapping_add(number(&pair[4..])).wrapping_add(first);
    }
    (first, second)
}

fn stored_sum(bytes: &[u8], at: usize) -> Sum {
    (word(bytes, at), word(bytes, at + 4))
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

/// Fills the buffer. Returns `false` if the file ends before.
fn fill(reader: &mut impl Read, bytes: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}
