//! Handles unwanted inherited file descriptors.

use std::io;

use nix::libc;

/// Sets close-on-exec for all file descriptors above the three standard ones, so that child processes inherit only the
/// descriptors that are passed explicitly. The descriptors stay open in this process.
///
/// # Errors
/// The kernel is older than 5.11.
#[expect(unsafe_code, reason = "neither rustix nor nix wraps close_range(2)")]
pub fn close_on_exec() -> io::Result<()> {
    let flags = i32::try_from(libc::CLOSE_RANGE_CLOEXEC).unwrap_or_default();
    // SAFETY: with CLOSE_RANGE_CLOEXEC, the call does not close anything. It only sets a flag, and no owner depends on
    // this flag being unset: code that passes on a descriptor clears it in the new process.
    let result = unsafe { libc::close_range(3, libc::c_uint::MAX, flags) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
