//! Extended attributes of the files in a tar archive.

use std::{
    io::{self, Read},
    path::Path,
};

use acp_base::from_hex;
use rustix::fs::{XattrFlags, lsetxattr};
use tar::{Entry, PaxExtension};

/// Beginnings of the names that belong to a file. Others, like the labels of SELinux, belong to the host that it came from.
const COPIED: [&[u8]; 3] = [b"user.", b"system.posix_acl_", b"security.capability"];

/// Names and values of the attributes of one file.
pub(super) struct Attributes(Vec<(Vec<u8>, Vec<u8>)>);

impl Attributes {
    pub(super) fn of(entry: &mut Entry<'_, impl Read>) -> io::Result<Self> {
        let mut all = Vec::new();
        for record in entry.pax_extensions()?.into_iter().flatten() {
            all.extend(attribute(&record?).filter(|(name, _value)| COPIED.iter().any(|start| name.starts_with(start))));
        }
        Ok(Self(all))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn set(&self, path: &Path) -> io::Result<()> {
        self.0.iter().try_for_each(|(name, value)| {
            lsetxattr(path, &name[..], value, XattrFlags::empty()).map_err(|error| {
                let name = String::from_utf8_lossy(name);
                io::Error::other(format!("cannot set the attribute {name} of {}: {error}", path.display()))
            })
        })
    }
}

/// Reads the hexadecimal record of `acpctl`, or that of `tar --xattrs`.
fn attribute(record: &PaxExtension<'_>) -> Option<(Vec<u8>, Vec<u8>)> {
    if let Some(name) = record.key_bytes().strip_prefix(b"SCHILY.xattr.") {
        return Some((name.to_vec(), record.value_bytes().to_vec()));
    }
    from_hex(record.key().ok()?.strip_prefix("ACP.xattr.")?).zip(from_hex(record.value().ok()?))
}
