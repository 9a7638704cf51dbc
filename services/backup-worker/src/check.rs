//! Finds damaged files, repairs what is possible, and records which backups lack data. The name of each file is the hash of its content.
//!
//! **Invariant**: a file is damaged if it is missing, or has the same wrong hash twice. No other error marks a backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use acp_base::{WallTime, listed};
use acp_io_daemon::wall_now;
use acp_wire_api::backup::worker::{CheckReply, CheckRequest, Damage};
use rustic_core::{
    Id, RepairIndexOptions,
    repofile::{IndexFile, PackId},
};

use crate::{
    backup::id,
    completeness::{Contents, absent_packs, indexed_packs},
    error::WorkerError,
    lock::{Lock, Purpose},
    repository::Access,
    salvage::{lost_offsets, salvage},
    snapshot,
    store::Kind,
};

/// Maximum number of errors in a reply, and in the cause of a backup's damage.
const ERRORS_MAX: usize = 10;
const CAUSES_MAX: usize = 3;
/// Number of files that are read at the same time.
const READERS: usize = 4;

/// A check in progress.
struct Check<'a> {
    access: &'a Access,
    errors: Vec<String>,
    /// Packs that were read.
    read: BTreeSet<String>,
}

/// Reads a part of the repository.
pub(crate) fn check(
    access: &Arc<Access>,
    CheckRequest { part, parts }: CheckRequest,
) -> Result<CheckReply, WorkerError> {
    if part >= parts.max(1) {
        return Err(WorkerError::Invalid(format!("part: there are parts 0 to {}", parts.saturating_sub(1))));
    }
    let (_alone, recent) = (access.checking.lock(), access.store.recent());
    let _lock = Lock::take(access, Purpose::Use)?;
    // Without its file system, every file would be missing.
    access.check_present()?;
    let ignored = access.store.ignored().map_err(WorkerError::io("read the files of the repository"))?;
    let errors = ignored
        .iter()
        .map(|(kind, name)| format!("file {} is incomplete or has changed, and is ignored", kind.path(name)));
    let mut check = Check { access, errors: errors.collect(), read: BTreeSet::new() };
    access.snapshots()?;
    if !ignored.is_empty() && access.may_delete() {
        access.store.set_ignored_aside().map_err(WorkerError::io("rename a damaged file of the repository"))?;
        check.repair_index()?;
    }
    check.packs(|pack| if parts == 0 { recent.contains(&name(pack)) } else { pack.as_u32() % parts == part })?;
    // Data can disappear without leaving damaged files, so the first part also looks for missing entries in the index.
    let is_searched = part == 0 || !check.errors.is_empty() || !access.report.lock().damaged.is_empty();
    let mut damaged = if is_searched { check.damaged_backups()? } else { Vec::new() };
    if !damaged.is_empty() {
        let recent = access.store.recent();
        check.packs(|pack| recent.contains(&name(pack)))?;
        check.repair_index()?;
        damaged = check.damaged_backups()?;
    }
    let cause = if check.errors.is_empty() {
        "a file with its data is missing".to_owned()
    } else {
        listed(&check.errors, CAUSES_MAX)
    };
    let (now_ms, is_complete) = (wall_now().0, part + 1 == parts);
    let recorded = access.amend(|report| {
        let mut known = std::mem::take(&mut report.damaged);
        let mut damage = |id| known.remove(id).unwrap_or_else(|| Damage { cause: cause.clone(), found_ms: now_ms });
        report.damaged = damaged.iter().map(|id| (id.clone(), damage(id))).collect();
        report.verified_ms = if is_complete { Some(now_ms) } else { report.verified_ms };
    });
    if let Err(error) = recorded {
        tracing::warn!(%error, "cannot record the result of a check in the repository; only this node knows it");
    }
    check.errors.truncate(ERRORS_MAX);
    Ok(CheckReply { damaged, errors: check.errors })
}

impl Check<'_> {
    /// Reads the selected packs, and takes damaged data out of the index, also that of missing packs.
    fn packs(&mut self, is_selected: impl Fn(&PackId) -> bool) -> Result<(), WorkerError> {
        let access = self.access;
        // Packs that are not in the index are still being written, or are left from a crash.
        let (repository, known) = (access.repository(None)?, access.report.lock().lost.clone());
        let indexed = indexed_packs(&repository)?;
        let mut damaged = absent_packs(access, &indexed)?;
        if !damaged.is_empty() {
            // Prune may have replaced them meanwhile.
            let again = indexed_packs(&repository)?;
            damaged.retain(|pack| again.contains_key(pack) && !known.contains_key(&name(pack)));
        }
        self.errors.extend(damaged.iter().map(|pack| format!("file {} is missing or cut off", name(pack))));
        let wanted = indexed.keys().filter(|pack| is_selected(pack) && !damaged.contains(pack)).map(name);
        let wanted: Vec<String> = wanted.filter(|file| self.read.insert(file.clone())).collect();
        for file in changed(access, &wanted)? {
            self.errors.extend((!known.contains_key(&file)).then(|| format!("file {file} has changed")));
            damaged.insert(PackId::from(file.parse::<Id>()?));
        }
        if damaged.is_empty() {
            return Ok(());
        }
        let mut lost = BTreeMap::new();
        for index in repository.stream_files::<IndexFile>()? {
            for pack in index?.1.packs.iter().filter(|pack| damaged.contains(&pack.id)) {
                match access.may_delete() {
                    true => salvage(access, pack)?,
                    false => drop(lost.insert(name(&pack.id), lost_offsets(access, pack)?)),
                }
            }
        }
        if !access.may_delete() {
            return access.amend(|report| {
                lost.into_iter().for_each(|(pack, offsets)| report.lost.entry(pack).or_default().extend(offsets))
            });
        }
        for pack in &damaged {
            let renamed = crate::store::present(access.store.set_aside(Kind::Pack, &name(pack)));
            renamed.map_err(WorkerError::io("rename a damaged file of the repository"))?;
        }
        self.repair_index()
    }

    fn repair_index(&self) -> Result<(), WorkerError> {
        if self.access.may_delete() {
            self.access.repository(None)?.repair_index(&RepairIndexOptions::default(), false)?;
        }
        Ok(())
    }

    /// Returns the ids of the backups whose data is not all in the index.
    fn damaged_backups(&self) -> Result<Vec<String>, WorkerError> {
        // A backup is written after its index.
        let mut files = self.access.snapshots()?;
        files.retain(|file| !snapshot::is_incomplete(file) && snapshot::read(file).is_some());
        let repository = self.access.repository(None)?.to_indexed()?;
        let is_damaged = |tree| Contents::find(&repository, tree, false).is_err();
        self.access
            .store
            .reliably(|| files.iter().filter(|file| is_damaged(file.tree)).map(|file| id(&file.id)).collect())
    }
}

/// Returns the packs whose content does not match their names.
fn changed(access: &Access, files: &[String]) -> Result<Vec<String>, WorkerError> {
    let has_changed = |file: &String| match access.store.hash(Kind::Pack, file) {
        Ok(found) if found == *file => Ok(false),
        Ok(found) if access.store.hash(Kind::Pack, file).is_ok_and(|again| again == found) => Ok(true),
        Ok(_other) => Err(io::Error::other("it has another content each time; check the connection and the memory")),
        // Prune has deleted it meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    };
    let read = |first: usize| {
        let mut found = Vec::new();
        for file in files.iter().skip(first).step_by(READERS) {
            found
                .extend(has_changed(file).map_err(WorkerError::io(format!("read file {file}")))?.then(|| file.clone()));
        }
        Ok::<_, WorkerError>(found)
    };
    let all = crate::thread::in_parallel((0..READERS).collect(), read).into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(all.concat())
}

fn name(pack: &PackId) -> String {
    pack.to_hex().as_str().to_owned()
}

/// Runs a reader of a backup. If it fails, the repository is checked, and it runs again unless the backup is damaged.
pub(crate) fn reading<T>(
    access: &Arc<Access>,
    backup: &str,
    read: impl Fn() -> Result<T, WorkerError>,
) -> Result<T, WorkerError> {
    match read() {
        Err(error @ (WorkerError::Repository(_) | WorkerError::MissingData)) => match explain(access, backup, error) {
            damaged @ WorkerError::Damaged(_) => Err(damaged),
            _other => read(),
        },
        result => result,
    }
}

/// Checks the repository after a reader has failed. Returns the damage of its backup if there is any, and otherwise the error.
pub(crate) fn explain(access: &Arc<Access>, backup: &str, error: WorkerError) -> WorkerError {
    let checked = check(access, CheckRequest { part: 0, parts: 0 }).and_then(|_found| access.list());
    let all =
        checked.inspect_err(|error| tracing::warn!(%error, "cannot check the repository")).unwrap_or_default().backups;
    let Some((own, damage)) = all.iter().find(|one| one.id == backup).and_then(|own| Some((own, own.damage.as_ref()?)))
    else {
        return error;
    };
    let series =
        all.iter().filter(|one| (one.state.cluster, one.state.identity()) == (own.state.cluster, own.state.identity()));
    let intact = match series.clone().rfind(|one| one.damage.is_none()) {
        Some(intact) => {
            format!("for the newest intact one, of {}, add --at {:.8}", WallTime(intact.state.taken_ms), intact.id)
        }
        None => "no other one is intact".to_owned(),
    };
    let damaged: Vec<String> = series.filter(|one| one.damage.is_some()).map(|one| format!("{:.8}", one.id)).collect();
    let salvage = if own.disks.is_empty() { "" } else { "; for zeros in place of the lost data, add --salvage" };
    let (name, cause, damaged) = (own.state.path(), &damage.cause, listed(&damaged, ERRORS_MAX));
    WorkerError::Damaged(format!(
        "the backup of {name} is damaged: {cause}; this affects its backups {damaged}; {intact}{salvage}"
    ))
}
