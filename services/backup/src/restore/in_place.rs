//! Restores an existing system on its own node.
//!
//! **Invariants**: the plan and the job both take their disks and the image from [`InPlace::choose`]. The snapshot to which
//! the system is reverted contains exactly these.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use acp_base::{ByteSize, Failure, Name, Uid};
use acp_core_system::{
    revert::{describe_kept_state, describe_restored_state, kept_state_names, restored_state_names},
    series::restore::{DiskEffect, DiskSelection, ImageEffect, StoredContent, describe_conflict, image_effect},
};
use acp_io_jobs::JobHandle;
use acp_wire_api::{
    backup::{DiskAction, PlannedDisk, worker::StoredBackup},
    hypervisor::{RevertSystem, RevertSystemRequest},
    storage::{
        CreateVolume, CreateVolumeRequest, FrozenLayer, ListLayers, ListLayersRequest, ListVolumes, PACK_MAX,
        PoolRequest, SetBase, SetBaseRequest,
    },
};
use acp_wire_model::{
    Object,
    snapshot::FrozenVolume,
    system::{SystemSpec, SystemState, SystemStatus},
};

use super::{JobDetail, fetch_all, follow, image::BackedUpImage, name_snapshot, space::Demand};
use crate::{
    api::{Api, to_name},
    deleted_disks::DeletedDisks,
    parents::Disk,
    repository::Repository,
};

/// Time after which the snapshot of a restored backup is deleted.
const SNAPSHOT_MS: u64 = 7 * 24 * 3_600_000;

/// The disk of a container that is its image.
const IMAGE_DISK: &str = "root";

/// A disk that the system has.
#[derive(Debug)]
struct PresentDisk {
    disk: Disk,
    is_lost: bool,
    effect: DiskEffect,
    reason: &'static str,
    /// Whether the backup has its data.
    has_data: bool,
}

/// The changes of a restore in place.
#[derive(Debug)]
pub(crate) struct InPlace<'a> {
    api: &'a Api,
    repository: &'a Repository,
    order: &'a JobDetail,
    backup: StoredBackup,
    system: Object,
    spec: SystemSpec,
    name: Name,
    present: Vec<PresentDisk>,
    deleted: DeletedDisks,
    /// The image in the backup of a container, if it has another one now.
    image: Option<(BackedUpImage, ImageEffect)>,
}

impl<'a> InPlace<'a> {
    /// Names the snapshots that the restore leaves, as sentences.
    async fn describe_snapshots(&self) -> Result<Vec<String>, Failure> {
        let disks = self.to_fetch();
        if disks.is_empty() {
            return Ok(Vec::new());
        }
        let request = ListLayersRequest { system: self.order.system };
        let layers = self.api.service("storage").call::<ListLayers>(request).await?.layers;
        let is_free = |name: &str| {
            layers.iter().filter_map(|layer| layer.label.snapshot.as_ref()).all(|taken| taken.as_str() != name)
        };
        let mut effects = Vec::new();
        if self.changes_present() {
            let kept = kept_state_names().find(|name| is_free(name.as_str()));
            effects.extend(kept.map(|name| describe_kept_state(&self.name, name.as_str())));
        }
        let image = match &self.image {
            Some((image, ImageEffect::Revert)) => image.uid,
            Some(_kept) => None,
            None => self.spec.container_image(),
        };
        let fetched = exact_restore_point(self.backup.state.restore_point, &layers, &disks, image);
        // A restore point that is a snapshot already keeps its name and its lifetime.
        if !layers.iter().any(|layer| layer.label.restore_point == fetched && layer.label.snapshot.is_some()) {
            let names =
                restored_state_names(self.repository.name.as_str(), self.backup.state.taken_ms, &self.backup.id);
            let restored = names.iter().find(|name| is_free(name.as_str()));
            effects.extend(restored.map(|name| describe_restored_state(&self.name, name)));
        }
        Ok(effects)
    }

    /// Decides about each disk and the image. Changes nothing.
    pub(crate) async fn choose(
        api: &'a Api,
        repository: &'a Repository,
        order: &'a JobDetail,
        backup: &StoredBackup,
    ) -> Result<Self, Failure> {
        let mut backup = backup.clone();
        // The layers of a salvaged backup must never be taken for the real state.
        backup.state.restore_point = Uid::from_u128(backup.state.restore_point.as_u128() ^ u128::from(order.salvage));
        let (system, disks) = api.disks(order.system).await?;
        let name = to_name(&system.name)?;
        let spec = system.spec_as().map_err(|error| Failure::internal(format!("system {name}: {error}")))?;
        let mut deleted = DeletedDisks::find(api, repository, &backup, &name, &disks).await?;
        deleted.select(|disk| !order.lost_only && order.disk.as_ref().is_none_or(|only| only == disk));
        let (selection, mut present) =
            (DiskSelection { only: order.disk.as_ref(), lost_only: order.lost_only }, Vec::new());
        for disk in disks {
            let volumes = api.service("storage").call::<ListVolumes>(PoolRequest { name: disk.pool.clone() }).await?;
            let (is_lost, stored) = (!volumes.volumes.contains(&disk.volume), stored_content(&backup, &disk.name));
            let (effect, reason) = selection.effect(&disk.name, stored, is_lost);
            present.push(PresentDisk { disk, is_lost, effect, reason, has_data: stored == StoredContent::Data });
        }
        let mut chosen = Self { api, repository, order, backup, system, spec, name, present, deleted, image: None };
        chosen.image = chosen.choose_image().await?;
        Ok(chosen)
    }

    async fn choose_image(&self) -> Result<Option<(BackedUpImage, ImageEffect)>, Failure> {
        let spec = &self.spec;
        if !spec.is_container() {
            return Ok(None);
        }
        let found = BackedUpImage::find(self.api, self.repository, &self.backup).await?;
        let Some(image) = found.filter(|image| !image.is_used_by(spec)) else { return Ok(None) };
        let (left, restored): (Vec<_>, Vec<_>) =
            self.present.iter().filter(|one| one.has_data).partition(|one| one.effect == DiskEffect::Keep);
        let restored: BTreeSet<&Name> = restored.iter().map(|one| &one.disk.name).collect();
        let effect = match image_effect(spec, &restored, !left.is_empty()) {
            // A lost disk must come back in any case. It is then in the same state as after the update of the image.
            ImageEffect::Conflict(_) if self.order.lost_only => ImageEffect::Keep,
            ImageEffect::Revert if self.order.lost_only && !image.is_available() => ImageEffect::Keep,
            effect => effect,
        };
        Ok(Some((image, effect)))
    }

    fn with(&self, effect: DiskEffect) -> impl Iterator<Item = &Disk> {
        self.present.iter().filter(move |one| one.effect == effect).map(|one| &one.disk)
    }

    /// Returns the disks that get the content of the backup.
    fn to_fetch(&self) -> Vec<Disk> {
        let created = self.deleted.disks.iter().map(|(disk, _spec)| disk);
        self.with(DiskEffect::Revert).chain(self.with(DiskEffect::Recreate)).chain(created).cloned().collect()
    }

    /// Fails if the restore cannot be done as it was requested.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let name = &self.name;
        let stays_lost = self.present.iter().find(|one| one.is_lost && one.effect == DiskEffect::Keep);
        let text = match (&self.image, stays_lost.map(|one| &one.disk.name)) {
            _ if self.to_fetch().is_empty() && !self.order.lost_only => self.explain_nothing(),
            _ if self.changes_present() && !self.order.restart && self.is_on() => {
                format!("system {name} is not off: stop it first, or add --restart")
            }
            // A revert keeps the present state of all disks.
            (_, Some(disk)) if self.changes_present() || self.order.lost_only => format!(
                "the volume of disk {disk} is lost; restore it first with --disk {disk} from a backup that contains it, or \
                 continue without it: acpctl system set {name} --unset disk.{disk}"
            ),
            (Some((_, ImageEffect::Conflict(disk))), _) => describe_conflict(name, disk),
            (Some((image, ImageEffect::Revert)), _) if !image.is_available() => format!(
                "the image that {name} had then was deleted, and has no backup; import the same file again: acpctl image import \
                 {} FILE",
                image.name
            ),
            _ => return Ok(()),
        };
        Err(Failure::precondition(text))
    }

    fn is_on(&self) -> bool {
        let is_on = |status: SystemStatus| !matches!(status.state, SystemState::Stopped | SystemState::Failed);
        self.system.status_as().is_some_and(is_on)
    }

    fn changes_present(&self) -> bool {
        self.present.iter().any(|one| one.effect != DiskEffect::Keep)
    }

    fn explain_nothing(&self) -> String {
        let Some(disk) = &self.order.disk else {
            return match self.deleted.skipped.first() {
                Some((disk, reason)) => format!("disk {disk} is not restored: {reason}"),
                None => "the backup contains no disk that can be restored".to_owned(),
            };
        };
        let kept = self.present.iter().find(|one| one.disk.name == *disk).map(|one| one.reason);
        let skipped = self.deleted.skipped.iter().find(|(name, _reason)| name == disk).map(|(_name, reason)| &**reason);
        format!("disk {disk} is not restored: {}", kept.or(skipped).unwrap_or("the backup does not contain it"))
    }

    pub(crate) async fn measure(&self, stored: &[StoredBackup]) -> Result<Demand, Failure> {
        let (disks, backup) = (self.to_fetch(), (&self.backup, self.order.salvage));
        Demand::measure(self.api, self.repository, (self.order.system, &disks), backup, stored).await
    }

    /// Describes what happens to the image, if the backup has another one.
    pub(crate) fn describe_image(&self) -> Option<(DiskAction, String)> {
        let (BackedUpImage { name: image, .. }, effect) = self.image.as_ref()?;
        Some(match effect {
            ImageEffect::Revert => (DiskAction::Restore, format!("container {} gets image {image} again", self.name)),
            ImageEffect::Keep | ImageEffect::Conflict(_) => (
                DiskAction::Keep,
                format!("container {} keeps its present image; at the backup it had {image}", self.name),
            ),
        })
    }

    /// Describes the effects on the snapshots and the power of the system.
    pub(crate) async fn describe_side_effects(&self) -> Result<Vec<String>, Failure> {
        let mut effects = self.describe_snapshots().await?;
        if self.is_on() && self.changes_present() {
            effects.push(format!("system {} is powered off, and started again", self.name));
        } else if !self.is_on() && self.order.start {
            effects.push(format!("system {} is started", self.name));
        }
        Ok(effects)
    }

    /// Returns the rows of the plan.
    pub(crate) fn describe(&self, demand: &Demand) -> Result<Vec<PlannedDisk>, Failure> {
        let row = |disk: &Name, action, fetched_bytes, reason: &str| PlannedDisk {
            disk: disk.clone(),
            action,
            fetched_bytes,
            reason: reason.to_owned(),
        };
        let present = self.present.iter().map(|PresentDisk { disk, effect, reason, .. }| {
            let action = match effect {
                DiskEffect::Revert => DiskAction::Restore,
                DiskEffect::Recreate => DiskAction::Create,
                DiskEffect::Keep => DiskAction::Keep,
            };
            row(&disk.name, action, demand.of(disk), reason)
        });
        let created = self.deleted.disks.iter().map(|(disk, _spec)| {
            let reason = match stored_content(&self.backup, &disk.name) {
                StoredContent::Size => "the system no longer has it; it had backup=no, so it is created empty",
                StoredContent::Data | StoredContent::Nothing => "the system no longer has it; it is created again",
            };
            row(&disk.name, DiskAction::Create, demand.of(disk), reason)
        });
        let skipped =
            self.deleted.skipped.iter().map(|(disk, reason)| row(disk, DiskAction::Skip, ByteSize(0), reason));
        let root = to_name(IMAGE_DISK)?;
        let image = self.describe_image().map(|(action, reason)| row(&root, action, ByteSize(0), &reason));
        Ok(present.chain(created).chain(skipped).chain(image).collect())
    }

    pub(super) async fn perform(self, job: &JobHandle, stored: &[StoredBackup]) -> Result<(), Failure> {
        self.check()?;
        let (api, repository, order, all) = (self.api, self.repository, self.order, self.to_fetch());
        if all.is_empty() {
            return Ok(());
        }
        let image = match &self.image {
            Some((image, ImageEffect::Revert)) => Some(image.provide(api, repository).await?),
            Some(_kept) => None,
            None => self.spec.container_image(),
        };
        let layers =
            api.service("storage").call::<ListLayers>(ListLayersRequest { system: order.system }).await?.layers;
        let mut backup = self.backup.clone();
        backup.state.restore_point = exact_restore_point(backup.state.restore_point, &layers, &all, image);
        let owner = (order.system, &backup.state.system_name, image);
        fetch_all(api, job, repository, &all, owner, (&backup, order.salvage), stored).await?;
        // Afterwards, the hypervisor completes or undoes the change by itself.
        job.set_cancellable(false);
        let snapshot = name_snapshot(api, repository.name.as_str(), order.system, &backup, SNAPSHOT_MS).await?;
        for disk in self.with(DiskEffect::Recreate) {
            job.step(&format!("creating disk {}", disk.name), None);
            self.recreate(disk, &snapshot).await?;
        }
        let reverts = self.changes_present();
        if !self.deleted.disks.is_empty() {
            job.step("creating the deleted disks", None);
            self.deleted.create(api, order.system, &snapshot, &order.by).await?;
        }
        if !reverts {
            return Ok(());
        }
        job.step("reverting the disks", None);
        let request =
            RevertSystemRequest { name: self.name, snapshot, disk: None, no_memory: true, restart: order.restart };
        match api.service("hypervisor").deadline(PACK_MAX).by(&order.by).call::<RevertSystem>(request).await?.job {
            Some(job) => follow(api, job).await,
            None => Ok(()),
        }
    }

    /// Creates the lost volume of a disk. The revert gives it the size in the spec.
    async fn recreate(&self, Disk { name, pool, volume }: &Disk, snapshot: &Name) -> Result<(), Failure> {
        let disk = self.spec.disks.0.get(name);
        let request = CreateVolumeRequest {
            pool: pool.clone(),
            volume: volume.clone(),
            size_bytes: None,
            image: None,
            snapshot: Some(FrozenVolume { volume: volume.clone(), snapshot: snapshot.clone() }),
            format: None,
            system: Some(self.order.system),
            has_files: self.spec.is_container(),
            reserve: disk.is_some_and(|disk| disk.reserve),
        };
        self.api.service("storage").deadline(PACK_MAX).call::<CreateVolume>(request).await.map(drop)
    }
}

/// Returns a restore point that has no layers but those of these disks and this image. The pool may have the backup's own one
/// for all disks; empty layers above them then form another one.
fn exact_restore_point(own: Uid, layers: &[FrozenLayer], disks: &[Disk], image: Option<Uid>) -> Uid {
    let fits = |layer: &FrozenLayer| disks.iter().any(|disk| disk.has(layer)) && layer.label.image == image;
    if layers.iter().filter(|layer| layer.label.restore_point == own).all(fits) {
        return own;
    }
    let mut hasher = DefaultHasher::new();
    let places: BTreeSet<String> = disks.iter().map(|disk| format!("{}/{}", disk.pool, disk.volume)).collect();
    (places, image.map(|image| image.as_u128())).hash(&mut hasher);
    Uid::from_u128(own.as_u128() ^ (u128::from(hasher.finish()) << 1))
}

fn stored_content(backup: &StoredBackup, disk: &Name) -> StoredContent {
    match (backup.disks.0.contains_key(disk), backup.state.omitted_disks.contains(disk)) {
        (false, _) => StoredContent::Nothing,
        (true, true) => StoredContent::Size,
        (true, false) => StoredContent::Data,
    }
}

/// Frees the layers that a failed restore has fetched. The base of the next backup stays: it is below the volumes.
pub(super) async fn discard(api: &Api, JobDetail { system, repository, .. }: &JobDetail) {
    let discarded = async {
        let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system: *system }).await?.layers;
        let bases = layers.iter().filter(|layer| layer.label.base_for.contains(repository));
        let nearest = bases.filter_map(|layer| Some((layer.depth?, layer.label.restore_point))).min();
        let restore_point = nearest.map(|(_depth, restore_point)| restore_point);
        api.service("storage")
            .call::<SetBase>(SetBaseRequest { system: *system, base_for: *repository, restore_point })
            .await
    };
    if let Err(failure) = discarded.await {
        tracing::warn!(%system, %failure, "cannot free the layers of a failed restore; the next backup does it");
    }
}
