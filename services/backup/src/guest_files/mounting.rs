//! Finds and mounts the file systems of a guest.

use acp_base::Failure;
use acp_core_system::fstab::{self, Entry};
use acp_wire_api::backup::FilesRequest;
use acp_wire_model::system::DiskSpec;

use super::guestfish::{Guestfish, quoted};

/// Maximum number of devices and file systems that are looked at.
const DEVICES_MAX: usize = 64;

/// The result of mounting.
pub(super) struct Mounts {
    /// Sentences about parts that cannot be read.
    pub(super) notes: Vec<String>,
    /// A sentence that lists all file systems.
    pub(super) choices: String,
    /// File systems that the guest mounts, and that are not mounted here.
    missing: Vec<Entry>,
}

impl Mounts {
    /// Lists the mount points of the missing file systems.
    pub(super) fn missing(&self) -> impl Iterator<Item = &str> {
        self.missing.iter().map(|entry| entry.path.as_str())
    }

    /// Refuses a path in a missing file system. The files at that path are those that it hides in the guest.
    pub(super) fn check(&self, path: &str) -> Result<(), Failure> {
        self.missing.iter().find(|entry| entry.contains(path)).map_or(Ok(()), |Entry { source, path: at, .. }| {
            let hints: String = self.notes.iter().map(|note| format!("; {note}")).collect();
            Err(Failure::precondition(format!(
                "cannot read {path}: the guest mounts {source} at {at}, which matches no readable disk for certain; {}{hints}",
                self.choices
            )))
        })
    }
}

/// Mounts the requested file system, or those of the guest's operating system, or the only one. `disks` are those of
/// `guestfish`, in its order.
pub(super) async fn mount(
    fish: &mut Guestfish,
    request: &FilesRequest,
    disks: &[Option<&DiskSpec>],
) -> Result<Mounts, Failure> {
    let mut notes = unlock(fish, request).await?;
    let mut all = pairs(fish.ask("list-filesystems").await?);
    all.retain(|(_device, kind)| !["swap", "unknown", "crypto_LUKS"].contains(&kind.as_str()));
    let listed: Vec<String> = all.iter().map(|(device, kind)| format!("{device} ({kind})")).collect();
    let choices = match listed.is_empty() {
        true => "the disks contain no readable file system".to_owned(),
        false => format!("to read one file system, add --filesystem with one of: {}", listed.join(", ")),
    };
    let (mut places, mut entries) = match &request.filesystem {
        Some(device) => (vec![("/".to_owned(), device.clone())], Vec::new()),
        None => of_system(fish, disks).await?,
    };
    if let ([], [(only, _kind)]) = (places.as_slice(), all.as_slice()) {
        places.push(("/".to_owned(), only.clone()));
    }
    places.sort_by_key(|(path, _device)| path.len());
    for (path, device) in &places {
        fish.ask(&format!("mount-ro {} {}", quoted(device), quoted(path))).await?;
    }
    let mounted = pairs(fish.ask("mountpoints").await?);
    let failed = places.iter().filter(|(path, _device)| !mounted.iter().any(|(_device, at)| at == path));
    notes.extend(failed.map(|(path, device)| format!("{device} cannot be mounted at {path}")));
    if mounted.is_empty() {
        let hints: String = notes.iter().map(|note| format!("; {note}")).collect();
        let what = if places.is_empty() { "no operating system was found" } else { "nothing was mounted" };
        return Err(Failure::precondition(format!("{what}; {choices}{hints}")));
    }
    entries.retain(|entry| entry.is_automatic() && !mounted.iter().any(|(_device, at)| *at == entry.path));
    let unknown =
        entries.iter().filter(|entry| entry.is_positional() && places.iter().all(|(at, _)| *at != entry.path));
    notes.extend(unknown.map(|entry| format!("{} is not mounted at {}", entry.source, entry.path)));
    Ok(Mounts { notes, choices, missing: entries })
}

/// Returns the mount points and devices of the operating system, if there is exactly one, and the entries of its `/etc/fstab`.
async fn of_system(
    fish: &mut Guestfish,
    disks: &[Option<&DiskSpec>],
) -> Result<(Vec<(String, String)>, Vec<Entry>), Failure> {
    let Ok([root]) = <[String; 1]>::try_from(fish.ask("inspect-os").await?) else { return Ok(Default::default()) };
    let mut places = pairs(fish.ask(&format!("inspect-get-mountpoints {}", quoted(&root))).await?);
    fish.ask(&format!("mount-ro {} /", quoted(&root))).await?;
    let entries = fstab::parse(&fish.ask("cat /etc/fstab").await?);
    fish.ask("umount /").await?;
    let positional = || entries.iter().filter(|entry| entry.is_positional());
    places.retain(|(path, _device)| path != "/" && positional().all(|entry| entry.path != *path));
    places.extend(positional().filter_map(|entry| Some((entry.path.clone(), entry.device(disks)?))).take(DEVICES_MAX));
    places.push(("/".to_owned(), root));
    Ok((places, entries))
}

/// Opens the encrypted devices. Returns notes about those that stay closed.
async fn unlock(fish: &mut Guestfish, request: &FilesRequest) -> Result<Vec<String>, Failure> {
    let (mut devices, mut notes) = (Vec::new(), Vec::new());
    for command in ["list-devices", "list-partitions", "list-md-devices", "lvs"] {
        devices.extend(fish.ask(command).await?);
    }
    for (number, device) in devices.iter().take(DEVICES_MAX).enumerate() {
        if fish.ask(&format!("vfs-type {}", quoted(device))).await? != ["crypto_LUKS"] {
            continue;
        }
        let Some(passphrase) = &request.passphrase else {
            notes.push(format!("{device} is encrypted, and no passphrase was given"));
            continue;
        };
        // guestfish reads the passphrase from the next line.
        fish.ask(&format!("cryptsetup-open {} luks{number}\n{}", quoted(device), passphrase.reveal())).await?;
        if !fish.ask("list-dm-devices").await?.contains(&format!("/dev/mapper/luks{number}")) {
            notes.push(format!("{device} is encrypted, and the passphrase does not open it"));
        }
        fish.ask("lvm-scan true").await?;
    }
    Ok(notes)
}

/// Splits lines of the form `KEY: VALUE`.
fn pairs(lines: Vec<String>) -> Vec<(String, String)> {
    let pair = |line: String| line.split_once(": ").map(|(key, value)| (key.to_owned(), value.to_owned()));
    lines.into_iter().take(DEVICES_MAX).filter_map(pair).collect()
}
