//! Creates a system from a backup: a copy, or one that no longer exists.
//!
//! **Invariant**: the system is declared when all of its disks are in the pools, or are marked as being restored. No existing volume is changed.

pub(crate) mod protection;

use crate::data_restore;
use std::{collections::BTreeSet, os::fd::OwnedFd, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_client::{Connection, without_identity};
use acp_core_cdb::{Spec, WriterLimits};
use acp_core_system::lost_settings::lost_settings;
use acp_core_system::{coverage::include_container_disks, revert::restored_state_names};
use acp_io_failpoint::point;
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    backup::{
        BackedUpState,
        worker::{ReadFile, ReadFileRequest, StoredBackup},
    },
    cluster::{Create, CreateRequest, ListRequest},
    hypervisor::{RecordReplica, RecordReplicaRequest},
    storage::{SetBase, SetBaseRequest},
};
use acp_wire_model::{
    Kind, Object,
    mapping::MappingSpec,
    node::NodeStatus,
    notes::NOTES,
    resource::{Claim, Resource as _},
    share::leave_shares,
    snapshot::FrozenVolume,
    stack::notes_of_copy,
    system::SystemSpec,
};

use crate::{
    api::Api,
    format, instant,
    parents::Disk,
    references::{self, References},
    repository::Repository,
    restore::{
        JobDetail, fetch_all,
        image::BackedUpImage,
        name_snapshot,
        volumes::{leave_survivor, place},
    },
    selection::NewSystem,
};

/// Time after which the snapshot is deleted. By then, the disks of the system have their own layers above it.
const SNAPSHOT_MS: u64 = 24 * 3_600_000;

/// Beginning of the name of that snapshot. A later restore in place has a snapshot with the name of the repository.
const SNAPSHOT_PREFIX: &str = "restored";

/// Time limit for creating the disks above the fetched layers.
pub(crate) const DISKS_LIMIT: Duration = Duration::from_secs(600);

pub(crate) async fn create(
    api: &Api,
    job: &JobHandle,
    repository: &Repository,
    order: &JobDetail,
    new: &NewSystem,
    backup: &StoredBackup,
) -> Result<(), Failure> {
    let system = api.find(Kind::System, &new.uid.to_string()).await?;
    // Its layers have a restore point of their own. An earlier attempt may have left the same data in the pool.
    let restore_point = Uid::from_u128(backup.state.restore_point.as_u128() ^ new.uid.as_u128());
    let backup = &StoredBackup { state: BackedUpState { restore_point, ..backup.state.clone() }, ..backup.clone() };
    let version = match system {
        // The service has restarted after the system was declared.
        Some(system) => system.version,
        None => declare(api, job, repository, order, new, backup).await?,
    };
    job.set_cancellable(false);
    job.step("creating the disks", None);
    let connection = Connection::over(api.client().clone(), api.context.node(), DISKS_LIMIT);
    connection.objects().settled(Kind::System, new.uid, version, DISKS_LIMIT).await?;
    if new.identity.is_some() {
        // It has the backups of the original, from which another node can take it over.
        let note = RecordReplicaRequest { system: new.uid, node: None, exists: true };
        api.service("hypervisor").call::<RecordReplica>(note).await?;
    }
    // The first backup of the system is a full one, because it has another id.
    let request = SetBaseRequest { system: new.uid, base_for: repository.uid, restore_point: None };
    api.service("storage").call::<SetBase>(request).await.map(drop)
}

/// Gives up the disks that were fetched for a system that is not created after all. Nobody would miss them, or delete them.
pub(crate) async fn discard(api: &Api, order: &JobDetail, new: &NewSystem) {
    let discarded = async {
        if api.exists(&new.uid.to_string()).await? {
            return Ok(());
        }
        references::add_rules(api, &order.missing, new.uid, &order.by).await?;
        let request = SetBaseRequest { system: new.uid, base_for: order.repository, restore_point: None };
        api.service("storage").call::<SetBase>(request).await.map(drop)
    };
    if let Err::<(), Failure>(failure) = discarded.await {
        tracing::warn!(system = %new.name, %failure, "cannot delete the disks of an incomplete restore");
    }
}

/// The spec of a new system as it fits this node, before its disks are fetched.
pub(crate) struct Draft {
    spec: SystemSpec,
    notes: serde_json::Value,
    pub(crate) disks: Vec<Disk>,
    pub(crate) references: References,
    /// Sentences about the mounts and settings that it does not get, and about volumes that exist already.
    pub(crate) left_out: Vec<String>,
}

impl Draft {
    /// Returns whether the system starts before its disks are fetched.
    fn is_instant(&self, order: &JobDetail) -> bool {
        order.start && !order.salvage && !self.disks.is_empty() && !self.spec.is_container() && !self.spec.floating
    }

    /// Names the snapshot from which the disks are created, as a sentence.
    pub(crate) fn describe_snapshot(
        &self,
        order: &JobDetail,
        new: &NewSystem,
        backup: &StoredBackup,
    ) -> Option<String> {
        let [snapshot, _other] = restored_state_names(SNAPSHOT_PREFIX, backup.state.taken_ms, &backup.id);
        (!self.disks.is_empty() && !self.is_instant(order))
            .then(|| format!("snapshot {}/{snapshot} keeps the restored state for a day", new.name))
    }

    /// Checks that the cluster would accept the system and the objects that it needs, and that the caller may create these.
    pub(crate) async fn check(&self, api: &Api, new: &NewSystem, is_admin: bool) -> Result<(), Failure> {
        let mut steps = self
            .references
            .plan(is_admin)
            .map_err(|failure| failure.context(format!("cannot restore {}", new.name)))?;
        steps.push(references::creation(Kind::System, new.name.clone(), serde_json::json!(self.spec)));
        api.service("cluster")
            .call::<acp_wire_api::cluster::Plan>(acp_wire_api::cluster::PlanRequest { steps })
            .await
            .map(drop)
    }
}

/// Adapts the spec in a backup to this node. Changes nothing.
pub(crate) async fn draft(
    api: &Api,
    repository: &Repository,
    new: &NewSystem,
    backup: &StoredBackup,
) -> Result<Draft, Failure> {
    let (object, mut spec) = backed_up(repository, backup).await?;
    format::check_fields(&object)?;
    let mut stored = format::references(repository, backup).await?;
    BackedUpImage::rename_in(api, (repository, backup), &mut spec, &mut stored).await?;
    let (mut left_out, mut notes) = (Vec::new(), object.spec[NOTES].clone());
    if new.is_copy {
        left_out.extend(leave_shares(&mut spec, &stored).iter().map(ToString::to_string));
        notes = notes_of_copy(&object);
        spec = without_identity(&spec);
    } else {
        give_up_taken(api, &mut spec).await?;
    }
    for disk in include_container_disks(&mut spec) {
        left_out.push(format!("disk {disk} loses backup=no, because backups contain all disks of a container"));
    }
    (spec.node, spec.identity) = (api.context.node(), new.identity);
    spec.disks.0.values_mut().for_each(|disk| disk.reserve &= !new.is_isolated);
    // A backup must also be restorable on older hardware. The system then gets its CPU model like a new one.
    let node = api.find(Kind::Node, spec.node.as_str()).await?;
    if let Some(NodeStatus { cpu_model: Some(best), cpu_features, .. }) = node.and_then(|node| node.status_as()) {
        spec.vm.cpu_features.retain(|feature| cpu_features.iter().any(|name| name == feature.name()));
        spec.vm.cpu_model = spec.vm.cpu_model.filter(|model| *model <= best);
    }
    give_up_missing_devices(api, &mut spec).await?;
    if new.is_isolated {
        (spec.nics, spec.shares, spec.devices, spec.container.depends_on) = Default::default();
        (spec.floating, spec.autostart, spec.container.network_of) = (false, false, None);
    }
    // The image of a container is a disk without a volume.
    spec.disks.0.retain(|name, disk| disk.volume.is_none() || backup.disks.0.contains_key(name));
    let mut disks = Vec::new();
    for (name, disk) in spec.disks.0.iter_mut().filter(|(_name, disk)| disk.volume.is_some()) {
        disk.pool = new.pool.clone().or(disk.pool.take());
        disk.volume = disk.volume.take().filter(|volume| {
            // A system that has moved to a project still has volumes with the names of the old one.
            let ending = |name: &Name| acp_wire_model::project::suffix(name.as_str()).unwrap_or_default().to_owned();
            !new.is_copy
                && ending(volume).starts_with(&ending(&new.name))
                && ending(volume).is_empty() == ending(&new.name).is_empty()
        });
        let (placed, survivor) = place(api, &new.name, name, disk, &disks).await.map_err(|mut failure| {
            if failure.code == Code::FailedPrecondition {
                failure.message.push_str(": choose another pool with --pool");
            }
            failure
        })?;
        let shares = if new.is_copy { &[][..] } else { &stored };
        left_out.extend(survivor.map(|survivor| leave_survivor(&placed, disk, &survivor, shares)).transpose()?);
        disks.push(placed);
    }
    let unreserved = protection::fit_reservations(api, &mut spec, &disks, backup).await?;
    let had_mirror = object.spec_as::<SystemSpec>().is_ok_and(|original| original.wants_mirror());
    protection::tag_lacks(&mut notes, new, had_mirror, &unreserved);
    let data = references::data_of(repository, backup, &stored);
    give_up_missing_images(api, &mut spec, &data).await?;
    if let Ok(original) = object.spec_as::<SystemSpec>()
        && !new.is_isolated
    {
        let lost = lost_settings(&original, &spec, new.is_copy);
        left_out.extend(lost.iter().map(|loss| format!("system {}: {loss}", new.name)));
    }
    let references = References::compare(api, &spec, stored, &data).await?;
    references.missing.iter().try_for_each(format::check_fields)?;
    Ok(Draft { spec, notes, disks, references, left_out })
}

/// Fetches the disks, and declares the system. Returns the version of its spec.
async fn declare(
    api: &Api,
    job: &JobHandle,
    repository: &Repository,
    order: &JobDetail,
    new: &NewSystem,
    backup: &StoredBackup,
) -> Result<u64, Failure> {
    references::create(api, &order.missing, new.uid, &order.by).await?;
    for (name, backup) in order.data.clone() {
        job.step(&format!("fetching {}", backup.state.path()), None);
        let data = data_restore::JobDetail {
            repository: repository.uid,
            backup,
            name,
            pool: None,
            if_empty: true,
            may_have_it: true,
            by: order.by.clone(),
        };
        data_restore::perform(api, repository, &data).await?;
    }
    let drafted = draft(api, repository, new, backup).await?;
    let is_instant = drafted.is_instant(order);
    let Draft { mut spec, notes, disks, .. } = drafted;
    if is_instant {
        instant::prepare(api, repository, backup, &disks, &mut spec).await?;
    } else if !disks.is_empty() {
        let image = BackedUpImage::find(api, repository, backup).await?.and_then(|image| image.uid);
        fetch_all(api, job, repository, &disks, (new.uid, &new.name, image), (backup, order.salvage), &[]).await?;
        let snapshot = name_snapshot(api, SNAPSHOT_PREFIX, new.uid, backup, SNAPSHOT_MS).await?;
        for disk in &disks {
            if let Some(spec) = spec.disks.0.get_mut(&disk.name) {
                spec.snapshot = Some(FrozenVolume { volume: disk.volume.clone(), snapshot: snapshot.clone() });
            }
        }
    }
    let mut spec = serde_json::to_value(spec).map_err(|error| Failure::internal(error.to_string()))?;
    spec[NOTES] = notes;
    if new.is_isolated {
        spec[NOTES]["tags"][acp_wire_model::repository::NO_BACKUP] = "".into();
    }
    point("backup.restore.declare")?;
    job.step("declaring the system", None);
    let request = CreateRequest::new(Kind::System, new.name.clone(), Some(new.uid), spec);
    api.service("cluster").by(&order.by).call::<Create>(request).await.map(|reply| reply.index)
}

/// Checks that a caller who is no admin could create this system. The cluster service cannot, because this daemon
/// declares it.
pub(crate) async fn check_writer(
    repository: &Repository,
    backup: &StoredBackup,
    new: &NewSystem,
) -> Result<(), Failure> {
    if new.is_isolated {
        return Ok(());
    }
    let (_object, spec) = backed_up(repository, backup).await?;
    let spec = Spec::System(if new.is_copy { without_identity(&spec) } else { spec });
    let checked = WriterLimits { subnets: Vec::new() }.check(None, Some(&spec));
    checked
        .map_err(|refusal| Failure::new(refusal.code, refusal.message).context(format!("cannot restore {}", new.name)))
}

/// Returns the object of the system in the backup, and its spec.
pub(crate) async fn backed_up(repository: &Repository, backup: &StoredBackup) -> Result<(Object, SystemSpec), Failure> {
    let object = format::system(repository, backup).await?;
    let unreadable = |error| Failure::internal(format!("the spec in the backup cannot be read: {error}"));
    let spec = object.spec_as::<SystemSpec>().map_err(unreadable)?.without_mirror(object.runtime.mirror.as_ref());
    Ok((object, spec))
}

/// Opens a file of the backup that is no disk.
pub(crate) async fn read(repository: &Repository, backup: &str, file: &str) -> Result<OwnedFd, Failure> {
    let name = file.parse().map_err(|error| Failure::internal(format!("{file}: {error}")))?;
    let request = ReadFileRequest { backup: backup.to_owned(), file: name };
    let (_empty, files) = repository.worker().call_fds::<ReadFile>(request, Vec::new()).await?;
    files.into_iter().next().ok_or_else(|| Failure::internal("the worker has sent no file"))
}

/// Removes the PCI and USB devices whose mappings this node lacks, so that a backup can be restored on other hardware.
async fn give_up_missing_devices(api: &Api, spec: &mut SystemSpec) -> Result<(), Failure> {
    for (name, device) in spec.devices.0.clone() {
        let found = api.find(Kind::Mapping, device.mapping.as_ref().unwrap_or(&name).as_str()).await?;
        let mapping = found.and_then(|mapping| mapping.spec_as::<MappingSpec>().ok());
        if mapping.is_none_or(|mapping| {
            !mapping.remote && mapping.on(&spec.node).is_empty() && !mapping.paths.0.contains_key(&spec.node)
        }) {
            tracing::warn!(device = %name, "restoring a system without a device, because this node lacks its mapping");
            spec.devices.0.remove(&name);
        }
    }
    Ok(())
}

/// Removes the addresses and forwarded ports that other systems have got by now. The system gets new addresses when it is
/// declared.
async fn give_up_taken(api: &Api, spec: &mut SystemSpec) -> Result<(), Failure> {
    let request = ListRequest { kind: Some(Kind::System), selectors: Vec::new(), min_index: None, local: Some(true) };
    let mut taken = BTreeSet::new();
    for other in api.service("cluster").list(request).await? {
        let (Ok(spec), Ok(name)) = (other.spec_as::<SystemSpec>(), other.name.parse()) else { continue };
        taken.extend(spec.claims(&name));
    }
    for (name, nic) in &mut spec.nics.0 {
        let network = nic.network.clone();
        let is_taken = |address: &mut String| {
            let claim = network.clone().zip(address.parse().ok());
            claim.is_some_and(|(network, address)| taken.contains(&Claim::Address(network, address)))
        };
        let mac = nic.mac.take_if(|mac| taken.contains(&Claim::Mac(mac.clone())));
        for address in [mac, nic.address.take_if(is_taken), nic.address6.take_if(is_taken)].into_iter().flatten() {
            tracing::warn!(nic = %name, address, "another system has this address by now; the restored one gets a new one");
        }
        nic.forwards.0.retain(|_name, forward| !forward.claims().any(|claim| taken.contains(&claim)));
    }
    Ok(())
}

/// Removes the images that this node lacks from a virtual machine, which no longer needs them.
async fn give_up_missing_images(
    api: &Api,
    spec: &mut SystemSpec,
    data: &[(Name, StoredBackup)],
) -> Result<(), Failure> {
    if spec.is_container() {
        return Ok(());
    }
    let (is_seeded, mut missing) = (spec.is_seeded(), BTreeSet::new());
    for image in spec.disks.0.values().filter_map(|disk| disk.image.as_ref()).chain(&spec.vm.cd) {
        missing.extend(api.find(Kind::Image, image.as_str()).await?.is_none().then(|| image.clone()));
    }
    spec.disks.0.values_mut().for_each(|disk| drop(disk.image.take_if(|image| missing.contains(image))));
    let is_stored = |image: &Name| data.iter().any(|(name, backup)| name == image && !backup.disks.is_empty());
    spec.vm.cd.retain(|image| !missing.contains(image) || is_stored(image));
    spec.forget_missing_boot_devices();
    if is_seeded && !spec.is_seeded() {
        // Without its cloud-init disk, the guest would not get the settings of its new network.
        spec.vm.cloud_init = Some(Default::default());
    }
    Ok(())
}
