//! Checks of the host that refuse a migration before it changes anything.

use std::{collections::BTreeSet, fs, path::Path};

use acp_base::{ByteSize, Failure};
use acp_io_supervised_process::{Process, record::StartRecord};

use crate::unit_environment::UnitEnvironment;

/// Space that must remain beside the copies, for directories and for the daemons' first writes.
const SPARE: ByteSize = ByteSize::mib(4);

/// Maximum number of units that an error names.
const NAMED_MAX: usize = 5;

/// Refuses while a unit of format 1 runs. A daemon would write to the state, and the units of a guest have other sockets and
/// arguments than today's daemons expect.
pub(super) fn refuse_running_units(site: &UnitEnvironment) -> Result<(), Failure> {
    let names = |directory: &Path| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().trim_end_matches(".json").to_owned())
    };
    let units: BTreeSet<String> =
        names(&site.paths.run.join("units")).chain(names(&site.paths.state.join("units"))).collect();
    let running: Vec<String> = units.into_iter().filter(|unit| is_running(site, unit)).collect();
    if running.is_empty() {
        return Ok(());
    }
    let named = running[..running.len().min(NAMED_MAX)].join(", ");
    let more = if running.len() > NAMED_MAX { ", ..." } else { "" };
    Err(Failure::precondition(format!(
        "cannot migrate {} from format 1 while units of the old version run ({named}{more}): install the old version again \
         and stop the node before the upgrade, or shut down the guests and reboot the host",
        site.paths.state_root.display()
    )))
}

fn is_running(site: &UnitEnvironment, unit: &str) -> bool {
    let started = StartRecord::read(&site.records(unit)).filter(|started| started.boot == site.boot_id);
    // A process that cannot be examined may run.
    let is_alive = |started: StartRecord| {
        Process::open(started.pid, started.start).map_or(true, |found| found.is_some_and(|found| !found.has_ended()))
    };
    started.is_some_and(is_alive) || !site.cgroups.group(unit).processes().is_empty()
}

/// Refuses if the copies, which have this size, do not fit beside the state.
pub(super) fn refuse_full_disk(state: &Path, bytes: u64) -> Result<(), Failure> {
    let cannot = format!("cannot migrate {} from format 1", state.display());
    let found = rustix::fs::statvfs(state).map_err(|error| Failure::unavailable(format!("{cannot}: {error}")))?;
    let (free, needed) = (found.f_bavail.saturating_mul(found.f_frsize), bytes + SPARE.bytes());
    if free >= needed {
        return Ok(());
    }
    let mib = ByteSize::mib(1).bytes();
    Err(Failure::unavailable(format!(
        "{cannot}: its copies need {} MiB, and {} MiB are free; make room, and the node continues",
        needed.div_ceil(mib),
        free / mib
    )))
}
