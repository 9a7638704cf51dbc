//! Single files and directories in the backup of a share, and the sample that tests any backup.

use std::{
    io::{self, Write},
    path::Path,
};

use acp_io_daemon::new_uid;
use acp_io_sparse_transfer::{CHANGE_BYTES_MAX, ChangeHeader};
use acp_wire_api::backup::{ListFilesReply, worker::TreeRequest};
use rustic_core::{
    IndexedFullStatus, IndexedTree, LsOptions, Repository, TreeId,
    repofile::{Node, NodeType},
};
use tokio::sync::mpsc;

use crate::{
    differences::{change, pass},
    error::WorkerError,
    repository::Access,
    snapshot,
};

/// Number of files that a test reads, and the amount of data of each.
const SAMPLE_FILES: usize = 100;
const SAMPLE_BYTES: usize = 64 << 20;
/// Maximum number of lines of a listing.
const LINES_MAX: usize = 5_000;

/// Finds a path below a directory. Links are not followed.
pub(crate) fn find(
    repository: &Repository<impl IndexedTree>,
    root: TreeId,
    path: &str,
) -> Result<Option<Node>, WorkerError> {
    let (mut tree, mut found) = (Some(root), None);
    for name in path.split('/').filter(|name| !name.is_empty()) {
        let Some(id) = tree else { return Ok(None) };
        found = repository.get_tree(&id)?.nodes.into_iter().find(|node| *node.name() == *name);
        tree = found.as_ref().and_then(|node| node.subtree);
    }
    Ok(found)
}

/// A file or a directory in a backup.
pub(crate) struct Entry {
    pub(crate) repository: Repository<IndexedFullStatus>,
    pub(crate) node: Node,
}

impl Entry {
    pub(crate) fn open(
        repository: Repository<IndexedFullStatus>,
        TreeRequest { backup, path }: &TreeRequest,
    ) -> Result<Self, WorkerError> {
        let file = repository.get_snapshot_from_str(backup, |_any| true)?;
        snapshot::check_format(&file)?;
        let node = find(&repository, file.tree, &format!("{}/{path}", snapshot::system_name(&file)))?;
        Ok(Self { node: node.ok_or_else(|| WorkerError::NotFound(format!("path {path} in this backup")))?, repository })
    }

    pub(crate) fn list(&self) -> Result<ListFilesReply, WorkerError> {
        let nodes = self.node.subtree.map_or_else(
            || Ok(vec![self.node.clone()]),
            |tree| self.repository.get_tree(&tree).map(|tree| tree.nodes),
        )?;
        let line = |Node { node_type, meta, name, .. }: &Node| {
            let kind = match node_type {
                NodeType::Dir => 'd',
                NodeType::Symlink { .. } => 'l',
                NodeType::File => '-',
                NodeType::Dev { .. } | NodeType::Chardev { .. } | NodeType::Fifo | NodeType::Socket => '?',
            };
            let is_set = |bit: usize| meta.mode.unwrap_or_default() & (0o400 >> bit) != 0;
            let mode: String =
                "rwxrwxrwx".chars().enumerate().map(|(bit, letter)| if is_set(bit) { letter } else { '-' }).collect();
            let (uid, gid, time) =
                (meta.uid.unwrap_or_default(), meta.gid.unwrap_or_default(), meta.mtime.unwrap_or_default());
            format!(
                "{kind}{mode} {uid:>5} {gid:>5} {:>12} {time:.0} {}",
                meta.size,
                name.replace(char::is_control, "?")
            )
        };
        let notes = (nodes.len() > LINES_MAX).then(|| "the directory has more files than are listed".to_owned());
        Ok(ListFilesReply {
            lines: nodes.iter().take(LINES_MAX).map(line).collect(),
            notes: notes.into_iter().collect(),
        })
    }

    /// Sends a file, or a directory as a tar archive.
    pub(crate) fn send(&self, to: &mpsc::Sender<Vec<u8>>) -> Result<(), WorkerError> {
        let (mut output, failed) =
            (io::BufWriter::with_capacity(CHANGE_BYTES_MAX, Changes(to, 0)), || WorkerError::io("send the files"));
        if self.node.is_dir() {
            let mut archive = tar::Builder::new(&mut output);
            for entry in self.repository.ls(&self.node, &LsOptions::default())? {
                let (path, node) = entry?;
                self.append(&mut archive, &path, &node)?;
            }
            archive.finish().map_err(failed())?;
        } else {
            self.repository.dump(&self.node, &mut output)?;
        }
        output.flush().map_err(failed())?;
        pass(to, ChangeHeader::END.to_bytes().to_vec())
    }

    fn append(&self, archive: &mut tar::Builder<impl Write>, path: &Path, node: &Node) -> Result<(), WorkerError> {
        let (mut header, meta, failed) = (tar::Header::new_gnu(), &node.meta, || WorkerError::io("send the files"));
        header.set_mode(meta.mode.unwrap_or_default() & 0o777);
        header.set_uid(meta.uid.unwrap_or_default().into());
        header.set_gid(meta.gid.unwrap_or_default().into());
        header.set_mtime(meta.mtime.and_then(|time| time.as_second().try_into().ok()).unwrap_or_default());
        let mut size = 0;
        for blob in node.content.iter().flatten() {
            size += u64::from(self.repository.get_index_entry(blob)?.data_length());
        }
        header.set_size(size);
        if node.is_symlink() {
            header.set_entry_type(tar::EntryType::Symlink);
            return archive.append_link(&mut header, path, node.node_type.to_link()).map_err(failed());
        } else if !node.is_dir() && !node.is_file() {
            return Ok(());
        }
        header.set_entry_type(if node.is_dir() { tar::EntryType::Directory } else { tar::EntryType::Regular });
        archive.append_data(&mut header, path, io::empty()).map_err(failed())?;
        if node.is_file() {
            self.repository.dump(node, archive.get_mut())?;
        }
        let padding = usize::try_from(size.next_multiple_of(512) - size).unwrap_or_default();
        archive.get_mut().write_all(&[0; 512][..padding]).map_err(failed())
    }
}

/// Sends bytes as changes, and counts them.
struct Changes<'a>(&'a mpsc::Sender<Vec<u8>>, u64);

impl Write for Changes<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(CHANGE_BYTES_MAX)];
        if !data.is_empty() {
            pass(self.0, change(self.1, data)).map_err(io::Error::other)?;
            self.1 += data.len() as u64;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads random files of a backup.
pub(crate) fn read_sample(access: &Access, backup: &str) -> Result<(), WorkerError> {
    let root = Entry::open(
        access.repository(None)?.to_indexed()?,
        &TreeRequest { backup: backup.to_owned(), path: String::new() },
    )?;
    let mut sample = std::collections::BTreeMap::new();
    for entry in root.repository.ls(&root.node, &LsOptions::default())? {
        // The end of an ID is random.
        sample.extend(Some(entry?.1).filter(Node::is_file).map(|node| (new_uid().as_u128().swap_bytes(), node)));
        if sample.len() > SAMPLE_FILES {
            sample.pop_last();
        }
    }
    for node in sample.values() {
        if node.content.iter().flatten().any(|blob| root.repository.get_index_entry(blob).is_err()) {
            return Err(WorkerError::MissingData);
        }
        root.repository.read_file_at(&root.repository.open_file(node)?, 0, SAMPLE_BYTES)?;
    }
    Ok(())
}
