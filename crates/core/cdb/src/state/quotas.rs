//! The resources that projects use, and their quotas.
//!
//! **Invariant**: no entry makes a total grow beyond its quota, except a measurement. A lower quota only stops growth.

use std::collections::BTreeMap;

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    Kind,
    project::{ProjectSpec, ProjectUsage},
    system::SystemSpec,
};
use serde::{Deserialize, Serialize};

use super::{EntryEffects, Record, State};
use crate::{Refusal, Spec};

/// Maximum number of declared objects of a project, and of its other volumes.
const OBJECTS_MAX: u64 = 1_000;

/// Space of a volume that no spec has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// Its size in bytes.
    pub bytes: u64,
    /// Time of the request, in milliseconds since 1970; `None` after a node has reported the volume.
    pub requested_ms: Option<u64>,
}

/// Objects, systems, processors, memory, disks, and disks in the recycle bin.
pub(super) type Totals = [u64; 6];

/// Returns what an object adds to the totals of its project.
pub(super) fn totals_of(record: &Record) -> Totals {
    match &record.spec {
        Spec::System(system) => {
            let disks = system.disks.0.values().filter(|disk| disk.volume.is_some());
            let bytes = disks.filter_map(|disk| disk.size_bytes).map(|size| size.0).sum();
            if record.is_deleted() {
                [1, 0, 0, 0, 0, bytes]
            } else {
                [1, 1, system.cpus.get().into(), system.memory_bytes.0, bytes, 0]
            }
        }
        Spec::Share(share) => [1, 0, 0, 0, share.size_bytes.map_or(0, |size| size.0), 0],
        Spec::Image(image) => [1, 0, 0, 0, image.size_bytes.0, 0],
        _ => [u64::from(record.kind.is_in_project()), 0, 0, 0, 0, 0],
    }
}

/// Whether this is a container that writes to the state directory of its node, where nothing limits its files.
pub(super) fn has_unlimited_files(system: &SystemSpec) -> bool {
    system.is_container() && !system.container.read_only && !system.has_own_disk()
}

/// Returns a setting that lets an object use more than its spec says, and what to do.
fn unlimited(quota: &ProjectSpec, spec: &Spec) -> Option<&'static str> {
    match spec {
        Spec::System(system) if quota.memory_bytes.is_some() && system.container.burst_memory => {
            Some("memory, so a container needs a fixed amount: set --burst-memory=no, or mem_limit in a compose file")
        }
        Spec::System(system) if quota.cpus.is_some() && system.container.burst_cpus => {
            Some("processors, so a container needs a fixed number: set --burst-cpus=no, or cpus in a compose file")
        }
        Spec::System(system) if quota.disk_bytes.is_some() && has_unlimited_files(system) => {
            Some("disks, so a container needs one for its own files: add --disk own,size=1GiB,mount=/")
        }
        Spec::Share(share)
            if quota.disk_bytes.is_some()
                && share.size_bytes.is_none()
                && share.volume.is_none()
                && share.path.is_none() =>
        {
            Some("disks, so a share needs a size: set --size")
        }
        _ => None,
    }
}

impl State {
    /// Returns what a project uses.
    pub fn usage(&self, project: &str) -> ProjectUsage {
        let [objects, systems, cpus, memory_bytes, mut disk_bytes, mut deleted_bytes] = self.objects.totals(project);
        let in_bin: Vec<_> = self.objects(Kind::Pool).flat_map(|pool| self.trash_of(pool)).collect();
        for (name, one) in self.reservations(project) {
            let total =
                if in_bin.iter().any(|entry| entry.name == *name) { &mut deleted_bytes } else { &mut disk_bytes };
            *total = total.saturating_add(one.bytes);
        }
        ProjectUsage { objects, systems, cpus, memory_bytes, disk_bytes, deleted_bytes }
    }

    /// Returns the space of a project beyond its specs.
    pub fn reservations(&self, project: &str) -> impl Iterator<Item = (&String, &Reservation)> {
        self.header.projects.get(project).into_iter().flat_map(|record| &record.volumes)
    }

    /// Returns the space that a project has for the volume `POOL/VOLUME`, also while it is in the recycle bin.
    pub fn reserved_bytes(&self, project: &str, volume: &str) -> u64 {
        self.reservations(project).find(|(name, _one)| *name == volume).map_or(0, |(_name, one)| one.bytes)
    }

    /// Refuses a new or changed object that its project has no room for.
    pub(super) fn check_quota(&self, old: Option<&Record>, new: &Record) -> Result<(), Refusal> {
        let (name, verb) = (new.known_name(), if old.is_some() { "change" } else { "create" });
        let project = self.project_of(name.as_str());
        let Some(quota) = self.project(project).filter(|_| new.kind.is_in_project()) else { return Ok(()) };
        let old = old.filter(|old| self.project_of(old.known_name().as_str()) == project);
        if let Some(reason) =
            unlimited(quota, &new.spec).filter(|_| old.is_none_or(|old| unlimited(quota, &old.spec).is_none()))
        {
            return Err(Refusal::precondition(format!(
                "cannot {verb} {name}: project {project} has a quota for {reason}"
            )));
        }
        let (before, after) = (old.map(totals_of).unwrap_or_default(), totals_of(new));
        self.check_room(project, std::array::from_fn(|at| after[at].saturating_sub(before[at])))
            .map_err(|refusal| refusal.at(format!("cannot {verb} {name}")))
    }

    /// Refuses to add this many bytes to the disks of a project.
    ///
    /// # Errors
    /// `ResourceExhausted` with the quota.
    pub fn check_space(&self, project: &str, bytes: u64) -> Result<(), Refusal> {
        self.check_room(project, [0, 0, 0, 0, bytes, 0])
    }

    fn check_room(&self, project: &str, more: Totals) -> Result<(), Refusal> {
        let (Some(quota), used) = (self.project(project), self.usage(project)) else { return Ok(()) };
        let limits = [
            ("objects", used.objects, Some(OBJECTS_MAX)),
            ("systems", used.systems, quota.systems.map(u64::from)),
            ("processors", used.cpus, quota.cpus.map(u64::from)),
            ("memory", used.memory_bytes, quota.memory_bytes.map(|size| size.0)),
            ("disk space", used.disk_bytes, quota.disk_bytes.map(|size| size.0)),
        ];
        for (at, ((what, used, limit), more)) in limits.into_iter().zip(more).enumerate() {
            let Some(limit) = limit.filter(|limit| more > 0 && used.saturating_add(more) > *limit) else { continue };
            let size = |bytes: u64| ByteSize::mib(bytes.div_ceil(1 << 20));
            let reason = match at {
                0 | 1 => format!("project {project} has {used} of {limit} {what}"),
                2 => format!("it needs {more} more {what}, and project {project} uses {used} of {limit}"),
                _ => format!(
                    "it needs {} of {what}, and project {project} uses {} of {}",
                    size(more),
                    size(used),
                    size(limit)
                ),
            };
            let smaller = if at == 4 { "choose a smaller --size, " } else { "" };
            return Err(Refusal::exhausted(format!(
                "{reason}; {smaller}delete something, or ask an admin for a higher quota"
            )));
        }
        Ok(())
    }

    /// Applies the entry `Reserve`.
    pub(super) fn reserve(
        &mut self,
        project: &Name,
        volumes: BTreeMap<String, u64>,
        is_measured: bool,
    ) -> Result<EntryEffects, Refusal> {
        self.require(Kind::Project, project)?;
        let mut all =
            self.header.projects.get(project.as_str()).map(|record| record.volumes.clone()).unwrap_or_default();
        let (requested_ms, mut more) = ((!is_measured).then_some(self.header.time.0), 0_u64);
        for (name, bytes) in volumes {
            crate::admit::text("volumes", &name)?;
            let known = all.remove(&name).map_or(0, |one| one.bytes);
            more = more.saturating_add(bytes.saturating_sub(known));
            // Only a measurement gives space back.
            let bytes = if is_measured { bytes } else { bytes.max(known) };
            all.extend((bytes > 0).then_some((name, Reservation { bytes, requested_ms })));
        }
        if !is_measured && all.len() as u64 > OBJECTS_MAX {
            return Err(Refusal::exhausted(format!(
                "project {project} has {OBJECTS_MAX} separate volumes, the maximum"
            )));
        } else if !is_measured {
            self.check_space(project.as_str(), more)?;
        }
        self.header.projects.entry(project.to_string()).or_default().volumes = all;
        Ok(EntryEffects::none())
    }
}
