//! Server for one read-only disk on one connection. It tells QEMU where the disk has no data, so that a copy skips those parts.

use std::io::{self, Read, Write};

use crate::{
    NbdError,
    client::{REPLY_MAGIC as SIMPLE_MAGIC, REQUEST_MAGIC},
    handshake::{ACK, ERROR, EXPORT, FIXED_NEWSTYLE, GO, INFO, INITIAL_MAGIC, OPTION_MAGIC, REPLY_MAGIC, take},
};

const STRUCTURED_MAGIC: u32 = 0x668e_33ef;

/// Options of the client: use structured replies, and select what a block status reports.
const STRUCTURED_REPLY: u32 = 8;
const SET_META_CONTEXT: u32 = 10;
/// Replies to options.
const META_CONTEXT: u32 = 4;
const UNSUPPORTED: u32 = ERROR | 1;
/// The only supported kind of block status, and its number.
const ALLOCATION: &[u8] = b"base:allocation";
const ALLOCATION_ID: u32 = 1;
/// Flags of the disk: it has flags, and is read-only.
const READ_ONLY: u16 = 3;

/// Commands of the client.
const READ: u16 = 0;
const DISCONNECT: u16 = 2;
const BLOCK_STATUS: u16 = 7;

/// Flag and types of structured replies.
const DONE: u16 = 1;
const REPLY_DATA: u16 = 1;
const REPLY_STATUS: u16 = 5;
const REPLY_ERROR: u16 = (1 << 15) | 1;

/// Block status of a part without data. The flag for zeros is left out: with it, QEMU would write the zeros to its copy.
const HOLE: u32 = 1;

/// Error numbers of the protocol.
const IO_ERROR: u32 = 5;
const INVALID: u32 = 22;

/// Maximum number of options, and size of each in bytes.
const OPTIONS_MAX: usize = 16;
const OPTION_BYTES_MAX: u32 = 8 * 1024;

/// Maximum size of a read in bytes: the limit that the protocol recommends.
const READ_BYTES_MAX: u32 = 32 << 20;

/// Reason why a part of a disk was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The data is damaged. The client gets an error.
    Damaged,
    /// The data cannot be reached now. The connection is closed, so that the client repeats the request on a new one.
    Unreachable,
}

/// Content of a disk that is served.
pub trait ServedDisk {
    /// Returns the size of the disk in bytes.
    fn size_bytes(&self) -> u64;

    /// Returns whether the disk has data at this position, and the position up to which that stays so.
    fn extent(&self, offset: u64) -> (bool, u64);

    /// Reads from this position into a buffer that contains zeros.
    ///
    /// # Errors
    /// If any part cannot be read.
    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), ReadError>;
}

/// Serves a disk until the client disconnects.
///
/// # Errors
/// Errors of the connection or the protocol, and if the data cannot be reached.
pub fn serve(mut stream: impl Read + Write, disk: &mut impl ServedDisk) -> Result<(), NbdError> {
    let is_structured = greet(&mut stream, disk.size_bytes())?;
    loop {
        let magic = match take(&mut stream) {
            Ok(magic) => u32::from_be_bytes(magic),
            Err(_closed) => return Ok(()),
        };
        let (_flags, command) = (take::<2>(&mut stream)?, u16::from_be_bytes(take(&mut stream)?));
        let (handle, offset) = (take::<8>(&mut stream)?, u64::from_be_bytes(take(&mut stream)?));
        let length = u32::from_be_bytes(take(&mut stream)?);
        let is_inside = length > 0 && offset.checked_add(length.into()).is_some_and(|end| end <= disk.size_bytes());
        let answer = match (magic, command) {
            (REQUEST_MAGIC, DISCONNECT) => return Ok(()),
            (REQUEST_MAGIC, READ) if is_inside && length <= READ_BYTES_MAX => {
                let mut data = vec![0; usize::try_from(length).map_err(io::Error::other)?];
                match disk.read(offset, &mut data) {
                    Ok(()) => Ok((REPLY_DATA, offset.to_be_bytes().to_vec(), data)),
                    Err(ReadError::Damaged) => Err(IO_ERROR),
                    Err(ReadError::Unreachable) => return Err(io::Error::other("the data cannot be reached").into()),
                }
            }
            (REQUEST_MAGIC, BLOCK_STATUS) if is_inside && is_structured => {
                let (has_data, end) = disk.extent(offset);
                let length = u32::try_from(end.saturating_sub(offset)).unwrap_or(u32::MAX).clamp(1, length);
                let fields = [ALLOCATION_ID, length, if has_data { 0 } else { HOLE }];
                Ok((REPLY_STATUS, fields.map(u32::to_be_bytes).concat(), Vec::new()))
            }
            (REQUEST_MAGIC, READ | BLOCK_STATUS) => Err(INVALID),
            _ => return Err(NbdError::Protocol("a request that a read-only disk does not support")),
        };
        reply(&mut stream, is_structured, handle, answer)?;
    }
}

/// Sends the type, the fields and the data of a reply, or an error number.
fn reply(
    mut stream: impl Write,
    is_structured: bool,
    handle: [u8; 8],
    answer: Result<(u16, Vec<u8>, Vec<u8>), u32>,
) -> io::Result<()> {
    let error = answer.as_ref().err().copied().unwrap_or_default().to_be_bytes();
    // The message of an error is empty.
    let (kind, fields, data) =
        answer.unwrap_or_else(|_number| (REPLY_ERROR, [&error[..], &[0; 2]].concat(), Vec::new()));
    let header = if is_structured {
        let length = u32::try_from(fields.len() + data.len()).map_err(io::Error::other)?.to_be_bytes();
        [&STRUCTURED_MAGIC.to_be_bytes()[..], &DONE.to_be_bytes(), &kind.to_be_bytes(), &handle, &length, &fields]
            .concat()
    } else {
        [&SIMPLE_MAGIC.to_be_bytes()[..], &error, &handle].concat()
    };
    stream.write_all(&header)?;
    stream.write_all(&data)
}

/// Performs the handshake. Returns whether the client wants structured replies.
fn greet(mut stream: impl Read + Write, size_bytes: u64) -> Result<bool, NbdError> {
    stream.write_all(&[&INITIAL_MAGIC[..], &FIXED_NEWSTYLE.to_be_bytes()].concat())?;
    let (_flags, mut is_structured) = (take::<4>(&mut stream)?, false);
    for _ in 0..OPTIONS_MAX {
        let (magic, option) = (take::<8>(&mut stream)?, take::<4>(&mut stream)?);
        let length = u32::from_be_bytes(take(&mut stream)?);
        if &magic != OPTION_MAGIC || length > OPTION_BYTES_MAX {
            return Err(NbdError::Protocol("an invalid option"));
        }
        let mut data = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        stream.read_exact(&mut data)?;
        let mut answer = |kind: u32, data: &[u8]| {
            let length = u32::try_from(data.len()).map_err(io::Error::other)?.to_be_bytes();
            stream.write_all(&[&REPLY_MAGIC.to_be_bytes()[..], &option, &kind.to_be_bytes(), &length, data].concat())
        };
        match u32::from_be_bytes(option) {
            GO => {
                answer(
                    INFO,
                    &[&EXPORT.to_be_bytes()[..], &size_bytes.to_be_bytes(), &READ_ONLY.to_be_bytes()].concat(),
                )?;
                answer(ACK, &[])?;
                return Ok(is_structured);
            }
            STRUCTURED_REPLY => {
                is_structured = true;
                answer(ACK, &[])?;
            }
            SET_META_CONTEXT => {
                if data.ends_with(ALLOCATION) {
                    answer(META_CONTEXT, &[&ALLOCATION_ID.to_be_bytes()[..], ALLOCATION].concat())?;
                }
                answer(ACK, &[])?;
            }
            _ => answer(UNSUPPORTED, &[])?,
        }
    }
    Err(NbdError::Protocol("too many options"))
}
