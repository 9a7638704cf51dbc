//! Data for the next framework process: the state of the units, and the users of the systems.
//!
//! There is one file per unit in `<state>/framework/units`, which is replaced atomically. These files are not synced,
//! because the units do not survive a power failure either. The table of users is synced.

use std::{
    collections::BTreeMap,
    fs, io,
    io::Write as _,
    path::{Path, PathBuf},
};

use acp_base::Uid;
use acp_io_failpoint::point;
use acp_wire_api::framework::Limits;
use acp_wire_model::unit::UnitExit;
use serde::{Deserialize, Serialize};

use crate::account::SYSTEMS_MAX;

/// Format version of all files written here.
const VERSION: u64 = 1;

/// Parameters with which a unit was created, in addition to its template.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Parameters {
    pub(crate) arguments: Vec<String>,
    pub(crate) fds: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) devices: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) host_paths: Vec<acp_wire_model::share::HostPath>,
    pub(crate) limits: Limits,
    /// Process and first user ID of the unit whose namespaces it enters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) joins: Option<(u32, u32)>,
}

/// State of a unit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnitRecord {
    pub(crate) name: String,
    pub(crate) uid: Uid,
    /// Boot id of the host when its process was started.
    pub(crate) boot_id: String,
    pub(crate) parameters: Parameters,
    /// Whether it should run.
    pub(crate) wanted: bool,
    /// Whether its process had reported that it is ready.
    pub(crate) ready: bool,
    /// Whether it had a process.
    pub(crate) has_process: bool,
    pub(crate) restarts: u32,
    /// Start of its current state, in milliseconds since the Unix epoch.
    pub(crate) since_ms: u64,
    pub(crate) exit: Option<UnitExit>,
    /// Reason of its failure, if it had failed.
    pub(crate) failed: Option<String>,
    /// Whether it should not run because the node's roles exclude it.
    #[serde(default)]
    pub(crate) is_disabled: bool,
}

/// The records of all units.
#[derive(Debug)]
pub(crate) struct Records {
    directory: PathBuf,
}

impl Records {
    pub(crate) fn open(state: &Path) -> io::Result<Self> {
        let directory = state.join("units");
        fs::create_dir_all(&directory)?;
        Ok(Self { directory })
    }

    /// Returns all records. A damaged one is moved away, and one of a newer version is an error.
    pub(crate) fn load(&self) -> io::Result<Vec<UnitRecord>> {
        self.remove_empty()?;
        Ok(acp_io_state_file::read_all(&self.directory, VERSION)?)
    }

    /// Deletes empty files, which remain after a power failure because the records are not synced. Their units have
    /// ended as well.
    fn remove_empty(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.metadata()?.len() == 0 {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    pub(crate) fn save(&self, record: &UnitRecord) -> io::Result<()> {
        write(&self.path(&record.name), record, false)
    }

    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.json"))
    }
}

/// Numbers of the systems' users. A system keeps its number while there are free ones, because it may own files.
#[derive(Debug)]
pub(crate) struct SystemUsers {
    path: PathBuf,
    table: BTreeMap<String, Entry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    number: u32,
    /// Increases with every assignment and use. The smallest value belongs to the system that has not run for the
    /// longest time.
    used: u64,
}

/// An assigned number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AssignedNumber {
    pub(crate) number: u32,
    /// The system that had this number before and has lost it.
    pub(crate) evicted: Option<String>,
}

impl SystemUsers {
    pub(crate) fn open(state: &Path) -> io::Result<Self> {
        let path = state.join("system-users.json");
        // An earlier framework process may have ended while it was writing.
        match fs::remove_file(path.with_extension("new")) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let table = acp_io_state_file::read(&path, VERSION)?.unwrap_or_default();
        Ok(Self { path, table })
    }

    /// Returns the number of a system. `is_in_use` returns whether the number of another system must not be taken.
    /// Returns `None` if all numbers are in use.
    pub(crate) fn assign(
        &mut self,
        system: &str,
        is_in_use: impl Fn(&str) -> bool,
    ) -> io::Result<Option<AssignedNumber>> {
        let used = self.table.values().map(|entry| entry.used).max().unwrap_or(0) + 1;
        if let Some(entry) = self.table.get_mut(system) {
            entry.used = used;
            return Ok(Some(AssignedNumber { number: entry.number, evicted: None }));
        }
        let Some(assigned) = self.free(is_in_use) else { return Ok(None) };
        let mut next = self.table.clone();
        if let Some(evicted) = &assigned.evicted {
            next.remove(evicted);
        }
        next.insert(system.to_owned(), Entry { number: assigned.number, used });
        // The table is written before the number is used. Otherwise a later framework process could assign it to
        // another system as well.
        write(&self.path, &next, true)?;
        self.table = next;
        Ok(Some(assigned))
    }

    fn free(&self, is_in_use: impl Fn(&str) -> bool) -> Option<AssignedNumber> {
        let taken: std::collections::BTreeSet<u32> = self.table.values().map(|entry| entry.number).collect();
        if let Some(number) = (0..SYSTEMS_MAX).find(|number| !taken.contains(number)) {
            return Some(AssignedNumber { number, evicted: None });
        }
        let idle = self.table.iter().filter(|(system, _)| !is_in_use(system));
        let oldest = idle.min_by_key(|(_, entry)| entry.used);
        oldest.map(|(system, entry)| AssignedNumber { number: entry.number, evicted: Some(system.clone()) })
    }
}

/// Replaces a file. After an error, it contains either the old or the new value, and no temporary file remains.
pub(crate) fn write<T: Serialize>(path: &Path, value: &T, durable: bool) -> io::Result<()> {
    let aside = path.with_extension("new");
    let written = replace(path, &aside, value, durable);
    if written.is_err() && aside.exists() {
        fs::remove_file(&aside)?;
    }
    written
}

fn replace<T: Serialize>(path: &Path, aside: &Path, value: &T, durable: bool) -> io::Result<()> {
    let mut file = fs::File::create(aside)?;
    file.write_all(&acp_io_state_file::to_bytes(VERSION, value)?)?;
    if durable {
        file.sync_all()?;
    }
    point("framework.record.aside-written")?;
    fs::rename(aside, path)?;
    if let Some(directory) = path.parent().filter(|_directory| durable) {
        fs::File::open(directory)?.sync_all()?;
    }
    Ok(point("framework.record.renamed")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_reloaded_and_damaged_ones_are_skipped() {
        let state = tempfile::tempdir().expect("a directory");
        let records = Records::open(state.path()).expect("made");
        let record = UnitRecord {
            name: "vmm@0123".into(),
            uid: Uid::from_u128(7),
            boot_id: "b".into(),
            parameters: Parameters { arguments: vec!["-x".into()], ..Parameters::default() },
            wanted: true,
            ready: false,
            has_process: true,
            restarts: 2,
            since_ms: 5,
            exit: None,
            failed: None,
            is_disabled: false,
        };
        records.save(&record).expect("saved");
        fs::write(state.path().join("units/bad.json"), "{").expect("written");
        fs::write(state.path().join("units/empty.json"), "").expect("as a loss of power leaves it");
        assert_eq!(records.load().expect("readable"), [record]);
        assert!(!state.path().join("units/empty.json").exists() && !state.path().join("units/empty.damaged").exists());
        records.remove("vmm@0123").expect("removed");
        records.remove("vmm@0123").expect("nothing to remove");
        assert_eq!(records.load().expect("readable"), []);
    }

    #[test]
    fn files_of_a_newer_version_are_refused_and_left_alone() {
        let state = tempfile::tempdir().expect("a directory");
        let records = Records::open(state.path()).expect("made");
        let newer = "{\"version\":2}";
        for name in ["system-users.json", "units/vmm@0123.json"] {
            let path = state.path().join(name);
            fs::write(&path, newer).expect("written");
            let error = match name {
                "system-users.json" => SystemUsers::open(state.path()).expect_err("newer"),
                _ => records.load().expect_err("newer"),
            };
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            let said = error.to_string();
            assert!(said.contains(&format!("{} has layout 2", path.display())), "{said}");
            assert_eq!(fs::read_to_string(&path).expect("kept"), newer);
        }
    }

    #[test]
    fn user_numbers_are_stable_and_the_least_recently_used_is_evicted() {
        let state = tempfile::tempdir().expect("a directory");
        let mut users = SystemUsers::open(state.path()).expect("empty");
        for number in 0..SYSTEMS_MAX {
            // Writing every entry durably would take too long for this test.
            users.table.insert(format!("s{number}"), Entry { number, used: u64::from(number) });
        }
        users.assign("s0", |_| true).expect("written");
        let assigned = users.assign("new", |system| system == "s1").expect("written").expect("one is free");
        assert_eq!(assigned, AssignedNumber { number: 2, evicted: Some("s2".into()) });
        assert_eq!(users.assign("newer", |_| true).expect("nothing to write"), None);
        let mut again = SystemUsers::open(state.path()).expect("readable");
        let kept = again.assign("new", |_| true).expect("nothing to write").expect("known");
        assert_eq!(kept, AssignedNumber { number: 2, evicted: None });
    }
}
