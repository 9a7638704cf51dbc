//! Limits for the number of open watches, in total and for each key.

use acp_base::{Code, Failure, Party, Uid};
use acp_io_daemon::{Full, Quota};

use crate::{
    access::Identity,
    limits::{WATCHES_MAX, WATCHES_PER_KEY_MAX},
};

/// Permission for one watch. It is released on drop.
pub(crate) type Permit = acp_io_daemon::Permit<Uid>;

/// Open watches by key.
#[derive(Clone, Debug)]
pub(crate) struct Watches(Quota<Uid>);

impl Default for Watches {
    fn default() -> Self {
        Self(Quota::measured("acp_api_watches"))
    }
}

impl Watches {
    /// Reserves a watch for this key.
    pub(crate) fn open(&self, identity: Option<&Identity>) -> Result<Permit, Failure> {
        let owner = identity.map_or(Uid::from_u128(0), Identity::uid);
        self.0.take(owner, WATCHES_PER_KEY_MAX, WATCHES_MAX).map_err(|full| {
            let (whose, max) = match full {
                Full::Owner(max) => ("this key", max),
                Full::Total(max) => ("all keys", max),
            };
            let text = format!("{whose} has {max} open watches, which is the limit: close some");
            Failure::new(Code::ResourceExhausted, text).responsible(Party::Caller)
        })
    }
}
