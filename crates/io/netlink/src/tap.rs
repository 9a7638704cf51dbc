//! Creates taps.

use std::{
    ffi::c_short,
    io,
    os::fd::{AsRawFd, OwnedFd},
};

use rustix::fs::{Mode, OFlags};

/// Device that creates taps.
pub const TUN_DEVICE: &str = "/dev/net/tun";

/// Maximum length of a link name, including the terminator (`IFNAMSIZ`).
const NAME_SIZE: usize = 16;
/// Ethernet frames (`IFF_TAP`) without packet information (`IFF_NO_PI`). Each frame is preceded by a `virtio_net_hdr`
/// (`IFF_VNET_HDR`), with which QEMU's virtio-net leaves checksums to the host.
const TAP_FLAGS: c_short = 0x0002 | 0x1000 | 0x4000;
/// `IFF_MULTI_QUEUE`: further descriptors can be attached.
const MULTI_QUEUE: c_short = 0x0100;
/// `IFF_TUN_EXCL`, which is 0x8000: the tap must be new. Otherwise a second guest could get queues of it.
const EXCLUSIVE: c_short = c_short::MIN;

/// A tap could not be opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum TapError {
    /// The name is not a valid link name. This is a bug.
    #[error("{0:?} is not a valid interface name")]
    BadName(String),
    /// The device cannot be opened. An operator must give this service access to it, or load the module `tun`.
    #[error("cannot open {TUN_DEVICE}")]
    Device(#[source] io::Error),
    /// Another process uses the tap, so its system is still running. A retry can help.
    #[error("the tap {0} is in use by a running process")]
    Busy(String),
    /// The kernel has rejected the request. It requires `CAP_NET_ADMIN`.
    #[error("the kernel did not create the tap {name}")]
    Refused {
        /// Name of the tap.
        name: String,
        /// Error of the kernel.
        source: io::Error,
    },
}

/// `struct ifreq` for TUNSETIFF: a name, flags, and the rest of the kernel's union.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; NAME_SIZE],
    flags: c_short,
    padding: [u8; 22],
}

mod ioctl {
    nix::ioctl_write_ptr_bad!(
        set_interface,
        nix::request_code_write!(b'T', 202, size_of::<nix::libc::c_int>()),
        super::InterfaceRequest
    );
}

/// Creates the tap `name` in the network namespace of the calling thread. It is down, has no alias and does not belong
/// to a bridge. It is deleted when the last copy of the file descriptor is closed. The descriptor is non-blocking and
/// is closed on exec.
pub fn open_tap(name: &str) -> Result<OwnedFd, TapError> {
    attach(name, EXCLUSIVE)
}

/// Like [`open_tap`], with a descriptor for each queue.
pub fn open_tap_queues(name: &str, queues: u32) -> Result<Vec<OwnedFd>, TapError> {
    let flags = if queues > 1 { MULTI_QUEUE } else { 0 };
    (0..queues).map(|queue| attach(name, if queue == 0 { flags | EXCLUSIVE } else { flags })).collect()
}

fn attach(name: &str, flags: c_short) -> Result<OwnedFd, TapError> {
    let bytes = name.as_bytes();
    if bytes.is_empty() || bytes.len() >= NAME_SIZE || bytes.contains(&0) || bytes.contains(&b'%') {
        return Err(TapError::BadName(name.to_owned()));
    }
    let mut request = InterfaceRequest { name: [0; NAME_SIZE], flags: TAP_FLAGS | flags, padding: [0; 22] };
    request.name[..bytes.len()].copy_from_slice(bytes);
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let device =
        rustix::fs::open(TUN_DEVICE, flags, Mode::empty()).map_err(|errno| TapError::Device(io::Error::from(errno)))?;
    #[expect(unsafe_code, reason = "TUNSETIFF is an ioctl")]
    // SAFETY: the descriptor is open during the call. The request is a valid `struct ifreq` with the size that the
    // kernel copies. Its name is terminated, and the kernel does not keep a pointer to it.
    let result = unsafe { ioctl::set_interface(device.as_raw_fd(), &raw const request) };
    match result {
        Ok(_) => Ok(device),
        Err(nix::errno::Errno::EBUSY) => Err(TapError::Busy(name.to_owned())),
        Err(errno) => Err(TapError::Refused { name: name.to_owned(), source: io::Error::from(errno) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_request_layout_matches_ifreq() {
        assert_eq!(size_of::<InterfaceRequest>(), size_of::<nix::libc::ifreq>());
        assert_eq!(std::mem::offset_of!(InterfaceRequest, flags), NAME_SIZE);
    }

    #[test]
    fn invalid_tap_names_are_rejected() {
        for bad in ["", "sixteen-bytes-xx", "tap%d", "a\0b"] {
            assert!(matches!(open_tap(bad), Err(TapError::BadName(name)) if name == bad), "{bad}");
        }
    }
}
