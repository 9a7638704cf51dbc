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

/// Restores the file, if the share is one. A mount point cannot be replaced, so only an empty file is written.
pub(super) fn restore(share: &Entry, root: &Path) -> Outcome<Option<Message>> {
    let Some(node) = only_file(share)? else { return Ok(None) };
    let (path, directory) = (root.join(&*node.name()), root.metadata()?);
    let is_mounted = |found: &std::fs::Metadata| found.is_file() && found.dev() != directory.dev();
    let Some(found) = path.symlink_metadata().ok().filter(is_mounted) else { return Ok(None) };
    if found.len() > 0 {
        let mut comparison = Comparison { file: File::open(&path)?, is_same: found.len() == node.meta.size };
        share.repository.dump(&node, &mut comparison)?;
        return match comparison.is_same {
            true => Ok(Some(Message::Restored)),
            false => {
                Err(format!("the file {} of the node has other content; move it away, and repeat this", node.name)
                    .into())
            }
        };
    }
    let mut file = File::options().write(true).open(&path)?;
    if let Err(error) = share.repository.dump(&node, &mut file) {
        file.set_len(0)?;
        return Err(error.into());
    }
    let [uid, gid] = [node.meta.uid, node.meta.gid].map(|id| id.filter(|id| *id != NOBODY));
    fchown(&file, uid, gid)?;
    file.set_permissions(Permissions::from_mode(node.meta.mode.unwrap_or(0o600) & 0o777))?;
    file.sync_all()?;
    Ok(Some(Message::Restored))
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
