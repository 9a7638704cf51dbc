//! The mark with the format of a pool: a file in its directory, or an entry in the metadata on block storage.

use acp_wire_model::format::Format;
use rustix::fs::{AtFlags, StatxFlags};

use super::{
    Directory,
    mark::{FORMAT_MARK, read_mark, write_mark},
};
use crate::worker::WorkerError;

/// Parses a mark, and refuses a format that this version does not know. `name` says where the mark is.
pub(in crate::worker) fn parse(text: Option<&str>, name: &str) -> Result<Option<Format>, WorkerError> {
    let Some(text) = text else { return Ok(None) };
    let Ok(number) = text.parse() else {
        let newest = Format::NEWEST;
        return Err(WorkerError::Format(format!(
            "{name} in the pool contains {text:?} instead of a format: unless a newer version has used the pool, write {newest} into it"
        )));
    };
    Format::read(number, &"the pool").map(Some).map_err(|unknown| WorkerError::Format(unknown.message))
}

impl Directory {
    /// Returns the format that the mark had when the directory was opened.
    pub(in crate::worker) fn format(&self) -> Option<Format> {
        self.0.format
    }

    /// Reads the mark again. Blocks.
    pub(in crate::worker) fn read_format(&self) -> Result<Option<Format>, WorkerError> {
        if let Some(block) = self.block() {
            return Ok(block.format());
        }
        // An NFS client caches names for up to a minute.
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
        let text = rustix::fs::statx(self.root(), "", flags, StatxFlags::BASIC_STATS)
            .and_then(|_refreshed| read_mark(self.root(), FORMAT_MARK));
        parse(text.map_err(WorkerError::errno("read the format of the pool"))?.as_deref(), FORMAT_MARK)
    }

    /// Marks the pool, durably. Unless `may_replace` is set, the mark of another node stays. Blocks.
    pub(in crate::worker) fn write_format(&self, format: Format, may_replace: bool) -> Result<(), WorkerError> {
        let written = match self.block() {
            Some(block) => block.set_format(format),
            None => write_mark(self.root(), FORMAT_MARK, format, may_replace).map_err(Into::into),
        };
        written.map_err(WorkerError::io("mark the pool with its format"))
    }
}
