//! Brings back the volumes of a lost node or pool that no system has.
//!
//! **Invariant**: no existing volume is changed. Their steps follow those of the systems, which need their names and are more urgent.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Code, Failure, Name, Uid, WallTime};
use acp_core_compose::recovery::volumes::{KnownVolumes, Verdict, names};
use acp_wire_api::{
    backup::{ListSeries, ListSeriesRequest, RestoreBackup, RestoreBackupRequest},
    plan::Plan,
};
use acp_wire_model::{
    Kind, Object,
    object::Facet,
    pool::{PoolState, PoolStatus},
    repository::BackupKind,
    volume::VolumeStatus,
};
use serde::{Deserialize, Serialize};

use super::{BACKUP, record};
use crate::{
    calls::{StepCalls, spec_of, to_name},
    procedures::copies::{Copies, Source, is_silence},
    steps::Step,
};

/// Number of nodes that are asked for a repository, or to take a volume.
const NODES_MAX: usize = 8;

/// The storage that is lost.
#[derive(Debug)]
pub(crate) struct Loss<'a> {
    pub(crate) node: &'a Name,
    /// The name of that node in its backups.
    pub(crate) former_name: &'a str,
    /// The only lost pool; absent: the whole node is lost.
    pub(crate) pool: Option<&'a Name>,
    /// Whether that pool has begun empty already. Its report then has only volumes that are not lost.
    pub(crate) is_reset: bool,
    /// The possible new nodes, the best one first.
    pub(crate) targets: &'a [Name],
}

/// The restore of one volume.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct VolumeRecovery {
    /// Its name in the result, like `volume/spare`.
    pub(crate) path: String,
    /// Its backup, new node and new name, or why it cannot be restored.
    work: Result<(Source, Name, Name), String>,
}

/// The volumes of the cluster, seen from a loss.
struct Survey {
    known: KnownVolumes,
    /// Names of the lost detached volumes, as far as they were reported.
    lost: BTreeMap<Uid, Name>,
    /// Names of the surviving volumes, each with its node unless its pool is shared.
    present: Vec<(Option<Name>, Name)>,
    /// Names of the disks of all systems.
    disks: BTreeSet<Name>,
}

impl Survey {
    async fn new(copies: &Copies<'_>, loss: &Loss<'_>) -> Result<Self, Failure> {
        let objects = copies.acp.objects();
        let (mut known, mut lost, mut present, mut disks): (KnownVolumes, BTreeMap<_, _>, Vec<_>, BTreeSet<_>) =
            Default::default();
        let mut has_report = false;
        for volume in objects.list_everywhere(Kind::Volume, Vec::new()).await? {
            let Some(status) = volume.status_as::<VolumeStatus>() else { continue };
            let is_of_node = status.node.as_ref().map_or(loss.pool.is_some(), |node| node == loss.node);
            if is_of_node && !loss.is_reset && loss.pool.is_none_or(|pool| *pool == status.pool) {
                has_report = true;
                lost.extend(status.detached_since_ms().map(|_since| (volume.uid, status.volume)));
            } else {
                known.surviving.insert(volume.uid);
                present.push((status.node, status.volume));
            }
        }
        // A pool that had failed before its node may have reported none of its volumes.
        let pools = objects.list(Kind::Pool, Vec::new()).await?;
        let is_complete = loss.pool.is_some() || !pools.iter().any(|pool| has_failed_on(pool, loss.node));
        known.reported = (has_report && is_complete).then(|| lost.keys().copied().collect());
        for system in copies.acp.systems().list().await? {
            let spec = spec_of(&system)?;
            let own = spec.disks.0.values().filter_map(|disk| disk.volume.clone());
            known.disks.extend(own.clone().filter(|_volume| spec.node == *loss.node));
            disks.extend(own);
        }
        Ok(Self { known, lost, present, disks })
    }

    /// Chooses the node and the name for a volume. Returns `None` if it needs no restore here.
    async fn place(
        &mut self,
        copies: &Copies<'_>,
        loss: &Loss<'_>,
        (source, volume): (&Source, &Name),
    ) -> Result<Option<(Name, Name)>, Failure> {
        let names = names(volume, loss.former_name, source.identity);
        let is_new = async |node: &Name| {
            let request = RestoreBackupRequest {
                at: Some(source.id.clone()),
                kind: Some(BackupKind::Volume),
                r#as: Some(to_name(&acp_io_daemon::new_uid().to_string())?),
                pool: loss.pool.cloned(),
                if_empty: true,
                ..RestoreBackupRequest::new(source.repository.clone(), source.name.clone())
            };
            let plan = copies.acp.on(Some(node)).service(BACKUP)?.plan::<RestoreBackup>(request).await?;
            Ok::<_, Failure>(plan.details::<RestoreBackup>()?.is_new)
        };
        // An earlier recovery may have chosen another node.
        let holders = self.present.iter().filter(|(_node, name)| names.contains(name) && loss.pool.is_none());
        for node in holders.filter_map(|(node, _name)| node.as_ref()) {
            if matches!(is_new(node).await, Ok(false)) {
                return Ok(None);
            }
        }
        let mut problem = None;
        for node in loss.targets.iter().take(NODES_MAX) {
            let is_taken = |name: &Name| {
                let is_it = |(home, other): &(Option<Name>, Name)| other == name && home.iter().all(|it| it == node);
                self.disks.contains(name) || self.present.iter().any(is_it)
            };
            let has_namesake = names.iter().any(is_taken);
            let free_name = names.iter().find(|name| !is_taken(name)).cloned();
            match is_new(node).await {
                // The pool may have lost it again since an earlier restore.
                Ok(false) if loss.pool.is_none() || (loss.is_reset && has_namesake) => return Ok(None),
                // It was in another pool.
                Err(failure) if failure.code == Code::NotFound && loss.pool.is_some() => return Ok(None),
                Err(failure) => problem = problem.or(Some(failure)),
                Ok(_is_new) => {
                    let Some(name) = free_name else { continue };
                    self.present.push((Some(node.clone()), name.clone()));
                    return Ok(Some((node.clone(), name)));
                }
            }
        }
        Err(problem.unwrap_or_else(|| Failure::precondition("no node can take it")))
    }
}

fn has_failed_on(pool: &Object, node: &Name) -> bool {
    let own = pool.slots.iter().filter(|slot| slot.facet == Facet::Status && slot.node() == Some(node.as_str()));
    own.filter_map(|slot| PoolStatus::deserialize(&slot.data).ok()).any(|status| status.state == PoolState::Failed)
}

/// Returns a node that can read a repository, and the names of the volumes there. Fails if nodes have it, and get no response.
async fn list(copies: &Copies<'_>, repository: &Name, nodes: &[Name]) -> Result<Option<(Name, Vec<Name>)>, Failure> {
    let mut silent = None;
    for node in nodes.iter().take(NODES_MAX) {
        let request = ListSeriesRequest { name: repository.clone(), from: None };
        match copies.acp.on(Some(node)).call::<ListSeries>(BACKUP, request).await {
            Ok(listed) => {
                let volumes = listed.series.into_iter().filter(|series| series.kind == BackupKind::Volume);
                return Ok(Some((node.clone(), volumes.map(|series| series.name).collect())));
            }
            Err(failure) => silent = Some(failure).filter(is_silence).or(silent),
        }
    }
    silent.map_or(Ok(None), |failure| Err(failure.context(format!("cannot list {repository}"))))
}

/// Returns the newest backup of each volume that the lost node has stored, with the name of that volume. Also returns why a
/// repository could not be read.
async fn backups(copies: &Copies<'_>, loss: &Loss<'_>) -> (BTreeMap<Uid, (Source, Name)>, Option<Failure>) {
    let (mut found, mut problem) = (BTreeMap::<Uid, (Source, Name)>::new(), None);
    for repository in &copies.repositories {
        let read = async {
            let Some((node, volumes)) = list(copies, repository, loss.targets).await? else { return Ok(()) };
            let own = copies.only(repository);
            for volume in volumes {
                for source in own.of(&node, BackupKind::Volume, &volume).await? {
                    let Some((maker, name)) = source.origin.clone() else { continue };
                    let known = found.get(&source.identity);
                    if maker == loss.former_name && known.is_none_or(|(known, _name)| known.taken_ms < source.taken_ms)
                    {
                        // Another node may have other volumes with its name.
                        let source = Source { name: to_name(&source.identity.to_string())?, ..source };
                        found.insert(source.identity, (source, name));
                    }
                }
            }
            Ok(())
        };
        problem = read.await.err().or(problem);
    }
    (found, problem)
}

/// Adds the volumes to a plan. Returns their steps.
pub(in crate::procedures) async fn plan(
    copies: &Copies<'_>,
    loss: &Loss<'_>,
    plan: &mut Plan,
) -> Result<Vec<Step>, Failure> {
    let (mut survey, mut steps) = (Survey::new(copies, loss).await?, Vec::new());
    let failed = |plan: &mut Plan, path: String, problem: String| {
        plan.warnings.push(format!("{path} cannot be recovered: {problem}"));
        Step::RecoverVolume(VolumeRecovery { path, work: Err(problem) })
    };
    let (found, unread) = backups(copies, loss).await;
    let is_complete = unread.is_none();
    // The last report may show that nothing is missing.
    if survey.known.reported.as_ref().is_none_or(|lost| lost.iter().any(|uid| !found.contains_key(uid))) {
        steps.extend(unread.map(|failure| failed(plan, BackupKind::Volume.path("*"), failure.message)));
    }
    let unprotected = survey.lost.iter().filter(|(uid, _name)| is_complete && !found.contains_key(*uid));
    plan.warnings
        .extend(unprotected.map(|(_uid, name)| format!("the detached volume {name} has no backup, and is lost")));
    for (uid, (source, volume)) in found {
        let command = format!("acpctl backup restore {}/{}", source.repository, source.path());
        let verdict = survey.known.judge(uid, &volume);
        if verdict == Verdict::Attached {
            plan.warnings.push(format!(
                "volume {volume} is the disk of a system now, so its backup as a detached volume is left out; to get it too: \
                 {command} --as NAME"
            ));
        }
        if verdict != Verdict::Restore {
            continue;
        }
        match survey.place(copies, loss, (&source, &volume)).await {
            Ok(None) => {}
            Ok(Some((target, name))) => {
                let (path, taken) = (BackupKind::Volume.path(&name), WallTime(source.taken_ms));
                let renamed = if name == volume { String::new() } else { format!("; the name {volume} is taken") };
                plan.effects.push(format!("{path} is restored on {target}, from its backup of {taken}{renamed}"));
                steps.push(Step::RecoverVolume(VolumeRecovery { path, work: Ok((source, target, name)) }));
            }
            Err(failure) => {
                let problem = format!("{}; to restore it elsewhere: {command} --pool POOL", failure.message);
                steps.push(failed(plan, BackupKind::Volume.path(&volume), problem));
            }
        }
    }
    Ok(steps)
}

impl VolumeRecovery {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let restored = async {
            let (source, target, name) = self.work.clone().map_err(Failure::precondition)?;
            let begun = format!("fetching {}", source.identity);
            let is_repeated = calls.is_marked(&begun);
            calls.mark(&begun)?;
            match source.fetch(calls, &target, Some(name.clone()), false).await {
                Err(failure) if failure.code == Code::AlreadyExists && is_repeated => {}
                fetched => fetched.map_err(|failure| {
                    let command = format!(
                        "acpctl backup restore {}/{} --as {name} --on {target}",
                        source.repository,
                        source.path()
                    );
                    Failure { message: format!("{}; to try again: {command}", failure.message), ..failure }
                })?,
            }
            Ok::<_, Failure>(format!("is on {target}"))
        };
        match restored.await {
            Err(failure) if matches!(failure.code, Code::Cancelled | Code::PermissionDenied) => return Err(failure),
            result => record(calls, &self.path, result.map_err(|failure| failure.message)),
        }
        Ok(())
    }
}
