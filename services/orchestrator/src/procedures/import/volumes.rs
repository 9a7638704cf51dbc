//! The volumes of a future system, which a client or the job itself writes.

use std::time::Duration;

use acp_base::{Failure, Name, Uid};
use acp_client::Connection;
use acp_io_rpc::Backoff;
use acp_wire_api::{
    Empty, jobs,
    storage::{DeleteVolume, DeleteVolumeRequest},
};
use acp_wire_model::{Kind, job::Job};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::calls::{STORAGE, StepCalls, System, optional};

/// Time for which the job waits for a client that sends no disk.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Shortest and longest interval at which the job looks for the disks.
const LOOK_PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The volumes of a future system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NewVolumes {
    /// ID of the system.
    pub(super) uid: Uid,
    pub(super) pool: Name,
    pub(super) names: Vec<Name>,
}

/// Returns the first name of `NAME`, `NAME-2` and so on that the recycle bin does not hold, and whether a volume has it.
pub(super) async fn unreserved(acp: &Connection, pool: &Name, usual: &str) -> Result<(Name, bool), Failure> {
    let (mut name, mut number) = (usual.to_owned(), 1);
    loop {
        let found = optional(acp.objects().get(Kind::Volume, &format!("{pool}/{name}")).await)?;
        if found.as_ref().and_then(|volume| volume.status()).is_none_or(|status| status.data["is_deleted"] != true) {
            return Ok((crate::calls::to_name(&name)?, found.is_some()));
        }
        number += 1;
        name = format!("{usual}-{number}");
    }
}

impl NewVolumes {
    /// Waits until the client has written all disks.
    pub(crate) async fn receive(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        for volume in &self.names {
            let (mut pause, mut until) = (Backoff::new(LOOK_PAUSES.0, LOOK_PAUSES.1), Instant::now() + IDLE_MAX);
            loop {
                if let Some(transfer) = self.transfer(calls, volume).await? {
                    calls.follow(&calls.acp, STORAGE, transfer.id).await?;
                    until = Instant::now() + IDLE_MAX;
                }
                match self.delete_volume(calls, volume, true).await {
                    Ok(true) => break,
                    // The transfer has begun meanwhile.
                    Err(_busy) if self.transfer(calls, volume).await?.is_some() => continue,
                    missing => missing?,
                };
                if !calls.run.wait(async { Ok(pause.until(until).await) }).await? {
                    let pool = &self.pool;
                    return Err(Failure::precondition(format!(
                        "the client has not sent volume {pool}/{volume}; run the import again"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Deletes the volumes, unless the system exists. Returns whether they are gone.
    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        if System::find(&calls.acp, &self.uid).await?.is_some() {
            return Ok(false);
        }
        self.delete_volumes(calls).await.map(|()| true)
    }

    /// Deletes all volumes that it can, and returns the first failure.
    pub(super) async fn delete_volumes(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let mut result = Ok(());
        for volume in &self.names {
            if let Some(transfer) = self.transfer(calls, volume).await? {
                calls.cancel(&calls.acp, &transfer).await?;
                calls.follow(&calls.acp, STORAGE, transfer.id).await?;
            }
            result = result.and(self.delete_volume(calls, volume, false).await.map(drop));
        }
        result
    }

    /// Returns the job that is receiving a volume.
    async fn transfer(&self, calls: &StepCalls<'_>, volume: &Name) -> Result<Option<Job>, Failure> {
        let name = format!("{}/{volume}", self.pool);
        let jobs = calls.acp.call::<jobs::List>(STORAGE, Empty {}).await?.jobs;
        Ok(jobs
            .into_iter()
            .find(|job| job.verb == "volume-receive" && job.object_name == name && !job.state.is_final()))
    }

    /// Deletes a volume, or only checks that. Returns `false` if no such volume was uploaded for this system.
    async fn delete_volume(&self, calls: &StepCalls<'_>, volume: &Name, only_check: bool) -> Result<bool, Failure> {
        let (pool, volume, if_uploaded_for) = (self.pool.clone(), volume.clone(), Some(self.uid));
        let request = DeleteVolumeRequest {
            purge: true,
            pool,
            volume,
            if_exists: false,
            only_check,
            if_uploaded_for,
            from_image: None,
        };
        Ok(optional(calls.acp.call::<DeleteVolume>(STORAGE, request).await)?.is_some())
    }
}
