//! Rebuilds a system from an image: replaces its boot disk with a new one.
//!
//! **Invariant**: the old boot disk is kept as an unused volume.

use acp_base::{Code, Failure, Name};
use acp_wire_api::cluster::WriteReply;
use acp_wire_model::{
    Kind,
    image::ImageSpec,
    system::{SystemSpec, SystemState, SystemStatus},
};
use serde_json::json;

use crate::Systems;

/// Maximum number of rebuilds of a system whose old volumes are all kept.
const VOLUMES_MAX: u32 = 100;

/// Result of a rebuild.
#[derive(Clone, Debug, PartialEq)]
pub struct RebuildResult {
    /// Reply to the change of the spec.
    pub written: WriteReply,
    /// Image of the new boot disk.
    pub image: Name,
    /// Volume with the old data, as `POOL/VOLUME`.
    pub before: String,
}

impl Systems<'_> {
    /// Replaces the boot disk of a stopped system with a new one from an image. `None` selects the image from which the
    /// system was created. The system keeps its name, addresses and other disks.
    ///
    /// # Errors
    /// `FailedPrecondition` if the system is running, is a container, or was not created from an image and `image` is
    /// `None`.
    pub async fn rebuild(self, name: &Name, image: Option<Name>) -> Result<RebuildResult, Failure> {
        let system = self.get(name).await?;
        let unread = |what: &str, error| Failure::internal(format!("the spec of {what} cannot be read: {error}"));
        let spec: SystemSpec = system.spec_as().map_err(|error| unread("the system", error))?;
        if spec.is_container() {
            let text = format!("{name} is a container; to use a newer image: acpctl system set {name} --image IMAGE");
            return Err(Failure::precondition(text));
        }
        if system.status_as::<SystemStatus>().is_none_or(|status| status.state != SystemState::Stopped) {
            return Err(Failure::precondition(format!(
                "system {name} has to be stopped first: acpctl system stop {name}"
            )));
        }
        let first = spec.first_disk().and_then(|(part, disk)| Some((part, disk, disk.place()?)));
        let (part, disk, (pool, volume)) =
            first.ok_or_else(|| Failure::precondition(format!("system {name} has no disk to rebuild")))?;
        let image = image.or_else(|| disk.image.clone());
        let image = image.ok_or_else(|| {
            Failure::precondition(format!(
                "system {name} was not created from an image; to name one: acpctl system rebuild {name} --image IMAGE"
            ))
        })?;
        let found = self.connection.objects().get(Kind::Image, image.as_str()).await?;
        let found: ImageSpec = found.spec_as().map_err(|error| unread("the image", error))?;
        // Keep the size of a disk that was enlarged.
        let size = disk.size_bytes.filter(|size| *size > found.virtual_size_bytes);
        let new = json!({
            "pool": found.pool, "volume": self.free_volume(&found.pool, &format!("{name}-{part}")).await?, "image": image,
            "snapshot": null, "size_bytes": size,
        });
        // The new image determines the firmware again.
        let patch = json!({ "disks": { part.as_str(): new }, "vm": { "firmware": null } });
        let written = self.connection.objects().change(Kind::System, system.uid, patch, Some(system.version)).await?;
        Ok(RebuildResult { written, image, before: format!("{pool}/{volume}") })
    }

    /// Finds a volume name with this prefix that is free in the pool.
    async fn free_volume(self, pool: &Name, stem: &str) -> Result<Name, Failure> {
        for number in 2..=VOLUMES_MAX {
            let name = format!("{stem}-{number}");
            match self.connection.objects().get(Kind::Volume, &format!("{pool}/{name}")).await {
                Ok(_taken) => {}
                Err(failure) if failure.code == Code::NotFound => {
                    return name.parse().map_err(|error| {
                        Failure::invalid(format!("{name:?} is not a valid name for the new volume: {error}"))
                    });
                }
                Err(failure) => return Err(failure),
            }
        }
        let text = format!(
            "pool {pool} already has {VOLUMES_MAX} volumes named {stem}-NUMBER: delete those that are not needed"
        );
        Err(Failure::new(Code::ResourceExhausted, text))
    }
}
