//! Decides without a quorum whether another node may have taken a system over from a backup.
//!
//! A node that boots alone cannot tell a dead peer from one that has taken over and is cut off. But a takeover needs a
//! repository, and is recorded there before it begins. So the repositories can answer in place of the peer.

use acp_base::{Name, Uid};
use acp_wire_api::backup::worker::Takeover;

/// The content of a repository, read since this node has booted.
#[derive(Clone, Debug, Default)]
pub struct RepositoryContent {
    /// The takeovers of all systems.
    pub takeovers: Vec<Takeover>,
    /// Whether it has a backup of the system.
    pub has_backup: bool,
    /// Whether nothing is written there, not even a takeover.
    pub is_read_only: bool,
    /// Whether it is a directory on this node's disk, of which other nodes may have their own.
    pub may_differ_by_node: bool,
}

/// A repository of the cluster, as this node knows it.
#[derive(Clone, Debug)]
pub enum RepositoryView {
    /// Only other nodes use it.
    Elsewhere,
    /// This node has not been able to read it yet.
    Unread,
    /// This node has read it.
    Read(RepositoryContent),
}

/// The reason why a takeover cannot be excluded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// A takeover is recorded that this node's log does not have.
    #[error("{0} has taken it over from a backup")]
    TakenOver(Name),
    /// The repository may record a takeover.
    #[error("repository {0} has not answered yet")]
    Unread(Name),
    /// A takeover from this repository leaves no record that this node can read.
    #[error("a takeover from repository {0} would not be visible on this node")]
    Invisible(Name),
}

/// Checks that a repository excludes a takeover of a system that this node's log assigns to this node.
///
/// `moved_at_version` is the version with which the system left its previous node, or 0 if it has always been here.
///
/// # Errors
/// If it does not.
pub fn check(system: Uid, moved_at_version: u64, repository: &Name, view: &RepositoryView) -> Result<(), Doubt> {
    // Only the node of a system backs it up.
    let has_moved = moved_at_version > 0;
    let content = match view {
        RepositoryView::Elsewhere if has_moved => return Err(Doubt::Invisible(repository.clone())),
        RepositoryView::Elsewhere => return Ok(()),
        RepositoryView::Unread => return Err(Doubt::Unread(repository.clone())),
        RepositoryView::Read(content) => content,
    };
    // The log contains each takeover up to the system's last move, which has brought it here.
    let is_news = |takeover: &&Takeover| takeover.system == system && takeover.version > moved_at_version;
    if let Some(takeover) = content.takeovers.iter().find(is_news) {
        Err(Doubt::TakenOver(takeover.node.clone()))
    } else if (content.is_read_only && content.has_backup) || (content.may_differ_by_node && has_moved) {
        Err(Doubt::Invisible(repository.clone()))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WIKI: Uid = Uid::from_u128(1);

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn verdict(moved_at_version: u64, view: &RepositoryView) -> Result<(), Doubt> {
        check(WIKI, moved_at_version, &name("nas"), view)
    }

    fn with_takeover(system: Uid, version: u64) -> RepositoryView {
        let takeovers = vec![Takeover { system, version, node: name("n2") }];
        RepositoryView::Read(RepositoryContent { takeovers, has_backup: true, ..RepositoryContent::default() })
    }

    #[test]
    fn only_a_takeover_after_the_last_known_move_keeps_a_system_off() {
        assert_eq!(verdict(0, &with_takeover(WIKI, 1)), Err(Doubt::TakenOver(name("n2"))));
        assert_eq!(verdict(4, &with_takeover(WIKI, 5)), Err(Doubt::TakenOver(name("n2"))));
        assert_eq!(verdict(5, &with_takeover(WIKI, 5)), Ok(()), "this node has taken it over");
        assert_eq!(verdict(6, &with_takeover(WIKI, 5)), Ok(()), "it has moved back");
        assert_eq!(verdict(0, &with_takeover(Uid::from_u128(2), 5)), Ok(()), "another system");
    }

    #[test]
    fn a_repository_that_could_hide_a_takeover_keeps_a_system_off() {
        let invisible = Err(Doubt::Invisible(name("nas")));
        assert_eq!(verdict(0, &RepositoryView::Unread), Err(Doubt::Unread(name("nas"))));
        for view in [
            RepositoryView::Elsewhere,
            RepositoryView::Read(RepositoryContent { may_differ_by_node: true, ..RepositoryContent::default() }),
        ] {
            assert_eq!((verdict(0, &view), verdict(3, &view)), (Ok(()), invisible.clone()), "{view:?}");
        }
        let read_only = |has_backup| {
            RepositoryView::Read(RepositoryContent { is_read_only: true, has_backup, ..RepositoryContent::default() })
        };
        assert_eq!((verdict(0, &read_only(false)), verdict(0, &read_only(true))), (Ok(()), invisible));
    }
}
