//! Decides which of two directories is newer: the one with the higher epoch, then the one with the higher revision.
//!
//! **Invariant**: two epochs with the same number are not comparable. A node in one of them never switches to the other
//! by itself.

use std::{cmp::Ordering, io};

use acp_base::Uid;
use acp_wire_api::hub::Directory;

/// Result of receiving a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdoptOutcome {
    /// The directory is newer and was adopted.
    Newer,
    /// The directory is the same as this node's.
    Known,
    /// This node has a newer one. The sender is behind.
    Older,
}

/// Reason why a directory is rejected. Nothing was changed. Exception: if a directory cannot be stored, it is still
/// used until the agent ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdoptError {
    #[error("it belongs to another cluster, {0}")]
    OtherCluster(Uid),
    #[error(
        "it is in another epoch of the same number, {theirs}, than this node, {ours}: one of them must rejoin the \
         cluster"
    )]
    OtherEpoch { theirs: String, ours: String },
    #[error("cannot store the directory")]
    Keep(#[from] io::Error),
}

/// Compares two directories. Returns `None` if they belong to different epochs with the same number, because these are
/// not comparable.
pub(crate) fn compare(one: &Directory, other: &Directory) -> Option<Ordering> {
    let numbers = (epoch_number(&one.epoch), epoch_number(&other.epoch));
    if numbers.0 == numbers.1 && one.epoch != other.epoch {
        return None;
    }
    Some((numbers.0, one.revision).cmp(&(numbers.1, other.revision)))
}

/// Returns whether a directory belongs to an earlier epoch than another one. A node never returns to such a directory,
/// not even on request.
pub(crate) fn is_of_earlier_epoch(one: &Directory, other: &Directory) -> bool {
    epoch_number(&one.epoch) < epoch_number(&other.epoch)
}

/// Returns the number of an epoch in the form `<number>-<id>`. Any other text counts as 0, which precedes all epochs.
fn epoch_number(epoch: &str) -> u64 {
    epoch.split_once('-').and_then(|(number, _id)| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use acp_wire_api::hub::Cluster;

    use super::*;

    fn directory(epoch: &str, revision: u64) -> Directory {
        Directory {
            users: Default::default(),
            cluster: Cluster { uid: Uid::from_u128(1), name: "c".parse().expect("a name") },
            revision,
            authority: String::new(),
            nodes: vec![],
            removed: vec![],
            keys: vec![],
            epoch: epoch.to_owned(),
            roles: vec![],
            delegations: Vec::new(),
        }
    }

    #[test]
    fn directories_are_ordered_by_epoch_then_revision_unless_epochs_conflict() {
        let (a, b) = ("1-aa", "10-bb");
        for (one, other, order) in [
            ((a, 5), (a, 4), Some(Ordering::Greater)),
            ((a, 5), (a, 5), Some(Ordering::Equal)),
            ((b, 1), (a, 9), Some(Ordering::Greater)),
            ((a, 9), (b, 1), Some(Ordering::Less)),
            (("", 9), (a, 1), Some(Ordering::Less)),
            (("1-cc", 9), (a, 1), None),
        ] {
            assert_eq!(compare(&directory(one.0, one.1), &directory(other.0, other.1)), order, "{one:?} {other:?}");
        }
    }
}
