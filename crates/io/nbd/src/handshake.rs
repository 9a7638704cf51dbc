//! Handshake: the client selects a disk of the server and learns its size.

use std::io::{self, Read, Write};

use crate::NbdError;

pub(crate) const INITIAL_MAGIC: &[u8; 16] = b"NBDMAGICIHAVEOPT";
pub(crate) const OPTION_MAGIC: &[u8; 8] = b"IHAVEOPT";
pub(crate) const REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;

/// Flag of both sides: replies to options have a length.
pub(crate) const FIXED_NEWSTYLE: u16 = 1;
/// Option: select a disk and begin.
pub(crate) const GO: u32 = 7;
/// Reply: the selection is complete.
pub(crate) const ACK: u32 = 1;
/// Reply: a property of the disk.
pub(crate) const INFO: u32 = 3;
/// Bit of all replies that are errors.
pub(crate) const ERROR: u32 = 1 << 31;
/// Property: size and flags of the disk.
pub(crate) const EXPORT: u16 = 0;

/// Maximum size of a reply: a disk's properties have up to 14 bytes, and error messages up to 4,096.
const REPLY_BYTES_MAX: u32 = 8 * 1024;
/// Maximum number of replies to one option. The protocol defines five properties.
const REPLIES_MAX: usize = 32;

/// Flag of a disk: flushing is supported.
pub(crate) const HAS_FLUSH: u16 = 1 << 2;
/// Flag of a disk: zeros can be written without sending them.
pub(crate) const HAS_WRITE_ZEROES: u16 = 1 << 6;

/// Properties of the selected disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Export {
    pub(crate) size_bytes: u64,
    pub(crate) flags: u16,
}

/// Selects a disk of the server. The default disk has an empty name.
pub(crate) fn select(mut stream: impl Read + Write, name: &str) -> Result<Export, NbdError> {
    read_greeting(&mut stream)?;
    request(&mut stream, name)?;
    read_replies(stream)
}

/// Sends the client's part of the handshake for the default disk, without waiting. A client that is created with
/// [`Client::after_request`](crate::Client::after_request) can then come at any time, while `qemu-nbd` waits only 10 s for a handshake.
///
/// # Errors
/// If the connection is closed.
pub fn request_default_disk(stream: impl Write) -> io::Result<()> {
    request(stream, "")
}

fn request(mut stream: impl Write, name: &str) -> io::Result<()> {
    let mut request = u32::from(FIXED_NEWSTYLE).to_be_bytes().to_vec();
    request.extend(OPTION_MAGIC);
    request.extend(GO.to_be_bytes());
    // The data: the length of the disk's name, the name, and the number of requested properties.
    let length = u32::try_from(name.len()).map_err(io::Error::other)?;
    request.extend((length + 6).to_be_bytes());
    request.extend(length.to_be_bytes());
    request.extend(name.as_bytes());
    request.extend([0; 2]);
    stream.write_all(&request)
}

pub(crate) fn read_greeting(mut stream: impl Read) -> Result<(), NbdError> {
    if &take::<16>(&mut stream)? != INITIAL_MAGIC {
        return Err(NbdError::Protocol("it does not speak NBD"));
    }
    if u16::from_be_bytes(take(&mut stream)?) & FIXED_NEWSTYLE == 0 {
        return Err(NbdError::Protocol("it speaks an old version of NBD"));
    }
    Ok(())
}

/// Reads the replies to the selection of a disk.
pub(crate) fn read_replies(mut stream: impl Read) -> Result<Export, NbdError> {
    let mut export = None;
    for _ in 0..REPLIES_MAX {
        let (kind, data) = reply(&mut stream)?;
        match kind {
            ACK => return export.ok_or(NbdError::Protocol("it did not send the size of the disk")),
            INFO => export = read_export(&data).or(export),
            error if error & ERROR != 0 => return Err(NbdError::Rejected(error)),
            _ => return Err(NbdError::Protocol("an unknown reply to the selection of the disk")),
        }
    }
    Err(NbdError::Protocol("too many replies to the selection of the disk"))
}

fn reply(mut stream: impl Read) -> Result<(u32, Vec<u8>), NbdError> {
    if u64::from_be_bytes(take(&mut stream)?) != REPLY_MAGIC || u32::from_be_bytes(take(&mut stream)?) != GO {
        return Err(NbdError::Protocol("no reply to the selection of the disk"));
    }
    let (kind, length) = (u32::from_be_bytes(take(&mut stream)?), u32::from_be_bytes(take(&mut stream)?));
    if length > REPLY_BYTES_MAX {
        return Err(NbdError::Protocol("a reply to the selection of the disk is too long"));
    }
    let mut data = Vec::new();
    let count = stream.take(u64::from(length)).read_to_end(&mut data)?;
    if count as u64 == u64::from(length) { Ok((kind, data)) } else { Err(NbdError::Protocol("a reply is cut off")) }
}

fn read_export(data: &[u8]) -> Option<Export> {
    let (kind, rest) = data.split_first_chunk::<2>()?;
    let (size, rest) = rest.split_first_chunk::<8>()?;
    let (flags, _) = rest.split_first_chunk::<2>()?;
    let export = Export { size_bytes: u64::from_be_bytes(*size), flags: u16::from_be_bytes(*flags) };
    (u16::from_be_bytes(*kind) == EXPORT).then_some(export)
}

/// Reads exactly `N` bytes.
pub(crate) fn take<const N: usize>(mut stream: impl Read) -> Result<[u8; N], NbdError> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}
