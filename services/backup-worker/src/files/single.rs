//! Shares whose path is one file. The unit sees that file mounted in a directory of its own, and so does the backup.

use std::{
    fs::{File, Permissions},
    io::{self, Read as _, Write},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::Path,
};

use acp_wire_api::backup::worker::{SingleFileReply, TreeRequest};
use rustic_core::repofile::Node;

use super::{
    Message,
    helper::{NOBODY, Outcome},
};
use crate::{error::WorkerError, repository::Access, tree::Entry};

/// Returns the file in such a backup. Unlike a granted directory with one file, its directory has no owner.
fn only_file(share: &Entry) -> Result<Option<Node>, WorkerError> {
    let Some(tree) = share.node.subtree.filter(|_| share.node.meta.uid == Some(NOBODY)) else { return Ok(None) };
    let mut nodes = share.repository.get_tree(&tree)?.nodes;
    Ok(nodes.pop().filter(|node| node.is_file() && nodes.is_empty()))
}

/// Tells whether a backup has only the file at this path of the node.
pub(crate) fn check(
    access: &Access,
    TreeRequest { backup, path }: &TreeRequest,
) -> Result<SingleFileReply, WorkerError> {
    let top = TreeRequest { backup: backup.clone(), path: String::new() };
    let file = only_file(&Entry::open(access.repository(None)?.to_indexed()?, &top)?)?;
    Ok(SingleFileReply { is_file: file.is_some_and(|file| Path::new(path).file_name() == Some(&*file.name())) })
}

/// Restores the file, if the share is one. A mount point cannot be replaced, so the file is overwritten.
pub(super) fn restore(share: &Entry, root: &Path, if_empty: bool) -> Outcome<Option<Message>> {
    let Some(node) = only_file(share)? else { return Ok(None) };
    let (path, directory) = (root.join(&*node.name()), root.metadata()?);
    let is_mounted = |found: &std::fs::Metadata| found.is_file() && found.dev() != directory.dev();
    if !path.symlink_metadata().is_ok_and(|found| is_mounted(&found)) {
        return Ok(None);
    }
    let dump = |mut to: &mut dyn Write| Ok(share.repository.dump(&node, &mut to)?);
    let Some(file) = write(&path, node.meta.size, if_empty, dump)? else { return Ok(Some(Message::Restored)) };
    let [uid, gid] = [node.meta.uid, node.meta.gid].map(|id| id.filter(|id| *id != NOBODY));
    fchown(&file, uid, gid)?;
    file.set_permissions(Permissions::from_mode(node.meta.mode.unwrap_or(0o600) & 0o777))?;
    file.sync_all()?;
    Ok(Some(Message::Restored))
}

/// Gives a file the content that `dump` writes. Returns the file, unless `if_empty` is set and it has that content.
fn write(
    path: &Path,
    bytes: u64,
    if_empty: bool,
    dump: impl Fn(&mut dyn Write) -> Outcome<()>,
) -> Outcome<Option<File>> {
    let (present_bytes, name) = (path.metadata()?.len(), path.file_name().unwrap_or_default().display());
    if present_bytes > 0 {
        // This also finds damage in the backup, before the file changes.
        let mut comparison = Comparison { file: File::open(path)?, is_same: present_bytes == bytes };
        dump(&mut comparison)?;
        match (comparison.is_same, if_empty) {
            (true, true) => return Ok(None),
            (true, false) => return Ok(Some(comparison.file)),
            (false, true) => {
                return Err(
                    format!("the file {name} of the node has other content; move it away, and repeat this").into()
                );
            }
            (false, false) => {}
        }
    }
    let mut file = File::options().write(true).truncate(true).open(path)?;
    if let Err(error) = dump(&mut file) {
        file.set_len(0)?;
        return Err(format!("the file {name} is empty now: {error}; repeat the restore").into());
    }
    Ok(Some(file))
}

/// Compares the bytes that it gets with those of a file.
struct Comparison {
    file: File,
    is_same: bool,
}

impl Write for Comparison {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let mut own = vec![0; data.len()];
        self.is_same = self.is_same && self.file.read_exact(&mut own).is_ok() && own == data;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_changed_file_is_overwritten_only_on_request_and_from_an_intact_backup() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("app.conf");
        fs::write(&path, "a longer, later text").expect("written");
        let dump = |to: &mut dyn Write| Ok(to.write_all(b"old")?);
        write(&path, 3, true, dump).expect_err("a recovery replaces nothing");
        write(&path, 3, false, |_to| Err("damaged".into())).expect_err("the backup cannot be read");
        assert_eq!(fs::read_to_string(&path).expect("read"), "a longer, later text");
        write(&path, 3, false, dump).expect("restored");
        assert_eq!(fs::read_to_string(&path).expect("read"), "old");
    }
}
