//! Snapshots of containers. A running container is paused while storage copies its volumes, or while its layered disks get
//! new layers.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Failure, Uid};
use acp_io_daemon::wall_now;
use acp_io_failpoint::point;
use acp_wire_api::{
    Empty,
    cluster::ListRequest,
    storage::{OpenVolume, OpenVolumeRequest},
    vmm::Quiesce,
};
use acp_wire_model::{
    Kind, Object,
    share::mounts_disk_of,
    snapshot::{Consistency, Label},
    system::{SystemState, SystemStatus},
};
use tokio::time::{Instant, Interval, interval_at};

use super::{Disk, DiskChains, FREEZE_DEADLINE, new_layer};
use crate::names::VMM;

/// Interval at which provisional labels are renewed. Each node of the pool deletes those that are ten minutes old.
const RENEW_EVERY: Duration = Duration::from_mins(2);

fn provisional(label: &Label) -> Label {
    Label { started_ms: Some(wall_now().0), ..label.clone() }
}

impl DiskChains {
    pub(super) async fn freeze_files(&self, label: Label) -> Result<(), Failure> {
        let others = self.other_users().await?;
        if !self.is_running && others.is_empty() {
            return self.copy_disks(&label).await;
        }
        let label = Label { consistency: Consistency::Files, ..label };
        let copy = self.while_paused(&others, self.copy_disks(&label));
        self.cancelled.run_until_cancelled(copy).await.unwrap_or_else(|| {
            Err(Failure::unavailable(format!(
                "the snapshot of {} was cancelled, because its node shuts down or needs the memory for another system",
                self.name
            )))
        })
    }

    /// Copies all disks, or none. Storage also finishes a copy whose container has resumed meanwhile, so only the calls after the
    /// last copy make the snapshot complete.
    async fn copy_disks(&self, label: &Label) -> Result<(), Failure> {
        let layer = new_layer();
        let mut interval = interval_at(Instant::now() + RENEW_EVERY, RENEW_EVERY);
        let copy = async {
            for (at, disk) in self.disks.iter().enumerate() {
                let first_label = provisional(label);
                tokio::select! {
                    copied = self.freeze_one(disk, layer, None, Some(&first_label)) => copied?,
                    failure = self.renew_labels(&mut interval, &self.disks[..at], layer, label) => return Err(failure),
                }
                point("hypervisor.snapshot.frozen")?;
            }
            self.finish(self.disks.iter(), layer, label).await
        };
        let result = copy.await;
        if result.is_err() {
            for disk in &self.disks {
                // If this fails, storage removes the layer within minutes.
                drop(self.keep(disk, layer, None).await);
            }
        }
        result
    }

    /// Keeps the disks that have been copied from counting as interrupted. Returns only if that fails.
    async fn renew_labels(&self, interval: &mut Interval, disks: &[Disk], layer: u32, label: &Label) -> Failure {
        loop {
            interval.tick().await;
            for disk in disks {
                if let Err(failure) = self.keep(disk, layer, Some(provisional(label))).await {
                    return failure;
                }
            }
        }
    }

    /// Returns the other containers that have one of these disks mounted.
    async fn other_users(&self) -> Result<Vec<Object>, Failure> {
        let list = async |kind| {
            let request = ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(true) };
            self.client.service("cluster").list(request).await
        };
        let shares = list(Kind::Share).await?;
        if shares.iter().all(|share| share.spec["volume"].is_null()) {
            return Ok(Vec::new());
        }
        let mut systems = list(Kind::System).await?;
        let own = systems.iter().find(|system| system.uid == self.uid).cloned();
        let is_on = |status: SystemStatus| !matches!(status.state, SystemState::Stopped | SystemState::Failed);
        systems.retain(|user| {
            own.as_ref().is_some_and(|own| mounts_disk_of(user, own, &shares)) && user.status_as().is_some_and(is_on)
        });
        Ok(systems)
    }

    /// Refuses to replace the disks while another container has one mounted.
    pub(super) async fn check_other_users(&self) -> Result<(), Failure> {
        let others = if self.system.spec.copies_disks() { self.other_users().await? } else { Vec::new() };
        let names = others.iter().map(|user| user.name.as_str()).collect::<Vec<_>>().join(" ");
        match others.is_empty() {
            true => Ok(()),
            false => Err(Failure::precondition(format!(
                "other containers use a disk of {}; first: acpctl stop {names}",
                self.name
            ))),
        }
    }

    /// Refuses a volume that the container could not start with. A restore trusts the disks in the backup of a container.
    pub(super) async fn check_files(&self, (_, pool, volume): &Disk) -> Result<(), Failure> {
        let mut disks = self.system.spec.disks.0.values().filter(|disk| disk.mount.is_some() && !self.is_running);
        let Some(disk) = disks.find(|disk| disk.place() == Some((pool, volume))) else { return Ok(()) };
        let (pool, volume, owner) = (pool.clone(), volume.clone(), Some(disk.owner(self.uid)));
        let request = OpenVolumeRequest { pool, volume, is_incoming: true, created_for: None, owner };
        self.storage().call_fds::<OpenVolume>(request, Vec::new()).await.map(drop)
    }

    /// Performs work while the container and these others are paused, and their files are written to the disks.
    pub(super) async fn while_paused<T>(
        &self,
        others: &[Object],
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let ended =
            || Failure::unavailable(format!("container {} was not paused until its snapshot was complete", self.name));
        let pause = async |uid: Uid| {
            let mut paused = self.client.instance(VMM, &uid.simple()).stream::<Quiesce>(Empty {}).await?;
            let reply = tokio::time::timeout(FREEZE_DEADLINE, paused.next()).await;
            reply.ok().flatten().ok_or_else(ended)?.map(|_paused| paused)
        };
        // In one order, so that two snapshots do not wait for each other.
        let all: BTreeSet<Uid> =
            others.iter().map(|user| user.uid).chain(self.is_running.then_some(self.uid)).collect();
        let (mut own, mut held) = (None, Vec::new());
        for uid in all {
            match uid == self.uid {
                true => own = Some(pause(uid).await?),
                // It may be starting or ending. Storage notices if a volume is written to during its copy.
                false => held.push(pause(uid).await),
            }
        }
        let done = match own {
            Some(mut paused) => tokio::select! {
                done = work => done,
                // The disks that are not frozen yet would be from a later time.
                _reply = paused.next() => Err(ended()),
            },
            None => work.await,
        };
        drop(held);
        done
    }
}
