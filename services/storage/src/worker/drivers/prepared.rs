//! Record that a pool's directory has been prepared. From then on, a missing marker file means that the file system is not mounted, not
//! that the pool is new.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use acp_base::Uid;

/// State of the record. A restarted worker gets the same parameters as the first one, so the state is also stored in a file.
#[derive(Debug, Default)]
pub(crate) struct PreparedFlag {
    is_set: AtomicBool,
    note: Option<PathBuf>,
}

impl PreparedFlag {
    pub(crate) fn new(is_set: bool) -> Self {
        Self { is_set: AtomicBool::new(is_set), note: None }
    }

    /// Stores the state in the worker's directory, and reads it from there if an earlier worker has stored it.
    pub(crate) fn noted(self, directory: &Path, pool: Uid) -> Self {
        let note = directory.join(format!("prepared-{pool}"));
        Self { is_set: AtomicBool::new(self.is_set() || note.exists()), note: Some(note) }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    /// Records that the directory is prepared. Blocks.
    pub(crate) fn set(&self) -> io::Result<()> {
        if self.is_set() {
            return Ok(());
        }
        if let Some(note) = &self.note {
            File::create(note)?.sync_all()?;
        }
        self.is_set.store(true, Ordering::Relaxed);
        Ok(())
    }
}
