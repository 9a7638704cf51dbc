//! Decides which backups of detached volumes a recovery restores, and under which names.
//!
//! **Invariant**: a volume is left out only if it has survived, or is known to have been deleted or attached.

use std::collections::BTreeSet;

use acp_base::{Name, Uid};

/// The knowledge of the cluster about the volumes of a lost node or pool.
#[derive(Debug, Default)]
pub struct KnownVolumes {
    /// The volumes that still exist.
    pub surviving: BTreeSet<Uid>,
    /// The detached volumes in the last report of the lost storage; `None` if there is no complete report.
    pub reported: Option<BTreeSet<Uid>>,
    /// Volumes that are disks of the affected systems.
    pub disks: BTreeSet<Name>,
}

/// The decision about the backup of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The volume is restored.
    Restore,
    /// The volume is not lost, or was gone before the loss.
    NotLost,
    /// A disk has its name, so it has probably been attached since its backup.
    Attached,
}

impl KnownVolumes {
    /// Decides about a volume that has a backup.
    pub fn judge(&self, volume: Uid, name: &Name) -> Verdict {
        match &self.reported {
            _ if self.surviving.contains(&volume) => Verdict::NotLost,
            Some(detached) if !detached.contains(&volume) => Verdict::NotLost,
            None if self.disks.contains(name) => Verdict::Attached,
            Some(_) | None => Verdict::Restore,
        }
    }
}

/// Lists the names that a volume of a lost node can get, the best one first.
pub fn names(volume: &Name, lost: &str, uid: Uid) -> Vec<Name> {
    [volume.to_string(), format!("{volume}-{lost}"), uid.to_string()]
        .iter()
        .filter_map(|name| name.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detached_volume_returns_unless_it_has_survived_or_was_gone_before() {
        let (uid, name) = (Uid::from_u128, |text: &str| text.parse::<Name>().expect("a name"));
        let mut known = KnownVolumes { surviving: [uid(1)].into(), reported: None, disks: [name("web-data")].into() };
        let verdicts = |known: &KnownVolumes| {
            [(1, "shared"), (2, "spare"), (3, "deleted"), (4, "web-data")]
                .map(|(id, it)| known.judge(uid(id), &name(it)))
        };
        assert_eq!(verdicts(&known), [Verdict::NotLost, Verdict::Restore, Verdict::Restore, Verdict::Attached]);
        known.reported = Some([uid(2), uid(4)].into());
        assert_eq!(verdicts(&known), [Verdict::NotLost, Verdict::Restore, Verdict::NotLost, Verdict::Restore]);
        assert_eq!(names(&name("spare"), "n2", uid(2))[..2], [name("spare"), name("spare-n2")]);
    }
}
