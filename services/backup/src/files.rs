//! Files that are passed to other processes as descriptors.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, Write as _},
    os::fd::OwnedFd,
};

use acp_base::Failure;
use rustix::fs::{MemfdFlags, memfd_create};
use serde::{Serialize, de::DeserializeOwned};

/// Writes a value as JSON to a file in memory.
pub(crate) fn to_file(name: &str, value: &impl Serialize) -> Result<OwnedFd, Failure> {
    let written = serde_json::to_vec_pretty(value).map_err(io::Error::from).and_then(|json| in_memory(name, &json));
    written.map_err(|error| Failure::unavailable(format!("{name} cannot be passed on: {error}")))
}

/// Writes bytes to a file in memory.
pub(crate) fn in_memory(name: &str, bytes: &[u8]) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file.into())
}

/// Reads a value from a file with JSON.
pub(crate) fn from_file<T: DeserializeOwned>(name: &str, file: OwnedFd) -> Result<T, Failure> {
    let mut text = Vec::new();
    let read = File::from(file).read_to_end(&mut text).and_then(|_count| Ok(serde_json::from_slice(&text)?));
    read.map_err(|error| Failure::internal(format!("{name} of the backup cannot be read: {error}")))
}
