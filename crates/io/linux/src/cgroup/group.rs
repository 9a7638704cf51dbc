//! Control groups of one unit.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::cgroup::{
    CgroupError,
    tree::{make, remove},
};

/// Maximum number of rounds in which processes are killed one by one. Each round kills the processes that were forked
/// during the previous one. After that, the caller has to try again.
const KILL_ROUNDS: u32 = 16;

/// Period of the CPU limit, in microseconds. It is the default of the kernel.
const CPU_PERIOD_US: u64 = 100_000;

/// Default weight of a group: 100 in v2, which corresponds to 1,024 in v1.
const CPU_WEIGHT_DEFAULT: u32 = 100;
const CPU_SHARES_DEFAULT: u64 = 1024;

/// Subgroups of a unit with a monitor: that of the unit's own processes, and that of the program that they run.
const MONITOR: &str = "monitor";
const PROGRAM: &str = "program";

/// Memory and tasks that a monitor and its tools may use beyond the limits of the program.
const MONITOR_MEMORY_BYTES: u64 = 128 << 20;
const MONITOR_TASKS: u32 = 512;

/// Directory of the group in one hierarchy.
#[derive(Clone, Debug)]
pub(crate) struct GroupDirectory {
    pub(crate) folder: PathBuf,
    pub(crate) unified: bool,
    pub(crate) controllers: Vec<&'static str>,
}

impl GroupDirectory {
    fn has(&self, controller: &str) -> bool {
        self.controllers.contains(&controller)
    }
}

/// Limits of a group; `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Memory in bytes.
    pub memory_bytes: Option<u64>,
    /// CPU time in percent of one processor.
    pub cpu_percent: Option<u32>,
    /// Relative share of CPU time compared to sibling groups, if the processors are busy: 1 to 10,000; `None` means
    /// 100.
    pub cpu_weight: Option<u32>,
    /// Number of processes and threads.
    pub tasks: Option<u32>,
}

/// Resource usage of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since the group was created.
    pub cpu: Duration,
    /// Memory in bytes, without the file cache, which the kernel can reclaim.
    pub memory_bytes: u64,
}

/// Control groups of one unit, one in each hierarchy.
#[derive(Clone, Debug)]
pub struct Group {
    places: Vec<GroupDirectory>,
    has_monitor: bool,
}

impl Group {
    pub(crate) fn new(places: Vec<GroupDirectory>) -> Self {
        Self { places, has_monitor: false }
    }

    /// Splits the group if its unit is a monitor. The limits then hold for a subgroup, so that the program sees them as its own.
    #[must_use]
    pub fn with_monitor(self, has_monitor: bool) -> Self {
        Self { has_monitor, ..self }
    }

    /// Returns a subgroup, or the whole group if it is not split.
    fn part(&self, name: &str) -> Self {
        let below = |place: &GroupDirectory| GroupDirectory { folder: place.folder.join(name), ..place.clone() };
        if self.has_monitor { Self::new(self.places.iter().map(below).collect()) } else { self.clone() }
    }

    /// Returns the directories of the subgroups, and then those of the group.
    fn all_folders(&self) -> Vec<PathBuf> {
        let parts = [MONITOR, PROGRAM].into_iter().filter(|_| self.has_monitor).flat_map(|name| self.part(name).places);
        parts
            .flat_map(|place| with_subgroups(place.folder))
            .chain(self.places.iter().map(|place| place.folder.clone()))
            .collect()
    }

    /// Returns the directories of the subgroup for a monitor's program.
    pub fn program_folders(&self) -> Vec<PathBuf> {
        if self.has_monitor { self.part(PROGRAM).folders() } else { Vec::new() }
    }

    /// Creates the groups. Existing ones are kept.
    ///
    /// # Errors
    /// A group cannot be created.
    pub fn create(&self) -> Result<(), CgroupError> {
        self.all_folders().iter().rev().try_for_each(|folder| make(folder))?;
        self.enable_controllers()
    }

    /// Gives the subgroups their controllers. In v1, they have them anyway.
    fn enable_controllers(&self) -> Result<(), CgroupError> {
        for place in
            self.places.iter().filter(|place| self.has_monitor && place.unified && !place.controllers.is_empty())
        {
            let wanted = place.controllers.iter().filter(|name| **name != "cpuacct").map(|name| format!("+{name}"));
            write(
                &place.folder.join("cgroup.subtree_control"),
                "enable the controllers in",
                &wanted.collect::<Vec<_>>().join(" "),
            )?;
        }
        Ok(())
    }

    /// Returns the directories of the groups. A process enters a group by writing 0 to its `cgroup.procs` file.
    pub fn folders(&self) -> Vec<PathBuf> {
        self.part(MONITOR).places.into_iter().map(|place| place.folder).collect()
    }

    /// Sets all limits. A limit is not enforced if the host does not have its controller; see
    /// [`crate::cgroup::Layout::controllers`].
    ///
    /// # Errors
    /// The kernel rejects a limit, for example a memory limit below the current usage.
    pub fn limit(&self, limits: &Limits) -> Result<(), CgroupError> {
        self.enable_controllers()?;
        self.set(limits, "")
    }

    /// Sets only the processor limit and the weight.
    ///
    /// # Errors
    /// The kernel rejects a value.
    pub fn limit_cpu(&self, limits: &Limits) -> Result<(), CgroupError> {
        self.set(limits, "cpu.")
    }

    /// Limits the group to these processors and to the memory of their NUMA nodes. Without processors, it may use all.
    ///
    /// # Errors
    /// The kernel rejects a value, or the host lacks the controller `cpuset`.
    pub fn pin(&self, processors: &[u32]) -> Result<(), CgroupError> {
        let Some(place) = self.part(PROGRAM).places.into_iter().find(|place| place.has("cpuset")) else {
            let missing =
                || CgroupError::access("set", Path::new("cpuset.cpus"))(std::io::ErrorKind::Unsupported.into());
            return if processors.is_empty() { Ok(()) } else { Err(missing()) };
        };
        let entries = processors
            .iter()
            .flat_map(|number| fs::read_dir(format!("/sys/devices/system/cpu/cpu{number}")))
            .flatten()
            .flatten();
        let nodes: BTreeSet<u32> =
            entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok()).collect();
        for (file, numbers) in [("cpuset.cpus", processors.to_vec()), ("cpuset.mems", nodes.into_iter().collect())] {
            match numbers.iter().map(u32::to_string).collect::<Vec<_>>().join(",") {
                none if none.is_empty() && !place.unified => super::tree::inherit(&place.folder, file)?,
                list => write(&place.folder.join(file), "set", &format!("{list}\n"))?,
            }
        }
        Ok(())
    }

    /// Sets only the memory limit.
    ///
    /// # Errors
    /// The kernel rejects the value.
    pub fn limit_memory(&self, limits: &Limits) -> Result<(), CgroupError> {
        self.set(limits, "memory.")
    }

    /// Writes the settings whose file names begin with `prefix`.
    fn set(&self, limits: &Limits, prefix: &str) -> Result<(), CgroupError> {
        if self.has_monitor {
            // In v1, a group cannot have less processor time than a subgroup, so only that one is limited.
            let memory_bytes = limits.memory_bytes.map(|bytes| bytes.saturating_add(MONITOR_MEMORY_BYTES));
            let tasks = limits.tasks.map(|tasks| tasks.saturating_add(MONITOR_TASKS));
            self.part(PROGRAM).set(&Limits { cpu_weight: None, ..*limits }, prefix)?;
            return Self::new(self.places.clone())
                .set(&Limits { memory_bytes, tasks, cpu_percent: None, ..*limits }, prefix);
        }
        for place in &self.places {
            for (file, value) in settings(place, limits).into_iter().filter(|(file, _)| file.starts_with(prefix)) {
                write(&place.folder.join(file), "set", &value)?;
            }
        }
        Ok(())
    }

    /// Returns the current resource usage. Values that the host does not measure are zero.
    pub fn usage(&self) -> Usage {
        Usage { cpu: self.cpu().unwrap_or_default(), memory_bytes: self.memory().unwrap_or_default() }
    }

    /// Returns only the processor time, which is much cheaper.
    pub fn cpu(&self) -> Option<Duration> {
        // In v2, CPU time is counted in every group, even if the controller is used in v1.
        let unified = self.places.iter().find(|place| place.unified);
        let counted =
            unified.and_then(|place| keyed(&place.folder.join("cpu.stat"), "usage_usec")).map(Duration::from_micros);
        counted.or_else(|| {
            let place = self.places.iter().find(|place| place.has("cpuacct"))?;
            number(&place.folder.join("cpuacct.usage")).map(Duration::from_nanos)
        })
    }

    fn memory(&self) -> Option<u64> {
        let place = self.places.iter().find(|place| place.has("memory"))?;
        let all = number(&place.folder.join(if place.unified { "memory.current" } else { "memory.usage_in_bytes" }))?;
        let stat = fs::read_to_string(place.folder.join("memory.stat")).unwrap_or_default();
        Some(all.saturating_sub(file_cache(&stat)))
    }

    /// Returns the number of processes that the kernel has killed because of the memory limit, since the group was
    /// created.
    pub fn oom_kills(&self) -> u64 {
        let place = self.part(PROGRAM).places.into_iter().find(|place| place.has("memory"));
        let file = |place: &GroupDirectory| if place.unified { "memory.events" } else { "memory.oom_control" };
        place.and_then(|place| keyed(&place.folder.join(file(&place)), "oom_kill")).unwrap_or(0)
    }

    /// Returns the group's limit of processes and threads if at least 95 % of it are used. Zombies count, too.
    pub fn exhausted_task_limit(&self) -> Option<u64> {
        let place = self.part(PROGRAM).places.into_iter().find(|place| place.has("pids"))?;
        let (used, limit) = (number(&place.folder.join("pids.current"))?, number(&place.folder.join("pids.max"))?);
        (used >= limit - limit / 20).then_some(limit)
    }

    /// Returns the processes in the group.
    pub fn processes(&self) -> Vec<u32> {
        let all: BTreeSet<u32> = self.all_folders().iter().flat_map(|folder| processes_in(folder)).collect();
        all.into_iter().collect()
    }

    /// Kills all processes in the group: all at once if the kernel supports it, otherwise one by one until none is
    /// found. It may take a moment until killed processes have left the group.
    pub fn kill(&self) {
        let at_once = self.places.iter().filter(|place| place.unified);
        if at_once.map(|place| place.folder.join("cgroup.kill")).any(|file| fs::write(file, "1").is_ok()) {
            return;
        }
        for _round in 0..KILL_ROUNDS {
            let members = self.processes();
            if members.is_empty() {
                return;
            }
            for pid in members.into_iter().filter_map(|pid| Pid::from_raw(i32::try_from(pid).ok()?)) {
                if let Err(error) = kill_process(pid, Signal::KILL) {
                    tracing::trace!(pid = pid.as_raw_nonzero().get(), %error, "had ended");
                }
            }
        }
    }

    /// Removes the groups. Missing ones are not an error.
    ///
    /// # Errors
    /// A group still contains a process.
    pub fn remove(&self) -> Result<(), CgroupError> {
        self.all_folders().iter().try_for_each(|folder| remove(folder))
    }
}

/// Returns the directories of all groups below one, the deepest first, and then its own. A system container creates such groups.
fn with_subgroups(folder: PathBuf) -> Vec<PathBuf> {
    let below = fs::read_dir(&folder)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    below.flat_map(|entry| with_subgroups(entry.path())).chain([folder]).collect()
}

/// Returns the files of one hierarchy and their values for these limits.
fn settings(place: &GroupDirectory, limits: &Limits) -> Vec<(&'static str, String)> {
    let mut settings = Vec::new();
    if place.has("memory") {
        let (file, unlimited) = if place.unified { ("memory.max", "max") } else { ("memory.limit_in_bytes", "-1") };
        settings.push((file, limits.memory_bytes.map_or(unlimited.to_owned(), |bytes| bytes.to_string())));
    }
    if place.has("cpu") {
        let quota = limits.cpu_percent.map(|percent| u64::from(percent) * CPU_PERIOD_US / 100);
        let weight = limits.cpu_weight.unwrap_or(CPU_WEIGHT_DEFAULT);
        if place.unified {
            settings.push(("cpu.weight", weight.to_string()));
            settings
                .push(("cpu.max", format!("{} {CPU_PERIOD_US}", quota.map_or("max".to_owned(), |us| us.to_string()))));
        } else {
            let shares = u64::from(weight) * CPU_SHARES_DEFAULT / u64::from(CPU_WEIGHT_DEFAULT);
            settings.push(("cpu.shares", shares.to_string()));
            settings.push(("cpu.cfs_quota_us", quota.map_or("-1".to_owned(), |us| us.to_string())));
        }
    }
    if place.has("pids") {
        settings.push(("pids.max", limits.tasks.map_or("max".to_owned(), |tasks| tasks.to_string())));
    }
    settings
}

pub(crate) fn write(path: &Path, action: &'static str, value: &str) -> Result<(), CgroupError> {
    fs::write(path, value).map_err(CgroupError::access(action, path))
}

pub(crate) fn processes_in(folder: &Path) -> Vec<u32> {
    let text = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

fn number(path: &Path) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// Returns the size of the file cache from `memory.stat`. The kernel also counts it as available memory of the host.
/// Only v1 has separate totals that include subgroups.
fn file_cache(stat: &str) -> u64 {
    let with_those_below = |key: &str| value_of(stat, &format!("total_{key}")).or_else(|| value_of(stat, key));
    ["active_file", "inactive_file"].into_iter().filter_map(with_those_below).sum()
}

/// Returns the number after `key` in a file with lines of the form `key number`.
fn keyed(path: &Path, key: &str) -> Option<u64> {
    value_of(&fs::read_to_string(path).ok()?, key)
}

fn value_of(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(unified: bool, controllers: &[&'static str]) -> GroupDirectory {
        GroupDirectory { folder: PathBuf::new(), unified, controllers: controllers.to_vec() }
    }

    #[test]
    fn file_cache_is_parsed_from_v1_and_v2_memory_stats() {
        let v2 = "anon 500\nfile 300\nshmem 100\ninactive_anon 600\ninactive_file 150\nactive_file 50\n";
        assert_eq!(file_cache(v2), 200, "what is shared memory stays");
        let v1 = "inactive_file 1\nactive_file 2\ntotal_inactive_file 30\ntotal_active_file 40\n";
        assert_eq!(file_cache(v1), 70);
        assert_eq!(file_cache(""), 0);
    }

    #[test]
    fn limits_map_to_v1_and_v2_control_files() {
        let limits =
            Limits { memory_bytes: Some(1 << 20), cpu_percent: Some(150), cpu_weight: Some(50), tasks: Some(10) };
        let all = ["memory", "cpu", "cpuacct", "pids"];
        let v1 = settings(&place(false, &all), &limits);
        assert_eq!(
            v1,
            [
                ("memory.limit_in_bytes", "1048576".into()),
                ("cpu.shares", "512".into()),
                ("cpu.cfs_quota_us", "150000".into()),
                ("pids.max", "10".into())
            ]
        );
        let v2 = settings(&place(true, &all), &limits);
        assert_eq!(
            v2,
            [
                ("memory.max", "1048576".into()),
                ("cpu.weight", "50".into()),
                ("cpu.max", "150000 100000".into()),
                ("pids.max", "10".into())
            ]
        );
        let unlimited = settings(&place(true, &all), &Limits::default());
        assert_eq!(
            unlimited,
            [
                ("memory.max", "max".into()),
                ("cpu.weight", "100".into()),
                ("cpu.max", "max 100000".into()),
                ("pids.max", "max".into())
            ]
        );
        assert_eq!(settings(&place(true, &[]), &limits), [], "a hierarchy for tracking alone has no limits");
    }
}
