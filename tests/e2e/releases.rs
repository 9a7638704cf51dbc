//! Today's programs open the sites that releases have stored in `tests/releases`.
//!
//! **Invariant**: an expected value is written here or was shown by the release's programs. No migration computes one.

mod access;
mod containers;
mod events;
mod features;
mod machines;
mod objects;
mod renames;
mod site;

/// Debian packages that unpack a site.
const PACKAGES: &[&str] = &["xz-utils"];
