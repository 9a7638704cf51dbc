//! Coverage: each piece of data with its backups, or the reason why it has none. `backup coverage` and the rules show the same.
//!
//! Coverage compares the repositories with the schedules, and ignores results of jobs. So it also detects a schedule that is
//! stuck, a node that was parked, and a backup that never ends.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Uid, WallTime};
use acp_wire_api::backup::CoverageRow;
use acp_wire_model::{
    Kind,
    repository::{self, BackupKind},
};

use crate::{
    Measurements,
    backups::{Backups, Data, Newest, Schedule},
    rules::backups::{age, created_ms, is_in_future},
};

/// Stands for the configuration among the IDs of objects.
pub(crate) const CONFIGURATION: Uid = Uid::from_u128(0);

/// Problem with the backups of some data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    Unprotected,
    /// With the time since which a backup is overdue, if that is known.
    Late(Option<u64>),
    Failed,
    Partial,
    Damaged,
    TestFailed,
    Untested,
}

/// Some data in one repository.
#[derive(Clone, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) uid: Uid,
    pub(crate) kind: BackupKind,
    pub(crate) name: &'a str,
    pub(crate) schedule: Option<&'a Schedule>,
    pub(crate) newest: Option<&'a Newest>,
    pub(crate) problem: Option<Problem>,
    pub(crate) reason: String,
}

/// Returns the backups that contain objects of a kind. A new kind must be listed here.
const fn backup_kind(kind: Kind) -> Option<BackupKind> {
    use Kind::*;
    match kind {
        System => Some(BackupKind::System),
        Share => Some(BackupKind::Share),
        Image => Some(BackupKind::Image),
        Volume => Some(BackupKind::Volume),
        Node | Firewall | Network | Pool | Mapping | Registry | Pipeline | Zone | Issuer | Certificate | Ingress
        | Primary | Alarm | Mute | Rule | Element | Upgrade | Window | Repository | Schedule | Provider | User
        | Grant | Manifest | Project | Proposal | Stack | TemplateList => Some(BackupKind::Cluster),
        // These are copies or reports.
        Snapshot | Service | Job | Source | Device | Backup | Replica => None,
    }
}

impl Backups {
    /// Returns the IDs of everything that a schedule stores.
    fn stored_by(&self, schedule: &Schedule) -> BTreeSet<Uid> {
        let systems =
            schedule.systems.iter().filter_map(|system| self.data.get(system)).filter(|system| system.needs_backup);
        let needed: BTreeSet<(Kind, &str)> =
            systems.flat_map(|system| &system.needs).map(|(kind, name)| (*kind, name.as_str())).collect();
        let is_stored = |(uid, data): &(&Uid, &Data)| match data.kind {
            Kind::System => schedule.systems.contains(uid),
            kind => needed.contains(&(kind, &data.name)) || (schedule.filter == "*" && !data.is_downloadable),
        };
        self.data
            .iter()
            .filter(|(_uid, data)| data.needs_backup)
            .filter(is_stored)
            .map(|(uid, _data)| *uid)
            .chain([CONFIGURATION])
            .collect()
    }

    /// Returns the problem of a detached volume whose node cannot back it up.
    fn outdated_volume(&self, data: &Data) -> Option<(Problem, String)> {
        let node = data.node.as_ref().filter(|node| data.kind == Kind::Volume && self.outdated.contains(*node))?;
        let text = format!(
            "it is in no backup, because node {node} runs an earlier version of ACP, which backs up no detached volumes: \
             upgrade {node}"
        );
        Some((Problem::Unprotected, text))
    }

    /// Lists all data, once for each repository that should have it.
    pub(crate) fn entries(&self, now: WallTime) -> Vec<Entry<'_>> {
        let mut schedules: Vec<_> =
            self.schedules.iter().filter(|(_uid, schedule)| schedule.nodes.is_empty()).collect();
        schedules.sort_by_key(|(_uid, schedule)| schedule.every_ms);
        let mut wanted = BTreeMap::<Uid, BTreeMap<&str, (Uid, &Schedule)>>::new();
        for (id, schedule) in schedules {
            for uid in self.stored_by(schedule) {
                wanted.entry(uid).or_default().entry(&schedule.repository).or_insert((*id, schedule));
            }
        }
        let objects = self.data.iter().filter_map(|(uid, data)| Some((*uid, backup_kind(data.kind)?, Some(data))));
        let mut entries = Vec::new();
        for (uid, kind, data) in objects.chain([(CONFIGURATION, BackupKind::Cluster, None)]) {
            let (name, unchanged_ms) =
                data.map_or((repository::CONFIGURATION, None), |data| (data.name.as_str(), data.unchanged_ms));
            // The ID of a volume contains no time.
            let since_ms = unchanged_ms.filter(|_| kind == BackupKind::Volume).unwrap_or_else(|| created_ms(uid));
            let entry = Entry { uid, kind, name, schedule: None, newest: None, problem: None, reason: String::new() };
            let Some(schedules) = wanted.get(&uid) else {
                let (problem, reason) = match data {
                    Some(data) if !data.needs_backup => (None, "it has the tag no-backup"),
                    Some(data) if data.is_downloadable => (None, "it can be downloaded again"),
                    Some(_) | None => (Some(Problem::Unprotected), "no schedule backs it up"),
                };
                entries.push(Entry { problem, reason: reason.to_owned(), ..entry });
                continue;
            };
            for (id, schedule) in schedules.values() {
                let entry = Entry {
                    schedule: Some(schedule),
                    newest: self.newest.get(&(schedule.repository.clone(), uid)),
                    ..entry.clone()
                };
                // The first backup is expected from the time at which both exist.
                let found = entry.judge(now, schedule, since_ms.max(created_ms(*id)), unchanged_ms);
                let found = match found {
                    Some((Problem::Late(Some(_)), _)) => data.and_then(|data| self.outdated_volume(data)).or(found),
                    _ => found,
                };
                let found = found.or_else(|| data.filter(|data| data.has_loose_files).map(loose_files));
                entries.push(found.map_or_else(
                    || entry.clone(),
                    |(problem, reason)| Entry { problem: Some(problem), reason, ..entry.clone() },
                ));
            }
        }
        entries
    }
}

fn loose_files(Data { name, .. }: &Data) -> (Problem, String) {
    let text = format!(
        "it has no disk at /, so its backups lack the files that it writes outside its disks; to move them to one: acpctl set \
         {name} --disk own,size=10GiB,mount=/ && acpctl restart {name}"
    );
    (Problem::Partial, text)
}

impl Entry<'_> {
    /// Returns the most urgent problem.
    fn judge(
        &self,
        now: WallTime,
        schedule: &Schedule,
        since_ms: u64,
        unchanged_ms: Option<u64>,
    ) -> Option<(Problem, String)> {
        let (none, repository) = (Newest::default(), &schedule.repository);
        let Newest { taken_ms, reason, failures, unreadable, test, damaged, .. } = self.newest.unwrap_or(&none);
        let has_changed = taken_ms
            .is_none_or(|taken| self.kind != BackupKind::Image && unchanged_ms.is_none_or(|since| since >= taken));
        let due_ms = taken_ms.unwrap_or(since_ms).saturating_add(schedule.every_ms.saturating_mul(2));
        let attempt = if reason.is_empty() { String::new() } else { format!("; the last attempt failed: {reason}") };
        let is_untested =
            |every_ms: u64| test.as_ref().map_or(since_ms, |test| test.tested_ms).saturating_add(2 * every_ms) <= now.0;
        Some(match (*taken_ms, test.as_ref().filter(|test| !test.error.is_empty())) {
            (Some(taken), _) if is_in_future(now, taken) => {
                let text = format!(
                    "its last backup in {repository} has a time in the future, {}: check the clock of its node",
                    WallTime(taken)
                );
                (Problem::Late(None), text + &attempt)
            }
            (Some(taken), _) if has_changed && due_ms <= now.0 => (
                Problem::Late(Some(due_ms)),
                format!("its newest backup in {repository} is {} old{attempt}", age(now.0 - taken)),
            ),
            (None, _) if due_ms <= now.0 => {
                (Problem::Late(Some(due_ms)), format!("it has no backup in {repository} yet{attempt}"))
            }
            _ if !unreadable.is_empty() => {
                (Problem::Partial, format!("its last backup in {repository} lacks {}", unreadable.join("; ")))
            }
            _ if *failures > 1 => {
                (Problem::Failed, format!("its backup in {repository} has failed {failures} times: {reason}"))
            }
            _ if *damaged > 0 => (Problem::Damaged, format!("damaged backups: {damaged}")),
            (_, Some(test)) => {
                (Problem::TestFailed, format!("the test of its backup in {repository} has failed: {}", test.error))
            }
            _ if schedule.test_every_ms.is_some_and(is_untested) => {
                (Problem::Untested, format!("no backup in {repository} was tested lately"))
            }
            _ => return None,
        })
    }
}

impl Measurements {
    /// Lists all data with its last backup, verification and test, or the reason why it has none.
    pub fn coverage(&self, now: WallTime) -> Vec<CoverageRow> {
        let row = |entry: Entry<'_>| {
            let Newest { taken_ms, verified_ms, test, reason, .. } = entry.newest.cloned().unwrap_or_default();
            let reason = match entry.reason {
                problem if !problem.is_empty() => problem,
                _ if !reason.is_empty() => format!("the last attempt failed: {reason}"),
                _ => if taken_ms.is_none() { "its first backup is due" } else { "" }.to_owned(),
            };
            let name = entry.kind.path(entry.name);
            let repository = entry.schedule.map(|schedule| schedule.repository.clone()).unwrap_or_default();
            CoverageRow { name, repository, taken_ms, verified_ms, tested_ms: test.map(|test| test.tested_ms), reason }
        };
        let mut rows: Vec<CoverageRow> = self.backups.entries(now).into_iter().map(row).collect();
        rows.sort_by(|one, other| (one.name.contains('/'), &one.name).cmp(&(other.name.contains('/'), &other.name)));
        rows
    }
}
