//! Validation of containers: systems that start from an OCI image, and whose other disks are file systems.

use std::collections::BTreeSet;

use acp_base::ByteSize;
use acp_wire_model::{
    container::words,
    image::ImageFormat,
    system::{DiskSpec, SystemSpec, SystemType},
};

use super::{
    Subject,
    image::image_of,
    system::{complete_disk, old_spec},
    text,
};
use crate::{refusal::Refusal, state::State};

/// Name of the disk that a system starts from.
const ROOT: &str = "root";

/// Whether a new system is a container because its image is an OCI image.
pub(super) fn is_one(state: &State, spec: &SystemSpec) -> bool {
    let root = spec.disks.0.iter().find(|(name, _disk)| name.as_str() == ROOT);
    let image = root.and_then(|(_name, disk)| disk.image.as_ref()).and_then(|image| image_of(state, image).ok());
    image.is_some_and(|image| image.format == ImageFormat::Oci)
}

/// Smallest disk on which a file system has room for files.
const DISK_MIN: ByteSize = ByteSize::mib(16);

/// Maximum length of a mount path, in bytes.
const PATH_BYTES_MAX: usize = 255;

/// Paths that cannot be mount points: kernel file systems, and `/dev`, which is created anew at each start.
const TAKEN: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Fills in the pool of the image, and the volumes of the other disks.
pub(super) fn complete(state: &State, subject: Subject<'_>, spec: &mut SystemSpec) -> Result<(), Refusal> {
    if !spec.disks.0.keys().any(|name| name.as_str() == ROOT) {
        return Err(Refusal::invalid(format!(
            "disks: a container needs a disk named {ROOT} with its image: --image IMAGE"
        )));
    }
    let old = old_spec(subject);
    for (name, disk) in &mut spec.disks.0 {
        let completed = match name.as_str() {
            ROOT => complete_root(state, disk),
            _ => complete_disk(state, subject, name, old.and_then(|old| old.disks.0.get(name)), disk),
        };
        completed.map_err(|refusal| refusal.at(format!("disks.{name}")))?;
    }
    Ok(())
}

/// Checks that each disk except the image has a mount point of its own.
fn admit_disks(spec: &SystemSpec) -> Result<(), Refusal> {
    let mut taken = BTreeSet::new();
    for (name, disk) in spec.disks.0.iter().filter(|(name, _disk)| name.as_str() != ROOT) {
        let refuse = |why: String| Err(Refusal::invalid(why).at(format!("disks.{name}")));
        let Some(path) = &disk.mount else {
            return refuse("mount: give the path in the container, like mount=/var/lib/data".to_owned());
        };
        let is_path = path == "/"
            || path.strip_prefix('/').is_some_and(|path| {
                path.split('/').all(|part| !matches!(part, "" | "." | "..") && !part.chars().any(char::is_control))
            });
        let is_taken = TAKEN
            .iter()
            .any(|taken| path.strip_prefix(*taken).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')));
        if !is_path || is_taken || path.len() > PATH_BYTES_MAX {
            return refuse(format!("mount: {path:?} cannot be a mount point: use a path like /var/lib/data, or /"));
        }
        if !taken.insert(path) {
            return refuse(format!("mount: another disk is already mounted at {path}"));
        }
        if disk.image.is_some() {
            return refuse("a container's disk is created empty or from a snapshot: omit the image".to_owned());
        }
        // A disk without a size uses an existing volume.
        if let Some(size) = disk.size_bytes.filter(|size| *size < DISK_MIN) {
            return refuse(format!("size_bytes is {size}; a container's disk needs at least {DISK_MIN}"));
        }
    }
    Ok(())
}

fn complete_root(state: &State, disk: &mut DiskSpec) -> Result<(), Refusal> {
    let Some(name) = &disk.image else {
        return Err(Refusal::invalid(
            "image: a container needs an image; to import one: acpctl image import NAME docker://HOST/NAME:TAG",
        ));
    };
    let image = image_of(state, name)?;
    if image.format != ImageFormat::Oci {
        let name = name.as_str();
        return Err(Refusal::invalid(format!(
            "image: {name:?} is a disk image for virtual machines; to create a virtual machine, omit the type"
        )));
    }
    if disk.size_bytes.is_some() || disk.volume.is_some() || disk.mount.is_some() {
        let why = "this disk is the image, which has no size, volume or mount point; to limit what the container \
             writes: --disk own,size=5GiB,mount=/";
        return Err(Refusal::invalid(why));
    }
    disk.pool = Some(image.pool.clone());
    Ok(())
}

/// Checks that the spec has no fields that only the other type of system supports.
pub(super) fn admit(old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    if old.is_some_and(|old| old.r#type != spec.r#type) {
        return Err(Refusal::precondition("type: the type of a system cannot change; create another system"));
    }
    if let Some(command) = &spec.command {
        text("command", command)?;
        let words = words(command).map_err(|error| Refusal::invalid(format!("command: {error}")))?;
        if words.is_empty() {
            return Err(Refusal::invalid("command: the command is empty; omit it to use the command of the image"));
        }
    }
    spec.env.0.iter().try_for_each(|(name, value)| text(&format!("env.{name}"), value))?;
    if spec.is_container() {
        admit_disks(spec)?;
    } else if let Some((name, _disk)) = spec.disks.0.iter().find(|(_name, disk)| disk.mount.is_some()) {
        return Err(Refusal::invalid(
            "mount: only containers have mount points; a virtual machine mounts its disks itself",
        )
        .at(format!("disks.{name}")));
    }
    let of_containers = [
        ("command", spec.command.is_some()),
        ("env", !spec.env.is_empty()),
        ("restart", spec.restart.is_some()),
        ("init", spec.init.is_some()),
    ];
    let of_machines = [
        ("firmware", spec.firmware.is_some()),
        ("floating", spec.floating),
        ("shares", !spec.shares.is_empty()),
        ("clock", spec.clock.is_some()),
        ("bus", spec.disks.0.values().any(|disk| disk.bus.is_some())),
        ("model", spec.nics.0.values().any(|nic| nic.model.is_some())),
    ];
    let (fields, others): (&[(&str, bool)], _) = match spec.r#type {
        SystemType::Vm => (&of_containers, "only containers support this field"),
        SystemType::Container => (&of_machines, "containers do not support this field"),
    };
    match fields.iter().find(|(_field, is_given)| *is_given) {
        Some((field, _)) => Err(Refusal::invalid(format!("{field}: {others}"))),
        None => Ok(()),
    }
}
