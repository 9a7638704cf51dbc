//! Steps of a system's state machine, performed by calling the other services.
//!
//! `acp-core-system` decides what follows from a step, and the owner task knows how much memory is free.

pub(crate) mod disk_server;
mod spawn;

use std::{path::PathBuf, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::{Step, additions::Additions, command_line::Accelerator};
use acp_io_daemon::Context;
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    agent::GetStatus,
    cluster::{Delete, DeleteRequest, Trash, TrashRequest},
    framework::{EraseUnit, RemoveUnit, SpawnUnitRequest, Unit, UnitRequest},
    network::IncomingSystem,
    vmm,
};
use acp_wire_model::{
    Kind,
    resource::Named,
    system::{DiskSpec, SystemSpec},
};
use futures_util::future::{join, try_join_all};
use tokio::sync::watch;

use crate::{
    guest::{
        container, disks, firmware, images, lease, memory,
        opening::{OpenDisk, OpenNic, open_disk, open_nic, placeholder},
        replicas, shares,
        subject::Subject,
    },
    names::{VMM, machine_template, unit_name},
    port::LeaseState,
};

/// Time limit for removing one unit: longer than the framework waits before it kills the process.
const REMOVE_DEADLINE: Duration = Duration::from_secs(60);

/// Time limit for a simple command to the machine monitor, such as a powerdown.
pub(crate) const BUTTON_DEADLINE: Duration = Duration::from_secs(10);

/// Time limit for the agent to confirm that no copy of this node runs elsewhere. At its own start, the agent looks for
/// copies for 2 s.
const AGENT_LIMIT: Duration = Duration::from_secs(5);

/// Time for which a caller waits for a lease: longer than the 6 s after which a failed node has lost it.
const LEASE_LIMIT: Duration = Duration::from_secs(12);

/// Deletes the stored output of these units of a system. A failure is only logged.
pub(crate) async fn delete_output(client: &Client, uid: Uid, templates: &[&str]) {
    for template in templates {
        let request = UnitRequest { name: unit_name(template, uid) };
        if let Err(failure) = client.service("framework").call::<EraseUnit>(request).await {
            tracing::warn!(system = %uid, %failure, "cannot delete the output of a unit");
        }
    }
}

fn in_boot_order(spec: &SystemSpec) -> Vec<(&Name, &DiskSpec)> {
    let mut disks: Vec<_> = spec.disks.0.iter().collect();
    disks.sort_by_key(|(name, disk)| disk.boot_order(name));
    disks
}

/// Opened resources with which QEMU is started.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) accelerator: Accelerator,
    pub(crate) disks: Vec<OpenDisk>,
    pub(crate) nics: Vec<OpenNic>,
}

/// Result of a step.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The step has no result.
    Nothing,
    /// The accelerator is known. The owner task then checks the memory.
    Accelerator(Accelerator),
    /// All disks, in boot order.
    Disks(Vec<OpenDisk>),
    /// All network interfaces, in order.
    Nics(Vec<OpenNic>),
    /// The unit that was spawned.
    Spawned(Unit),
    /// A paused container runs again. It does not have its stop signal yet.
    Resumed,
    /// A snapshot delays the stop signal of a container.
    SignalDelayed,
}

/// Purpose for which QEMU is started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Run the system.
    #[default]
    Run,
    /// Receive a live migration.
    Receive,
    /// Copy the disks of a system that is off.
    Copy,
}

/// Context of a step.
#[derive(Debug)]
pub(crate) struct StepContext {
    pub(crate) purpose: Purpose,
    pub(crate) context: Context,
    pub(crate) client: Client,
    /// Name of this node.
    pub(crate) node: Name,
    /// State directory of the hypervisor.
    pub(crate) state: PathBuf,
    pub(crate) system: Subject,
    /// Processors and memory that were hot-plugged into the guest that QEMU takes over.
    pub(crate) additions: Additions,
    /// Only set for [`Step::SpawnQemu`].
    pub(crate) parts: Option<Parts>,
    /// Lease of a system that needs one.
    pub(crate) lease: Option<watch::Receiver<LeaseState>>,
    /// Whether a caller waits for the lease, so that the step must fail in time if the lease is not granted.
    pub(crate) is_awaited: bool,
    /// Current job, to which progress is reported.
    pub(crate) job: Option<JobHandle>,
    /// User who requested the operation; empty if nobody did.
    pub(crate) by: String,
    /// Whether the unit of the machine monitor has ended. It must be removed before it can be spawned again.
    pub(crate) vmm_ended: bool,
}

impl StepContext {
    /// Context of a step outside the system's state machine, while that is suspended for a migration.
    pub(crate) fn aside(context: &Context, system: &Subject, purpose: Purpose) -> Self {
        Self {
            purpose,
            context: context.clone(),
            client: context.client.clone(),
            node: context.node(),
            state: context.paths.state.clone(),
            system: system.clone(),
            additions: Additions::default(),
            parts: None,
            lease: None,
            is_awaited: false,
            job: None,
            by: String::new(),
            vmm_ended: false,
        }
    }

    /// Opens the resources that the purpose needs, and starts QEMU and its machine monitor. `sizes` are those of the disks in a
    /// mirror, which cannot be opened yet.
    pub(crate) async fn spawn_for_migration(
        context: &Context,
        system: &Subject,
        purpose: Purpose,
        additions: Additions,
        sizes: &Named<ByteSize>,
    ) -> Result<(), Failure> {
        let act = || Self::aside(context, system, purpose);
        let disks = if purpose == Purpose::Receive && system.spec.wants_mirror() {
            let disks = in_boot_order(&system.spec).into_iter().map(|disk| placeholder(disk, sizes.0.get(disk.0)));
            disks.collect::<Result<_, _>>()?
        } else {
            act().open_volumes().await?
        };
        let nics = match purpose {
            Purpose::Copy => Vec::new(),
            Purpose::Run | Purpose::Receive => match act().perform(Step::OpenTaps).await? {
                Outcome::Nics(nics) => nics,
                _ => return Err(Failure::internal("unexpected answer when opening taps")),
            },
        };
        let decided = system.verdict.borrow().as_ref().map(|verdict| verdict.accelerator);
        let parts = Parts { accelerator: decided.unwrap_or(Accelerator::Tcg), disks, nics };
        Self { parts: Some(parts), additions, ..act() }.perform(Step::SpawnQemu).await?;
        act().perform(Step::SpawnVmm).await.map(drop)
    }

    /// Performs one step and returns its result.
    pub(crate) async fn perform(mut self, step: Step) -> Result<Outcome, Failure> {
        match step {
            Step::TakeLease => {
                let images = images::needed(&self.system.spec, &self.system.made);
                images::fetch(&self.client.service("storage"), images, images::progress_reporter(self.job.as_ref()))
                    .await?;
                self.take_lease().await
            }
            Step::CheckLimits => self.accelerator().await,
            Step::OpenVolumes => self.open_volumes().await.map(Outcome::Disks),
            Step::OpenTaps => self.open_taps().await,
            Step::SpawnQemu => self.spawn_qemu().await,
            Step::SpawnVmm => self.spawn_vmm().await,
            Step::Resume => self.resume().await,
            Step::Powerdown => match self.press::<vmm::Powerdown>("hypervisor.shutdown.pressed").await {
                // A container can end before its monitor has answered.
                Err(failure) if failure.message.ends_with(vmm::GUEST_ENDED) => Ok(Outcome::Nothing),
                result => result,
            },
            Step::Quit => self.press::<vmm::Quit>("hypervisor.stop.quit").await,
            Step::RemoveUnits => self.remove_units().await,
            Step::DeleteVolumes => self.delete_volumes().await,
            Step::DeleteSpec => self.delete_spec().await,
        }
    }

    /// Resumes a paused container, so that its program can handle the stop signal.
    pub(crate) async fn resume_for_shutdown(self) -> Result<Outcome, Failure> {
        let vmm = self.client.instance(VMM, &self.system.uid.simple()).deadline(BUTTON_DEADLINE);
        match vmm.call::<vmm::Resume>(Empty {}).await {
            Ok(_status) => Ok(Outcome::Resumed),
            // Its lease has lapsed. The state machine repeats the step.
            Err(failure) if failure.code == Code::FailedPrecondition => Ok(Outcome::Nothing),
            Err(failure) => Err(failure),
        }
    }

    /// Waits for the lease. If a caller waits, gives up after [`LEASE_LIMIT`].
    async fn take_lease(&mut self) -> Result<Outcome, Failure> {
        self.is_the_node().await?;
        let Some(lease) = &mut self.lease else { return Ok(Outcome::Nothing) };
        let has = async |lease: &mut watch::Receiver<LeaseState>| {
            let granted = lease.wait_for(|standing| standing.deadlines.is_some()).await;
            granted
                .map(|_standing| Outcome::Nothing)
                .map_err(|_closed| Failure::unavailable("the hypervisor is ending"))
        };
        if !self.is_awaited {
            return has(lease).await;
        }
        match tokio::time::timeout(LEASE_LIMIT, has(lease)).await {
            Ok(had) => had,
            Err(_elapsed) => Err(lease::not_granted(&lease.borrow().reason)),
        }
    }

    /// Refuses to start systems if this node is a copy of another host that runs. If the agent does not answer, the
    /// start continues.
    async fn is_the_node(&self) -> Result<(), Failure> {
        match self.client.service("agent").deadline(AGENT_LIMIT).call::<GetStatus>(Empty {}).await {
            Err(failure) if failure.code == Code::FailedPrecondition => Err(failure),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Resumes the guest. Before that, the machine monitor learns the deadlines of the lease.
    async fn resume(&mut self) -> Result<Outcome, Failure> {
        if let Some(lease) = &mut self.lease {
            lease::extend_when_granted(&self.client, self.system.uid, lease).await?;
        }
        if self.system.spec.container.layered_disks && disk_server::has_ended(&self.client, self.system.uid).await? {
            return Err(Failure::unavailable("the server of its disks has ended"));
        }
        if self.system.spec.is_container() {
            container::link(&self.client, self.system.uid, &self.system.spec, !self.by.is_empty()).await?;
        }
        disks::limit(&self.client.instance(VMM, &self.system.uid.simple()), &self.system.spec).await?;
        memory::load(&self.client, &self.system).await?;
        self.pull_cables().await?;
        self.press::<vmm::Resume>("hypervisor.start.resumed").await
    }

    /// Disconnects interfaces before the guest runs. A saved memory has brought the state of its own time.
    async fn pull_cables(&self) -> Result<(), Failure> {
        let (spec, machine) = (&self.system.spec, self.client.instance(VMM, &self.system.uid.simple()));
        if spec.nics.0.values().all(|nic| nic.is_connected()) {
            return Ok(());
        }
        let has = machine.call::<vmm::Inspect>(Empty {}).await?;
        let steps = acp_core_system::change::set_links(spec, &has);
        machine.call::<vmm::Apply>(vmm::ApplyRequest { steps }).await.map(drop)
    }

    async fn accelerator(&mut self) -> Result<Outcome, Failure> {
        if self.system.spec.is_container() {
            return Ok(Outcome::Accelerator(Accelerator::Native));
        }
        let decided = self.system.verdict.wait_for(Option::is_some).await;
        let verdict = decided.map_err(|_closed| Failure::unavailable("the hypervisor is ending"))?;
        if let Some(reason) = verdict.as_ref().and_then(|verdict| verdict.check_kvm().err()) {
            return Err(Failure::unavailable(format!("node {} {reason}", self.node)));
        }
        let accelerator = verdict.as_ref().map_or(Accelerator::Tcg, |verdict| verdict.accelerator);
        Ok(Outcome::Accelerator(accelerator))
    }

    async fn open_volumes(&self) -> Result<Vec<OpenDisk>, Failure> {
        self.system.check_reverted()?;
        let disks = in_boot_order(&self.system.spec);
        // A floating system keeps its disks in shared pools, and the source node still writes to them.
        let is_incoming = self.purpose == Purpose::Receive && self.system.spec.floating;
        let opening = disks.into_iter().map(|disk| open_disk(&self.client, self.system.uid, disk, is_incoming));
        let opened = try_join_all(opening).await;
        let disks = opened.map_err(|failure| disks::not_open(self.system.spec.floating, failure))?;
        if self.purpose == Purpose::Run && self.by.is_empty() {
            replicas::check_not_promoted(&self.client, &self.system, &disks).await?;
        }
        point("hypervisor.start.volumes-opened")?;
        Ok(disks)
    }

    async fn open_taps(&self) -> Result<Outcome, Failure> {
        if self.system.spec.is_container() {
            // `resume` creates the links, once the container has a network namespace.
            return Ok(Outcome::Nics(Vec::new()));
        }
        let is_incoming = self.purpose == Purpose::Receive;
        let coming =
            is_incoming.then(|| IncomingSystem { name: self.system.name.clone(), spec: self.system.spec.clone() });
        // An address conflict must not keep a system down after a failover or a reboot of its node.
        let (uid, spec, is_requested) = (self.system.uid, &self.system.spec, !self.by.is_empty());
        let opening = spec
            .nics
            .0
            .iter()
            .map(|nic| open_nic(&self.client, uid, nic, spec.vm.nic_queues, coming.clone(), is_requested));
        let nics = try_join_all(opening).await?;
        point("hypervisor.start.taps-opened")?;
        Ok(Outcome::Nics(nics))
    }

    async fn spawn_vmm(&self) -> Result<Outcome, Failure> {
        if self.vmm_ended {
            self.remove_unit(VMM).await?;
        }
        let vmm = acp_io_rpc::Unit::new(&self.client, VMM, self.system.uid.simple());
        let spawned = vmm.spawn_fds(SpawnUnitRequest::default(), Vec::new()).await?;
        point("hypervisor.start.vmm-spawned")?;
        Ok(Outcome::Spawned(spawned))
    }

    async fn press<M: acp_wire_api::Method<Request = Empty>>(&self, done: &'static str) -> Result<Outcome, Failure> {
        let vmm = self.client.instance(VMM, &self.system.uid.simple()).deadline(BUTTON_DEADLINE);
        vmm.call::<M>(Empty {}).await?;
        point(done)?;
        Ok(Outcome::Nothing)
    }

    async fn remove_units(&self) -> Result<Outcome, Failure> {
        let (machine, vmm) = join(self.remove_unit(machine_template(&self.system.spec)), self.remove_unit(VMM)).await;
        machine.and(vmm)?;
        // The spec may have changed since the start, so it does not tell whether there is a server.
        if self.system.spec.is_container() {
            disk_server::remove(&self.client, self.system.uid).await?;
        }
        if self.system.spec.has_tpm() {
            firmware::tpm(&self.client, self.system.uid).remove().await?;
        }
        shares::remove_all(&self.client, self.system.uid, &self.system.spec).await?;
        point("hypervisor.remove.units-removed")?;
        Ok(Outcome::Nothing)
    }

    async fn remove_unit(&self, template: &str) -> Result<(), Failure> {
        let framework = self.client.service("framework").deadline(REMOVE_DEADLINE);
        let request = UnitRequest { name: unit_name(template, self.system.uid) };
        framework.call::<RemoveUnit>(request).await.map(|_removed| ())
    }

    /// Deletes the disks that were created for the system, then the stored output of its guest and its machine monitor.
    async fn delete_volumes(&self) -> Result<Outcome, Failure> {
        if self.is_others().await? {
            tracing::warn!(system = %self.system.name, "the system is on another node by now; keeping its disks");
        } else {
            disks::delete(&self.client, &self.system.made, self.record_purge()).await?;
            for disk in self.system.spec.disks.0.values() {
                disks::delete_copy(&self.client, self.system.uid, disk).await?;
            }
        }
        delete_output(&self.client, self.system.uid, &[machine_template(&self.system.spec), VMM]).await;
        if self.system.spec.is_container()
            && let Err(failure) = disk_server::erase(&self.client, self.system.uid).await
        {
            tracing::warn!(system = %self.system.name, %failure, "cannot delete the output of the server of its disks");
        }
        Ok(Outcome::Nothing)
    }

    /// Writes the purge of the system to the log, which refuses that for a protected one. The remains of a failed incoming
    /// migration are only a copy.
    async fn record_purge(&self) -> Result<(), Failure> {
        let cluster = self.client.service("cluster").by(&self.by);
        if self.purpose != Purpose::Run || disks::are_others(&self.client, self.system.uid).await? {
            return Ok(());
        }
        cluster
            .call::<Trash>(TrashRequest { uid: self.system.uid, volume: None, purge: true, is_direct: false })
            .await
            .map(drop)
    }

    /// Returns whether the system that is to be deleted here belongs to another node by now. The remains of a failed
    /// incoming migration always belong to this node.
    async fn is_others(&self) -> Result<bool, Failure> {
        let can_be = self.system.spec.floating && self.purpose == Purpose::Run;
        if can_be { disks::are_others(&self.client, self.system.uid).await } else { Ok(false) }
    }

    async fn delete_spec(&self) -> Result<Outcome, Failure> {
        if self.is_others().await? {
            return Ok(Outcome::Nothing);
        }
        let request = DeleteRequest { kind: Kind::System, uid: self.system.uid };
        match self.client.service("cluster").by(&self.by).call::<Delete>(request).await {
            Ok(_index) => {
                point("hypervisor.delete.undeclared")?;
                Ok(Outcome::Nothing)
            }
            Err(failure) if failure.code == Code::NotFound => Ok(Outcome::Nothing),
            Err(failure) => Err(failure),
        }
    }
}
