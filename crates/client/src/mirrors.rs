//! Waits until a system has the number of copies that its spec asks for.

use std::time::Duration;

use acp_base::{Change, Code, Failure};
use acp_wire_api::{Empty, cluster::ListMirrors};
use acp_wire_model::mirror::MirrorHealth;
use tokio::time::{Instant, interval};

use crate::{Connection, home::CLUSTER};

/// Interval between two looks at the mirror.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Time for which a mirror may have a problem before the wait fails. It is longer than the first retries of a node.
const PROBLEM_MAX: Duration = Duration::from_secs(60);

impl Connection {
    /// Returns when the system is protected, or has no mirror any more. There is no time limit while data is being copied.
    /// `wants_two` says which of them was asked for.
    ///
    /// # Errors
    /// `FailedPrecondition` if the mirror stays degraded or blocked. `Conflict` if a wanted mirror is removed meanwhile.
    pub async fn wait_for_copies(
        &self,
        system: &str,
        wants_two: bool,
        mut progress: impl FnMut(&str),
    ) -> Result<(), Failure> {
        let (mut looks, mut last_progress) = (interval(LOOK_EVERY), Instant::now());
        loop {
            looks.tick().await;
            let problem = match self.call::<ListMirrors>(CLUSTER, Empty {}).await {
                Ok(reply) => {
                    let found = reply.mirrors.into_iter().find(|mirror| mirror.system.as_str() == system);
                    if wants_two && found.is_none() {
                        let text = format!(
                            "{system} has no second copy: it was deleted, renamed or changed meanwhile; see: acpctl mirror list"
                        );
                        return Err(Failure::new(Code::Conflict, text).changed(Change::Partial));
                    }
                    let Some(mirror) = found.filter(|mirror| mirror.state != MirrorHealth::Protected) else {
                        return Ok(());
                    };
                    progress(&mirror.detail);
                    if mirror.state == MirrorHealth::Syncing {
                        last_progress = Instant::now();
                    }
                    mirror.detail
                }
                Err(failure) => failure.message,
            };
            if last_progress.elapsed() > PROBLEM_MAX {
                let text = format!(
                    "the change of {system} was saved, but: {problem}; its nodes keep trying; see: acpctl mirror list"
                );
                return Err(Failure::precondition(text).changed(Change::Partial));
            }
        }
    }
}
