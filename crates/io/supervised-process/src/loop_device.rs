//! Loop devices for open files.
//!
//! `losetup` and `mount` open the file again, so the locks of the caller's descriptor would end before the kernel has
//! written its cached data. A device from [`attach`] holds the same open file description, and with it the locks.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsRawFd as _, BorrowedFd},
        unix::fs::MetadataExt as _,
    },
};

use nix::{errno::Errno, libc};

/// Requests and a flag of `linux/loop.h`.
const LOOP_CTL_GET_FREE: libc::Ioctl = 0x4C82;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LOOP_GET_STATUS64: libc::Ioctl = 0x4C05;
const LO_FLAGS_AUTOCLEAR: u32 = 4;

/// Number of devices to try. Other programs may take a free one first.
const ATTEMPTS_MAX: usize = 64;

/// `struct loop_config`. The fields that stay zero are merged.
#[repr(C)]
struct Config {
    fd: i32,
    before: [u32; 14],
    flags: u32,
    after: [u64; 30],
}

const _: () = assert!(size_of::<Config>() == 304 && std::mem::offset_of!(Config, flags) == 60);

/// Attaches a file to a free loop device, and returns the path of the device and a descriptor for it. The kernel
/// detaches the file when that descriptor is closed and no file system on the device is mounted.
///
/// # Errors
/// The caller is not root, or the kernel has no loop devices.
pub fn attach(file: BorrowedFd<'_>) -> io::Result<(String, File)> {
    let control = File::open("/dev/loop-control")?;
    let config = Config { fd: file.as_raw_fd(), before: [0; 14], flags: LO_FLAGS_AUTOCLEAR, after: [0; 30] };
    for _attempt in 0..ATTEMPTS_MAX {
        #[expect(unsafe_code, reason = "no library attaches a descriptor without needing a C compiler's headers")]
        // SAFETY: the request takes no argument.
        let number = Errno::result(unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_GET_FREE) })?;
        let path = format!("/dev/loop{number}");
        let device = File::options().read(true).write(true).open(&path)?;
        #[expect(unsafe_code, reason = "the same")]
        // SAFETY: the kernel only reads `config` during the call, and it has the size that the request expects.
        match Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) }) {
            Ok(_zero) => return Ok((path, device)),
            Err(Errno::EBUSY) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Err(io::Error::other("other programs have taken each free loop device"))
}

/// Returns the loop device to which a file is attached, like [`attach`]. It stays attached while the descriptor is open.
///
/// # Errors
/// The caller is not root.
pub fn find(file: BorrowedFd<'_>) -> io::Result<Option<(String, File)>> {
    let wanted = File::from(file.try_clone_to_owned()?).metadata()?;
    for entry in std::fs::read_dir("/sys/block")? {
        let entry = entry?;
        if !entry.path().join("loop").exists() {
            continue;
        }
        let path = format!("/dev/{}", entry.file_name().display());
        // `struct loop_info64`, which begins with the device and the inode of the file.
        let mut status = [0_u64; 29];
        let opened = File::open(&path).and_then(|device| {
            #[expect(unsafe_code, reason = "losetup finds a file by its path, which is not visible here")]
            // SAFETY: the kernel only writes `status` during the call, and it has the size that the request expects.
            Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_GET_STATUS64, status.as_mut_ptr()) })?;
            Ok(device)
        });
        match opened {
            Ok(device) if status[..2] == [wanted.dev(), wanted.ino()] => return Ok(Some((path, device))),
            // ENXIO: it was detached meanwhile.
            Err(error) if !matches!(error.raw_os_error(), Some(libc::ENXIO | libc::ENOENT)) => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(None)
}
