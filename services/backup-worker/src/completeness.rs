//! Checks whether the repository has all data of a backup.

use std::collections::{BTreeMap, BTreeSet};

use rustic_core::{
    IndexedFullStatus, Repository, TreeId,
    repofile::{IndexFile, Node, NodeType, PackId, SnapshotFile},
};

use crate::{error::WorkerError, repository::Access, store::Kind};

/// Data that a backup lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingData {
    /// Content of files. An increment of the same backup adds it.
    Content,
    /// Directories. `rustic_core` only adds them to a full backup.
    Directories,
    /// Pack files, although the index lists them.
    Packs,
}

/// Pack files that contain the data of a backup.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) packs: BTreeSet<PackId>,
    pub(crate) files: usize,
}

impl Contents {
    /// Looks up all data of a backup in the index. `has_fixed_sizes` is false for files that could change while they were read.
    pub(crate) fn find(
        repository: &Repository<IndexedFullStatus>,
        root: TreeId,
        has_fixed_sizes: bool,
    ) -> Result<Self, MissingData> {
        let (mut found, mut level) = (Self::default(), BTreeMap::from([(root, 1_usize)]));
        // Disks with the same content have the same directories. Each is read once per level, and its files count each time.
        while !level.is_empty() {
            for (id, copies) in std::mem::take(&mut level) {
                let entry = repository.get_index_entry(&id).map_err(|_missing| MissingData::Directories)?;
                found.packs.insert(entry.pack);
                let tree = repository.get_tree(&id).map_err(|_unreadable| MissingData::Directories)?;
                for node in tree.nodes {
                    if let Some(subtree) = node.subtree {
                        let count = level.entry(subtree).or_default();
                        *count = count.saturating_add(copies);
                    }
                    if found.add(repository, &node, copies)? != node.meta.size && has_fixed_sizes {
                        return Err(MissingData::Content);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Adds the content of a directory entry that occurs this many times. Returns its size.
    fn add(
        &mut self,
        repository: &Repository<IndexedFullStatus>,
        node: &Node,
        copies: usize,
    ) -> Result<u64, MissingData> {
        let mut bytes = 0;
        for blob in node.content.iter().flatten() {
            let entry = repository.get_index_entry(blob).map_err(|_missing| MissingData::Content)?;
            self.packs.insert(entry.pack);
            bytes += u64::from(entry.data_length());
        }
        if node.node_type == NodeType::File {
            self.files = self.files.saturating_add(copies);
        }
        Ok(bytes)
    }
}

/// Returns the data that a backup with this number of files lacks.
pub(crate) fn check(
    access: &Access,
    snapshot: &SnapshotFile,
    files: usize,
    has_fixed_sizes: bool,
) -> Result<Option<MissingData>, WorkerError> {
    let repository = access.repository(None)?.to_indexed()?;
    let contents = match access.store.reliably(|| Contents::find(&repository, snapshot.tree, has_fixed_sizes))? {
        Ok(contents) if contents.files == files => contents,
        Ok(_too_few) => return Ok(Some(MissingData::Directories)),
        Err(missing) => return Ok(Some(missing)),
    };
    let absent = absent_packs(access, &indexed_packs(&repository)?)?;
    Ok((!contents.packs.is_disjoint(&absent)).then_some(MissingData::Packs))
}

/// Lists the packs in the index with their sizes.
pub(crate) fn indexed_packs(
    repository: &Repository<impl rustic_core::Open>,
) -> Result<BTreeMap<PackId, u32>, WorkerError> {
    let mut packs = BTreeMap::new();
    for index in repository.stream_files::<IndexFile>()? {
        packs.extend(index?.1.packs.iter().map(|pack| (pack.id, pack.pack_size())));
    }
    Ok(packs)
}

/// Lists packs in the index whose files are missing or have another size.
pub(crate) fn absent_packs(access: &Access, indexed: &BTreeMap<PackId, u32>) -> Result<BTreeSet<PackId>, WorkerError> {
    let present = access.store.list(Kind::Pack).map_err(WorkerError::io("list the files of the repository"))?;
    let present: BTreeMap<String, u64> = present.into_iter().collect();
    let absent = indexed.iter().filter(|(id, bytes)| present.get(id.to_hex().as_str()) != Some(&u64::from(**bytes)));
    Ok(absent.map(|(id, _bytes)| *id).collect())
}
