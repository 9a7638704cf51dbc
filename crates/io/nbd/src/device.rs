//! Block devices of the kernel that read and write a disk of an NBD server. They are configured through generic netlink.
//!
//! **Invariant**: requests have no time limit. They wait for a slow server, and fail only when its connection has ended.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::{fd::AsRawFd as _, unix::net::UnixStream},
    time::Duration,
};

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

use crate::{NbdError, handshake};

/// Time limit for each message of the handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(30);

/// Size of a sector. The file systems of small disks have blocks of 1 KiB.
const SECTOR_BYTES: u64 = 512;

// From `linux/netlink.h` and `linux/genetlink.h`.
const HEADER_BYTES: usize = 16;
const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;
const ERROR: u16 = 2;
const NESTED: u16 = 1 << 15;
const CONTROLLER: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;

// From `linux/nbd-netlink.h` and `linux/nbd.h`.
const CONNECT: u8 = 1;
const DISCONNECT: u8 = 2;
const RECONFIGURE: u8 = 3;
const INDEX: u16 = 1;
const SIZE: u16 = 2;
const BLOCK_SIZE: u16 = 3;
const TIMEOUT: u16 = 4;
const SERVER_FLAGS: u16 = 5;
const CLIENT_FLAGS: u16 = 6;
const SOCKETS: u16 = 7;
const SOCKET_ITEM: u16 = 1;
const SOCKET_FD: u16 = 1;
const DISCONNECT_ON_CLOSE: u64 = 2;

/// Maximum size of a reply. The description of the family has some hundred bytes.
const REPLY_BYTES_MAX: usize = 8 * 1024;

/// Connects a free device to the disk with this name, and returns the path of the device and a descriptor for it. The kernel
/// disconnects when that descriptor is closed and no file system on the device is mounted.
///
/// # Errors
/// The caller is not root, the kernel has no `nbd` module loaded, or the server does not have the disk.
pub fn attach(server: &UnixStream, disk: &str) -> Result<(String, File), NbdError> {
    server.set_nonblocking(false)?;
    server.set_read_timeout(Some(HANDSHAKE_LIMIT))?;
    let export = handshake::select(server, disk)?;
    // The kernel uses the same socket, with its settings.
    server.set_read_timeout(None)?;
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(netlink::GENERIC));
    let kernel = File::from(kernel.map_err(io::Error::from)?);
    let reply = call(&kernel, CONTROLLER, GET_FAMILY, 0, &attribute(FAMILY_NAME, b"nbd\0"))?;
    let family = u16::from_ne_bytes(find(&reply, FAMILY_ID)?);
    let socket = attribute(SOCKET_ITEM | NESTED, &attribute(SOCKET_FD, &server.as_raw_fd().to_ne_bytes()));
    let numbers =
        [(SIZE, export.size_bytes), (BLOCK_SIZE, SECTOR_BYTES), (TIMEOUT, 0), (SERVER_FLAGS, export.flags.into())];
    let numbers = numbers.map(|(kind, number)| attribute(kind, &number.to_ne_bytes())).concat();
    let reply = call(&kernel, family, CONNECT, 0, &[numbers, attribute(SOCKETS | NESTED, &socket)].concat())?;
    let index: [u8; 4] = find(&reply, INDEX)?;
    let (path, index) = (format!("/dev/nbd{}", u32::from_ne_bytes(index)), attribute(INDEX, &index));
    // The flag is set only while the device is open. Otherwise udev, which inspects each new device, would be the last to close it.
    let opened = File::open(&path).and_then(|device| {
        let flags = attribute(CLIENT_FLAGS, &DISCONNECT_ON_CLOSE.to_ne_bytes());
        call(&kernel, family, RECONFIGURE, ACKNOWLEDGE, &[&index[..], &flags].concat()).map(|_empty| device)
    });
    if opened.is_err() {
        // The first error is the one to report.
        drop(call(&kernel, family, DISCONNECT, ACKNOWLEDGE, &index));
    }
    Ok((path, opened?))
}

/// Sends a command, and returns the attributes of the reply. A command without a reply needs the flag [`ACKNOWLEDGE`].
fn call(mut kernel: &File, family: u16, command: u8, flags: u16, attributes: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(HEADER_BYTES + 4 + attributes.len()).map_err(io::Error::other)?;
    let header = [&length.to_ne_bytes()[..], &family.to_ne_bytes(), &(REQUEST | flags).to_ne_bytes(), &[0; 8]].concat();
    kernel.write_all(&[&header[..], &[command, 1, 0, 0], attributes].concat())?;
    let mut reply = vec![0; REPLY_BYTES_MAX];
    let count = kernel.read(&mut reply)?;
    let parts = reply[..count].split_first_chunk::<HEADER_BYTES>();
    let parts = parts.and_then(|(header, rest)| Some((header, rest.split_first_chunk::<4>()?)));
    let (header, (first, attributes)) = parts.ok_or(io::ErrorKind::UnexpectedEof)?;
    match (u16::from_ne_bytes([header[4], header[5]]), i32::from_ne_bytes(*first)) {
        (ERROR, 0) => Ok(Vec::new()),
        (ERROR, error) => Err(io::Error::from_raw_os_error(error.saturating_neg())),
        _ => Ok(attributes.to_vec()),
    }
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    let mut attribute = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    attribute.resize(attribute.len().next_multiple_of(4), 0);
    attribute
}

/// Returns the value of an attribute.
fn find<const N: usize>(mut attributes: &[u8], wanted: u16) -> io::Result<[u8; N]> {
    while let Some((&[a, b, c, d], rest)) = attributes.split_first_chunk::<4>() {
        if let Some(value) = rest.first_chunk().filter(|_| u16::from_ne_bytes([c, d]) == wanted) {
            return Ok(*value);
        }
        let length = usize::from(u16::from_ne_bytes([a, b])).max(4);
        attributes = attributes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Err(io::Error::other(format!("the kernel's reply lacks attribute {wanted}")))
}
