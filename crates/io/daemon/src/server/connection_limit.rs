//! Limits the number of open connections. A user who opens as many connections as possible leaves some for others.
//! Users that are not daemons leave some for root and the daemons.

use std::fmt;

use crate::quota::{self, Permit, Quota};

/// Maximum number of open connections of all callers: several times the need of a node with 1,000 systems.
const MAX: usize = 4096;
/// Number of connections that are reserved for root and the daemons.
const RESERVED: usize = 1024;
/// Maximum number of open connections of root, or of one daemon.
const PER_UID_MAX: usize = 2048;
/// Maximum number of open connections of any other user, so that a few such users cannot lock out the others.
const PER_STRANGER_MAX: usize = 512;

/// Counts the open connections.
#[derive(Debug, Default)]
pub(super) struct ConnectionLimit {
    all: Quota<u32>,
    /// Connections of users that are not daemons.
    strangers: Quota<()>,
}

/// The limit that was reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Full {
    User { uid: u32, max: usize },
    Strangers,
    All,
}

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User { uid, max } => write!(f, "{max} open connections of uid {uid}"),
            Self::Strangers => write!(f, "{} open connections of users other than daemons", MAX - RESERVED),
            Self::All => write!(f, "{MAX} open connections"),
        }
    }
}

/// Permit for an open connection. It is released when this value is dropped.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    _own: Permit<u32>,
    _stranger: Option<Permit<()>>,
}

impl ConnectionLimit {
    /// Returns the number of open connections.
    pub(super) fn taken(&self) -> usize {
        self.all.count()
    }

    /// Reserves a place for a connection of this user. `is_ours` is true for root and for daemons.
    pub(super) fn take(&self, uid: u32, is_ours: bool) -> Result<ConnectionPermit, Full> {
        let max = if is_ours { PER_UID_MAX } else { PER_STRANGER_MAX };
        let own = self.all.take(uid, max, MAX).map_err(|full| match full {
            quota::Full::Owner(max) => Full::User { uid, max },
            quota::Full::Total(_) => Full::All,
        })?;
        let stranger = (!is_ours).then(|| self.strangers.take((), usize::MAX, MAX - RESERVED));
        Ok(ConnectionPermit { _own: own, _stranger: stranger.transpose().map_err(|_full| Full::Strangers)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unprivileged_users_cannot_exhaust_the_connection_limit() {
        let places = ConnectionLimit::default();
        let mut held = Vec::new();
        let mut fill = |uid, is_ours| loop {
            match places.take(uid, is_ours) {
                Ok(place) => held.push(place),
                Err(full) => return full,
            }
        };
        assert_eq!(fill(1000, false), Full::User { uid: 1000, max: PER_STRANGER_MAX });
        for uid in 1001..1005 {
            assert_eq!(fill(uid, false), Full::User { uid, max: PER_STRANGER_MAX });
        }
        assert_eq!(fill(1005, false), Full::User { uid: 1005, max: PER_STRANGER_MAX });
        assert_eq!(fill(1006, false), Full::Strangers);
        assert_eq!(fill(0, true), Full::All);
        assert_eq!((places.taken(), held.len()), (MAX, MAX));
        held.clear();
        assert_eq!(places.taken(), 0);
    }
}
