//! Brings the state directory to the newest format, before any daemon starts.
//!
//! The file `<state>/format` contains the format. Format 2 only gets this mark. Format 1 is converted in `<state>/migration`:
//!
//! 1. `old` gets a copy of the state, and `new` a working copy. The [`STEPS`] convert the working copy.
//! 2. `format` is written there. This is the commit point.
//! 3. The files that differ are installed, and `format` moves to its place.
//! 4. `old` becomes `<state>/format-1`, for the operator.
//!
//! **Invariant**: before the commit point, the state is unchanged and the next start begins anew, so the old version may
//! run in between. After it, the next start completes the migration.

mod checks;
mod files;
mod install;
mod leftovers;
mod log;
mod mark;
mod tree;

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use acp_base::Failure;
use acp_core_formats::one::state::{CONVERTED, COPIED, DISKS};
use acp_io_daemon::Fatal;
use acp_io_failpoint::point;
use acp_wire_model::format::Format;

use self::tree::Tree;
use crate::unit_environment::UnitEnvironment;

/// Converts a part of the working copy, which has the layout of the state directory and contains [`CONVERTED`].
///
/// A step may change, add and delete files as it likes: it needs no sync, and no care for a crash or a full disk. A file
/// keeps the owner and the mode that it had in format 1, and a new one gets the owner of its directory. An error leaves the
/// state unchanged. `FailedPrecondition` stops the node until an operator acts; after other errors it tries again.
type Step = fn(&Path) -> Result<(), Failure>;

/// The steps from format 1, in their order.
const STEPS: &[Step] = &[log::convert, files::convert_records, files::convert_history, files::note_pools];

/// Directory of an unfinished migration.
const WORK: &str = "migration";

/// Directory with the state as format 1 has left it.
const KEPT: &str = "format-1";

/// Interval in which a long migration asks systemd for more time to start.
const EXTENSION_PERIOD: Duration = Duration::from_secs(20);

/// Migrates the state directory, if it needs that. The caller holds the lock of the node.
pub(crate) async fn run(site: &Arc<UnitEnvironment>) -> Result<(), Fatal> {
    let site = Arc::clone(site);
    let mut running = tokio::task::spawn_blocking(move || Migration::new(&site.paths.state_root).run(&site));
    let migrated = loop {
        match tokio::time::timeout(EXTENSION_PERIOD, &mut running).await {
            Ok(migrated) => break migrated,
            Err(_elapsed) => acp_io_daemon::extend_stop_timeout(3 * EXTENSION_PERIOD),
        }
    };
    Ok(migrated.map_err(|error| Fatal::internal(format!("the migration of the state has ended: {error}")))??)
}

/// Directories of a migration.
struct Migration {
    state: PathBuf,
    work: PathBuf,
    old: PathBuf,
    new: PathBuf,
}

impl Migration {
    fn new(state: &Path) -> Self {
        let work = state.join(WORK);
        Self { state: state.to_owned(), old: work.join("old"), new: work.join("new"), work }
    }

    fn run(&self, site: &UnitEnvironment) -> Result<(), Failure> {
        let marked = mark::read(&self.state)?;
        if marked != Some(Format::NEWEST) {
            if mark::read(&self.work)?.is_some() {
                checks::refuse_running_units(site)?;
                install::check_unchanged(self)?;
            } else if marked.map_or_else(|| mark::detect(&self.state), Ok)? == Format::One {
                checks::refuse_running_units(site)?;
                self.prepare()?;
            } else {
                // A node with a full disk must start, so that its operator can delete something.
                if let Err(error) = mark::write(&self.state) {
                    tracing::warn!(%error, "cannot mark the state directory with its format; the next start tries again");
                }
                return Ok(());
            }
            install::install(self).map_err(|error| self.failure(&error))?;
        }
        if let Err(error) = self.keep_copy(&site.paths.config) {
            tracing::warn!(%error, directory = %self.work.display(), "cannot clean up after the migration");
        }
        Ok(())
    }

    /// Runs everything up to the commit point.
    fn prepare(&self) -> Result<(), Failure> {
        tracing::info!(state = %self.state.display(), "migrating the state from format 1");
        tree::remove(&self.work).map_err(|error| self.failure(&error))?;
        let prepared = self.convert();
        // If the mark cannot be deleted, the working copy that it vouches for must stay.
        if prepared.is_err()
            && let Err(error) = mark::remove(&self.work).and_then(|()| tree::remove(&self.work))
        {
            tracing::warn!(%error, directory = %self.work.display(), "cannot delete the copies of the state");
        }
        prepared
    }

    fn convert(&self) -> Result<(), Failure> {
        let failed = |error: io::Error| self.failure(&error);
        let all = Tree::read(&self.state, &[CONVERTED, COPIED].concat(), DISKS).map_err(failed)?;
        let converted = all.part(CONVERTED);
        // A step may write a file anew before it deletes the old one.
        checks::refuse_full_disk(&self.state, all.bytes() + 2 * converted.bytes())?;
        self.copy(&all, &converted).map_err(failed)?;
        for step in STEPS {
            step(&self.new)?;
            point("framework.migration.step-done")?;
        }
        self.commit(&converted).map_err(failed)
    }

    fn copy(&self, all: &Tree, converted: &Tree) -> io::Result<()> {
        // The copies contain the keys of the node.
        [&self.work, &self.old, &self.new]
            .into_iter()
            .try_for_each(|path| fs::DirBuilder::new().mode(0o700).create(path))?;
        point("framework.migration.begun")?;
        all.copy(&self.state, &self.old)?;
        point("framework.migration.copied")?;
        converted.copy(&self.old, &self.new)
    }

    fn commit(&self, before: &Tree) -> io::Result<()> {
        Tree::read(&self.new, CONVERTED, &[])?.take_owners(&self.new, before)?;
        rustix::fs::syncfs(fs::File::open(&self.work)?)?;
        point("framework.migration.converted")?;
        mark::write(&self.work)?;
        Ok(point("framework.migration.committed")?)
    }

    /// Gives the copy of the old state its final name, and deletes the working copy. Never replaces an earlier copy.
    fn keep_copy(&self, config: &Path) -> io::Result<()> {
        if self.old.exists() {
            if let Err(error) = leftovers::convert_catalogue(config, &self.old) {
                tracing::error!(%error, "cannot convert the catalogue of images; the next import names its old keys");
            }
            if let Err(error) = leftovers::clear_away(&self.state, &self.old) {
                tracing::warn!(%error, "cannot clear away uploads and unpacked images of format 1");
            }
            let later = (2_u32..).map(|number| format!("{KEPT}.{number}"));
            let mut paths = std::iter::once(KEPT.to_owned()).chain(later).map(|name| self.state.join(name));
            let kept = paths.find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
            fs::rename(&self.old, &kept)?;
            acp_io_state_file::sync_directory(&kept)?;
            tracing::info!(copy = %kept.display(), "migrated the state from format 1");
            point("framework.migration.copy-kept")?;
        }
        tree::remove(&self.work)
    }

    fn failure(&self, error: &io::Error) -> Failure {
        let state = self.state.display();
        Failure::unavailable(format!("cannot migrate {state} from format 1: {error}; the next start tries again"))
    }
}
