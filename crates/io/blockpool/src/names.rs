//! Directories. Each operation is one change of the catalog, so it is atomic and durable.

use std::io;

use rustix::io::Errno;

use crate::{
    catalog::{Catalog, Change, Inode, now_ns},
    session::Session,
};

impl Session {
    /// Finds a name. As with NFS, a name that another node has just changed is current after a listing or a lock.
    pub(crate) fn lookup(&self, parent: u64, name: &str) -> io::Result<u64> {
        let find = || self.catalog.lock().find(parent, name).ok_or(Errno::NOENT);
        find().or_else(|_unknown| self.refresh().and_then(|()| Ok(find()?)))
    }

    /// Returns the name and the inode of each entry, and whether it is a directory.
    pub(crate) fn list(&self, parent: u64) -> io::Result<Vec<(String, u64, bool)>> {
        self.refresh()?;
        let catalog = self.catalog.lock();
        catalog
            .children(parent)
            .map(|(name, inode)| Ok((name.into(), inode, catalog.inode(inode)?.is_directory)))
            .collect()
    }

    pub(crate) fn create(&self, parent: u64, name: &str, mode: u16, is_directory: bool) -> io::Result<u64> {
        let mut number = 0;
        self.change_names(|catalog| {
            check_free(catalog, parent, name)?;
            if catalog.files_free() == 0 {
                return Err(Errno::NOSPC.into());
            }
            number = catalog.last_inode + 1;
            let inode = Inode { is_directory, mode, links: 1, modified_ns: now_ns(), ..Inode::default() };
            Ok(vec![Change::Inode(number, Some(inode)), Change::Entry(parent, name.into(), Some(number))])
        })?;
        Ok(number)
    }

    pub(crate) fn link(&self, number: u64, parent: u64, name: &str) -> io::Result<()> {
        self.change_names(|catalog| {
            check_free(catalog, parent, name)?;
            let inode = linked(catalog, number)?;
            let inode = Inode { links: inode.links + 1, ..inode };
            Ok(vec![Change::Inode(number, Some(inode)), Change::Entry(parent, name.into(), Some(number))])
        })
    }

    pub(crate) fn unlink(&self, parent: u64, name: &str) -> io::Result<()> {
        self.change_names(|catalog| {
            let number = catalog.find(parent, name).ok_or(Errno::NOENT)?;
            Ok(vec![drop_link(catalog, number)?, Change::Entry(parent, name.into(), None)])
        })
    }

    pub(crate) fn rename(&self, from: (u64, &str), to: (u64, &str), may_replace: bool) -> io::Result<()> {
        self.change_names(|catalog| {
            let number = catalog.find(from.0, from.1).ok_or(Errno::NOENT)?;
            linked(catalog, to.0)?;
            let mut changes =
                vec![Change::Entry(from.0, from.1.into(), None), Change::Entry(to.0, to.1.into(), Some(number))];
            match catalog.find(to.0, to.1) {
                Some(_other) if !may_replace => return Err(Errno::EXIST.into()),
                Some(other) if other == number => changes.clear(),
                Some(other) => changes.push(drop_link(catalog, other)?),
                None => {}
            }
            Ok(changes)
        })
    }

    fn change_names(&self, decide: impl FnOnce(&Catalog) -> io::Result<Vec<Change>>) -> io::Result<()> {
        let lock = self.lock()?;
        let changes = decide(&self.catalog.lock())?;
        lock.commit(changes)
    }
}

/// Returns an inode that still has a name.
fn linked(catalog: &Catalog, number: u64) -> io::Result<Inode> {
    Ok(Some(catalog.inode(number)?).filter(|inode| inode.links > 0).ok_or(Errno::NOENT)?)
}

fn check_free(catalog: &Catalog, parent: u64, name: &str) -> io::Result<()> {
    linked(catalog, parent)?;
    catalog.find(parent, name).map_or(Ok(()), |_other| Err(Errno::EXIST.into()))
}

fn drop_link(catalog: &Catalog, number: u64) -> io::Result<Change> {
    if catalog.children(number).next().is_some() {
        return Err(Errno::NOTEMPTY.into());
    }
    let inode = linked(catalog, number)?;
    Ok(Change::Inode(number, Some(Inode { links: inode.links - 1, ..inode })))
}
