//! Starts the process of a guest, with its arguments and everything that it inherits.

use std::os::fd::OwnedFd;

use acp_base::Failure;
use acp_core_system::{
    command_line::{self, Accelerator, Disk, Machine, Nic},
    limits, policy,
    seed::files,
};
use acp_io_failpoint::point;
use acp_wire_api::framework::{self, SpawnUnit, SpawnUnitRequest};
use acp_wire_model::device::DeviceClass;

use super::{Outcome, Parts, Purpose, StepContext};
use crate::{
    guest::{
        container, firmware, identity, memory,
        opening::{OpenDisk, OpenNic, block_device, open_disc},
        seed, shares,
    },
    host::{self, passthrough::pci::PciDevices},
    names::QEMU,
};

impl StepContext {
    pub(super) async fn spawn_qemu(&mut self) -> Result<Outcome, Failure> {
        let parts = self.parts.take().ok_or_else(|| Failure::internal("QEMU is missing its disks or interfaces"))?;
        let saved =
            if self.purpose == Purpose::Run { memory::awaited(&self.client, &self.system).await? } else { None };
        saved.iter().for_each(|additions| self.additions.clone_from(additions));
        if self.purpose != Purpose::Copy && !self.system.spec.is_container() {
            identity::prepare(
                &self.client,
                &self.system,
                &mut self.additions,
                saved.is_some() || self.purpose == Purpose::Receive,
            )
            .await?;
        }
        let networks = parts.nics.iter().map(|open| (open.nic.slot, open.guest.clone())).collect();
        // Beside placeholders, the firmware state is in memory, like that of a system without disks.
        let mut stored = self.system.spec.clone();
        if parts.disks.iter().any(|open| open.disk.placeholder.is_some()) {
            stored.disks.0.clear();
        }
        // Copying disks needs no firmware, drives or shares.
        let (is_whole, mut files_and_discs) = (self.purpose != Purpose::Copy, Vec::new());
        if is_whole {
            let firmware = firmware::open(&self.client, self.system.uid, &stored).await?;
            files_and_discs.extend(firmware.into_iter().map(|(name, fd)| (name.to_owned(), fd)));
            for (drive, image) in self.system.spec.vm.cd.iter().enumerate() {
                files_and_discs.push((command_line::disc_fd(drive), open_disc(&self.client, image).await?));
            }
        }
        let devices = files_and_discs.iter().filter(|(_name, fd)| block_device(fd).is_some());
        let devices: Vec<String> = devices.map(|(name, _fd)| name.clone()).collect();
        let (mut request, mut fds) = match self.system.spec.is_container() {
            true => container::request(&self.context, &self.system, self.mountable(parts.disks).await?).await?,
            false => self.qemu_request(parts, &devices).await?,
        };
        if self.purpose == Purpose::Run && self.system.spec.has_device(DeviceClass::Pci) {
            fds.extend(
                PciDevices::new(&self.client, &self.state)
                    .lend(&self.node, self.system.uid, &self.system.spec, &mut request)
                    .await?,
            );
        }
        for (name, fd) in files_and_discs {
            request.fds.push(name);
            fds.push(fd);
        }
        if self.system.spec.is_seeded() && is_whole {
            let disk = seed::disk(&files(&self.system.name, self.system.uid, &self.system.spec, &networks));
            request.fds.push(command_line::FD_SEED.to_owned());
            fds.push(
                disk.map_err(|error| Failure::unavailable(format!("cannot create the disk for cloud-init: {error}")))?,
            );
        }
        if saved.is_some() {
            request.arguments.extend(command_line::INCOMING.map(str::to_owned));
        }
        if is_whole && !self.system.spec.is_container() {
            for (name, share) in &self.system.spec.shares.0 {
                let served = shares::serve(&self.client, self.system.uid, name, share).await;
                let (fd, connection) = served.map_err(|failure| failure.context(format!("share {name}")))?;
                request.fds.push(fd);
                fds.push(connection);
            }
        }
        let framework = self.client.service("framework").deadline(policy::SPAWN_MAX);
        let (reply, _none) = framework.call_fds::<SpawnUnit>(request, fds).await?;
        point("hypervisor.start.qemu-spawned")?;
        Ok(Outcome::Spawned(reply.unit))
    }

    /// Returns the version of the installed QEMU; empty if it is unknown.
    async fn qemu_version(&self) -> String {
        let mut verdict = self.system.verdict.clone();
        let decided = verdict.wait_for(Option::is_some).await.ok();
        decided.and_then(|verdict| Some(verdict.as_ref()?.qemu.clone())).unwrap_or_default()
    }

    pub(crate) async fn qemu_request(
        &self,
        parts: Parts,
        block_devices: &[String],
    ) -> Result<(SpawnUnitRequest, Vec<OwnedFd>), Failure> {
        // A guest that is migrated brings the time of its clock with it.
        let zone = self.system.spec.vm.time_zone.as_deref().filter(|_| self.purpose == Purpose::Run);
        let local_time = zone.map(|zone| host::local_time(zone, jiff::Timestamp::now())).transpose()?;
        let disks: Vec<Disk> = parts.disks.iter().map(|open| open.disk.clone()).collect();
        let has_vhost = host::has_vhost_net(parts.accelerator);
        let nics: Vec<Nic> = parts.nics.iter().map(|open| Nic { has_vhost, ..open.nic.clone() }).collect();
        let machine = Machine {
            name: &self.system.name,
            uid: self.system.uid,
            spec: &self.system.spec,
            accelerator: parts.accelerator,
            qemu: &self.qemu_version().await,
            additions: &self.additions,
            local_time: local_time.as_deref(),
            disks: &disks,
            nics: &nics,
            block_devices,
        };
        let mut arguments = match self.purpose {
            Purpose::Run | Purpose::Receive if !self.system.spec.is_container() => command_line::arguments(&machine),
            Purpose::Run | Purpose::Receive | Purpose::Copy => command_line::disks_alone(&machine),
        };
        if self.purpose == Purpose::Receive {
            arguments.extend(command_line::INCOMING.map(str::to_owned));
        }
        let (mut names, mut fds) = (Vec::new(), Vec::new());
        for OpenDisk { disk, fds: layers, .. } in parts.disks {
            names.extend((0..layers.len()).map(|layer| command_line::disk_fd(disk.slot, layer)));
            fds.extend(layers);
        }
        for OpenNic { nic, fds: queues, .. } in parts.nics {
            names.extend(command_line::tap_fds(nic.slot, nic.queues).into_iter().take(queues.len()));
            fds.extend(queues);
        }
        let limit = limits::qemu_limit(&self.system.spec, &self.additions, parts.accelerator, disks.len());
        let cpu_percent =
            self.system.spec.cpu_max_percent.filter(|_| self.purpose != Purpose::Copy).map(|most| most.get());
        let request = SpawnUnitRequest {
            template: QEMU.to_owned(),
            instance: self.system.uid.simple(),
            arguments,
            fds: names,
            // All other files are passed as open descriptors.
            devices: match parts.accelerator {
                Accelerator::Kvm => vec!["/dev/kvm".to_owned(), host::VHOST_NET.to_owned()],
                Accelerator::Tcg | Accelerator::Native => Vec::new(),
            },
            limits: framework::Limits { memory_bytes: Some(limit.0), cpu_percent, tasks: None },
            ..SpawnUnitRequest::default()
        };
        Ok((request, fds))
    }
}
