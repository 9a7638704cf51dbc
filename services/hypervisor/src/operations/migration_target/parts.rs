//! Parts of a system that are received apart from its disks: the layers below them, the guest's memory, and the firmware
//! state.

use std::{os::fd::OwnedFd, sync::Arc};

use acp_base::{Failure, Name};
use acp_core_system::{Step, migrate, placeholder};
use acp_io_daemon::Call;
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    hypervisor::{TransferFirmware, TransferFirmwareRequest, TransferSnapshot, TransferSnapshotRequest},
    storage::{ListLayers, ListLayersRequest, WriteFirmware, WriteFirmwareRequest, WriteLayer, WriteLayerRequest},
    vmm::{Apply, ApplyRequest, Inspect, Migrate, MigrateRequest},
};
use acp_wire_model::snapshot::Label;
use futures_util::future::BoxFuture;
use tokio::{io::copy_bidirectional, net::UnixStream, sync::oneshot};
use tokio_util::sync::CancellationToken;

use super::{IncomingMigrations, incoming::IncomingMigration};
use crate::{
    guest::{
        effects::{Purpose, StepContext},
        firmware,
        opening::open_disk,
    },
    operations::{migration_stream::descriptor, snapshots::DiskChains},
};

impl IncomingMigrations {
    /// Replaces the QEMU that has received the layers below the disks by one that receives the guest.
    pub(super) async fn expect_guest(self, arrival: &Arc<IncomingMigration>) -> Result<(), Failure> {
        let (own, arrival) = (self.clone(), Arc::clone(arrival));
        let (begun, has_begun) = oneshot::channel::<Result<(), Failure>>();
        // Runs to completion even if the caller leaves: the received data must not be deleted while QEMU is starting.
        self.spawn(async move {
            let mut takes_frozen = arrival.takes_frozen.lock().await;
            let work = async {
                let record = arrival.known()?;
                if !*takes_frozen {
                    return Ok(());
                }
                let copier = StepContext::aside(&own.shared.context, &own.aside(&record), Purpose::Copy);
                copier.perform(Step::RemoveUnits).await?;
                own.begin_machine(&arrival, &record, Purpose::Receive).await?;
                *takes_frozen = false;
                Ok(())
            };
            // The caller may have ended the call.
            drop(begun.send(work.await));
        });
        has_begun.await.map_err(|_dropped| Failure::unavailable("the hypervisor is ending"))?
    }

    /// Creates a snapshot of a disk from the data received so far.
    pub(super) async fn freeze_disk(
        &self,
        arrival: &IncomingMigration,
        disk: &Name,
        label: &Label,
        memory: Option<&mut UpgradedStream>,
    ) -> Result<(), Failure> {
        let record = arrival.known()?;
        let place = record.spec.disks.0.get(disk).and_then(|disk| disk.slot.zip(disk.place()));
        let (slot, (pool, volume)) = place.ok_or_else(|| Failure::invalid(format!("disk: there is no {disk}")))?;
        let stacks = DiskChains {
            client: self.shared.context.client.clone(),
            owner: self.shared.owner.clone(),
            uid: record.uid,
            name: record.name.clone(),
            disks: vec![(slot.get(), pool.clone(), volume.clone())],
            system: self.aside(&record),
            is_running: true,
            paused_at: None,
            guest_end: CancellationToken::new(),
            cancelled: CancellationToken::new(),
            lease: None,
        };
        stacks.freeze_coming(label, memory).await
    }

    /// Passes a snapshot that a revert has left behind on to storage.
    pub(crate) async fn store_snapshot(
        self,
        call: Call<TransferSnapshot>,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> BoxFuture<'static, ()> + Send + use<>), Failure> {
        let TransferSnapshotRequest { disk, label, backing, size_bytes, firmware } = call.request;
        let arrival = self.find(label.system, &call.caller)?;
        let spec = arrival.known()?.spec;
        if spec.floating || label.snapshot.is_none() || label.replica.is_some() {
            return Err(Failure::invalid("label: it is not a snapshot of a disk that is copied"));
        }
        let place = spec.disks.0.get(&disk).and_then(|disk| disk.place());
        let (pool, volume) = place.ok_or_else(|| Failure::invalid(format!("disk: there is no {disk}")))?;
        let (pool, volume, storage) = (pool.clone(), volume.clone(), self.shared.context.client.service("storage"));
        let own = storage.call::<ListLayers>(ListLayersRequest { system: label.system }).await?.layers;
        if backing.is_some_and(|backing| !own.iter().any(|layer| layer.label.restore_point == backing)) {
            return Err(Failure::precondition("backing: this node does not have that restore point of the system"));
        }
        let request = WriteLayerRequest { pool, volume, label, has_files: false, backing, size_bytes, firmware };
        let (_empty, mut layer) = storage.upgrade::<WriteLayer>(request).await?;
        Ok((Empty {}, move |mut stream: UpgradedStream| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                // The source fails without the answer of storage, which discards an incomplete layer.
                let _ended = arrival.closing.run_until_cancelled(copy_bidirectional(&mut stream, &mut layer)).await;
            })
        }))
    }

    /// Gives a guest with a mirror its files, as soon as this node has mounted them.
    pub(super) async fn replace_placeholders(&self, arrival: &IncomingMigration) -> Result<(), Failure> {
        let (client, vmm, spec) = (&self.shared.context.client, self.vmm(arrival), arrival.record().spec.clone());
        if !spec.wants_mirror() {
            return Ok(());
        }
        let has = vmm.call::<Inspect>(Empty {}).await?;
        let mut disks = Vec::new();
        for disk in &spec.disks.0 {
            let Some(slot) = disk.1.slot.filter(|slot| placeholder::is_there(&has, slot.get())) else { continue };
            disks.push(open_disk(client, arrival.uid, disk, placeholder::has_file(&has, slot.get())).await?);
        }
        if disks.is_empty() {
            return Ok(());
        }
        firmware::switch_tpm(client, arrival.uid, &spec).await?;
        let mut parts = Vec::new();
        if let Some(steps) = placeholder::replace_variables(&has) {
            parts.push((steps, vec![firmware::open_variables(client, &spec).await?]));
        }
        parts.extend(
            disks
                .into_iter()
                .map(|open| (placeholder::replace(&open.disk, &has), open.fds.into_iter().rev().collect())),
        );
        for (steps, fds) in parts {
            let (steps, fds) = placeholder::remaining(steps, fds, &has);
            vmm.call_fds::<Apply>(ApplyRequest { steps }, fds).await?;
        }
        Ok(())
    }

    /// Connects to the disks of the system's QEMU.
    pub(super) async fn disk_stream(&self, arrival: &IncomingMigration) -> Result<OwnedFd, Failure> {
        let failed = |error| Failure::unavailable(format!("cannot open its disks on this node: {error}"));
        descriptor(UnixStream::connect(self.socket(arrival.uid)).await.map_err(failed)?)
    }

    /// Lets QEMU load the guest's memory. Returns its main connection, and keeps those of the channels for the next calls.
    pub(super) async fn memory_stream(&self, arrival: &IncomingMigration, channels: u8) -> Result<OwnedFd, Failure> {
        if !migrate::CHANNELS.contains(&channels) {
            return Err(Failure::invalid(format!("channels: {channels} is not within {:?}", migrate::CHANNELS)));
        }
        let vmm = self.vmm(arrival);
        vmm.call::<Apply>(ApplyRequest { steps: migrate::prepare_receiving(channels) }).await?;
        let (_empty, mut sockets) =
            vmm.call_fds::<Migrate>(MigrateRequest { is_incoming: true, channels }, Vec::new()).await?;
        sockets.reverse();
        let main = sockets.pop().ok_or_else(|| Failure::internal("its QEMU has no connection"))?;
        *arrival.channels.lock() = sockets;
        Ok(main)
    }

    /// Stores the firmware state of a disk. That is only possible before a QEMU has opened it.
    pub(crate) async fn store_firmware(self, call: Call<TransferFirmware>) -> Result<Empty, Failure> {
        let TransferFirmwareRequest { system, disk, firmware } = call.request;
        let arrival = self.find(system, &call.caller)?;
        let takes_frozen = arrival.takes_frozen.lock().await;
        let spec = arrival.known()?.spec;
        if spec.floating || (arrival.memory.is_some() && !*takes_frozen) {
            return Err(Failure::precondition("the firmware state of the system is in use"));
        }
        let place = spec.disks.0.get(&disk).and_then(|disk| disk.place());
        let (pool, volume) = place.ok_or_else(|| Failure::invalid(format!("disk: there is no {disk}")))?;
        let request = WriteFirmwareRequest { pool: pool.clone(), volume: volume.clone(), firmware };
        self.shared.context.client.service("storage").call::<WriteFirmware>(request).await
    }
}
