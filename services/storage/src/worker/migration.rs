//! Brings a pool to the newest format when the worker opens it. Format 2 only gets its mark.
//!
//! A pool of format 1 first gets a mark with that number, because its content no longer shows it after the first converted file. Then
//! each file is replaced atomically, and finally the mark.
//!
//! **Invariants**: no operation uses a pool before its migration has ended. Nothing is written unless all files can be converted.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::Failure;
use acp_core_formats::one::pool::{Containers, Content, PoolFiles, place_of_sidecar};
use acp_core_storage::PoolFile;
use acp_io_failpoint::point;
use acp_io_rpc::{Change, Mirror};
use acp_wire_model::{Kind, format::Format, system::SystemSpec};
use tokio::{sync::oneshot, time::timeout};

use super::{Worker, WorkerError, blocking, directory::Directory, store::Folder};

/// Time for which a call waits for a migration, which then goes on. A worker whose scan takes twice as long would be replaced.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Time limit for listing the systems.
const LIST_MAX: Duration = Duration::from_secs(60);

/// State of the migration in this worker.
#[derive(Debug, Default)]
pub(super) struct Migration {
    /// Held while a migration runs.
    running: Arc<tokio::sync::Mutex<()>>,
    /// Whether the content has shown format 2.
    is_format_2: AtomicBool,
    /// Whether the mark could not be written since the last scan.
    has_mark_failed: AtomicBool,
}

impl Migration {
    /// Makes the next call write a mark that is still missing.
    pub(super) fn retry_mark(&self) {
        self.has_mark_failed.store(false, Ordering::Relaxed);
    }

    /// Marks a pool that has no mark, unless it has files of format 1. Returns whether it has. Blocks.
    fn mark(&self, directory: &Directory, was_format_1: bool) -> Result<bool, WorkerError> {
        // Block storage has no pools of format 1.
        if directory.block().is_none() && !self.is_format_2.load(Ordering::Relaxed) {
            let (files, _unreadable) = read_files(directory)?;
            if files.content(was_format_1) != Content::Two {
                return Ok(true);
            }
            self.is_format_2.store(true, Ordering::Relaxed);
        }
        if !self.has_mark_failed.load(Ordering::Relaxed)
            && let Err(error) = directory.write_format(Format::NEWEST, false)
        {
            // A full pool must open, so that its operator can delete something.
            tracing::info!(failure = %Failure::from(error), "the pool has no mark yet; the next scan tries again");
            self.has_mark_failed.store(true, Ordering::Relaxed);
        }
        // Another node may have begun a migration meanwhile.
        Ok(directory.read_format()? == Some(Format::One))
    }
}

impl Worker {
    /// Opens the pool's directory. Creates, checks, marks and migrates it if necessary.
    pub(super) async fn directory(&self) -> Result<Directory, WorkerError> {
        let directory = self.open_directory().await?;
        let needs_migration = match directory.format() {
            Some(format) => format == Format::One,
            None => {
                let (migration, pool) = (Arc::clone(&self.migration), directory.clone());
                let was_format_1 = self.pool.spec().was_format_1;
                blocking(move || migration.mark(&pool, was_format_1)).await?
            }
        };
        if needs_migration {
            let is_running =
                || WorkerError::Format("the pool is being migrated from format 1: wait until it is ready".into());
            timeout(WAIT_MAX, self.run_migration(directory.clone())).await.ok().flatten().ok_or_else(is_running)??;
        }
        Ok(directory)
    }

    /// Migrates the pool in a task that continues if the caller is gone. Returns `None` if the worker stops.
    async fn run_migration(&self, directory: Directory) -> Option<Result<(), WorkerError>> {
        let running = Arc::clone(&self.migration.running).lock_owned().await;
        let (worker, (sender, result)) = (self.clone(), oneshot::channel());
        self.context.spawn("migration", async move {
            let migrated = worker.migrate(directory).await.map_err(|error| match error {
                refusal @ WorkerError::Format(_) => refusal,
                other => WorkerError::Format(format!(
                    "the pool cannot be migrated from format 1 yet: {}",
                    Failure::from(other).message
                )),
            });
            drop(running);
            if let Err(Err(error)) = sender.send(migrated) {
                tracing::warn!(%error, "the migration of the pool has failed; the next scan tries again");
            }
        });
        result.await.ok()
    }

    async fn migrate(&self, directory: Directory) -> Result<(), WorkerError> {
        let containers = timeout(LIST_MAX, self.containers()).await;
        let containers =
            containers.map_err(|_late| WorkerError::Invalid("the cluster service does not list the systems".into()))?;
        let (alone, was_format_1) = (self.exclude_nodes(&directory).await?, self.pool.spec().was_format_1);
        blocking(move || convert(&directory, containers, was_format_1).map(|()| drop(alone))).await
    }

    /// Lists the containers of all nodes. Only a watch includes the recycle bin.
    async fn containers(&self) -> Containers {
        let mut systems = Mirror::new(self.context.client.clone(), vec![Kind::System]).with_uids().brief();
        let mut containers = Containers::new();
        loop {
            match systems.next().await {
                Change::Put(system) => {
                    let spec = system.spec_as::<SystemSpec>().ok().filter(SystemSpec::is_container);
                    containers.extend(spec.map(|spec| (system.uid, spec.container_image())));
                }
                Change::Ended(_) | Change::Missing(_) => {}
                Change::Whole => return containers,
            }
        }
    }
}

/// Converts the files and marks the pool, unless another node has done that. Blocks.
fn convert(directory: &Directory, mut containers: Containers, was_format_1: bool) -> Result<(), WorkerError> {
    let marked = directory.read_format()?;
    if marked > Some(Format::One) {
        return Ok(());
    }
    let (files, unreadable) = read_files(directory)?;
    unreadable.map_or(Ok(()), Err)?;
    let is_format_1 = marked.is_some() || files.content(was_format_1) == Content::One;
    if !is_format_1 {
        // Format 2 has used the pool, and has refused every volume without its mark for containers.
        containers.clear();
    }
    let conversion = files.convert(&containers).map_err(|error| WorkerError::Format(error.to_string()))?;
    if is_format_1 && marked.is_none() {
        directory.write_format(Format::One, false)?;
        point("storage-worker.migration.begun")?;
    }
    for (layer, label) in &conversion.labels {
        directory.write_label(layer, label)?;
    }
    for (volume, owner) in &conversion.owners {
        directory.write_owner(volume, owner)?;
    }
    point("storage-worker.migration.converted")?;
    directory.write_format(Format::NEWEST, true)?;
    for volume in conversion.untrusted.iter().filter(|_volume| is_format_1) {
        tracing::warn!(%volume, "a virtual machine may have written a snapshot of this volume; its container needs: acpctl volume trust POOL/VOLUME");
    }
    tracing::info!(files = conversion.labels.len() + conversion.owners.len(), "migrated the pool from format 1");
    Ok(())
}

/// Lists the disks, and reads their owners and labels. Also returns the first of these that cannot be opened. Blocks.
fn read_files(directory: &Directory) -> Result<(PoolFiles, Option<WorkerError>), WorkerError> {
    directory.store().refresh().map_err(WorkerError::io("list the files of the pool"))?;
    let (mut files, mut unreadable) = (PoolFiles::default(), None);
    for name in directory.names(Folder::Volumes)? {
        files.disks.extend(PoolFile::volume(&name));
        let Some(place) = place_of_sidecar(&name) else { continue };
        match directory.sidecar_text(&place) {
            Ok(text) => files.sidecars.extend(text.map(|text| (place, text))),
            Err(error @ WorkerError::Sidecar { .. }) => unreadable = unreadable.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    Ok((files, unreadable))
}
