//! Names the volumes that a restore creates. No existing volume is changed.

use acp_base::{Code, Failure, Name};
use acp_wire_model::{Kind, Object, share::ShareSpec, system::DiskSpec, volume::VolumeStatus};

use crate::{api::Api, parents::Disk};

/// Gives a disk a volume that does not exist yet, and that none of the `chosen` disks has. Also returns the volume that
/// has its usual name, unless that is in the recycle bin.
pub(crate) async fn place(
    api: &Api,
    system: &Name,
    name: &Name,
    disk: &mut DiskSpec,
    chosen: &[Disk],
) -> Result<(Disk, Option<Name>), Failure> {
    let invalid = |error: &dyn std::fmt::Display| Failure::invalid(format!("disk {name}: {error}"));
    let pool = disk.pool.clone().ok_or_else(|| Failure::internal(format!("disk {name} has no pool")))?;
    let missing = || Failure::precondition(format!("disk {name} was in pool {pool}, which is not on this node"));
    let found = api.find(Kind::Pool, pool.as_str()).await?.ok_or_else(missing)?;
    let id: Name = found.uid.to_string().parse().map_err(|error| invalid(&error))?;
    let usual: Name = match &disk.volume {
        Some(volume) => volume.clone(),
        None => format!("{system}-{name}").parse().map_err(|error| invalid(&error))?,
    };
    let (mut volume, mut number, mut survivor) = (usual.clone(), 1, None);
    loop {
        let existing = api.find(Kind::Volume, &format!("{pool}/{volume}")).await?;
        if existing.is_none() && !chosen.iter().any(|other| (&other.pool, &other.volume) == (&id, &volume)) {
            break;
        }
        // A deleted system keeps the names of its volumes while it is in the recycle bin.
        if existing.is_some_and(|one| !one.status_as::<VolumeStatus>().is_some_and(|status| status.is_deleted)) {
            survivor.get_or_insert(volume);
        }
        number += 1;
        volume = format!("{usual}-{number}").parse().map_err(|error| invalid(&error))?;
    }
    disk.volume = Some(volume.clone());
    Ok((Disk { name: name.clone(), pool: id, volume }, survivor))
}

/// Returns the note for a disk of a new system whose usual volume exists. Fails if one of these shares is that volume,
/// because its containers would not see the restored data.
pub(crate) fn leave_survivor(
    placed: &Disk,
    disk: &DiskSpec,
    survivor: &Name,
    shares: &[Object],
) -> Result<String, Failure> {
    let (Disk { name, volume, .. }, pool) = (placed, disk.pool.as_ref().map(Name::as_str).unwrap_or_default());
    let is_it = |spec: ShareSpec| spec.pool.as_str() == pool && spec.volume.as_ref() == Some(survivor);
    match shares.iter().find(|share| share.kind == Kind::Share && share.spec_as().is_ok_and(is_it)) {
        None => Ok(format!(
            "volume {pool}/{survivor} exists already, and stays as it is; disk {name} gets the volume {volume}"
        )),
        Some(share) => Err(Failure::new(
            Code::AlreadyExists,
            format!(
                "disk {name} needs the name of volume {pool}/{survivor}, which exists already, for share {}; keep that volume \
                 under another name first: acpctl volume move {pool}/{survivor} {pool}/{volume}",
                share.name
            ),
        )),
    }
}
