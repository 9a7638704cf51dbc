//! Single files of a backup or a snapshot.
//!
//! **Invariant**: the host never mounts or parses the disks of a guest. `guestfish` does that in a virtual machine, as a user of
//! its own, and can connect only to the disks that were requested.

mod guestfish;
mod mounting;

use std::{pin::Pin, time::Duration};

use acp_base::{Failure, Name};
use acp_io_client::UpgradedStream;
use acp_wire_api::{
    backup::{FilesRequest, ListFilesReply, ReadFilesReply},
    storage::{ListLayers, ListLayersRequest},
};
use tokio::time::timeout;

use crate::{
    api::Api,
    disk_socket::Source,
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
}

/// Lists a directory.
pub(crate) async fn list(api: Api, request: FilesRequest) -> Result<ListFilesReply, Failure> {
    let OpenPath { mut fish, path, mut notes, .. } = open(&api, &request).await?;
    let mut lines = fish.ask(&format!("ll {path}")).await?;
    lines.retain(|line| !line.is_empty());
    if fish.has_cut() {
        notes.push("the directory has more files than are listed".to_owned());
    }
    // libguestfs shows the path of a single file with its own mount point.
    let lines = lines.into_iter().map(|line| line.replacen(" /sysroot/", " /", 1)).collect();
    Ok(ListFilesReply { lines, notes })
}

/// Sends a file, or a directory as a tar archive.
pub(crate) async fn read(
    api: Api,
    request: FilesRequest,
) -> Result<(ReadFilesReply, impl FnOnce(UpgradedStream) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send), Failure> {
    let OpenPath { fish, path, is_directory, notes } = open(&api, &request).await?;
    let command = match is_directory {
        true => format!("tar-out {path} - numericowner:true xattrs:true acls:true"),
        false => format!("download {path} -"),
    };
    let rest = move |stream: UpgradedStream| -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            if let Err(error) = fish.send_output(&command, stream).await {
                tracing::info!(%error, "files of a guest were not sent completely");
            }
        })
    };
    Ok((ReadFilesReply { is_archive: is_directory, notes }, rest))
}

async fn open(api: &Api, request: &FilesRequest) -> Result<OpenPath, Failure> {
    let texts =
        [Some(request.path.as_str()), request.filesystem.as_deref(), request.passphrase.as_ref().map(|it| it.reveal())];
    if !request.path.starts_with('/') || texts.into_iter().flatten().any(|text| text.contains(char::is_control)) {
        return Err(Failure::invalid(
            "path: give an absolute path, like /etc/nginx; no value may contain control characters",
        ));
    }
    let disks = sources(api, request).await?;
    let found = async {
        let mut fish = Guestfish::start(api, disks).await?;
        let (notes, choices) = mounting::mount(&mut fish, request).await?;
        let Some(path) = fish.ask(&format!("realpath {}", quoted(&request.path))).await?.pop() else {
            let hints: String = notes.iter().map(|note| format!("; {note}")).collect();
            return Err(Failure::not_found(format!("{} does not exist; {choices}{hints}", request.path)));
        };
        let path = quoted(&path);
        let is_directory = fish.ask(&format!("is-dir {path}")).await? == ["true"];
        Ok(OpenPath { fish, path, is_directory, notes })
    };
    let late = |_elapsed| Failure::unavailable(format!("the disks were not opened within {} s", OPEN_LIMIT.as_secs()));
    timeout(OPEN_LIMIT, found).await.map_err(late)?
}

/// Returns the disks of the backup or the snapshot, the root disk first.
async fn sources(api: &Api, request: &FilesRequest) -> Result<Vec<(Name, Source)>, Failure> {
    let mut disks: Vec<(Name, Source)> = match (&request.repository, &request.snapshot) {
        (Some(repository), None) => {
            let repository = api.repository(repository).await?;
            let (_system, all) = backups(api, &repository, &request.system).await?;
            let backup = find(&all, request.at.as_deref().unwrap_or_default(), &request.system)?;
            let source = |disk: &Name| Source::Backup {
                repository: repository.uid,
                backup: backup.id.clone(),
                disk: disk.clone(),
            };
            backup.disks.0.keys().map(|disk| (disk.clone(), source(disk))).collect()
        }
        (None, Some(snapshot)) if request.at.is_none() => {
            let system = api.system(request.system.as_str()).await?.uid;
            let layers = api.service("storage").call::<ListLayers>(ListLayersRequest { system }).await?.layers;
            let own = layers.into_iter().filter(|layer| layer.label.snapshot.as_ref() == Some(snapshot));
            let sources = own.filter_map(|layer| {
                let (pool, restore_point) = (layer.pool.to_string().parse().ok()?, layer.label.restore_point);
                Some((layer.volume.clone(), Source::Layer { pool, volume: layer.volume, restore_point }))
            });
            let missing = || Failure::not_found(format!("there is no snapshot {}/{snapshot}", request.system));
            Some(sources.collect::<Vec<_>>()).filter(|sources| !sources.is_empty()).ok_or_else(missing)?
        }
        _ => return Err(Failure::invalid("give either a repository, optionally with a time, or a snapshot")),
    };
    disks.sort_by_key(|(name, _source)| (!name.as_str().ends_with("root"), name.clone()));
    Ok(disks)
}
