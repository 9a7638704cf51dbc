//! Writes the page cache of a mirror to its disks while the guest still runs. Otherwise the guest would wait for that in its pause.

use std::{fs::File, time::Duration};

use acp_base::Failure;
use acp_wire_model::mirror::MOUNT_POINTS;

use super::OutgoingMigration;

/// Pause between two flushes while the memory is copied.
const FLUSH_PAUSE: Duration = Duration::from_secs(1);

impl OutgoingMigration {
    /// Flushes the mirror of the system, if it has one. Then starts `work`, and flushes again and again until that has ended.
    pub(super) async fn while_flushing(&self, work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
        if !self.journey.system.spec.wants_mirror() {
            return work.await;
        }
        let Some(mirror) = self.declared().await?.object.runtime.mirror else { return work.await };
        self.job.step("flushing its disks", None);
        flush(mirror.number).await;
        let again = async {
            let mut period = tokio::time::interval(FLUSH_PAUSE);
            loop {
                period.reset();
                period.tick().await;
                flush(mirror.number).await;
            }
        };
        tokio::select! {
            result = work => result,
            never = again => never,
        }
    }
}

/// A failure only makes the pause longer, because QEMU flushes its files too.
async fn flush(number: u32) {
    let flushed = tokio::task::spawn_blocking(move || {
        File::open(format!("{MOUNT_POINTS}/{number}")).and_then(|top| Ok(rustix::fs::syncfs(top)?))
    });
    if let Ok(Err(error)) = flushed.await {
        tracing::info!(number, %error, "cannot flush a mirror before the pause of its guest");
    }
}
