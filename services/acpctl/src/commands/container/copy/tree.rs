//! Packs files with all that a program can depend on: hard links, named pipes, extended attributes and ACLs.

use std::{
    collections::HashMap,
    fs::{self, Metadata},
    io::{self, Write},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use acp_base::to_hex;
use rustix::{
    fs::{lgetxattr, llistxattr},
    io::Errno,
};
use tar::{Builder, EntryType, Header};

/// Linux's limit for the value of an extended attribute, and for the list of their names.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// Appends a file or a directory under the name `top`. Only `from` itself is followed if it is a symbolic link.
pub(super) fn append(archive: &mut Builder<impl Write>, top: &Path, from: &Path) -> io::Result<()> {
    archive.follow_symlinks(false);
    let source = if from.is_symlink() { from.canonicalize()? } else { from.to_owned() };
    let (mut pending, mut linked) = (vec![(source, top.to_owned())], HashMap::<(u64, u64), PathBuf>::new());
    let mut buffer = vec![0; ATTRIBUTE_BYTES_MAX];
    while let Some((path, name)) = pending.pop() {
        let found = path.symlink_metadata()?;
        let (kind, inode) = (found.file_type(), (found.dev(), found.ino()));
        if let Some(first) = linked.get(&inode) {
            archive.append_link(&mut header(&found, EntryType::Link), &name, first)?;
        } else if kind.is_fifo() {
            archive.append_data(&mut header(&found, EntryType::Fifo), &name, io::empty())?;
        } else if kind.is_char_device() || kind.is_block_device() {
            return Err(io::Error::other(format!("{} is a device, which a container cannot create", path.display())));
        } else if !kind.is_socket() {
            // A socket is left out, because it ends with the program that listens on it.
            let records = attributes(&path, &mut buffer)?;
            archive.append_pax_extensions(records.iter().map(|(key, value)| (key.as_str(), value.as_bytes())))?;
            archive.append_path_with_name(&path, &name)?;
            if kind.is_dir() {
                for entry in fs::read_dir(&path)? {
                    let entry = entry?;
                    pending.push((entry.path(), name.join(entry.file_name())));
                }
            } else if found.nlink() > 1 {
                linked.insert(inode, name);
            }
        }
    }
    Ok(())
}

fn header(found: &Metadata, kind: EntryType) -> Header {
    let mut header = Header::new_gnu();
    header.set_metadata(found);
    header.set_entry_type(kind);
    header.set_size(0);
    header
}

/// Returns the extended attributes of a file as PAX records. They are hexadecimal, because the library cannot read a record
/// that contains a newline.
fn attributes(path: &Path, buffer: &mut [u8]) -> io::Result<Vec<(String, String)>> {
    let names = match llistxattr(path, &mut *buffer) {
        Err(Errno::NOTSUP) => Vec::new(),
        length => buffer[..length?].to_vec(),
    };
    let record = |name: &[u8]| {
        let length = lgetxattr(path, name, &mut *buffer)?;
        Ok((format!("ACP.xattr.{}", to_hex(name)), to_hex(&buffer[..length])))
    };
    names.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(record).collect()
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, Mode, XattrFlags, mknodat, setxattr};

    use super::*;

    #[test]
    fn hard_links_pipes_and_attributes_are_packed() {
        let from = tempfile::tempdir().expect("a directory");
        fs::write(from.path().join("a"), "rows").expect("written");
        fs::hard_link(from.path().join("a"), from.path().join("b")).expect("linked");
        setxattr(from.path().join("a"), "user.id", b"\n\0", XattrFlags::empty()).expect("set");
        mknodat(CWD, from.path().join("pipe"), FileType::Fifo, Mode::RUSR, 0).expect("made");
        let mut builder = Builder::new(Vec::new());
        append(&mut builder, Path::new("."), &from.path().join(".")).expect("packed");

        let bytes = builder.into_inner().expect("complete");
        let (mut archive, mut kinds) = (tar::Archive::new(&bytes[..]), Vec::new());
        for entry in archive.entries().expect("an archive") {
            let mut entry = entry.expect("an entry");
            kinds.push(entry.header().entry_type().as_byte());
            if entry.header().entry_type().is_file() {
                let mut records = entry.pax_extensions().expect("readable").into_iter().flatten().flatten();
                assert!(records.any(|one| one.key() == Ok("ACP.xattr.757365722e6964") && one.value() == Ok("0a00")));
            }
        }
        kinds.sort_unstable();
        let expected = [EntryType::Regular, EntryType::Link, EntryType::Directory, EntryType::Fifo];
        assert_eq!(kinds, expected.map(|kind| kind.as_byte()));
    }
}
