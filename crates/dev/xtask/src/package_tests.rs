//! Tests the Debian package with release programs, in a virtual machine with Debian and systemd.

mod debian;
pub(crate) mod install;
pub(crate) mod san;
