//! Assembles a snapshot from its pieces.

use acp_base::from_base64;
use acp_wire_api::cluster::SnapshotPiece;

use super::VerifyError;

/// Maximum size of a snapshot in bytes: twice the size of a state with 100,000 objects and a million tombstones.
const SNAPSHOT_BYTES_MAX: u64 = 512 << 20;

/// The pieces so far. They belong to one snapshot and arrive in order.
#[derive(Debug, Default)]
pub(super) struct Assembly {
    index: u64,
    total: usize,
    bytes: Vec<u8>,
}

impl Assembly {
    /// Returns whether some pieces have arrived.
    pub(super) const fn is_begun(&self) -> bool {
        !self.bytes.is_empty()
    }

    /// Adds a piece. Returns the snapshot if it is complete.
    pub(super) fn add(&mut self, piece: SnapshotPiece) -> Result<Option<Vec<u8>>, VerifyError> {
        if piece.total > SNAPSHOT_BYTES_MAX || piece.total == 0 {
            return Err(VerifyError::SnapshotSize { bytes: piece.total });
        }
        let total = usize::try_from(piece.total).map_err(|_large| VerifyError::SnapshotSize { bytes: piece.total })?;
        if !self.is_begun() {
            (self.index, self.total) = (piece.index, total);
        }
        let bytes = from_base64(&piece.bytes).filter(|bytes| !bytes.is_empty()).ok_or(VerifyError::Encoding)?;
        let is_next = usize::try_from(piece.offset) == Ok(self.bytes.len());
        if !is_next || (piece.index, total) != (self.index, self.total) || bytes.len() > total - self.bytes.len() {
            return Err(VerifyError::Pieces);
        }
        self.bytes.extend(bytes);
        Ok((self.bytes.len() == total).then(|| std::mem::take(&mut self.bytes)))
    }
}
