//! Single files of a backup or a snapshot.
//!
//! **Invariant**: the host never mounts or parses the disks of a guest. `guestfish` does that in a virtual machine, as a user of
//! its own, and can connect only to the disks that were requested.

mod container;
mod guestfish;
mod hidden;
mod mounting;

use crate::repository::Repository;
use acp_wire_api::backup::{
    RestoreBackupRequest,
    worker::{ListTree, ReadTree, TreeRequest},
};
use acp_wire_model::repository::BackupKind;
use std::{pin::Pin, time::Duration};

use acp_base::{Failure, Name};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    backup::{FilesRequest, ListFilesReply, ReadFilesReply},
    storage::{ListLayers, ListLayersRequest},
};
use acp_wire_model::system::{DiskSpec, SystemSpec};
use tokio::time::timeout;

use crate::{
    api::Api,
    disk_socket::Source,
    new_system::backed_up,
    selection::{backups, find},
};
use guestfish::{Guestfish, quoted};

/// Time limit for opening the disks and finding a path. The first start builds the appliance of libguestfs.
const OPEN_LIMIT: Duration = Duration::from_secs(900);

/// A path that was found.
struct OpenPath {
    fish: Guestfish,
    /// The path without symbolic links, quoted.
    path: String,
    is_directory: bool,
    notes: Vec<String>,
    /// Mount points below it whose file systems are not read, each with the wildcard for the files that it hides.
    hidden: Vec<(String, String)>,
}

/// Lists a directory.
pub(crate) async fn list(api: Api, request: FilesRequest) -> Result<ListFilesReply, Failure> {
    if let Some((repository, request)) = in_share(&api, &request).await? {
        return repository.worker().call::<ListTree>(request).await;
    }
    let OpenPath { mut fish, path, mut notes, is_directory, .. } = open(&api, &request).await?;
    let mut lines = fish.ask(&format!("ll {path}")).await?;
    lines.retain(|line| !line.is_empty());
    if fish.has_cut() {
        notes.push("the directory has more files than are listed".to_owned());
    }
    // libguestfs shows a single file with its path in the appliance.
    let shown = |line: String| match line.split_once(" /sysroot/").filter(|_| !is_directory) {
        Some((properties, _path)) => format!("{properties} {}", request.path),
        None => line,
    };
    let lines = lines.into_iter().map(shown).collect();
    Ok(ListFilesReply { lines, notes })
}

type Sender = Box<dyn FnOnce(UpgradedStream) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send>;

/// Sends a file, or a directory as a tar archive.
pub(crate) async fn read(api: Api, request: FilesRequest) -> Result<(ReadFilesReply, Sender), Failure> {
    if let Some((repository, request)) = in_share(&api, &request).await? {
        let (reply, mut from) = repository.worker().upgrade::<ReadTree>(request).await?;
        // The receiver notices if the end is missing.
        return Ok((
            reply,
            Box::new(|mut to| Box::pin(async move { drop(tokio::io::copy(&mut from, &mut to).await) })),
        ));
    }
    let OpenPath { fish, path, is_directory, mut notes, hidden } = open(&api, &request).await?;
    let (mounts, patterns): (Vec<String>, Vec<String>) = hidden.into_iter().filter(|_| is_directory).unzip();
    let mut excludes = String::new();
    if !mounts.is_empty() {
        notes.push(format!("the archive lacks what the guest mounts at {}", mounts.join(", ")));
        excludes = format!(" {}", quoted(&format!("excludes:{}", patterns.join(" "))));
    }
    let command = match is_directory {
        true => format!("tar-out {path} - numericowner:true xattrs:true acls:true{excludes}"),
        false => format!("download {path} -"),
    };
    let rest = move |stream: UpgradedStream| -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            if let Err(error) = fish.send_output(&command, stream).await {
                tracing::info!(%error, "files of a guest were not sent completely");
            }
        })
    };
    Ok((ReadFilesReply { is_archive: is_directory, notes }, Box::new(rest)))
}

/// Returns the request for the worker if the files are those of a share.
async fn in_share(
    api: &Api,
    request: &FilesRequest,
) -> Result<Option<(std::sync::Arc<Repository>, TreeRequest)>, Failure> {
    let FilesRequest { system, at, from, path, kind, .. } = request.clone();
    let name = match (kind.unwrap_or_default(), &request.repository) {
        (BackupKind::System, _) => return Ok(None),
        (BackupKind::Share, Some(name))
            if request.snapshot.is_none() && request.filesystem.is_none() && request.passphrase.is_none() =>
        {
            name
        }
        (BackupKind::Share, _) => {
            return Err(Failure::invalid("snapshot, filesystem, passphrase: these apply to systems"));
        }
        (BackupKind::Cluster | BackupKind::Image | BackupKind::Volume, _) => {
            return Err(Failure::invalid("only backups of systems and shares contain files"));
        }
    };
    let (repository, request) = (
        api.repository(name).await?,
        RestoreBackupRequest { at, from, kind, ..RestoreBackupRequest::new(name.clone(), system) },
    );
    let backup = crate::data_restore::select(api, &repository, &request).await?.id;
    Ok(Some((repository, TreeRequest { backup, path })))
}

async fn open(api: &Api, request: &FilesRequest) -> Result<OpenPath, Failure> {
    let texts =
        [Some(request.path.as_str()), request.filesystem.as_deref(), request.passphrase.as_ref().map(|it| it.reveal())];
    if !request.path.starts_with('/') || texts.into_iter().flatten().any(|text| text.contains(char::is_control)) {
        return Err(Failure::invalid(
            "path: give an absolute path, like /etc/nginx; no value may contain control characters",
        ));
    }
    let (spec, mut disks) = sources(api, request).await?;
    // With `--filesystem`, the user looks at a disk as it is.
    let is_mapped = spec.is_container() && request.filesystem.is_none();
    let location = is_mapped.then(|| container::locate(&spec, &request.path)).transpose()?;
    disks.sort_by_key(|(name, _source)| {
        let slot = disk_spec(&spec, request, name).and_then(|disk| disk.slot);
        (slot.is_none(), slot.map(|slot| slot.get()))
    });
    if let Some(container::Location { disk: (name, disk), .. }) = &location {
        disks.retain(|(its, _source)| disk_spec(&spec, request, its) == Some(*disk));
        if disks.is_empty() {
            return Err(Failure::not_found(format!("{} is on disk {name}, which did not exist then", request.path)));
        }
    }
    let specs: Vec<_> = disks.iter().map(|(name, _source)| disk_spec(&spec, request, name)).collect();
    let found = async {
        let mut fish = Guestfish::start(api, disks).await?;
        let mounts = mounting::mount(&mut fish, request, &specs).await?;
        let mut notes = mounts.notes.clone();
        let wanted = location.as_ref().map_or(std::slice::from_ref(&request.path), |location| &location.paths[..]);
        notes.extend(location.as_ref().map(|location| location.note.clone()));
        let choices = if is_mapped { "use a path without symbolic links" } else { &mounts.choices };
        let mut existing = None;
        for path in wanted {
            existing = fish.ask(&format!("realpath {}", quoted(path))).await?.pop();
            if existing.is_some() {
                break;
            }
        }
        mounts.check(existing.as_ref().unwrap_or(&request.path))?;
        let Some(path) = existing else {
            let hints: String = notes.iter().map(|note| format!("; {note}")).collect();
            return Err(Failure::not_found(format!("{} does not exist; {choices}{hints}", request.path)));
        };
        // A container can also mount single files.
        let own = if is_mapped { container::mount_points(&spec) } else { Vec::new() };
        let (below, content) = match is_mapped {
            true => (hidden::below(&request.path, own.iter().map(String::as_str)), ""),
            false => (hidden::below(&path, mounts.missing()), "/*"),
        };
        let hidden =
            below.iter().map(|(at, relative)| ((*at).to_owned(), hidden::pattern(relative) + content)).collect();
        let path = quoted(&path);
        let is_directory = fish.ask(&format!("is-dir {path}")).await? == ["true"];
        Ok(OpenPath { fish, path, is_directory, notes, hidden })
    };
    let late = |_elapsed| Failure::unavailable(format!("the disks were not opened within {} s", OPEN_LIMIT.as_secs()));
    timeout(OPEN_LIMIT, found).await.map_err(late)?
}

/// Finds a disk of [`sources`] in the spec. A backup names its disks, and a snapshot their volumes.
fn disk_spec<'a>(spec: &'a SystemSpec, request: &FilesRequest, name: &Name) -> Option<&'a DiskSpec> {
    match request.snapshot {
        Some(_) => spec.disks.0.values().find(|disk| disk.volume.as_ref() == Some(name)),
        None => spec.disks.0.get(name),
    }
}

/// Returns the spec of the system, and the disks of the backup or the snapshot. A snapshot has no spec of its own.
async fn sources(api: &Api, request: &FilesRequest) -> Result<(SystemSpec, Vec<(Name, Source)>), Failure> {
    Ok(match (&request.repository, &request.snapshot) {
        (Some(repository), None) => {
            let repository = api.repository(repository).await?;
            let (_system, all) =
                backups(api, &repository, BackupKind::System, &request.system, request.from.as_deref()).await?;
            let backup = find(&all, request.at.as_deref().unwrap_or_default(), &request.system)?;
            let source = |disk: &Name| Source::Backup {
                repository: repository.uid,
                backup: backup.id.clone(),
                disk: disk.clone(),
            };
            let disks = backup.disks.0.keys().map(|disk| (disk.clone(), source(disk))).collect();
            (backed_up(&repository, backup).await?.1, disks)
        }
        (None, Some(snapshot)) if request.at.is_none() && request.from.is_none() => {
            let object = api.system(request.system.as_str()).await?;
            let spec =
                object.spec_as().map_err(|error| Failure::internal(format!("system {}: {error}", object.name)))?;
            let system = object.uid;
            let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system }).await?.layers;
            let own = layers.into_iter().filter(|layer| layer.label.snapshot.as_ref() == Some(snapshot));
            let sources = own.filter_map(|layer| {
                let (pool, restore_point) = (layer.pool.to_string().parse().ok()?, layer.label.restore_point);
                Some((layer.volume.clone(), Source::Layer { pool, volume: layer.volume, restore_point }))
            });
            let missing = || Failure::not_found(format!("there is no snapshot {}/{snapshot}", request.system));
            (spec, Some(sources.collect::<Vec<_>>()).filter(|sources| !sources.is_empty()).ok_or_else(missing)?)
        }
        _ => {
            return Err(Failure::invalid(
                "give either a repository, optionally with a time and a cluster, or a snapshot",
            ));
        }
    })
}
